//! Which of a connection's waiting commands may run at the same time. Knows no node and no clock.
//!
//! The commands at one key hash keep their order, and a [signal](crate::owner::signals) follows all earlier writes. Nothing else waits.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;
use swimring_ring::KeyHash;

use crate::wire::COMMANDS_MAX;

/// What commands can do. Several together have the greatest effect of any.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Effect {
    Reads,
    Writes,
    /// It may turn out to push or to publish.
    RunsScript,
    Pushes,
    Publishes,
}

/// The commands of one request at one key hash. They run together or not at all.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    /// Rises from each unit of a pipeline to the next.
    pub(super) number: usize,
    pub(super) request: usize,
    /// `None` for a message.
    pub(super) key_hash: Option<KeyHash>,
    pub(super) effect: Effect,
    /// What it counts towards [`COMMANDS_MAX`].
    pub(super) weight: usize,
    /// The positions of its parts in the pipeline.
    pub(super) parts: SmallVec<[usize; 2]>,
}

/// What becomes of a unit in the next round.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Turn {
    Now,
    /// It is sent before earlier writes have ended, and its owner holds it if it is a signal.
    Early,
    Later,
    /// It is a signal after a write that has failed.
    Never,
}

/// What the earlier rounds have shown.
#[derive(Default)]
pub(super) struct Findings {
    /// The key hashes whose owners have held a unit.
    pub(super) held: BTreeSet<KeyHash>,
    /// The units from this number on follow a write that has failed.
    pub(super) failed_before: Option<usize>,
}

/// The key hashes of some writes, as far as they matter.
#[derive(Copy, Clone, Default)]
enum Writes {
    #[default]
    None,
    At(KeyHash),
    AtSeveral,
}

impl Writes {
    fn add(&mut self, key_hash: KeyHash) {
        *self = if self.exist_besides(key_hash) { Self::AtSeveral } else { Self::At(key_hash) };
    }

    fn exist_besides(self, key_hash: KeyHash) -> bool {
        match self {
            Self::None => false,
            Self::At(only) => only != key_hash,
            Self::AtSeveral => true,
        }
    }
}

/// The units of one key hash in a round. Its owner gets them together.
#[derive(Default)]
struct Group {
    weight: usize,
    is_early: bool,
    /// Whether a unit waits for a later round, and so all after it.
    is_closed: bool,
    may_signal: bool,
}

struct Round<'a> {
    findings: &'a Findings,
    owners_can_hold: bool,
    groups: BTreeMap<KeyHash, Group>,
    /// Of the units so far.
    writes: Writes,
    /// Those that wait for no other write. Waiting for them costs one round, however many there are.
    leading_writes: Writes,
    has_waiting_message: bool,
}

/// The turn of each unit that has not run. The first one never has to wait.
pub(super) fn plan(units: &[Unit], findings: &Findings, owners_can_hold: bool) -> Vec<Turn> {
    let are_plain = units.iter().all(|unit| unit.effect <= Effect::Writes);
    let is_one_request = units.first().map(|unit| unit.request) == units.last().map(|unit| unit.request);
    if are_plain && (is_one_request || units.iter().map(|unit| unit.weight).sum::<usize>() <= COMMANDS_MAX) {
        return vec![Turn::Now; units.len()];
    }
    let mut round = Round {
        findings,
        owners_can_hold,
        groups: BTreeMap::new(),
        writes: Writes::None,
        leading_writes: Writes::None,
        has_waiting_message: false,
    };
    let mut turns = Vec::from_iter(units.iter().map(|unit| round.add(unit)));
    for (unit, turn) in units.iter().zip(&mut turns) {
        if *turn == Turn::Now && unit.key_hash.is_some_and(|key_hash| round.groups[&key_hash].is_early) {
            *turn = Turn::Early;
        }
    }
    turns
}

