//! The weighted slot race, which decides which member owns an arc.
//!
//! Every member throws one dart at every arc of a chunk, in an order of its own (a keyed permutation) and at times that
//! depend on its weight. The first dart to arrive at an arc decides its owner, and the order of arrival is the arc's list
//! of preferences. This is rendezvous hashing whose scores are spread evenly instead of at random, which halves the
//! variance. A member's times depend only on the member itself. So adding or removing a member changes only the arcs that
//! it wins or held, which is the minimum. All arithmetic is in integers.
//!
//! The `r`-th of `n` darts arrives at about `-log2(1 - r/n) / weight`. Over all arcs that is an exponential distribution,
//! so each member wins in exact proportion to its weight. Evenly spaced darts would favour heavy members if there are
//! few: weights 1 and 2 alone would get 1/4 and 3/4.

use alloc::sync::Arc;
use alloc::vec::Vec;

use swimring_membership::NodeId;

/// log2 of the number of arcs in a chunk. Each chunk has its own permutations.
const CHUNK_LOG2: u32 = 14;
/// The number of fractional bits of a logarithm.
const LOG_BITS: u32 = 40;
/// The number of rounds of a permutation.
const ROUNDS: usize = 3;

/// The order and the times of one member's darts in one chunk.
#[derive(Copy, Clone, Debug)]
struct Darts {
    rounds: [Round; ROUNDS],
    /// How far each dart's time lies between two logarithms, in units of 2^-16.
    phase: u16,
}

/// One round of the permutation that maps darts to arcs.
#[derive(Copy, Clone, Debug)]
struct Round {
    /// Odd, so that it has an inverse.
    multiplier: u16,
    inverse: u16,
    addend: u16,
}

/// A member in the race.
#[derive(Clone, Debug)]
pub(crate) struct Racer {
    weight: u64,
    chunks: Vec<Darts>,
    logs: Arc<[u64]>,
    mask: u16,
    half: u32,
    chunk_log2: u32,
}

/// The time at which a dart arrives. If two are equal, the lower id wins.
pub(crate) type Time = u64;

/// The time of a dart, and below it the index of its racer. So the lowest one wins.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bid(u64);

impl Bid {
    pub(crate) const NONE: Self = Self(u64::MAX);

    fn new(time: Time, racer: u16) -> Self {
        Self(time << u16::BITS | u64::from(racer))
    }

    fn time(self) -> Time {
        self.0 >> u16::BITS
    }

    pub(crate) fn racer(self) -> u16 {
        self.0 as u16
    }

    /// Both bids, the winning one first.
    pub(crate) fn sorted_with(self, other: Self) -> (Self, Self) {
        (Self(self.0.min(other.0)), Self(self.0.max(other.0)))
    }

    /// A deferred bid loses against all that are not deferred. No time reaches the highest bit.
    pub(crate) fn deferred_if(self, is_deferred: bool) -> Self {
        Self(self.0 | u64::from(is_deferred) << 63)
    }
}

/// Marks an arc that has no owner yet.
pub(crate) const VACANT: u16 = u16::MAX;

impl Racer {
    /// Creates the racer for the member `id`. `weight` must be at least 1, and the ring has 2^`arcs_log2` arcs.
    pub(crate) fn new(id: NodeId, weight: u16, arcs_log2: u32, logs: &Arc<[u64]>) -> Self {
        assert!(weight > 0, "a member without weight does not race");
        let chunk_log2 = arcs_log2.min(CHUNK_LOG2);
        let mask = (1u16 << chunk_log2) - 1;
        let mut constants =
            blake3::Hasher::new_derive_key("swimring 1 slot race").update(&id.to_bytes()).finalize_xof();
        let chunks = (0..1u32 << (arcs_log2 - chunk_log2))
            .map(|_| {
                let mut bytes = [0; 4 + 8 * ROUNDS];
                constants.fill(&mut bytes);
                let word = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
                let rounds = core::array::from_fn(|round| {
                    let multiplier = word(4 + 8 * round) | 1;
                    Round { multiplier, inverse: inverse(multiplier), addend: word(8 + 8 * round) }
                });
                Darts { rounds, phase: word(0) }
            })
            .collect();
        Self {
            weight: u64::from(weight),
            chunks,
            logs: Arc::clone(logs),
            mask,
            half: chunk_log2.div_ceil(2),
            chunk_log2,
        }
    }

    /// The table of logarithms, which all racers of a cluster share.
    pub(crate) fn logs(&self) -> Arc<[u64]> {
        Arc::clone(&self.logs)
    }

