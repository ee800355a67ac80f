//! Leases that the voters end. A member serves its keys and runs its tasks only while a quorum supports it.
//!
//! A *poll* names the members that may get a lease. Each node that answers *promises* it to them, and reports its other
//! promises. So a quorum's answers are both a renewal and a *verdict*: no member that they leave out has a lease.
//! `node/work/TAKEOVER.md` has the argument.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swimring_membership::{Instant, LeaseScope, Membership, NodeId, Phase, Rng, State};

use self::countdowns::{Countdowns, Majorities};
use self::holding::Holding;
pub use self::holding::Permission;
use self::introduction::Introduction;
use self::lengths::Lengths;
pub(crate) use self::message::Message;
use self::message::{Answer, Grant, Named, Voice, Wish};
use self::poller::Poller;
use self::promises::Promises;
pub(crate) use self::promises::Report;
use self::regime::Regime;
use self::verdict::Verdict;
use crate::leases::{self, Tolerance, outlasting};
use crate::majority::Majority;

mod countdowns;
mod holding;
mod introduction;
mod lengths;
mod message;
mod poll;
mod poller;
mod promises;
mod regime;
#[cfg(test)]
mod tests;
mod verdict;

/// What the rule has to know of its node.
#[derive(Copy, Clone)]
pub(crate) struct Context<'a> {
    pub(crate) membership: &'a Membership,
    pub(crate) majority: &'a Majority,
}

/// A process whose quick lease has ended.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Unsupported {
    pub(crate) node: NodeId,
    pub(crate) boot: u32,
}

/// One node as voter, as poller and as the holder of a lease. A node without the majority rule only answers polls.
#[derive(Debug)]
pub(crate) struct Support {
    me: NodeId,
    tolerance: Tolerance,
    regime: Regime,
    promises: Promises,
    /// Until when a promise of this node's last process may be open.
    doubts_until: Instant,
    poller: Poller,
    holding: Holding,
    verdict: Option<Verdict>,
    /// The members that were removed, and that no verdict has cleared since.
    leaseholders: BTreeMap<NodeId, Leaseholder>,
    countdowns: Countdowns,
    introduction: Introduction,
    unsupported: Vec<Unsupported>,
    outbox: VecDeque<(NodeId, Message)>,
}

#[derive(Copy, Clone, Debug)]
struct Leaseholder {
    removed_at: Instant,
    scope: LeaseScope,
}

impl Support {
    pub(crate) fn new(me: NodeId, rng: Rng) -> Self {
        Self {
            me,
            tolerance: Tolerance::default(),
            regime: Regime::default(),
            promises: Promises::default(),
            doubts_until: Instant::ORIGIN,
            poller: Poller::new(rng),
            holding: Holding::default(),
            verdict: None,
            leaseholders: BTreeMap::new(),
            countdowns: Countdowns::default(),
            introduction: Introduction::default(),
            unsupported: Vec::new(),
            outbox: VecDeque::new(),
        }
    }

    pub(crate) fn tolerate(&mut self, tolerance: Tolerance) {
        self.tolerance = tolerance;
    }

    pub(crate) fn tolerance(&self) -> Tolerance {
        self.tolerance
    }

    /// The end of a lease that outlasts the majority lease, because the cluster tolerates a long silence.
    pub(crate) fn long_lease_until(&self) -> Instant {
        let is_long = self.regime.is_pure() && self.tolerance.lease() > leases::MAJORITY;
        if is_long { self.holding.for_tasks().until } else { Instant::ORIGIN }
    }

    /// This node's last process had a vote, and its promises are lost.
    pub(crate) fn note_restart(&mut self, now: Instant) {
        self.doubts_until = now + outlasting(self.tolerance.lease());
    }

    /// Until when this node may serve keys.
    pub(crate) fn for_keys(&self) -> Permission {
        if !self.introduction.is_done() {
            return Permission::default();
        }
        if self.regime.needs_support() { self.holding.for_keys() } else { Permission::UNLIMITED }
    }

