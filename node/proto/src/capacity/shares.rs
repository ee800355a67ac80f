//! Which fraction of all values each member holds, as an owner or as a replica, for given weights and zones.
//!
//! On each arc, the ring lets every member arrive after an exponentially distributed time, whose rate is its weight. The
//! first of each zone comes before all others. A share is the chance of a rank among the holders, integrated over the
//! member's time of arrival. That needs no ring, and is what a ring with many arcs comes close to.

use std::collections::BTreeMap;

use swimring_ring::RingMember;

/// The ratio of one time of the integration to the one before. The error is far below a millionth.
const STEP: f64 = 1.5;
/// The integration covers the arrivals from this fraction of the mean first one, to so many times the member's mean.
const EARLIEST: f64 = 1e-7;
const LATEST: f64 = 25.0;
/// Of how many different members the loss is tried.
const LOSSES_MAX: usize = 4;

/// What decides the share of a member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Seat {
    pub weight: u16,
    pub zone: Option<String>,
}

impl From<&RingMember> for Seat {
    fn from(member: &RingMember) -> Self {
        Self { weight: member.weight, zone: member.zone.clone() }
    }
}

/// The sorted weights of the members of one zone.
type Zone = Vec<u16>;

/// The members that own keys, and how many of them hold each value.
#[derive(Clone, Debug)]
pub struct Layout {
    zones: BTreeMap<Option<String>, Zone>,
    holders: usize,
}

impl Layout {
    /// `copies`: how many members hold a value besides its owner.
    pub fn new(seats: impl IntoIterator<Item = Seat>, copies: u8) -> Self {
        let mut zones: BTreeMap<Option<String>, Zone> = BTreeMap::new();
        for Seat { weight, zone } in seats.into_iter().filter(|seat| seat.weight > 0) {
            zones.entry(zone).or_default().push(weight);
        }
        for zone in zones.values_mut() {
            zone.sort_unstable();
        }
        Self { zones, holders: usize::from(copies) + 1 }
    }

    /// The fraction of all values that the member on one of the seats holds.
    pub fn share(&self, seat: &Seat) -> f64 {
        let Some(own_zone) = self.zones.get(&seat.zone).filter(|zone| zone.contains(&seat.weight)) else { return 0.0 };
        if self.zones.values().map(Vec::len).sum::<usize>() <= self.holders {
            return 1.0;
        }
        let mates = without(own_zone, seat.weight);
        let others = Vec::from_iter(self.zones.iter().filter(|(name, _)| **name != seat.zone).map(|(_, zone)| zone));
        let rate = f64::from(seat.weight);
        let total: f64 = self.zones.values().flatten().copied().map(f64::from).sum();
        let times = std::iter::successors(Some(EARLIEST / total), |time| Some(time * STEP));
        let mut share = 0.0;
        for time in times.take_while(|time| rate * time < LATEST) {
            let chance_of_arrival = rate * (-rate * time).exp() * time * STEP.ln();
            share += chance_of_arrival * self.chance_to_hold(time, &mates, &others);
        }
        share.min(1.0)
    }

    /// The chance that a member which arrives at `time` is among the holders.
    fn chance_to_hold(&self, time: f64, mates: &[u16], others: &[&Zone]) -> f64 {
        let mut firsts_ahead = Count::zero(self.holders);
        // The holders beyond the first of each zone.
        let spare_ranks = self.holders.saturating_sub(self.zones.len());
        let mut spares_ahead = Count::zero(spare_ranks);
        for zone in others {
            let zone_rate: f64 = zone.iter().copied().map(f64::from).sum();
            firsts_ahead.add_trial(has_arrived(zone_rate, time));
            if spare_ranks > 0 {
                spares_ahead.add(&Count::of_arrivals(zone, time, spare_ranks + 1).without_first());
            }
        }
        let mates_ahead = Count::of_arrivals(mates, time, spare_ranks + 1);
        let as_first = mates_ahead.chances[0] * firsts_ahead.chance_below_limit();
        spares_ahead.add(&Count { chances: mates_ahead.chances[1..].to_vec() });
        as_first + spares_ahead.chance_below_limit()
    }