    /// When this member's dart arrives at `arc`.
    pub(crate) fn arrival(&self, arc: u32) -> Time {
        let darts = &self.chunks[(arc >> self.chunk_log2) as usize];
        self.time(darts, self.dart_at(darts, arc as u16 & self.mask))
    }

    /// When its darts arrive at these slots. The darts that hit them are computed first, which compilers vectorise.
    fn arrivals<'a>(
        &'a self,
        chunk: usize,
        slots: impl Iterator<Item = u16>,
        hits: &'a mut Vec<u16>,
    ) -> impl Iterator<Item = Time> {
        let darts = self.chunks[chunk];
        hits.clear();
        hits.extend(slots.map(move |slot| self.dart_at(&darts, slot)));
        hits.iter().map(move |dart| self.time(&darts, *dart))
    }

    #[inline]
    fn time(&self, darts: &Darts, dart: u16) -> Time {
        let dart = usize::from(dart);
        self.time_between(darts, self.logs[dart], self.logs[dart + 1])
    }

    fn time_between(&self, darts: &Darts, early: u64, late: u64) -> Time {
        let log = early + (((late - early) * u64::from(darts.phase)) >> 16);
        // A division would take longer than all else that a dart needs.
        if self.weight.is_power_of_two() { log >> self.weight.trailing_zeros() } else { log / self.weight }
    }

    /// The slot and the time of each dart that arrives by `end`. The slots are computed first, which compilers vectorise.
    fn darts_until<'a>(
        &'a self,
        chunk: usize,
        end: Time,
        slots: &'a mut Vec<u16>,
    ) -> impl Iterator<Item = (u16, Time)> {
        let darts = self.chunks[chunk];
        let below_end = self.logs[..self.logs.len() - 1].partition_point(|log| log / self.weight <= end);
        let last_is_late = self.time(&darts, below_end as u16 - 1) > end;
        let count = below_end as u16 - u16::from(last_is_late);
        slots.clear();
        slots.extend((0..count).map(|dart| self.arc_of(&darts, dart)));
        let times = self.logs.windows(2).map(move |logs| self.time_between(&darts, logs[0], logs[1]));
        slots.iter().copied().zip(times)
    }

    /// The arc that the `dart`-th dart hits.
    fn arc_of(&self, darts: &Darts, dart: u16) -> u16 {
        darts.rounds.iter().fold(dart, |slot, round| {
            let slot = slot.wrapping_mul(round.multiplier).wrapping_add(round.addend) & self.mask;
            slot ^ (slot >> self.half)
        })
    }

    /// The dart that hits this arc: the inverse of [`arc_of`](Self::arc_of). The shift is at least half the width, so the
    /// xor with the own upper half is its own inverse.
    fn dart_at(&self, darts: &Darts, slot: u16) -> u16 {
        darts.rounds.iter().rev().fold(slot, |slot, round| {
            let slot = slot ^ (slot >> self.half);
            slot.wrapping_sub(round.addend).wrapping_mul(round.inverse) & self.mask
        })
    }
}

/// `-log2(1 - r/n)` in units of 2^-40, for `r` from 0 to `n`, the number of darts in a chunk. The last value would be
/// infinite, and is set to 2 above the one before it.
pub(crate) fn logs(arcs_log2: u32) -> Arc<[u64]> {
    let chunk_log2 = arcs_log2.min(CHUNK_LOG2);
    let darts = 1u32 << chunk_log2;
    let whole = u64::from(chunk_log2) << LOG_BITS;
    let log = |dart| whole - log2(darts - dart);
    (0..darts).map(log).chain([whole + (2 << LOG_BITS)]).collect()
}

/// `log2(value)` in units of 2^-40, by repeated squaring.
fn log2(value: u32) -> u64 {
    let integer = value.ilog2();
    let mut mantissa = u64::from(value) << (63 - integer);
    let mut fraction = 0;
    for _ in 0..LOG_BITS {
        let square = u128::from(mantissa) * u128::from(mantissa);
        // 1 if the square has reached 2, and has to be halved.
        let bit = (square >> 127) as u64;
        mantissa = (square >> (63 + bit)) as u64;
        fraction = fraction << 1 | bit;
    }
    (u64::from(integer) << LOG_BITS) + fraction
}

/// The inverse of an odd number modulo 2^16, by Newton's method.
fn inverse(odd: u16) -> u16 {
    (0..4).fold(odd, |x, _| x.wrapping_mul(2u16.wrapping_sub(odd.wrapping_mul(x))))
}