    /// Until when this node may run tasks.
    pub(crate) fn for_tasks(&self) -> Permission {
        if self.regime.needs_support() { self.holding.for_tasks() } else { Permission::UNLIMITED }
    }

    /// Whether other members may have taken this node's keys, because its lease for them has lapsed.
    pub(crate) fn is_suspended(&self) -> bool {
        self.regime.needs_support() && self.holding.is_suspended()
    }

    /// Whether verdicts alone end the leases of removed members.
    pub(crate) fn is_trusted(&self, now: Instant) -> bool {
        self.regime.trusts_verdicts(now)
    }

    /// For how much longer this node asks for long leases because of a hiccup.
    pub(crate) fn fallback_left(&self, now: Instant) -> Duration {
        self.holding.fallback_left(now)
    }

    /// The removed members that a verdict or a countdown has yet to clear.
    pub(crate) fn leaseholders(&self, membership: &Membership) -> BTreeMap<NodeId, LeaseScope> {
        let is_down = |node: &NodeId| membership.member(*node).is_some_and(|member| member.state == State::Down);
        let by_verdict = self.leaseholders.iter().map(|(node, holder)| (*node, holder.scope));
        let by_countdown = self.countdowns.members().filter(is_down).map(|node| (node, LeaseScope::KeysAndTasks));
        by_verdict.chain(by_countdown).collect()
    }

    /// A member has become a suspect.
    pub(crate) fn note_suspicion(&mut self, now: Instant, node: NodeId) {
        if self.regime.has_lease() && !self.is_trusted(now) {
            self.countdowns.begin(now, node);
        }
    }

    /// Another voter has a new process.
    pub(crate) fn note_restart_of_voter(&mut self, now: Instant) {
        self.countdowns.note_restart(now);
    }

    /// From when a majority has to confirm this node's view, so that the lease of another member ends.
    pub(crate) fn awaits_majority_from(&self) -> Option<Instant> {
        self.countdowns.awaits_poll_from()
    }

    /// Whether this node should ask all members now whether they have heard that it takes keys.
    pub(crate) fn take_introduction(&mut self, now: Instant) -> bool {
        self.introduction.take_poll(now)
    }

    /// A member that was present is down.
    pub(crate) fn note_removal(&mut self, now: Instant, node: NodeId) {
        self.promises.note_removal(node);
        if self.regime.needs_support() {
            self.leaseholders.insert(node, Leaseholder { removed_at: now, scope: LeaseScope::KeysAndTasks });
        }
    }

