//! The majority rule: a node serves only while it has a lease, which says that a majority of the voters was reachable a moment ago.
//!
//! A node whose lease is getting old *polls* all members. Once a quorum has answered, it *grants* each of them the rest of its new lease. So
//! one poll serves the whole cluster, and no leader is needed. After a cut, no node of the small side gets a lease that begins later than
//! the cut. The list of `voters` changes by `paxos`, which also chooses the `owners` of each epoch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Instant, NodeId, Rng};

pub use self::founding::EXPECTED_FOR_SEEDS;
pub(crate) use self::message::Message;
use self::message::{Addendum, Kind, Status};
use self::pace::Pace;
use self::paxos::{Proposal, Request, Rider, Vote};
pub use self::precedence::RefusedVoters;
use self::precedence::{Precedence, Sender};
pub(crate) use self::seat::Seat;
use self::silence::Dropped;
use self::voters::{Edition, Voter, Voters};
use crate::epochs::{Agreement, Lists, Owner, StoreStatus};
use crate::leases::{MAJORITY as LEASE, RIVALS_END_WITHIN, SPREADS_WITHIN};
use crate::support::Report;

mod founding;
#[cfg(test)]
mod golden;
mod message;
mod owners;
mod pace;
mod paxos;
mod precedence;
mod seat;
mod silence;
#[cfg(test)]
mod tests;
mod voters;

/// A node polls when its lease has this age, plus a random part of `RENEWAL_JITTER`. The first node to poll renews the leases of all.
const RENEWED_AFTER: Duration = Duration::from_millis(1_500);
const RENEWAL_JITTER: Duration = Duration::from_millis(900);
/// The pause between polls that have not reached their goal: with a lease, and without one.
const RETRY_AFTER: Duration = Duration::from_millis(250);
const RETRY_WITHOUT_LEASE_AFTER: Duration = Duration::from_millis(500);
/// The shortest pause between two polls.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// If no member has polled for this long, the rule is off. A node then forgets the voters, which would become outdated.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// How long the status in an answer counts as current.
const ANSWER_COUNTS_FOR: Duration = Duration::from_secs(2);

const _: () = assert!(
    RENEWED_AFTER.as_millis() + RENEWAL_JITTER.as_millis() + 4 * RETRY_AFTER.as_millis() < LEASE.as_millis(),
    "a lease outlasts several lost polls"
);

/// What the rule has to know of the view.
pub trait Electorate {
    /// The other present members whose release can vote.
    fn candidates(&self) -> impl Iterator<Item = NodeId>;
    fn is_candidate(&self, node: NodeId) -> bool;
    /// Whether a member was removed, and may still have a lease. It keeps its vote for so long.
    fn is_leaseholder(&self, node: NodeId) -> bool;
    /// Members without a weight never own keys, and often come and go in numbers. They vote only if there are no others.
    fn has_weight(&self, node: NodeId) -> bool;
    /// Whether a present member runs 0.1.2 or earlier.
    fn has_earlier_release(&self) -> bool;
    /// Whether all present members know epochs, and fit into one list.
    fn allows_epochs(&self) -> bool;
    /// Like [`allows_epochs`](Self::allows_epochs), but only the owners have to fit.
    fn can_keep_epochs(&self) -> bool;
    /// Whether all present members serve under an epoch with fewer copies than they want. Since 0.1.6.
    fn can_prefill_copies(&self) -> bool;

    /// The members that own keys, sorted by node. Their directories are not known here.
    fn owners(&self) -> impl Iterator<Item = Owner>;

    fn owns(&self, node: NodeId) -> bool;

    /// Whether a member has given up its keys of its own accord.
    fn is_draining(&self, node: NodeId) -> bool;

    fn count_absent_seeds(&self) -> usize;

    /// The members with a weight that are about to own keys.
    fn count_joiners(&self) -> usize;

    fn count_members(&self) -> usize;

    /// Whether this node lacks CPU time. Others on its machine then seem silent.
    fn is_overloaded(&self) -> bool;

