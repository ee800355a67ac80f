//! Finds the stale reads and the lost writes of a history, whether a rule allows them or not.
//!
//! A write is *established* once it was acknowledged, or seen by another operation. An operation *misses* such a write if
//! it begins later, does not find it, and no overwrite or expiry explains that. A write is *lost* if an operation in the
//! settled cluster misses it, and no later one finds it, or if the last read misses it while all nodes serve. So is one that the other side of a partition has overwritten.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::history::{Found, History, Links, NodeState, Nodes, Operation, Period, Process, Snapshot, Volume, overlap};
use super::script::{Kind, Verb};
use super::settings::{Settings, lifetime};

/// A cluster counts as settled once it has looked so for this long.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(1);
/// How far the clocks that order the writes of two sides may differ.
pub(super) const CLOCK_SKEW: Duration = Duration::from_millis(20);
/// A snapshot may show a change so much later.
pub(super) const SNAPSHOT_DELAY: Duration = Duration::from_millis(55);
/// How exact an expiry has to be.
pub(super) const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Miss {
    pub(super) reader: usize,
    pub(super) write: usize,
    /// Whether it never comes back. If the reader has failed, the write is only out of reach at the end of the run.
    pub(super) is_loss: bool,
}

/// The periods in which the cluster was not settled.
pub(super) fn episodes(history: &History) -> Vec<Period> {
    let mut episodes: Vec<Period> = Vec::new();
    for (period, _) in history.periods(|snapshot| snapshot.is_settled).into_iter().filter(|(_, is_settled)| !is_settled)
    {
        let end = period.end + SETTLED_AFTER;
        match episodes.last_mut() {
            Some(last) if last.end >= period.start => last.end = end,
            _ => episodes.push(period.start..end),
        }
    }
    episodes
}

/// The periods in which an *interim cluster* has served: one that nodes have founded because most lacked their volumes.
pub(super) fn interim_clusters(history: &History, episodes: &[Period]) -> Vec<Period> {
    episodes.iter().filter_map(|episode| interim_cluster(history.during(episode), episode.end)).collect()
}

fn interim_cluster(episode: &[Snapshot], end: Duration) -> Option<Period> {
    let before = episode.first()?;
    let era = before.nodes.iter().find_map(|node| node.era);
    let members = before.nodes_with(|node| node.process != Process::Spare);
    let are_most_blank = |now: &Snapshot| {
        // Without epochs, only the saved values tell of the real cluster.
        let blank = now.nodes_with(|node| node.volume == Volume::Absent || era.is_none() && node.lacks_volume());
        let new = &now.nodes_with(|node| node.process.exists()) - &members;
        !blank.is_empty() && 2 * (&blank | &new).len() > members.len()
    };
    let later = &episode[episode.iter().position(are_most_blank)?..];
    let is_interim = |node: &NodeState| node.is_ready && (era.is_none() || node.era != era);
    let first = later.iter().find(|now| now.nodes.iter().any(is_interim))?;
    let last = later.iter().rposition(|now| now.nodes.iter().any(is_interim))?;
    Some(first.at.saturating_sub(SNAPSHOT_DELAY)..later.get(last + 1).map_or(end, |next| next.at))
}

/// The operations of each key.
pub(super) fn by_key(history: &History) -> Vec<Vec<usize>> {
    let mut by_key = vec![Vec::new(); history.keys.len()];
    for (number, operation) in history.operations.iter().enumerate() {
        if let Some(key) = operation.key {
            by_key[key].push(number);
        }
    }
    by_key
}

/// A deletion that has found nothing is none.
pub(super) fn is_acknowledged_write(operation: &Operation) -> bool {
    operation.is_done() && operation.verb != Verb::Read && (operation.verb != Verb::Delete || operation.found.is_none())
}

/// When each write among these operations was established.
pub(super) fn established(history: &History, numbers: &[usize]) -> BTreeMap<usize, Duration> {
    let mut established = BTreeMap::new();
    for number in numbers {
        let operation = &history.operations[*number];
        let own = is_acknowledged_write(operation).then_some(number);
        for write in operation.found_writes().unwrap_or_default().iter().chain(own) {
            let at = established.entry(*write).or_insert(operation.time.end);
            *at = operation.time.end.min(*at);
        }
    }
    established
}

