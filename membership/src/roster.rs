//! The member table and the rule that decides which updates it admits.
//!
//! Updates may arrive in any order and any number of times: the same set of updates always leads to the same table. The
//! table has no timeouts and sends nothing.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::members::Members;
use crate::wire::Belief;
use crate::{Incarnation, Instant, NodeId, Offers, Phase, Record, codec};

/// What a node believes of a member, from the least to the most final state.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum State {
    /// The member answers, or a peer reports that it does.
    Alive,
    /// The member did not answer a probe. It can still refute the suspicion.
    Suspect,
    /// The member did not refute the suspicion in time.
    Down,
    /// The member has left the cluster. Final for its boot.
    Left,
}

impl State {
    /// Whether the state is alive or suspect. Such members count in the view's digest and can own keys.
    pub const fn is_present(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// A member as this node sees it.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Member {
    /// The newest known record.
    pub record: Record,
    /// The believed state.
    pub state: State,
    /// The highest known incarnation. It is above the record's until the record of that incarnation arrives.
    pub incarnation: Incarnation,
    /// When the member entered its state.
    pub since: Instant,
}

impl Member {
    /// Whether the member owns keys: it is present and ready, and its weight is not 0.
    pub fn owns(&self) -> bool {
        self.state.is_present() && self.record.phase() == Phase::Ready && self.record.profile().weight > 0
    }

    /// Whether the member is present and not [ejected](Record::is_ejected), so that others may wait for its answers.
    pub fn is_in_service(&self) -> bool {
        self.state.is_present() && !self.record.is_ejected()
    }

    /// Whether the member is neither suspected nor impaired.
    pub fn is_healthy(&self) -> bool {
        self.state == State::Alive && self.record.impairment().is_none()
    }

    /// The weight and zone of an owner, or `None` if the member owns no keys.
    fn ownership(&self) -> Option<Ownership<'_>> {
        let profile = self.record.profile();
        self.owns().then_some(Ownership { weight: profile.weight, zone: profile.zone.as_deref() })
    }

    /// What the member adds to [`Roster::owners_digest`].
    pub(crate) fn owner_hash(&self) -> u128 {
        self.ownership().map_or(0, |ownership| owner_hash(self.record.id(), ownership))
    }

    /// Whether the member takes its share of the services and the work that it offers: it is present and ready, and its
    /// [weight for them](Record::service_weight) is not 0.
    pub fn serves(&self) -> bool {
        self.state.is_present() && self.record.phase() == Phase::Ready && self.record.service_weight() > 0
    }

    /// What decides the member's share of services and work, or `None` if it has none.
    fn serving(&self) -> Option<Serving<'_>> {
        let offers = self.record.offers();
        let zone = self.record.profile().zone.as_deref();
        let weight = self.record.service_weight();
        (self.serves() && !offers.is_empty()).then_some(Serving { weight, zone, offers })
    }

    fn rank(&self) -> Rank {
        Rank::of(self.state, self.incarnation)
    }

    fn belief(&self) -> (State, Incarnation) {
        (self.state, self.incarnation)
    }
}

/// What is kept of a reaped member, so that outdated updates do not bring it back.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tombstone {
    /// Whether it was down or had left.
    pub state: State,
    /// The highest known incarnation.
    pub incarnation: Incarnation,
    /// When the member was reaped.
    pub made: Instant,
}

/// How an update changed the table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Admitted {
    /// Not at all, because the update was not newer than the table.
    Nothing,
    /// The highest known incarnation rose, but the state and the record stay the same.
    Evidence,
    /// The state or the record changed. Holds the previous belief.
    Changed(Belief),
    /// Not at all, because the member is not listed and the update has no record of it.
    Unknown,
}

/// A belief about a member in the order of precedence: the greater one replaces the other.
///
/// A higher incarnation replaces a lower one. At the same incarnation, the more final state wins. After a member has
/// left, nothing else counts for that boot.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Rank {
    boot: u32,
    has_left: bool,
    count: u32,
    state: State,
}