    /// Whether this node has joined its cluster, or begun one.
    fn is_joined(&self) -> bool;
    /// Whether all members are connected to each other anyway.
    fn is_mesh(&self) -> bool;
    /// Equal for equal views.
    fn digest(&self) -> u32;

    /// Whether this view has the members of the one with that digest, and lacks none of its leaseholders.
    fn agrees_with(&self, digest: u32) -> bool {
        digest == self.digest()
    }
}

/// What a node has to remember across restarts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Remembered {
    /// See [`Voter::token`].
    token: u64,
    voters: Option<Voters>,
    vote: Vote,
    /// What was chosen with `voters`. `None`: epochs are off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lists: Option<Lists>,
    /// What belongs to the voters that `vote` has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    accepted: Option<Rider>,
    /// Whether the node has never owned keys beside these voters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_newcomer: bool,
}

/// A node's place among the voters.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Standing {
    /// How many voters there are. 0: none yet.
    pub voters: usize,
    /// Whether its state directory is one of them.
    pub has_vote: bool,
    /// Whether it stays without keys, because its store was silent.
    pub is_on_probation: bool,
    pub refused: Option<RefusedVoters<NodeId>>,
}

/// The last answer of a member.
#[derive(Clone, Debug)]
struct LastAnswer {
    /// When the poll was sent.
    asked: Instant,
    status: Status,
    /// Whether its view was that of this node.
    agrees: bool,
}

/// One node's part in the rule. A node without the rule answers polls, and makes none.
#[derive(Debug)]
pub struct Majority {
    me: NodeId,
    process_id: u64,
    /// With the rule: how many members the cluster should have.
    expected: Option<usize>,
    state: Remembered,
    /// What is on the disk. Only these votes are sent to other members.
    stored: Remembered,
    is_unstored: bool,
    lease_until: Instant,
    /// See [`agreed_at`](Self::agreed_at).
    agreed_at: Instant,
    /// The end of a longer lease from the voters. It keeps the node serving, but is not passed on.
    supported_until: Instant,
    /// The voters that were absent when this node gained its majority. They may have a lease from the one before, until `rivals_end`.
    rivals: Vec<NodeId>,
    rivals_end: Instant,
    /// When the lease is renewed unless another node does so first.
    renew_at: Instant,
    /// With the rule, when this node last polled. Without it, when another one did.
    polled_at: Instant,
    /// Whether the next poll should be sent as soon as it may.
    is_urgent: bool,
    heard: BTreeMap<NodeId, LastAnswer>,
    /// The members that have answered, and wait for a grant: with the time by their clocks.
    ungranted: BTreeMap<NodeId, Instant>,
    proposal: Option<Proposal>,
    /// Since when a voter has been absent.
    absent_since: Option<Instant>,
    leaving_since: Option<Instant>,
    /// Whether this node wants no vote, because it may not take keys.
    abstains: bool,
    disk_fails: bool,
    pace: Pace,
    store: StoreStatus,
    dropped: Dropped,
    precedence: Precedence,
    /// Since when a member has been unable to follow epochs.
    obstructed_since: Option<Instant>,
    /// Since when only one member has been left to own keys.
    one_owner_since: Option<Instant>,
    /// Derived from `state`, and replaced only when it changes.
    agreement: Option<Arc<Agreement>>,
    /// The time of day minus the node's clock, in seconds.
    day_offset_s: u64,
    outbox: VecDeque<(NodeId, Message)>,
    rng: Rng,
}