/// Marks the stale reads and lost writes in a history.
pub(crate) fn mark(history: &mut History, settings: Settings) -> Vec<Miss> {
    let episodes = episodes(history);
    let interim_clusters = &interim_clusters(history, &episodes);
    let mut misses = Vec::new();
    for (key, numbers) in history.keys.iter().zip(by_key(history)) {
        let Some(kind) = key.kind else { continue };
        let established = established(history, &numbers);
        let key = KeyHistory { history, settings, episodes: &episodes, interim_clusters, kind, numbers, established };
        misses.extend(if matches!(kind, Kind::Stock | Kind::Counter) {
            key.missed_counts()
        } else {
            key.missed_writes()
        });
    }
    misses.sort_by_key(|miss| miss.reader);
    for miss in &misses {
        let reader = &mut history.operations[miss.reader];
        reader.is_stale = reader.is_done();
        let at = reader.time.end;
        let has_read = reader.is_done();
        let write = &mut history.operations[miss.write];
        if miss.is_loss && write.is_done() {
            write.lost_at = has_read.then_some(at);
            write.unreachable_at = (!has_read).then_some(at);
        }
    }
    misses
}

struct KeyHistory<'a> {
    history: &'a History,
    settings: Settings,
    episodes: &'a [Period],
    interim_clusters: &'a [Period],
    kind: Kind,
    numbers: Vec<usize>,
    established: BTreeMap<usize, Duration>,
}

/// An operation that has seen the value.
struct Reader {
    number: usize,
    /// The writes that were established since the previous reader began.
    new_writes: Vec<usize>,
    /// Whether what it misses will not come back.
    is_final: bool,
}