impl Round<'_> {
    fn add(&mut self, unit: &Unit) -> Turn {
        let Some(key_hash) = unit.key_hash else { return self.add_message(unit) };
        let may_signal = unit.effect > Effect::Writes;
        let wanted = if may_signal { self.turn_of_signal(unit, key_hash) } else { Turn::Now };
        let group = self.groups.entry(key_hash).or_default();
        if wanted == Turn::Never {
            return wanted;
        }
        group.is_closed |= wanted == Turn::Later || group.weight >= COMMANDS_MAX;
        group.is_early |= wanted == Turn::Early && !group.is_closed;
        group.may_signal |= may_signal;
        group.weight += unit.weight;
        if unit.effect > Effect::Reads {
            self.writes.add(key_hash);
        }
        if unit.effect == Effect::Writes && !group.may_signal {
            self.leading_writes.add(key_hash);
        }
        if group.is_closed { Turn::Later } else { wanted }
    }

    fn follows_failure(&self, unit: &Unit) -> bool {
        self.findings.failed_before.is_some_and(|first| first <= unit.number)
    }

    fn add_message(&mut self, unit: &Unit) -> Turn {
        if self.follows_failure(unit) {
            return Turn::Never;
        }
        self.has_waiting_message |= !matches!(self.writes, Writes::None);
        if self.has_waiting_message { Turn::Later } else { Turn::Now }
    }

    fn turn_of_signal(&self, unit: &Unit, key_hash: KeyHash) -> Turn {
        let is_script = unit.effect == Effect::RunsScript;
        let may_wake_nobody = self.owners_can_hold && !self.findings.held.contains(&key_hash);
        let follows_failure = self.follows_failure(unit);
        if follows_failure && !(is_script && may_wake_nobody) {
            return Turn::Never;
        }
        // The messages of one connection keep their order.
        let may_overtake_message = is_script && self.has_waiting_message;
        if !follows_failure && !may_overtake_message && !self.writes.exist_besides(key_hash) {
            Turn::Now
        } else if may_wake_nobody && !self.leading_writes.exist_besides(key_hash) {
            Turn::Early
        } else {
            Turn::Later
        }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;

    use super::*;

    /// Key hashes below this have consumers.
    const QUEUES: u64 = 3;

    fn units(commands: impl IntoIterator<Item = (Effect, u64)>) -> Vec<Unit> {
        let unit = |(number, (effect, key_hash))| Unit {
            number,
            request: number,
            key_hash: (effect != Effect::Publishes).then_some(KeyHash(key_hash)),
            effect,
            weight: 1,
            parts: SmallVec::new(),
        };
        commands.into_iter().enumerate().map(unit).collect()
    }

    fn is_signal(unit: &Unit) -> bool {
        unit.effect > Effect::Writes && unit.key_hash.is_none_or(|key_hash| key_hash.0 < QUEUES)
    }

    /// The round in which each unit runs.
    fn rounds_of(all: &[Unit]) -> Vec<usize> {
        let mut rounds = vec![0; all.len()];
        let mut left = all.to_vec();
        let mut findings = Findings::default();
        for round in 1..=2 * all.len() {
            let turns = plan(&left, &findings, true);
            let early = left.iter().zip(&turns).filter(|(unit, turn)| **turn == Turn::Early && is_signal(unit));
            let held: BTreeSet<KeyHash> = early.filter_map(|(unit, _)| unit.key_hash).collect();
            let mut turns = turns.into_iter();
            left.retain(|unit| {
                rounds[unit.number] = round;
                turns.next() == Some(Turn::Later) || unit.key_hash.is_some_and(|key_hash| held.contains(&key_hash))
            });
            findings.held.extend(held);
        }
        assert!(left.is_empty());
        rounds
    }

    #[test]
    fn a_signal_follows_all_earlier_writes_and_each_key_hash_keeps_its_order() {
        let effects = [Effect::Reads, Effect::Writes, Effect::RunsScript, Effect::Pushes, Effect::Publishes];
        for seed in 0..300 {
            let mut random = Rng::new(seed);
            let all = units((0..20).map(|_| (effects[random.index(effects.len())], random.below(8))));
            let rounds = rounds_of(&all);
            for (earlier, later) in all.iter().flat_map(|later| all[..later.number].iter().map(move |one| (one, later)))
            {
                let is_write = earlier.effect > Effect::Reads && earlier.key_hash.is_some();
                if earlier.key_hash == later.key_hash {
                    assert!(rounds[earlier.number] <= rounds[later.number], "seed {seed}");
                } else if is_write && is_signal(later) {
                    assert!(rounds[earlier.number] < rounds[later.number], "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn usual_pipelines_take_few_rounds() {
        let rounds = |each: fn(u64) -> [(Effect, u64); 2]| {
            rounds_of(&units((QUEUES..100).flat_map(each))).into_iter().max().unwrap()
        };
        assert_eq!(rounds(|job| [(Effect::Writes, job), (Effect::Pushes, 0)]), 2);
        assert_eq!(rounds(|result| [(Effect::Writes, result), (Effect::Publishes, 0)]), 2);
        assert_eq!(rounds(|user| [(Effect::RunsScript, user), (Effect::Reads, 100 + user)]), 1);
        assert_eq!(rounds(|user| [(Effect::Pushes, user), (Effect::Writes, user)]), 1);
    }

    #[test]
    fn a_failed_write_stops_only_the_signals_after_it() {
        let findings = Findings { failed_before: Some(1), ..Findings::default() };
        let effects = [Effect::Pushes, Effect::RunsScript, Effect::Pushes, Effect::Publishes, Effect::Writes];
        let turns = plan(&units(effects.into_iter().zip(0..)), &findings, true);
        assert_eq!(turns, [Turn::Now, Turn::Early, Turn::Never, Turn::Never, Turn::Now]);
    }
}
