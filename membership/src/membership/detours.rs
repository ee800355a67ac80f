//! Ways around broken links: through which other member this node reaches one that does not answer it.
//!
//! A probe whose target has answered only through a helper has found such a member. Between two probes of the target,
//! the application can ask for a search ([`Membership::find_detour`]).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::{Delivery, Membership, Outgoing, Timer};
use crate::token_bucket::TokenBucket;
use crate::{Backoff, Formats, Instant, Member, NodeId, Peer, Rng};

/// How long a search waits for an answer before it asks more members.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(300);
/// How many members a search asks first. Each further time it asks twice as many as before in all, and this many more.
const ASKED_FIRST: usize = 3;
/// Most members that all searches together ask in vain, and how often one more may be asked. When many members die at once,
/// there is no way to them, and nearly all nodes look for one.
const ASKED_IN_A_ROW: u32 = 64;
const ASKED_EVERY: Duration = Duration::from_secs(1);
/// How long after a search the next one for the same member may begin.
const SEARCH_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// How soon a member with a detour is pinged directly, to find out whether the link works again.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));
/// How long a member must have answered only through others before its link counts as broken. Longer than the time between two
/// direct pings.
const CUT_OFF_AFTER: Duration = Duration::from_secs(6);

/// The way to a member that does not answer this node.
#[derive(Clone, Debug)]
struct Detour {
    /// The member that reaches it.
    through: NodeId,
    since: Instant,
    retry_after: Duration,
}

/// A search for a member that reaches `target`.
#[derive(Clone, Debug)]
struct Search {
    target: Peer,
    seq: u32,
    asked: BTreeSet<NodeId>,
    /// Whether the search has ended. It is kept for a while, so that the next one does not follow at once.
    is_over: bool,
}

/// The known detours, and the searches in progress.
#[derive(Debug)]
pub(super) struct Detours {
    found: BTreeMap<NodeId, Detour>,
    searches: BTreeMap<NodeId, Search>,
    /// Limits the members that are asked.
    requests: TokenBucket,
    /// Rises with every change of `found`.
    version: u64,
    rng: Rng,
}

impl Detours {
    pub(super) fn new(rng: Rng) -> Self {
        let requests = TokenBucket::new(ASKED_IN_A_ROW, ASKED_EVERY);
        Self { found: BTreeMap::new(), searches: BTreeMap::new(), requests, version: 0, rng }
    }
}