    /// By which factor the share of a seat grows at the most, if one other member is lost. `None` if it cannot grow.
    pub fn growth_without_one(&self, seat: &Seat) -> Option<f64> {
        let share = Some(self.share(seat)).filter(|share| *share > 0.0 && *share < 1.0 - EARLIEST * 10.0)?;
        let shares = self.worst_losses(seat).into_iter().map(|lost| self.without(&lost).share(seat));
        Some(shares.reduce(f64::max)? / share)
    }

    /// The heaviest other member of the seat's zone, and those of a few other zones that differ.
    fn worst_losses(&self, seat: &Seat) -> Vec<Seat> {
        let mates = self.zones.get(&seat.zone).map(|zone| without(zone, seat.weight)).unwrap_or_default();
        let mate = mates.last().map(|weight| Seat { weight: *weight, zone: seat.zone.clone() });
        let others = self.zones.iter().filter(|(name, _)| **name != seat.zone);
        let different: BTreeMap<&Zone, &Option<String>> = others.map(|(name, zone)| (zone, name)).collect();
        let heaviest =
            different.iter().filter_map(|(zone, name)| Some(Seat { weight: *zone.last()?, zone: (*name).clone() }));
        let mut heaviest = Vec::from_iter(heaviest);
        heaviest.sort_by_key(|seat| std::cmp::Reverse(seat.weight));
        mate.into_iter().chain(heaviest).take(LOSSES_MAX).collect()
    }

    fn without(&self, lost: &Seat) -> Self {
        let mut rest = self.clone();
        if let Some(zone) = rest.zones.get_mut(&lost.zone) {
            *zone = without(zone, lost.weight);
        }
        rest.zones.retain(|_, zone| !zone.is_empty());
        rest
    }

    /// Calls `compute` once for each kind of seat. Those with equal weights, in zones with equal weights, are of one kind.
    pub fn for_each_kind<'a, T: Copy>(
        &self,
        seats: impl IntoIterator<Item = &'a Seat>,
        compute: impl Fn(&Self, &Seat) -> T,
    ) -> Vec<T> {
        let mut known = BTreeMap::new();
        let of_kind = |seat: &Seat| {
            let kind = (seat.weight, self.zones.get(&seat.zone));
            *known.entry(kind).or_insert_with(|| compute(self, seat))
        };
        seats.into_iter().map(of_kind).collect()
    }

    /// Whether the members on these seats are the only holders of some values.
    pub fn are_sole_holders(&self, seats: &[&Seat]) -> bool {
        let part = Self::new(seats.iter().copied().cloned(), 0);
        let members = |layout: &Self| layout.zones.values().map(Vec::len).sum::<usize>();
        let has_enough_members = members(&part) >= self.holders.min(members(self));
        members(&part) > 0 && has_enough_members && part.zones.len() >= self.holders.min(self.zones.len())
    }
}

fn without(zone: &[u16], weight: u16) -> Zone {
    let mut rest = zone.to_vec();
    if let Ok(index) = rest.binary_search(&weight) {
        rest.remove(index);
    }
    rest
}

fn has_arrived(rate: f64, time: f64) -> f64 {
    -(-rate * time).exp_m1()
}

/// A random count: the chance of each of its values below a limit.
struct Count {
    chances: Vec<f64>,
}

impl Count {
    fn zero(limit: usize) -> Self {
        Self { chances: (0..limit).map(|value| if value == 0 { 1.0 } else { 0.0 }).collect() }
    }

    /// How many members of a zone have arrived by `time`.
    fn of_arrivals(zone: &[u16], time: f64, limit: usize) -> Self {
        let mut count = Self::zero(limit);
        for equals in zone.chunk_by(u16::eq) {
            let chance = has_arrived(equals[0].into(), time);
            for _ in equals {
                count.add_trial(chance);
            }
        }
        count
    }

    /// Adds one with this chance.
    fn add_trial(&mut self, chance: f64) {
        let mut below = 0.0;
        for held in &mut self.chances {
            below = std::mem::replace(held, *held * (1.0 - chance) + below * chance);
        }
    }

    fn add(&mut self, other: &Self) {
        let chance_of_sum = |sum: usize| (0..=sum).map(|own| self.chances[own] * other.chances[sum - own]).sum();
        self.chances = (0..self.chances.len()).map(chance_of_sum).collect();
    }

    /// One less, unless it is zero. The limit falls by one.
    fn without_first(mut self) -> Self {
        let of_zero = self.chances.remove(0);
        self.chances[0] += of_zero;
        self
    }