/// The time until which `racers` throw their darts. Later, about one arc in three times their number has no owner.
pub(crate) fn horizon(racers: &[Arc<Racer>]) -> Time {
    let weight: u64 = racers.iter().map(|racer| racer.weight).sum();
    // The share of arcs without a hit halves in each 1/weight.
    racers.len().checked_ilog2().map_or(0, |log| (u64::from(log + 2) << LOG_BITS) / weight)
}

/// The bids of the first racer for these arcs, then those of the second one, and so on.
pub(crate) fn bids(racers: &[Arc<Racer>], arcs: &[u32]) -> Vec<Bid> {
    let runs: Vec<&[u32]> = arcs.chunk_by(|one, next| one >> CHUNK_LOG2 == next >> CHUNK_LOG2).collect();
    let mut bids = Vec::with_capacity(racers.len() * arcs.len());
    let mut hits = Vec::new();
    for (racer, index) in racers.iter().zip(0..VACANT) {
        for run in &runs {
            let chunk = (run[0] >> CHUNK_LOG2) as usize;
            let slots = run.iter().map(|arc| *arc as u16 & racer.mask);
            bids.extend(racer.arrivals(chunk, slots, &mut hits).map(|time| Bid::new(time, index)));
        }
    }
    bids
}

/// The outcome of a race.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcome {
    /// The winner of each arc, as an index into the racers. Empty if there are none.
    pub(crate) winners: Vec<u16>,
    /// A new racer throws its darts until this time. After it, only the late arcs can be won.
    pub(crate) horizon: Time,
    /// For each chunk, the slots that were won after the horizon.
    pub(crate) late: Vec<Vec<u16>>,
}

/// Runs the race for all arcs. `racers` must be sorted by id.
pub(crate) fn run(racers: &[Arc<Racer>]) -> Outcome {
    assert!(racers.len() <= usize::from(VACANT), "each racer has an index");
    let Some(first) = racers.first() else { return Outcome::default() };
    let horizon = horizon(racers);
    let mut winners = Vec::with_capacity(first.chunks.len() << first.chunk_log2);
    let mut late = Vec::new();
    let mut best = alloc::vec![Bid::NONE; 1 << first.chunk_log2];
    for chunk in 0..first.chunks.len() {
        late.push(run_chunk(racers, chunk, horizon, &mut best));
        winners.extend(best.iter().map(|bid| bid.racer()));
    }
    Outcome { winners, horizon, late }
}

/// Runs the race for one chunk, and returns its late slots. Those are cheaper to decide directly than by waiting for their darts.
fn run_chunk(racers: &[Arc<Racer>], chunk: usize, horizon: Time, best: &mut [Bid]) -> Vec<u16> {
    let mut slots = Vec::new();
    best.fill(Bid::NONE);
    for (racer, index) in racers.iter().zip(0..VACANT) {
        for (slot, time) in racer.darts_until(chunk, horizon, &mut slots) {
            let held = &mut best[usize::from(slot)];
            *held = Bid::new(time, index).min(*held);
        }
    }
    let late: Vec<u16> = (0..best.len() as u16).filter(|slot| best[usize::from(*slot)] == Bid::NONE).collect();
    for (racer, index) in racers.iter().zip(0..VACANT) {
        let darts = &racer.chunks[chunk];
        for &slot in &late {
            let held = &mut best[usize::from(slot)];
            *held = Bid::new(racer.time(darts, racer.dart_at(darts, slot)), index).min(*held);
        }
    }
    late
}

/// One chunk of a finished race, while racers leave and join.
pub(crate) struct Chunk<'a> {
    pub(crate) number: usize,
    /// All racers after the change.
    pub(crate) racers: &'a [Arc<Racer>],
    pub(crate) winners: &'a mut [u16],
    pub(crate) horizon: Time,
    pub(crate) late: &'a mut Vec<u16>,
}

/// An arc without an owner, and the best dart so far.
struct Vacant {
    slot: u16,
    time: Time,
    winner: u16,
    weight: u64,
    dart: u16,
}