impl Rank {
    pub(crate) fn of(state: State, incarnation: Incarnation) -> Self {
        Self { boot: incarnation.boot, has_left: state == State::Left, count: incarnation.count, state }
    }
}

/// All members that this node knows, this node included.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    members: Members,
    tombstones: BTreeMap<NodeId, Tombstone>,
    digest: u128,
    counts: [usize; 4],
    version: u64,
    owners: u128,
    servers: u128,
}

impl Roster {
    /// The member `id`.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.members.get(id)
    }

    /// The member `id`, if it is alive or suspect.
    pub fn present(&self, id: NodeId) -> Option<&Member> {
        self.get(id).filter(|member| member.state.is_present())
    }

    /// The tombstone of `id`, if it was reaped.
    pub(crate) fn tombstone(&self, id: NodeId) -> Option<&Tombstone> {
        self.tombstones.get(&id)
    }

    /// What is believed of `id`. Includes reaped members.
    pub fn belief(&self, id: NodeId) -> Belief {
        self.get(id).map(Member::belief).or_else(|| self.tombstone(id).map(|t| (t.state, t.incarnation)))
    }

    /// All members. Cheap to clone.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// All members, sorted by id.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (NodeId, &Member)> {
        self.members.iter()
    }

    /// The members with ids from `low` to `high`, both inclusive.
    pub fn range(&self, low: NodeId, high: NodeId) -> impl Iterator<Item = (NodeId, &Member)> {
        let bounds = (low <= high).then_some(low..=high);
        bounds.into_iter().flat_map(|bounds| self.members.range(*bounds.start(), *bounds.end()))
    }

    /// The number of members in `state`.
    pub fn count(&self, state: State) -> usize {
        self.counts[state as usize]
    }

    /// The number of members that are alive or suspect, this node included.
    pub fn present_count(&self) -> usize {
        self.count(State::Alive) + self.count(State::Suspect)
    }

    /// The number of listed members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether no member is listed.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The digest of the view: the sum of the record hashes of all present members. A suspect counts like a live
    /// member.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// Rises with every change of a member.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Something has changed about a member that its row does not show.
    pub(crate) fn raise_version(&mut self) {
        self.version += 1;
    }

    /// A digest of the owners of keys with their weights and zones: the sum of a hash per owner.
    pub fn owners_digest(&self) -> u128 {
        self.owners
    }

    /// A digest of everything that decides which members own the keys of services, and the shards of work.
    pub fn servers_digest(&self) -> u128 {
        self.servers
    }

    /// Admits a record, which says that its subject is alive at its incarnation.
    pub fn admit_record(&mut self, now: Instant, record: &Record) -> Admitted {
        let id = record.id();
        let incarnation = record.incarnation();
        let rank = Rank::of(State::Alive, incarnation);
        let before = self.belief(id);
        match self.members.get(id) {
            Some(member) if rank > member.rank() => {
                let since = if member.state == State::Alive { member.since } else { now };
                let row = Member { record: record.clone(), state: State::Alive, incarnation, since };
                self.replace(id, row);
                Admitted::Changed(before)
            }
            Some(member) if newer_record(record, &member.record) => {
                // The record arrived after a report of its incarnation, two processes minted the same incarnation, or
                // the member has left. The state stays, and all nodes keep the same record.
                let row = Member { record: record.clone(), ..member.clone() };
                self.replace(id, row);
                Admitted::Changed(before)
            }
            Some(_) => Admitted::Nothing,
            None if before.is_none_or(|(state, held)| rank > Rank::of(state, held)) => {
                self.tombstones.remove(&id);
                let row = Member { record: record.clone(), state: State::Alive, incarnation, since: now };
                self.replace(id, row);
                Admitted::Changed(before)
            }
            None => Admitted::Nothing,
        }
    }

    /// Admits that `id` is suspect, down or left at `incarnation`.
    pub fn admit_state(&mut self, now: Instant, id: NodeId, state: State, incarnation: Incarnation) -> Admitted {
        debug_assert!(state != State::Alive, "an alive member is admitted with its record");
        let rank = Rank::of(state, incarnation);
        let Some(member) = self.members.get(id) else {
            return match self.tombstones.get_mut(&id) {
                Some(tombstone) if rank > Rank::of(tombstone.state, tombstone.incarnation) => {
                    // That the member has left says nothing about a later boot.
                    tombstone.state = if state.is_present() { State::Down } else { state };
                    tombstone.incarnation = tombstone.incarnation.max(incarnation);
                    Admitted::Evidence
                }
                Some(_) => Admitted::Nothing,
                None => Admitted::Unknown,
            };
        };
        if rank <= member.rank() {
            return Admitted::Nothing;
        }
        let before = Some(member.belief());
        let same = member.state == state;
        let since = if same { member.since } else { now };
        let row = Member { record: member.record.clone(), state, incarnation, since };
        self.replace(id, row);
        if same { Admitted::Evidence } else { Admitted::Changed(before) }
    }

    /// Replaces a down or left member with a tombstone. Drops the oldest tombstone if there are `tombstones_max`.
    pub fn reap(&mut self, now: Instant, id: NodeId, tombstones_max: usize) -> Option<Member> {
        let member = self.members.get(id).filter(|member| !member.state.is_present())?.clone();
        self.members.remove(id);
        self.counts[member.state as usize] -= 1;
        self.version += 1;
        if self.tombstones.len() >= tombstones_max
            && let Some(oldest) = self.tombstones.iter().min_by_key(|(_, t)| t.made).map(|(id, _)| *id)
        {
            self.tombstones.remove(&oldest);
        }
        let tombstone = Tombstone { state: member.state, incarnation: member.incarnation, made: now };
        self.tombstones.insert(id, tombstone);
        Some(member)
    }

    fn replace(&mut self, id: NodeId, row: Member) {
        let before = self.members.get(id).and_then(Member::ownership);
        let after = row.ownership();
        if before != after {
            let earlier_hash = self.members.get(id).map_or(0, Member::owner_hash);
            self.owners = self.owners.wrapping_sub(earlier_hash).wrapping_add(row.owner_hash());
        }
        let before = self.members.get(id).and_then(Member::serving);
        let after = row.serving();
        if before != after {
            let hash = |serving: Option<Serving<'_>>| serving.map_or(0, |serving| server_hash(id, serving));
            self.servers = self.servers.wrapping_sub(hash(before)).wrapping_add(hash(after));
        }
        if row.state.is_present() {
            self.digest = self.digest.wrapping_add(row.record.hash());
        }
        self.counts[row.state as usize] += 1;
        self.version += 1;
        if let Some(old) = self.members.insert(id, row) {
            if old.state.is_present() {
                self.digest = self.digest.wrapping_sub(old.record.hash());
            }
            self.counts[old.state as usize] -= 1;
        }
    }

    /// Computes the digest from all members, to check the one that is updated with each change.
    pub fn digest_from_scratch(&self) -> u128 {
        let present = self.members.iter().filter(|(_, member)| member.state.is_present());
        present.fold(0, |sum, (_, member)| sum.wrapping_add(member.record.hash()))
    }
}