    fn chance_below_limit(&self) -> f64 {
        self.chances.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{NodeId, Rng};
    use swimring_ring::{KeyHash, Placement, Ring};

    use super::*;

    fn seat(weight: u16, zone: &str) -> Seat {
        Seat { weight, zone: (!zone.is_empty()).then(|| zone.into()) }
    }

    /// The percentage for the first store, which is 60 % full, without one of the others.
    fn percent(copies: u8, weights: &[u16]) -> Option<u32> {
        let seats = Vec::from_iter(weights.iter().map(|weight| seat(*weight, "")));
        Layout::new(seats.clone(), copies).growth_without_one(&seats[0]).map(|growth| (growth * 60.0).round() as u32)
    }

    #[test]
    fn equal_members_share_the_values_of_the_absent_one() {
        assert_eq!(percent(0, &[1; 2]), Some(120));
        assert_eq!(percent(1, &[1; 3]), Some(90));
        assert_eq!(percent(2, &[1; 4]), Some(80));
        assert_eq!(percent(1, &[1; 21]), Some(63));
    }

    #[test]
    fn a_heavy_member_leaves_more_behind_but_only_one_replica_of_each_value() {
        assert_eq!(percent(0, &[1, 1, 4, 1]), Some(140));
        assert_eq!(percent(1, &[1, 1, 4, 1]), Some(105));
        assert_eq!(percent(1, &[4, 1, 1]), Some(64));
    }

    #[test]
    fn a_member_with_all_values_or_without_keys_gets_no_more() {
        assert_eq!(percent(0, &[1]), None);
        assert_eq!(percent(1, &[1, 1]), None);
        assert_eq!(percent(1, &[0, 1, 1, 1]), None);
    }

    #[test]
    fn the_first_member_of_a_second_zone_holds_everything_and_so_does_the_last() {
        let layout = |east| Layout::new([vec![seat(1, "east"); east], vec![seat(1, ""); 4]].concat(), 1);
        assert!(layout(1).share(&seat(1, "east")) > 0.9999);
        assert!(layout(2).growth_without_one(&seat(1, "east")).unwrap() > 1.9999);
    }

    #[test]
    fn the_shares_of_random_clusters_are_those_of_their_rings() {
        const KEYS: u64 = 1 << 14;
        let keys = Vec::from_iter((0..KEYS).map(|arc| KeyHash(arc << 50)));
        for seed in 0..60 {
            let mut rng = Rng::new(seed);
            let zones = &["", "a", "b", "c", "d"][..1 + rng.index(5)];
            let copies = rng.index(4) as u8;
            let members = (0..1 + rng.index(12)).map(|_| {
                let Seat { weight, zone } = seat([1, 1, 2, 3, 20][rng.index(5)], zones[rng.index(zones.len())]);
                RingMember { id: NodeId::from_u128(rng.next_u64().into()), weight, zone }
            });
            let ring = Ring::build(Placement { arcs_log2: 14 }, members);
            let holders = ring.owner_indices(&keys, usize::from(copies) + 1);
            let seats = Vec::from_iter(ring.members().iter().map(Seat::from));
            let layout = Layout::new(seats.clone(), copies);
            for (index, share) in layout.for_each_kind(&seats, Layout::share).into_iter().enumerate() {
                let held = (0..keys.len()).filter(|key| holders.of(*key).contains(&(index as u16))).count();
                let real = held as f64 / KEYS as f64;
                let deviation = (share * (1.0 - share) / KEYS as f64).sqrt();
                assert!((share - real).abs() <= 5.0 * deviation + 1e-4, "seed {seed}: {share} and {real}");
            }
        }
    }

    #[test]
    fn members_are_sole_holders_only_if_they_have_the_zones_of_a_value() {
        let [east, west, north] = ["east", "west", "north"].map(|zone| seat(1, zone));
        let zoned = Layout::new([&east, &east, &west, &west, &north].map(Seat::clone), 1);
        assert!(!zoned.are_sole_holders(&[&east, &east]));
        assert!(zoned.are_sole_holders(&[&east, &west]));
        let flat = |copies| Layout::new(vec![east.clone(); 6], copies);
        assert!(flat(1).are_sole_holders(&[&east, &east]));
        assert!(!flat(2).are_sole_holders(&[&east, &east]));
    }
}