    /// The next member to remove.
    pub(crate) fn poll_unsupported(&mut self) -> Option<Unsupported> {
        self.unsupported.pop()
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<(NodeId, Message)> {
        self.outbox.pop_front()
    }

    /// What the next voters have to know: the open promises, and those to the `staying` voters that a restart has lost.
    pub(crate) fn bequest(&self, now: Instant, staying: impl Iterator<Item = NodeId>) -> Report {
        let mut promises = self.promises.clone();
        if now < self.doubts_until {
            promises.assume(staying, self.doubts_until);
        }
        promises.report(now, |_, _| true)
    }

    /// Makes the promises of earlier voters this node's own.
    pub(crate) fn inherit(&mut self, now: Instant, bequest: &Report) {
        self.promises.merge(now, bequest);
    }

    /// Follows the membership and the majority lease, and decides which removed members may still have a lease.
    pub(crate) fn follow_members(&mut self, now: Instant, context: Context<'_>) {
        self.follow_regime(now, context);
        self.follow_countdowns(now, context);
        let verdict = &self.verdict;
        let promises = &self.promises;
        self.leaseholders.retain(|node, holder| {
            if context.membership.member(*node).is_none_or(|member| member.state != State::Down) {
                return false;
            }
            let Some(verdict) = verdict else { return true };
            let scope = verdict.scope_of(*node, promises);
            if scope != Some(LeaseScope::KeysAndTasks) {
                holder.scope = LeaseScope::Tasks;
            }
            // Until its removal, the member could get this node's consent to start tasks, under a later lease.
            scope.is_some() || verdict.polled_at < holder.removed_at
        });
    }

    fn follow_countdowns(&mut self, now: Instant, Context { membership, majority }: Context<'_>) {
        // With its next majority, the node waits for all absent voters.
        if !self.regime.has_lease() {
            self.countdowns.clear();
        }
        let is_accused =
            |node| membership.member(node).is_some_and(|it| matches!(it.state, State::Suspect | State::Down));
        let confirmed_at = majority.confirmed_at();
        // The views of a cluster without a mesh may differ for long.
        let agreed_at = if membership.is_mesh() { majority.agreed_at() } else { confirmed_at };
        self.countdowns.follow(now, Majorities { confirmed_at, agreed_at }, is_accused);
    }

    fn follow_regime(&mut self, now: Instant, context: Context<'_>) {
        let needed_support = self.regime.needs_support();
        let had_lease = self.regime.has_lease();
        let served_until = self.regime.follow(now, context);
        if !had_lease && self.regime.has_lease() {
            // A suspicion from a time without a majority has stopped no lease.
            let suspects = context.membership.roster().iter().filter(|(_, member)| member.state == State::Suspect);
            for (suspect, _) in suspects {
                self.countdowns.begin(now, suspect);
            }
        }
        match (needed_support, self.regime.needs_support()) {
            (false, true) => {
                self.holding.begin(served_until);
                self.poller.begin(now, self.lengths(now, context), context.membership);
            }
            (true, false) => {
                // After a long pause, this is the first look at the leases.
                self.holding.check_lease(now);
                self.verdict = None;
                self.leaseholders.clear();
                self.poller.end();
            }
            _ => {}
        }
    }

    /// Follows this node's own record, and puts its last lease to use once its view has all other holders.
    pub(crate) fn follow_own(&mut self, now: Instant, context: Context<'_>) {
        let former_owners = || {
            let present = self.regime.unsupported_owners(context.membership);
            present.chain(self.countdowns.members()).collect()
        };
        self.introduction.follow(now, context, &self.countdowns, former_owners);
        if !self.regime.needs_support() {
            return;
        }
        let membership = context.membership;
        let record = membership.record();
        let as_owner = (record.phase() == Phase::Ready).then(|| record.incarnation());
        if self.holding.follow(now, as_owner) {
            self.ask_for_poll(now, context);
        }
        if let Some(verdict) = &self.verdict {
            let is_accounted = |scope| verdict.is_accounted_for(scope, &self.promises, membership);
            self.holding.accept(now, membership.roster().version(), is_accounted);
        }
    }

    fn ask_for_poll(&mut self, now: Instant, context: Context<'_>) {
        match self.poller.granter().filter(|granter| *granter != self.me) {
            Some(granter) => self.outbox.push_back((granter, Message::Request(self.voice(now, context)))),
            None => self.poller.hurry(),
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let of_support = [Some(self.poller.poll_at()), self.holding.poll_timeout()];
        let of_support = of_support.into_iter().filter(|_| self.regime.needs_support());
        of_support.chain([self.introduction.poll_timeout()]).flatten().min()
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, context: Context<'_>) {
        self.follow_regime(now, context);
        if self.regime.needs_support() && self.poller.poll_at() <= now {
            self.holding.check_lease(now);
            self.poll(now, context);
        }
    }

    fn poll(&mut self, now: Instant, context: Context<'_>) {
        let voice = self.voice(now, context);
        let named = self.poller.begin_poll(now, self.me, voice.clone(), context.majority);
        for node in regime::supporters(context.membership) {
            self.outbox.push_back((node, Message::Poll { sent: now, named: named.clone() }));
        }
        if named.is_empty() {
            // A member that this node reaches may itself reach a quorum.
            for node in self.poller.recently_heard().filter(|node| *node != self.me) {
                self.outbox.push_back((node, Message::Request(voice.clone())));
            }
        }
        let own = self.answer(now, context, now, &named);
        self.handle_answer(now, context, self.me, own);
    }

    /// Handles a message of a present member.
    pub(crate) fn handle_message(&mut self, now: Instant, context: Context<'_>, from: NodeId, message: Message) {
        self.follow_regime(now, context);
        if self.regime.needs_support() {
            self.holding.check_lease(now);
        }
        match message {
            Message::Poll { sent, named } => {
                let answer = self.answer(now, context, sent, &named);
                self.outbox.push_back((from, Message::Answer(answer)));
            }
            _ if !self.regime.needs_support() => {}
            Message::Answer(answer) => self.handle_answer(now, context, from, answer),
            Message::Grant(grant) => self.handle_grant(now, context, from, &grant),
            Message::Request(voice) => self.poller.handle_request(now, from, voice),
        }
    }

    /// Promises leases to the named members.
    fn answer(&mut self, now: Instant, context: Context<'_>, echo: Instant, named: &[Named]) -> Answer {
        let roster = context.membership.roster();
        self.promises.forget_old(now);
        self.promises.give(now, named);
        self.poller.note_named(named, self.lengths(now, context));
        let is_known = |named: &Named, awaited| roster.present(named.node).is_some_and(|it| it.incarnation >= awaited);
        let is_unknown = |named: &&Named| named.wish.awaits.is_some_and(|awaited| !is_known(named, awaited));
        let has_left = |node, boot| roster.belief(node).is_some_and(|(it, at)| it == State::Left && at.boot >= boot);
        Answer {
            echo,
            sent: now,
            voice: self.voice(now, context),
            promises: self.promises.report_beyond(now, named, has_left),
            doubts_ms: lengths::millis(self.doubts_until.since(now)),
            unknown: named.iter().filter(is_unknown).map(|named| named.node).collect(),
        }
    }

    fn handle_answer(&mut self, now: Instant, context: Context<'_>, from: NodeId, answer: Answer) {
        for (node, grant) in self.poller.handle_answer(now, from, answer, context.majority) {
            if node == self.me {
                self.handle_grant(now, context, self.me, &grant);
            } else {
                self.outbox.push_back((node, Message::Grant(grant)));
            }
        }
    }

    fn handle_grant(&mut self, now: Instant, context: Context<'_>, from: NodeId, grant: &Grant) {
        if grant.echo > now {
            return;
        }
        let verdict = Verdict::of(grant);
        self.holding.renew(now, verdict.polled_at, grant);
        if self.verdict.as_ref().is_some_and(|last| verdict.polled_at <= last.polled_at) {
            return;
        }
        self.poller.note_grant(now, self.me, from);
        // If this node has missed verdicts, the silence of a member may be the fault of the whole network.
        let may_remove = self.poller.is_steady(now) && self.regime.is_pure() && !context.membership.is_overloaded();
        if let Some(last) = self.verdict.as_ref().filter(|_| may_remove) {
            self.unsupported.extend(verdict.ends_quick_leases(last, &self.promises));
        }
        self.verdict = Some(verdict);
    }

    fn voice(&self, now: Instant, context: Context<'_>) -> Voice {
        let wish = Wish {
            boot: context.membership.record().incarnation().boot,
            lengths: self.lengths(now, context),
            awaits: self.holding.awaited(),
        };
        Voice { seat: context.majority.seat(), wish: self.regime.needs_support().then_some(wish) }
    }

    /// The leases that this node asks for.
    fn lengths(&self, now: Instant, context: Context<'_>) -> Lengths {
        let Context { membership, majority } = context;
        let members = membership.roster().present_count();
        // Without epochs, a false removal loses writes.
        let has_exposed_values = majority.has_store() && !majority.follows_epochs();
        let tolerates_more = membership.base_lease().among(1) > leases::TASKS;
        let had_hiccup = !self.holding.fallback_left(now).is_zero();
        if members == 1 || has_exposed_values || tolerates_more || had_hiccup {
            Lengths::patient(self.tolerance.lease())
        } else {
            Lengths::quick(members)
        }
    }
}