impl Majority {
    /// A node without the rule, and without a past.
    pub(crate) fn new(me: Instance, mut rng: Rng) -> Self {
        Self {
            me: me.node,
            process_id: me.life,
            expected: None,
            state: Remembered { token: rng.next_u64(), is_newcomer: true, ..Remembered::default() },
            stored: Remembered::default(),
            is_unstored: false,
            lease_until: Instant::ORIGIN,
            agreed_at: Instant::ORIGIN,
            supported_until: Instant::ORIGIN,
            rivals: Vec::new(),
            rivals_end: Instant::ORIGIN,
            renew_at: Instant::ORIGIN,
            polled_at: Instant::ORIGIN,
            is_urgent: false,
            heard: BTreeMap::new(),
            ungranted: BTreeMap::new(),
            proposal: None,
            absent_since: None,
            leaving_since: None,
            abstains: false,
            disk_fails: false,
            pace: Pace::default(),
            store: StoreStatus::default(),
            dropped: Dropped::default(),
            precedence: Precedence::default(),
            obstructed_since: None,
            one_owner_since: None,
            agreement: None,
            day_offset_s: 0,
            outbox: VecDeque::new(),
            rng,
        }
    }

    /// Turns the rule on. A cluster without voters gets them once more than half of the `expected` members are there.
    pub(crate) fn obey(&mut self, expected: usize) {
        self.expected = Some(expected);
        self.renew_agreement();
    }

    /// Takes what the last process has stored.
    pub(crate) fn remember(&mut self, now: Instant, stored: Remembered) {
        self.polled_at = now;
        self.state = stored.clone();
        self.state.is_newcomer |= stored.voters.is_none();
        self.stored = stored;
        self.renew_agreement();
    }

    /// Makes this a node without a past, because it has moved to another cluster.
    pub(crate) fn forget_cluster(&mut self) {
        self.state = Remembered { token: self.rng.next_u64(), is_newcomer: true, ..Remembered::default() };
        self.is_unstored = true;
        self.lease_until = Instant::ORIGIN;
        self.supported_until = Instant::ORIGIN;
        self.heard.clear();
        self.proposal = None;
        self.outbox.clear();
        self.precedence.has_values = false;
        self.renew_agreement();
    }

    pub(crate) fn is_newcomer(&self) -> bool {
        self.state.is_newcomer
    }

    pub(crate) fn note_ownership(&mut self) {
        let was_newcomer = std::mem::take(&mut self.state.is_newcomer);
        self.is_unstored |= was_newcomer && self.state.voters.is_some();
    }

    pub(crate) fn set_abstains(&mut self, abstains: bool) {
        self.abstains = abstains;
    }

    pub(crate) fn set_disk_fails(&mut self, disk_fails: bool) {
        self.disk_fails = disk_fails;
    }

    /// What has to be stored, if it has changed.
    pub fn poll_unstored(&mut self) -> Option<Remembered> {
        std::mem::take(&mut self.is_unstored).then(|| self.state.clone())
    }

    pub fn handle_stored(&mut self, stored: Remembered) {
        self.stored = stored;
    }

    /// Until when this node may serve. `None` without the rule.
    pub fn lease_until(&self) -> Option<Instant> {
        self.expected.map(|_| self.lease_until.max(self.supported_until))
    }

    pub(crate) fn set_supported_until(&mut self, until: Instant) {
        self.supported_until = until;
    }

    /// When the last poll began that a majority has answered.
    pub fn confirmed_at(&self) -> Instant {
        self.lease_until - LEASE
    }

    /// Like [`confirmed_at`](Self::confirmed_at), but that majority, or the member that has passed the lease on, had this
    /// node's view.
    pub(crate) fn agreed_at(&self) -> Instant {
        self.agreed_at
    }

    /// How many voters there are. 0: none yet.
    pub fn count_voters(&self) -> usize {
        self.state.voters.as_ref().map_or(0, |voters| voters.members.len())
    }

    pub fn standing(&self) -> Standing {
        let is_dropped = self.state.lists.as_ref().is_some_and(|lists| lists.silent() == Some(self.process_id));
        Standing {
            voters: self.count_voters(),
            has_vote: self.state.voters.as_ref().is_some_and(|voters| voters.members.contains(&self.as_voter())),
            is_on_probation: self.is_on_probation() || is_dropped,
            refused: self.precedence.refused(),
        }
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.state.voters.iter().flat_map(|voters| &voters.members).map(|voter| voter.node)
    }