impl KeyHistory<'_> {
    fn operation(&self, number: usize) -> &Operation {
        &self.history.operations[number]
    }

    fn readers(&self) -> Vec<Reader> {
        let last = self.history.snapshots.last().map_or(&[][..], |last| &last.nodes);
        let gaps_stay = last.iter().any(|node| node.has_gap);
        // A cluster that has no room for its replicas never settles, but nothing more will return to it.
        let is_whole = |node: &NodeState| node.is_ready && node.links == Links::default() && !node.lacks_volume();
        let ends_whole = last.iter().all(is_whole);
        let mut writes = Vec::from_iter(self.established.keys().copied());
        writes.sort_by_key(|write| self.established[write]);
        let mut writes = writes.into_iter().peekable();
        let reader = |&number: &usize| {
            let operation = self.operation(number);
            let is_last = self.numbers.last() == Some(&number);
            let is_unreachable = is_last && operation.is_probe && !operation.is_done();
            let has_seen =
                operation.verb != Verb::Delete && matches!(operation.found, Some(Found::Writes(_) | Found::Count(_)));
            if !has_seen && !is_unreachable {
                return None;
            }
            let is_settled = !self.episodes.iter().any(|episode| overlap(episode, &operation.time));
            let is_conclusive = is_last && operation.is_probe && ends_whole && !operation.is_in_gap;
            let is_final = is_unreachable || is_conclusive || is_settled && (gaps_stay || !operation.is_in_gap);
            let new_writes =
                std::iter::from_fn(|| writes.next_if(|write| self.established[write] < operation.time.start)).collect();
            Some(Reader { number, new_writes, is_final })
        };
        self.numbers.iter().filter_map(reader).collect()
    }

    fn missed_writes(&self) -> Vec<Miss> {
        let sightings =
            self.numbers.iter().flat_map(|number| self.found_by(*number).iter().map(move |write| (*write, *number)));
        let last_found_by: BTreeMap<usize, usize> = sightings.collect();
        let deletions = self.deletions();
        let mut expected: Vec<usize> = Vec::new();
        let mut overwritten_apart: Vec<usize> = Vec::new();
        let mut misses = Vec::new();
        for reader in self.readers() {
            for write in reader.new_writes {
                if self.operation(write).verb != Verb::Update {
                    let began = self.operation(write).time.start;
                    overwritten_apart.extend(expected.extract_if(.., |earlier| self.established[earlier] < began));
                    overwritten_apart.retain(|earlier| {
                        self.operation(*earlier).verb != Verb::Delete
                            && self.are_apart(*earlier, write)
                            && !self.may_be_replaced_on_its_side(*earlier)
                    });
                }
                expected.push(write);
            }
            let is_gone = |write: &usize| last_found_by.get(write).is_none_or(|last| *last < reader.number);
            if reader.is_final {
                misses.extend(overwritten_apart.drain(..).filter(is_gone).map(|write| Miss {
                    reader: reader.number,
                    write,
                    is_loss: true,
                }));
            }
            let is_missed = self.is_missed_by(reader.number, &deletions);
            expected.retain(|&write| {
                if !is_missed(write) {
                    return true;
                }
                let is_loss = reader.is_final && is_gone(&write);
                misses.push(Miss { reader: reader.number, write, is_loss });
                !is_loss
            });
        }
        misses
    }

    /// Whether a concurrent overwrite from the same side may have come second.
    fn may_be_replaced_on_its_side(&self, write: usize) -> bool {
        let earlier = self.operation(write);
        let Some(then) = self.history.during(&earlier.time).first() else { return false };
        self.numbers.iter().filter(|number| **number != write).map(|number| self.operation(*number)).any(|other| {
            let is_overwrite = other.verb != Verb::Update && is_acknowledged_write(other);
            let is_near = then.nodes.get(earlier.node).is_some_and(|caller| caller.present.contains(&other.node));
            is_overwrite && is_near && overlap(&other.time, &earlier.time)
        })
    }

    /// Whether the caller of a later write has been dead to that of an earlier one, and has ended up on another side. A write
    /// without an answer may have waited in its node for the end of the partition.
    fn are_apart(&self, earlier: usize, later: usize) -> bool {
        let seen_at = self.established[&later];
        let [earlier, later] = [earlier, later].map(|write| self.operation(write));
        let has_run_by = later.time_in_flight().end.min(seen_at);
        let snapshots = self.history.during(&(earlier.time.end..has_run_by + SNAPSHOT_DELAY));
        let is_dead = |now: &Snapshot| {
            let callers = now.nodes.get(earlier.node).zip(now.nodes.get(later.node));
            callers.is_some_and(|(one, other)| {
                one.is_ready && other.process.exists() && !one.present.contains(&later.node)
            })
        };
        let callers = snapshots.last().and_then(|last| last.nodes.get(earlier.node).zip(last.nodes.get(later.node)));
        let is_other_side = |(one, other): (&NodeState, &NodeState)| {
            // A write that has waited for a failover ends before a snapshot shows its epoch.
            let at_write = self.history.during(&(earlier.time.end..earlier.time.end + SNAPSHOT_DELAY));
            let has_changed_sides = at_write.iter().any(|then| self.has_changed_sides(earlier, then, &other.present));
            one.present.is_disjoint(&other.present) && !has_changed_sides
        };
        snapshots.iter().all(is_dead) && callers.is_some_and(is_other_side)
    }

    /// Whether a node that has stored a write has taken it to this side, which then knows of it.
    fn has_changed_sides(&self, write: &Operation, then: &Snapshot, side: &Nodes) -> bool {
        let caller = &then.nodes[write.node];
        let Some((ring, key)) = caller.ring_of_epoch.or(caller.ring).zip(write.key) else { return false };
        let has_joined = |holder: &usize| caller.present.contains(holder) && side.contains(holder);
        self.history.rings[ring][key].iter().any(has_joined)
    }

    fn found_by(&self, reader: usize) -> &[usize] {
        self.operation(reader).found_writes().unwrap_or_default()
    }

    /// For each deletion that may have run: from its beginning to the latest end of it and all earlier ones.
    fn deletions(&self) -> Vec<Period> {
        let operations = self.numbers.iter().map(|number| self.operation(*number));
        let deletions = operations.filter(|operation| operation.verb == Verb::Delete && operation.may_have_written());
        let periods = deletions.scan(Duration::ZERO, |latest, deletion| {
            *latest = deletion.time_in_flight().end.max(*latest);
            Some(deletion.time.start..*latest)
        });
        periods.collect()
    }

    fn is_missed_by(&self, reader: usize, deletions: &[Period]) -> impl Fn(usize) -> bool {
        let ended = self.operation(reader).time.end;
        let found = BTreeSet::from_iter(self.found_by(reader));
        let first = self.found_by(reader).first();
        let begun_by = first.map_or(ended, |first| self.established[first]);
        let overwritten_by = match first.map(|first| self.operation(*first)) {
            Some(put) if put.verb == Verb::Put => Some(put.time_in_flight().end),
            _ => deletions[..deletions.partition_point(|deletion| deletion.start <= begun_by)]
                .last()
                .map(|last| last.end),
        };
        move |number| {
            let write = self.operation(number);
            if write.verb == Verb::Delete {
                return begun_by + CLOCK_SKEW < write.time.start;
            }
            let may_have_expired =
                |lifetime| write.time.start + lifetime <= ended + EXPIRY_MARGIN + self.settings.drift_in(lifetime);
            let may_be_overwritten = overwritten_by.is_some_and(|by| write.time.start <= by.min(begun_by) + CLOCK_SKEW);
            !found.contains(&number) && !may_be_overwritten && !lifetime(self.kind).is_some_and(may_have_expired)
        }
    }

    fn count_of(&self, number: usize) -> u64 {
        if let Some(Found::Count(count)) = self.operation(number).found { count } else { 0 }
    }

    /// Whether all members that the caller of a write knew have ended before the cluster was settled again.
    fn has_crashed_with_its_side(&self, write: usize) -> bool {
        let write = self.operation(write);
        let Some(episode) = self.episodes.iter().find(|episode| episode.contains(&write.time.end)) else {
            return false;
        };
        let later = self.history.during(&(write.time.end + SNAPSHOT_DELAY..episode.end));
        let ends = |member: &usize| later.iter().any(|now| !now.nodes[*member].process.exists());
        later.first().is_some_and(|first| first.nodes[write.node].present.iter().all(ends))
    }

    /// A number does not list its writes. But of two updates that have found the same one, a stock keeps only one.
    fn missed_counts(&self) -> Vec<Miss> {
        let mut by_count = BTreeMap::new();
        let mut rivals = Vec::new();
        let mut stranded = Vec::new();
        let mut kept: u64 = 0;
        let mut misses = Vec::new();
        for reader in self.readers() {
            for write in reader.new_writes {
                kept += 1;
                let Operation { time, is_in_gap, .. } = self.operation(write);
                let is_interim = self.interim_clusters.iter().any(|interim| overlap(interim, time));
                let is_guess = self.kind == Kind::Stock && *is_in_gap || is_interim;
                if self.kind == Kind::Counter && self.has_crashed_with_its_side(write) {
                    stranded.push(write);
                } else if is_guess && by_count.contains_key(&self.count_of(write)) {
                    rivals.push(write);
                } else {
                    rivals.extend(by_count.insert(self.count_of(write), write));
                }
            }
            let count = self.count_of(reader.number);
            let miss = |write| Miss { reader: reader.number, write, is_loss: reader.is_final };
            if !reader.is_final {
                misses.extend(by_count.range(count..).next().map(|(_, write)| miss(*write)));
                continue;
            }
            rivals.extend(by_count.split_off(&count).into_values());
            if self.kind == Kind::Counter {
                // A merge keeps both sides, so apart from those, the oldest are gone.
                rivals.sort_unstable();
                rivals.splice(..0, stranded.drain(..));
                rivals.truncate(kept.saturating_sub(count) as usize);
            }
            kept -= rivals.len() as u64;
            misses.extend(rivals.drain(..).map(miss));
        }
        misses
    }
}