/// What decides, besides its id, which keys a member owns.
#[derive(Copy, Clone, PartialEq, Eq)]
struct Ownership<'a> {
    weight: u16,
    zone: Option<&'a str>,
}

/// The hash of one owner in the digest of all owners.
fn owner_hash(id: NodeId, Ownership { weight, zone }: Ownership<'_>) -> u128 {
    let mut hasher = blake3::Hasher::new_derive_key("swimring 1 owner");
    hasher.update(&id.to_bytes()).update(&weight.to_le_bytes()).update(zone.unwrap_or_default().as_bytes());
    let mut out = [0; 16];
    hasher.finalize_xof().fill(&mut out);
    u128::from_le_bytes(out)
}

/// What decides, besides its id, which keys of services and which shards a member owns.
#[derive(Copy, Clone, PartialEq, Eq, Serialize)]
struct Serving<'a> {
    weight: u16,
    zone: Option<&'a str>,
    offers: &'a Offers,
}

/// The hash of one member in the digest of all that serve.
fn server_hash(id: NodeId, serving: Serving<'_>) -> u128 {
    let mut bytes = Vec::from(id.to_bytes());
    codec::encode(&serving, &mut bytes);
    let mut out = [0; 16];
    blake3::Hasher::new_derive_key("swimring 1 server").update(&bytes).finalize_xof().fill(&mut out);
    u128::from_le_bytes(out)
}