    pub fn absent_voters(&self, view: &impl Electorate) -> Vec<NodeId> {
        self.voters().filter(|node| *node != self.me && !view.is_candidate(*node)).collect()
    }

    fn has_lease(&self, now: Instant) -> bool {
        now < self.lease_until
    }

    fn edition(&self) -> Option<Edition> {
        self.state.voters.as_ref().map(|voters| voters.edition)
    }

    /// Polls soon, unless the lease has only just begun.
    pub fn renew_soon(&mut self, now: Instant) {
        self.renew_at = self.renew_at.min(now.max(self.lease_until - (LEASE - 2 * PAUSE_MIN)));
    }

    /// Polls soon, even if another node renews the lease meanwhile.
    pub(crate) fn ask_all(&mut self) {
        self.is_urgent = true;
    }

    /// Whether a member's last answer shows that it knows what this node has announced at that time.
    pub(crate) fn has_heard_of(&self, node: NodeId, announced_at: Instant) -> bool {
        self.heard.get(&node).is_some_and(|heard| {
            let delay = if heard.agrees { Duration::ZERO } else { SPREADS_WITHIN };
            heard.asked >= announced_at + delay
        })
    }

    /// A node without a lease may get one under the new view.
    pub(crate) fn on_view_changed(&mut self, now: Instant) {
        self.is_urgent |= !self.has_lease(now);
        self.pace.stir(now);
    }

    pub fn begin_to_leave(&mut self, now: Instant) {
        self.leaving_since.get_or_insert(now);
        self.is_urgent = true;
    }

    /// Whether the voters that stay are a majority without this node, or nothing can be done about that.
    pub(crate) fn may_leave(&self, now: Instant, view: &impl Electorate) -> bool {
        if self.expected.is_none() || !self.has_lease(now) {
            return true;
        }
        let Some(voters) = &self.state.voters else { return true };
        let Some(since) = self.leaving_since else { return false };
        let status =
            |node: NodeId| self.heard.get(&node).filter(|heard| heard.asked >= since).map(|heard| &heard.status);
        let stays = |voter: &&Voter| {
            status(voter.node).is_some_and(|status| {
                !status.is_leaving && status.token == voter.token && status.edition == Some(voters.edition)
            })
        };
        let mut owners = view.candidates().filter(|node| view.has_weight(*node));
        let all_leave = owners.all(|node| status(node).is_some_and(|status| status.is_leaving));
        2 * voters.members.iter().filter(stays).count() > voters.members.len() || all_leave
    }

    pub(crate) fn poll_timeout(&self, now: Instant, view: &impl Electorate) -> Option<Instant> {
        let lease_ends = [self.lease_until, self.supported_until].into_iter().filter(|until| now < *until);
        self.expected.map(|_| self.poll_at(now, view)).into_iter().chain(lease_ends).min()
    }

    fn is_hurried(&self) -> bool {
        self.is_urgent || self.proposal.as_ref().is_some_and(Proposal::is_active)
    }

    fn poll_at(&self, now: Instant, view: &impl Electorate) -> Instant {
        let for_epochs = self.poll_for_epochs_at(view).filter(|_| self.has_lease(now));
        let keeps_rivals = self.absent_since.is_some() && !self.rivals.is_empty() && self.polled_at < self.rivals_end;
        let to_drop_rivals = keeps_rivals.then_some(self.rivals_end);
        let wanted =
            for_epochs.into_iter().chain(to_drop_rivals).fold(self.poll_for_voters_at(now, view), Instant::min);
        wanted.max(self.earliest_poll(view))
    }