impl Membership {
    /// The members that do not answer this node, each with another member that reaches it.
    pub fn detours(&self) -> impl Iterator<Item = (NodeId, NodeId)> + '_ {
        let found = self.detours.found.iter().map(|(id, detour)| (*id, detour.through));
        found.filter(|(id, through)| [id, through].into_iter().all(|id| self.roster.present(*id).is_some()))
    }

    /// The members that have answered only through others for a while, so packet loss is not the reason.
    pub fn cut_off(&self, now: Instant) -> impl Iterator<Item = Peer> + '_ {
        let long = self.detours.found.iter().filter(move |(_, detour)| now.since(detour.since) > CUT_OFF_AFTER);
        long.filter_map(|(id, _)| self.roster.present(*id)).map(|member| member.record.peer())
    }

    /// Rises when the [`detours`](Self::detours) change for another reason than a change of the member table.
    pub fn detours_version(&self) -> u64 {
        self.detours.version
    }

    /// Looks for another member that reaches `id`, because `id` does not answer calls. Does nothing if `id` answers a ping, or
    /// while this node is overloaded.
    pub fn find_detour(&mut self, now: Instant, id: NodeId) {
        let Some(target) = self.roster.present(id).map(|member| member.record.peer()) else { return };
        if self.me.stopped || id == self.me.id || !self.takes_detours(id) || self.detours.searches.contains_key(&id) {
            return;
        }
        // Under overload all answers are late. Searches and relayed packets would make them later still.
        if self.slowdown() > 1 {
            return;
        }
        let seq = self.prober.next_seq();
        // If there is a detour already, it does not work.
        let asked = self.detours.found.get(&id).map(|detour| detour.through).into_iter().collect();
        self.detours.searches.insert(id, Search { target, seq, asked, is_over: false });
        if self.overlay.is_neighbour(id) {
            self.ping_directly(target, seq);
            self.timers.set(Timer::Detour(id), now + ASK_AGAIN_AFTER);
        } else {
            // Without a connection, each of a thousand callers would dial a dead member.
            self.search_on(now, id);
        }
    }

    /// Whether packets can reach this member through others, and reach others through it.
    fn takes_detours(&self, id: NodeId) -> bool {
        self.roster.get(id).is_some_and(|member| member.record.formats().contains(Formats::RELAYED_PACKETS))
    }

    fn ping_directly(&mut self, target: Peer, seq: u32) {
        self.send(target, Outgoing::Ping { seq, accusation: None, delivery: Delivery::Datagram });
    }

    /// A search has to continue, or a member with a detour is to be pinged directly.
    pub(super) fn on_detour_due(&mut self, now: Instant, id: NodeId) {
        if self.detours.searches.contains_key(&id) {
            return self.search_on(now, id);
        }
        let Some(target) = self.roster.present(id).map(|member| member.record.peer()) else {
            self.detours.found.remove(&id);
            return;
        };
        let seq = self.prober.next_seq();
        if let Some(detour) = self.detours.found.get_mut(&id) {
            detour.retry_after = RETRY.after(detour.retry_after);
            self.timers.set(Timer::Detour(id), now + detour.retry_after);
            self.ping_directly(target, seq);
        }
    }

    /// Asks the next members for a way to `id`.
    fn search_on(&mut self, now: Instant, id: NodeId) {
        let Some(Search { target, seq, asked, is_over }) = self.detours.searches.get(&id).cloned() else { return };
        if is_over || self.roster.present(id).is_none() {
            self.detours.searches.remove(&id);
            return self.on_detour_due(now, id);
        }
        let mut helpers = self.pick_helpers(id, &asked);
        helpers.retain(|_| self.detours.requests.take(now));
        let wait = if helpers.is_empty() { SEARCH_AGAIN_AFTER } else { ASK_AGAIN_AFTER };
        self.timers.set(Timer::Detour(id), now + wait);
        if let Some(held) = self.detours.searches.get_mut(&id) {
            held.is_over = helpers.is_empty();
            held.asked.extend(helpers.iter().map(|helper| helper.id));
        }
        for helper in helpers {
            self.send(helper, Outgoing::PingReq { seq, target, budget_ms: SEARCH_AGAIN_AFTER.as_millis() as u32 });
        }
    }

    /// The next members to ask for a way to `id`: those through which this node reaches others, because a broken network may have
    /// only one bridge. Otherwise first those that are connected to `id`, and then random ones among those connected to this node.
    /// Members that do not answer this node either come last.
    fn pick_helpers(&mut self, id: NodeId, asked: &BTreeSet<NodeId>) -> Vec<Peer> {
        let bridges: BTreeSet<NodeId> = self.detours.found.values().map(|detour| detour.through).collect();
        let observers = self.observer_reports.observers_of(id, &self.roster);
        let neighbours = self.overlay.neighbour_ids(&self.roster);
        let mut groups = [Vec::from_iter(bridges), observers, neighbours];
        for group in &mut groups {
            self.detours.rng.shuffle(group);
        }
        let is_eligible = |helper: &NodeId| {
            let is_healthy = self.roster.get(*helper).is_some_and(Member::is_healthy);
            ![id, self.me.id].contains(helper) && !asked.contains(helper) && is_healthy && self.takes_detours(*helper)
        };
        groups[0].retain(is_eligible);
        let asks_only_bridges = asked.is_empty() && !groups[0].is_empty();
        let count = if asks_only_bridges { ASKED_FIRST.min(groups[0].len()) } else { asked.len() * 2 + ASKED_FIRST };
        let mut candidates = Vec::from_iter(groups.into_iter().flatten().filter(is_eligible));
        candidates.sort_by_key(|candidate| self.detours.found.contains_key(candidate));
        let mut helpers: Vec<NodeId> = Vec::with_capacity(count);
        for helper in candidates {
            if helpers.len() < count && !helpers.contains(&helper) {
                helpers.push(helper);
            }
        }
        helpers.into_iter().filter_map(|helper| self.roster.get(helper)).map(|member| member.record.peer()).collect()
    }

    /// A member has reached the target of a search.
    pub(super) fn on_detour_found(&mut self, now: Instant, through: NodeId, seq: u32) {
        let found =
            self.detours.searches.iter().find(|(_, search)| search.seq == seq && search.asked.contains(&through));
        if let Some(id) = found.map(|(id, _)| *id) {
            self.take_detour(now, id, through);
        }
    }

    /// Notes that `id` has not answered this node, but has answered `through`.
    pub(super) fn take_detour(&mut self, now: Instant, id: NodeId, through: NodeId) {
        let is_impaired = self.roster.get(through).is_some_and(|member| member.record.impairment().is_some());
        if !self.takes_detours(id) || !self.takes_detours(through) || is_impaired {
            return;
        }
        let held = self.detours.found.get(&id);
        if held.is_none_or(|held| held.through != through) {
            let since = held.map_or(now, |held| held.since);
            self.detours.found.insert(id, Detour { through, since, retry_after: RETRY.pause(0) });
            self.detours.version += 1;
        }
        if let Some(search) = self.detours.searches.get_mut(&id) {
            self.detours.requests.refund(core::mem::take(&mut search.asked).len() as u32);
        }
        if !self.end_search(now, id) {
            self.timers.set(Timer::Detour(id), now + RETRY.pause(0));
        }
    }

    /// The member has answered this node itself.
    pub(super) fn end_detour(&mut self, now: Instant, id: NodeId) {
        let had_detour = self.detours.found.remove(&id).is_some();
        self.detours.version += u64::from(had_detour);
        if !self.end_search(now, id) && had_detour && !self.detours.searches.contains_key(&id) {
            self.timers.cancel(Timer::Detour(id));
        }
    }

    /// Ends the search for a way to `id`. Returns whether one was in progress.
    fn end_search(&mut self, now: Instant, id: NodeId) -> bool {
        let Some(search) = self.detours.searches.get_mut(&id).filter(|search| !search.is_over) else { return false };
        // Answers of helpers that are still in flight no longer count.
        search.is_over = true;
        search.asked = BTreeSet::new();
        self.timers.set(Timer::Detour(id), now + SEARCH_AGAIN_AFTER);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::{Destination, Purpose};
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Phase, Record};

    const NOW: Instant = Instant::from_millis(10_000);

    /// A node that knows `count` others.
    fn node_with_others(count: u16) -> (Membership, Vec<Record>) {
        let mut local = node("a");
        let mint = |port| {
            let profile = profile(&alloc::format!("n{port}"), port);
            Record::mint(&cluster(), &profile, Incarnation::new(1, 0), Phase::Ready, 1)
        };
        let others: Vec<Record> = (2..2 + count).map(mint).collect();
        for other in &others {
            local.merge_record(NOW, other.id(), other.bytes()).unwrap();
        }
        (local, others)
    }

    /// The members that were asked to ping another one since the last call.
    fn asked(local: &mut Membership) -> Vec<Peer> {
        let requests = local.outbox.drain(..).filter_map(|sent| match sent {
            (Destination::Peer(helper), Outgoing::PingReq { .. }) => Some(helper),
            _ => None,
        });
        requests.collect()
    }

    #[test]
    fn a_member_that_answers_only_through_another_one_has_a_detour_until_it_answers_itself() {
        let (mut local, others) = node_with_others(2);
        let target = others[0].peer();
        let helper = others[1].peer();
        local.start_probe(NOW, target, Purpose::Round);
        for turn in 1..5 {
            local.handle_timeout(NOW + Duration::from_millis(turn * 50));
        }
        let seq = local.outbox.iter().find_map(|(_, sent)| match sent {
            Outgoing::PingReq { seq, target: of, .. } if *of == target => Some(*seq),
            _ => None,
        });
        let header = local.header(None, false);
        local.on_reached(NOW, helper, seq.expect("the helper was asked"), header.clone());
        assert!(local.detours().eq([(target.id, helper.id)]));
        let version = local.detours_version();
        local.on_ack(NOW, target, 0, header);
        assert_eq!(local.detours().count(), 0);
        assert_eq!(local.detours_version(), version + 1);
    }

    #[test]
    fn a_search_asks_more_members_each_time_and_bridges_first() {
        let (mut local, others) = node_with_others(40);
        let target = &others[0];
        let bridge = others[39].peer();
        local.find_detour(NOW, target.id());
        let mut now = NOW;
        let mut next = |local: &mut Membership| {
            now = now + ASK_AGAIN_AFTER;
            local.on_detour_due(now, target.id());
            asked(local)
        };
        let counts = [0; 4].map(|_| next(&mut local).len());
        assert_eq!(counts, [3, 9, 27, 0], "all were asked once");
        local.take_detour(NOW, others[1].id(), bridge.id);
        local.find_detour(NOW, others[2].id());
        local.on_detour_due(NOW, others[2].id());
        assert_eq!(asked(&mut local), [bridge]);
    }

    #[test]
    fn when_many_members_are_silent_few_requests_are_sent_for_each() {
        let (mut local, others) = node_with_others(60);
        for other in &others[..20] {
            local.find_detour(NOW, other.id());
        }
        let mut count = 0;
        for turn in 1..4 {
            for other in &others[..20] {
                local.on_detour_due(NOW + ASK_AGAIN_AFTER * turn, other.id());
            }
            count += asked(&mut local).len();
        }
        assert!((64..70).contains(&count), "{count}");
    }

    #[test]
    fn searches_that_succeed_do_not_use_up_the_requests() {
        let (mut local, others) = node_with_others(60);
        let (bridge, targets) = others.split_first().unwrap();
        for target in &targets[..30] {
            local.find_detour(NOW, target.id());
            local.on_detour_due(NOW, target.id());
            local.on_detour_due(NOW, target.id());
            let helpers = asked(&mut local);
            assert!(helpers.len() > ASKED_FIRST);
            assert!(helpers.iter().all(|helper| !local.detours.found.contains_key(&helper.id)));
            local.take_detour(NOW, target.id(), bridge.id());
        }
    }

    #[test]
    fn members_of_the_first_release_get_no_relayed_packets_and_relay_none() {
        let (mut local, others) = node_with_others(1);
        let minted = Record::mint(&cluster(), &profile("old", 9), Incarnation::new(1, 0), Phase::Ready, 1);
        let bytes = &minted.bytes()[..minted.bytes().len() - 1];
        local.merge_record(NOW, minted.id(), bytes).unwrap();
        local.take_detour(NOW, others[0].id(), minted.id());
        local.take_detour(NOW, minted.id(), others[0].id());
        assert_eq!(local.detours().count(), 0);
    }
}