impl Chunk<'_> {
    /// Lets the racers with these indices race for the vacant arcs.
    pub(crate) fn award_vacant(&mut self, indices: &[u16]) {
        self.late.retain(|slot| self.winners[usize::from(*slot)] != VACANT);
        let slots = self.winners.iter().zip(0..VACANT).filter(|(owner, _)| **owner == VACANT);
        let mut vacant: Vec<Vacant> =
            slots.map(|(_, slot)| Vacant { slot, time: Time::MAX, winner: VACANT, weight: 0, dart: 0 }).collect();
        for &index in indices {
            let racer = &self.racers[usize::from(index)];
            let darts = &racer.chunks[self.number];
            for held in &mut vacant {
                let dart = racer.dart_at(darts, held.slot);
                // Of two equally heavy racers, the one with the later dart loses. This skips most of them without
                // computing a time.
                if racer.weight == held.weight && dart > held.dart {
                    continue;
                }
                let time = racer.time(darts, dart);
                if time < held.time {
                    *held = Vacant { time, winner: index, weight: racer.weight, dart, ..*held };
                }
            }
        }
        for held in &vacant {
            self.winners[usize::from(held.slot)] = held.winner;
        }
        self.late.extend(vacant.iter().filter(|held| held.time > self.horizon).map(|held| held.slot));
    }

    /// Gives the racers with these indices the arcs that they win. No arc may be vacant.
    pub(crate) fn add_racers(&mut self, indices: &[u16]) {
        let entrants: Vec<(&Racer, Darts)> =
            self.racers.iter().map(|racer| (&**racer, racer.chunks[self.number])).collect();
        let bid_of = |index: u16, slot: u16| {
            let (racer, darts) = &entrants[usize::from(index)];
            Bid::new(racer.time(darts, racer.dart_at(darts, slot)), index)
        };
        let mut slots = Vec::new();
        for &index in indices {
            for (slot, time) in self.racers[usize::from(index)].darts_until(self.number, self.horizon, &mut slots) {
                let held = &mut self.winners[usize::from(slot)];
                *held = Bid::new(time, index).min(bid_of(*held, slot)).racer();
            }
        }
        self.late.retain(|&slot| {
            let held = &mut self.winners[usize::from(slot)];
            let best = indices.iter().map(|index| bid_of(*index, slot)).fold(bid_of(*held, slot), Bid::min);
            *held = best.racer();
            best.time() > self.horizon
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn racer(number: u128, weight: u16, arcs_log2: u32) -> Racer {
        Racer::new(NodeId::from_u128(number), weight, arcs_log2, &logs(arcs_log2))
    }

    #[test]
    fn whole_logarithms_are_exact_and_the_table_rises() {
        assert_eq!(log2(1), 0);
        assert_eq!(log2(1024), 10 << LOG_BITS);
        let third = log2(3) as f64 / (1u64 << LOG_BITS) as f64;
        assert!((third - 1.584_962_500_721_156).abs() < 1e-11, "{third}");
        assert!(logs(14).windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn darts_hit_every_arc_once_and_the_inverse_finds_the_dart() {
        for arcs_log2 in [8, 9, 13, 14, 16] {
            let racer = racer(5, 3, arcs_log2);
            let slots = 1u16 << racer.chunk_log2;
            for darts in &racer.chunks {
                let mut hit = alloc::vec![false; slots as usize];
                for dart in 0..slots {
                    let arc = racer.arc_of(darts, dart);
                    assert_eq!(racer.dart_at(darts, arc), dart);
                    hit[arc as usize] = true;
                }
                assert!(hit.iter().all(|hit| *hit));
            }
        }
    }

    #[test]
    fn the_race_gives_each_arc_to_the_earliest_arrival() {
        let racers: Vec<Arc<Racer>> = (1..40u128).map(|n| Arc::new(racer(n << 100, 1 + (n % 5) as u16, 15))).collect();
        let Outcome { winners, horizon, late } = run(&racers);
        for (arc, winner) in winners.iter().enumerate() {
            let first = (0..racers.len()).min_by_key(|racer| (racers[*racer].arrival(arc as u32), *racer));
            assert_eq!(first, Some(usize::from(*winner)), "arc {arc}");
            let is_late = racers[usize::from(*winner)].arrival(arc as u32) > horizon;
            assert_eq!(late[arc >> CHUNK_LOG2].contains(&(arc as u16 & racers[0].mask)), is_late);
        }
    }

    #[test]
    fn a_member_with_a_higher_weight_only_wins_more_arcs() {
        for weight in 1..20 {
            let light = racer(5, weight, 14);
            let heavy = racer(5, weight + 1, 14);
            assert!((0..1 << 14).all(|arc| heavy.arrival(arc) <= light.arrival(arc)));
        }
    }
}