    fn poll_for_voters_at(&self, now: Instant, view: &impl Electorate) -> Instant {
        if self.is_hurried() {
            return self.polled_at + PAUSE_MIN;
        }
        if !self.has_lease(now) {
            return self.polled_at + RETRY_WITHOUT_LEASE_AFTER;
        }
        let wants_other_voters = match self.leaving_since {
            Some(_) => !self.may_leave(now, view),
            None if self.abstains || !view.has_weight(self.me) => false,
            None => self.state.voters.as_ref().is_some_and(|voters| voters.has_room_for(self.as_voter())),
        };
        let has_succeeded = self.lease_until >= self.polled_at + LEASE;
        if wants_other_voters {
            self.polled_at + RETRY_AFTER
        } else if has_succeeded {
            self.renew_at
        } else {
            self.renew_at.max(self.polled_at + RETRY_AFTER)
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, view: &impl Electorate) {
        if self.expected.is_none() {
            return self.forget_unused_voters(now);
        }
        self.precedence.handle_timeout(now);
        if now < self.poll_at(now, view) {
            return;
        }
        self.polled_at = now;
        self.is_urgent = false;
        self.heard.retain(|_, heard| now < heard.asked + ANSWER_COUNTS_FOR);
        self.ungranted.clear();
        // The rule begins once all members can vote.
        if self.state.voters.is_none() && view.has_earlier_release() {
            self.extend_lease(view, now + LEASE);
            self.agreed_at = now;
        }
        if self.proposal.is_none() {
            self.pace.begin_poll();
        }
        let request = self.next_request(now);
        let rider = self.proposal.as_ref().and_then(Proposal::rider);
        let poll = Message { rider, ..self.message(now, view, Kind::Poll(request.clone())) };
        for node in view.candidates() {
            let message = if self.may_omit_request(node, request.as_ref()) {
                self.message(now, view, Kind::Poll(None))
            } else {
                poll.clone()
            };
            self.outbox.push_back((node, message));
        }
        if let Some(request) = &request {
            self.vote_on(request, poll.rider);
        }
        self.conclude(now, view, now);
    }

    fn forget_unused_voters(&mut self, now: Instant) {
        // The next process of a node that may not take keys has to know that too.
        if !self.abstains && self.state.voters.is_some() && now >= self.polled_at + FORGOTTEN_AFTER {
            let is_newcomer = self.state.is_newcomer;
            self.state = Remembered { token: self.rng.next_u64(), is_newcomer, ..Remembered::default() };
            self.is_unstored = true;
        }
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<(NodeId, Message)> {
        self.outbox.pop_front()
    }

    /// Handles a message of a member that is alive in the view.
    pub(crate) fn handle_message(&mut self, now: Instant, view: &impl Electorate, from: NodeId, message: Message) {
        let Message { kind, sent, lease_ms, view: digest, status, members, mut rider, stake, bequest: _ } = message;
        let sender = Sender { node: from, has_lease: lease_ms > 0, stake };
        if let Some((edition, members)) = status.edition.zip(members) {
            self.hear_voters(now, sender, Voters { edition, members }, rider.take().and_then(|rider| rider.lists));
        }
        self.hear_stake(now, sender, &status);
        if let Some(settled) = status.addendum.settled {
            self.note_settled(settled);
        }
        if self.expected.is_none() {
            self.polled_at = now;
        }
        let agrees = view.agrees_with(digest);
        let (Kind::Answer(echo) | Kind::Grant(echo)) = kind else {
            if let Kind::Poll(Some(request)) = &kind
                && status.edition == self.edition()
            {
                self.vote_on(request, rider);
            }
            if view.owns(from) && self.is_outdated_for(status.addendum.store) {
                self.pace.stir(now);
            }
            // The leader may not reach that member.
            if status.addendum.asks_to_own && self.is_unlisted(status.addendum.process_id) {
                self.pace.note_wanted(now);
            }
            self.pace.note_poll(now, matches!(kind, Kind::Poll(Some(_))));
            let own = self.status_with_vote(view, matches!(kind, Kind::Poll(Some(Request::Prepare(_)))));
            return self.reply(from, &status, Message { status: own, ..self.message(now, view, Kind::Answer(sent)) });
        };
        if echo > now {
            return;
        }
        // The sender had this much of its lease left after `echo`. A node that has lost its lease must first know who owns its keys now.
        let is_same_cluster = status.edition.zip(self.edition()).is_some_and(|(one, other)| one.is_related(other));
        if lease_ms > 0 && is_same_cluster && (agrees || self.has_lease(now)) {
            let until = echo + Duration::from_millis(lease_ms.into()).min(LEASE);
            self.extend_lease(view, until);
            if agrees {
                self.agreed_at = self.agreed_at.max(until - LEASE);
            }
        }
        let is_news = self.heard.get(&from).is_none_or(|heard| heard.asked <= echo);
        if matches!(kind, Kind::Answer(_)) && is_news {
            self.heard.insert(from, LastAnswer { asked: echo, status, agrees });
            self.ungranted.insert(from, sent);
            self.conclude(now, view, echo);
        }
    }

    /// Draws the conclusions from the answers to the polls since `asked`.
    fn conclude(&mut self, now: Instant, view: &impl Electorate, asked: Instant) {
        self.heard.insert(self.me, LastAnswer { asked: now, status: self.status_with_vote(view, true), agrees: true });
        self.settle_if_done(now);
        self.advance_proposal(now, view);
        if self.lease_until < asked + LEASE && self.has_quorum(now, asked) {
            self.extend_lease(view, asked + LEASE);
            self.pace.note_quorum(now.since(asked));
            // Without a mesh, each new poller would have to connect to all members.
            if !view.is_mesh() {
                self.renew_at = asked + RENEWED_AFTER;
            }
        }
        if self.agreed_at < asked && self.does_quorum_agree(asked) {
            self.agreed_at = asked;
        }
        let has_renewed = self.lease_until >= asked + LEASE;
        for (node, sent) in std::mem::take(&mut self.ungranted) {
            let Some(status) = self.heard.get(&node).map(|heard| heard.status.clone()) else { continue };
            if has_renewed || self.knows_more_than(&status) {
                self.reply(node, &status, self.message(now, view, Kind::Grant(sent)));
            } else {
                self.ungranted.insert(node, sent);
            }
        }
        self.assert_invariants(now);
    }

    /// Whether a quorum has answered. If one of them has accepted other voters, these may be chosen, and their quorum is needed too.
    fn has_quorum(&self, now: Instant, asked: Instant) -> bool {
        let Some(voters) = &self.state.voters else { return false };
        let counts = |heard: &LastAnswer| {
            let is_related = heard.status.edition.is_none_or(|edition| edition.is_related(voters.edition));
            heard.asked >= asked && is_related && (heard.agrees || self.has_lease(now))
        };
        self.is_quorum(&voters.members, counts)
            && self.highest_accepted(|_| true).is_none_or(|(members, _)| self.is_quorum(members, counts))
    }

    fn does_quorum_agree(&self, asked: Instant) -> bool {
        let agrees = |heard: &LastAnswer| heard.asked >= asked && heard.agrees;
        self.state.voters.as_ref().is_some_and(|voters| self.is_quorum(&voters.members, agrees))
    }

    fn is_quorum(&self, members: &[Voter], counts: impl Fn(&LastAnswer) -> bool) -> bool {
        let token_of = |node| self.heard.get(&node).filter(|heard| counts(heard)).map(|heard| heard.status.token);
        self.is_quorum_by(members, token_of)
    }

    /// `token_of` has the token of each node that counts.
    fn is_quorum_by(&self, members: &[Voter], token_of: impl Fn(NodeId) -> Option<u64>) -> bool {
        // As in 0.1.3. Under epochs, a voter that has forgotten its votes could help to choose a second list.
        let have_all_answered =
            || self.state.lists.is_none() && members.iter().all(|voter| token_of(voter.node).is_some());
        voters::is_quorum(members, &token_of) || have_all_answered()
    }

    fn extend_lease(&mut self, view: &impl Electorate, until: Instant) {
        if until > self.lease_until {
            if self.lease_until <= until - LEASE {
                self.precedence.note_new_quorum(until - LEASE);
                self.rivals = self.absent_voters(view);
                self.rivals_end = until - LEASE + RIVALS_END_WITHIN;
            }
            let is_first = std::mem::replace(&mut self.lease_until, until) == Instant::ORIGIN;
            if is_first {
                self.renew_agreement();
            }
            let age = RENEWED_AFTER + PAUSE_MIN + self.rng.span(Duration::ZERO, RENEWAL_JITTER);
            self.renew_at = until - (LEASE - age);
        }
    }

    fn recent_answers(&self, now: Instant) -> impl Iterator<Item = (Voter, &Status)> {
        let recent = self.heard.iter().filter(move |(_, heard)| now < heard.asked + ANSWER_COUNTS_FOR);
        recent.map(|(node, heard)| (Voter { node: *node, token: heard.status.token }, &heard.status))
    }

    fn adopt(&mut self, now: Instant, voters: Voters, lists: Option<Lists>) {
        if let Some(before) = std::mem::replace(&mut self.state.lists, lists) {
            self.note_settled(before.settled_id());
        }
        self.state.voters = Some(voters);
        self.state.vote = Vote::default();
        self.state.accepted = None;
        self.is_unstored = true;
        self.proposal = None;
        self.absent_since = None;
        self.obstructed_since = None;
        self.pace.note_chosen(now);
        self.note_if_dropped();
        self.renew_agreement();
    }

    fn as_voter(&self) -> Voter {
        Voter { node: self.me, token: self.state.token }
    }

    fn status(&self, view: &impl Electorate) -> Status {
        let addendum = Addendum {
            process_id: self.process_id,
            asks_to_own: view.owns(self.me) && !self.is_on_probation(),
            settled: self.state.lists.as_ref().map(Lists::settled_id),
            store: self.store,
            disk_fails: self.disk_fails,
            ..Addendum::default()
        };
        Status {
            token: self.state.token,
            edition: self.edition(),
            is_leaving: self.leaving_since.is_some() || self.abstains,
            vote: None,
            addendum,
        }
    }

    /// Only answers carry votes.
    fn status_with_vote(&self, view: &impl Electorate, has_rider: bool) -> Status {
        let mut status = self.status(view);
        let is_current = self.stored.voters.as_ref().map(|voters| voters.edition) == self.edition();
        if is_current && self.stored.vote != Vote::default() {
            status.vote = Some(self.stored.vote.clone());
            status.addendum.accepted = self.stored.accepted.as_ref().filter(|_| has_rider).cloned();
            status.addendum.omits_accepted = self.stored.accepted.is_some() && !has_rider;
        }
        status
    }

    /// Whether a member may want this node's voters.
    fn knows_more_than(&self, theirs: &Status) -> bool {
        self.edition().is_some_and(|own| theirs.edition.is_none_or(|theirs| !theirs.is_related(own) || theirs < own))
    }

    fn reply(&mut self, to: NodeId, theirs: &Status, mut message: Message) {
        if let Some(voters) = self.state.voters.as_ref().filter(|_| self.knows_more_than(theirs)) {
            message.members = Some(voters.members.clone());
            message.rider = Some(Rider { founding: voters.edition.founding, lists: self.state.lists.clone() });
        }
        self.outbox.push_back((to, message));
    }

    fn message(&self, now: Instant, view: &impl Electorate, kind: Kind) -> Message {
        let lease_ms = self.lease_until.since(now).as_millis() as u16;
        Message {
            kind,
            sent: now,
            lease_ms,
            view: view.digest(),
            status: self.status(view),
            members: None,
            rider: None,
            stake: Some(self.stake(now)),
            bequest: Report::default(),
        }
    }

    fn assert_invariants(&self, now: Instant) {
        debug_assert!(self.lease_until <= now + LEASE, "no lease begins in the future");
        debug_assert!(self.state.voters.as_ref().is_none_or(Voters::is_valid));
        debug_assert!(self.state.vote.is_valid());
        debug_assert!(self.state.lists.is_none() || self.state.voters.is_some(), "voters have chosen the lists");
    }
}