/// Whether `new` replaces `held`, a record of the same member. The higher incarnation wins. If two processes minted the
/// same one, the higher hash wins, so that all nodes keep the same record.
fn newer_record(new: &Record, held: &Record) -> bool {
    (new.incarnation(), new.hash()) > (held.incarnation(), held.hash())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{cluster, profile};

    #[derive(Clone, Debug)]
    enum Update {
        Record(Record),
        State(State, Incarnation),
    }

    fn record(boot: u32, count: u32, process_id: u64) -> Record {
        Record::mint(&cluster(), &profile("a", 1), Incarnation::new(boot, count), Phase::Ready, process_id)
    }

    /// Every possible update about one member, with two boots, two counts and two processes.
    fn all_updates() -> Vec<Update> {
        let mut all = Vec::new();
        for boot in 1..=2 {
            for count in 0..=1 {
                all.extend((1..=2).map(|process_id| Update::Record(record(boot, count, process_id))));
                let states = [State::Suspect, State::Down, State::Left];
                all.extend(states.map(|state| Update::State(state, Incarnation::new(boot, count))));
            }
        }
        all
    }

    fn admit(roster: &mut Roster, update: &Update) {
        let now = Instant::ORIGIN;
        match update {
            Update::Record(record) => roster.admit_record(now, record),
            Update::State(state, incarnation) => roster.admit_state(now, record(1, 0, 1).id(), *state, *incarnation),
        };
    }

    fn end_of(order: &[&Update]) -> (Belief, Option<u128>, u128) {
        let mut roster = Roster::default();
        // A state is admitted only for a listed member. This record is older than all updates.
        roster.admit_record(Instant::ORIGIN, &record(1, 0, 1));
        for update in order {
            admit(&mut roster, update);
        }
        assert_eq!(roster.digest(), roster.digest_from_scratch());
        let id = record(1, 0, 1).id();
        (roster.belief(id), roster.get(id).map(|m| m.record.hash()), roster.digest())
    }

    #[test]
    fn any_three_updates_lead_to_the_same_table_in_any_order() {
        let all = all_updates();
        for a in &all {
            for b in &all {
                assert_eq!(end_of(&[a, b, a, b]), end_of(&[b, a]), "{a:?} {b:?}");
                for c in &all {
                    let end = end_of(&[a, b, c]);
                    assert_eq!(end, end_of(&[c, a, b]), "{a:?} {b:?} {c:?}");
                    assert_eq!(end, end_of(&[b, c, a]), "{a:?} {b:?} {c:?}");
                }
            }
        }
    }

    #[test]
    fn the_owners_digest_changes_only_with_what_decides_who_owns_keys() {
        let mut roster = Roster::default();
        let now = Instant::ORIGIN;
        let says = |count, phase, change: fn(&mut crate::Profile)| {
            let mut profile = profile("a", 1);
            change(&mut profile);
            Record::mint(&cluster(), &profile, Incarnation::new(1, count), phase, 1)
        };
        let same = |_: &mut crate::Profile| ();
        let mut seen = roster.owners_digest();
        let mut changes = |roster: &Roster| core::mem::replace(&mut seen, roster.owners_digest()) != seen;
        roster.admit_record(now, &says(0, Phase::Joining, same));
        assert!(!changes(&roster), "it is not ready");
        roster.admit_record(now, &says(1, Phase::Ready, same));
        assert!(changes(&roster), "it is ready");
        let id = record(1, 0, 1).id();
        roster.admit_state(now, id, State::Suspect, Incarnation::new(1, 1));
        roster.admit_record(now, &says(2, Phase::Ready, |profile| profile.tags.push(("k".into(), "v".into()))));
        assert!(!changes(&roster), "a suspect owns its keys, and a tag decides nothing");
        roster.admit_record(now, &says(3, Phase::Ready, |profile| profile.weight = 9));
        assert!(changes(&roster), "its weight has changed");
        roster.admit_record(
            now,
            &says(4, Phase::Ready, |profile| {
                profile.weight = 9;
                profile.zone = Some("z".into());
            }),
        );
        assert!(changes(&roster), "its zone has changed");
        roster.admit_state(now, id, State::Down, Incarnation::new(1, 4));
        assert!(changes(&roster), "it is down");
        assert_eq!(roster.owners_digest(), 0, "no owner is left");
        roster.reap(now, id, 1);
        assert!(!changes(&roster), "it owned nothing");
    }

    proptest! {
        #[test]
        fn updates_lead_to_the_same_table_in_any_order(picks in proptest::collection::vec(0..20usize, 0..12), seed: u64) {
            let all = all_updates();
            let updates: Vec<&Update> = picks.iter().map(|pick| &all[pick % all.len()]).collect();
            let mut other = updates.clone();
            crate::Rng::new(seed).shuffle(&mut other);
            prop_assert_eq!(end_of(&updates), end_of(&other));
        }
    }

    #[test]
    fn a_higher_incarnation_is_stored_even_if_the_state_stays_the_same() {
        let mut roster = Roster::default();
        let id = record(1, 0, 1).id();
        roster.admit_record(Instant::ORIGIN, &record(1, 0, 1));
        roster.admit_state(Instant::ORIGIN, id, State::Down, Incarnation::new(1, 1));
        roster.admit_state(Instant::ORIGIN, id, State::Down, Incarnation::new(1, 10));
        assert_eq!(
            roster.admit_record(Instant::ORIGIN, &record(1, 2, 1)),
            Admitted::Changed(Some((State::Down, Incarnation::new(1, 10))))
        );
        assert_eq!(
            roster.belief(id),
            Some((State::Down, Incarnation::new(1, 10))),
            "an outdated record does not bring it back"
        );
    }

    #[test]
    fn an_outdated_record_does_not_bring_back_a_reaped_member() {
        let mut roster = Roster::default();
        let id = record(1, 0, 1).id();
        roster.admit_record(Instant::ORIGIN, &record(1, 3, 1));
        roster.admit_state(Instant::ORIGIN, id, State::Down, Incarnation::new(1, 3));
        roster.reap(Instant::ORIGIN, id, 10);
        assert_eq!(roster.admit_record(Instant::ORIGIN, &record(1, 3, 1)), Admitted::Nothing);
        assert!(matches!(roster.admit_record(Instant::ORIGIN, &record(1, 4, 1)), Admitted::Changed(_)));
    }

    #[test]
    fn a_reaped_goodbye_does_not_end_a_later_boot() {
        let mut roster = Roster::default();
        let now = Instant::ORIGIN;
        let id = record(1, 0, 1).id();
        roster.admit_record(now, &record(1, 0, 1));
        roster.admit_state(now, id, State::Left, Incarnation::new(1, 0));
        roster.reap(now, id, 10);
        roster.admit_state(now, id, State::Suspect, Incarnation::new(2, 0));
        assert_eq!(roster.admit_record(now, &record(2, 0, 2)), Admitted::Nothing, "it must refute the suspicion");
        assert!(matches!(roster.admit_record(now, &record(2, 1, 2)), Admitted::Changed(_)));
    }

    #[test]
    fn tombstones_are_bounded_and_the_oldest_is_dropped_first() {
        let mut roster = Roster::default();
        let mut ids = Vec::new();
        for index in 0..3u16 {
            let name = alloc::format!("n{index}");
            let record = Record::mint(&cluster(), &profile(&name, index), Incarnation::new(1, 0), Phase::Ready, 1);
            let now = Instant::from_millis(u64::from(index));
            roster.admit_record(now, &record);
            roster.admit_state(now, record.id(), State::Down, Incarnation::new(1, 0));
            roster.reap(now, record.id(), 2);
            ids.push(record.id());
        }
        assert!(roster.tombstone(ids[0]).is_none());
        assert!(roster.tombstone(ids[1]).is_some() && roster.tombstone(ids[2]).is_some());
    }
}
