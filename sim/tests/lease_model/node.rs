//! One node as voter and as poller, of this release or of an earlier one.

use swimring_membership::Rng;

use crate::holder::{Holder, Lease};
use crate::members::{Member, Members, NODES, PerMember, Voters};
use crate::message::{Kind, Message};
use crate::poll::{Answer, Poll};
use crate::promises::{Promises, Report};
use crate::random::Draw;
use crate::rules::{EARLIER_LEASE, Mistake, NEVER, Rules, Seconds};
use crate::task::Task;

/// A node polls when about this part of its lease has passed.
const RENEWED_AFTER: f64 = 0.2;
const POLL_PAUSE_MIN: Seconds = 0.05;

#[derive(Copy, Clone, PartialEq, Debug)]
pub(crate) enum Release {
    /// With the length of the leases that its polls ask for.
    This(Seconds),
    Earlier,
}

/// What survives a restart.
#[derive(Copy, Clone, Debug, Default)]
pub(crate) struct Directory {
    pub(crate) voters: Option<Voters>,
    pub(crate) accepted: Option<Members>,
    /// The longest lease that the node has promised, stored before it answers.
    longest_promise: Option<Seconds>,
    /// Whether a lease of an earlier release may still rest on this node's answer.
    has_earlier_promises: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) me: Member,
    rules: Rules,
    pub(crate) release: Release,
    pub(crate) directory: Directory,
    promises: Promises,
    pub(crate) holder: Holder,
    pub(crate) task: Task,
    polls: Vec<Poll>,
    next_poll: Seconds,
    answered_at: PerMember<Seconds>,
    pub(crate) outbox: Vec<(Member, Message)>,
    rng: Rng,
}

impl Node {
    pub(crate) fn start(
        now: Seconds,
        me: Member,
        release: Release,
        directory: Directory,
        rules: Rules,
        rng: Rng,
    ) -> Self {
        let mut node = Self {
            me,
            rules,
            release,
            directory,
            promises: Promises::NONE,
            holder: Holder::new(now, rules),
            task: Task::Idle,
            polls: Vec::new(),
            next_poll: now,
            answered_at: [NEVER; NODES + 1],
            outbox: Vec::new(),
            rng,
        };
        node.recall_promises(now);
        node.directory.has_earlier_promises |= release == Release::Earlier;
        node
    }

    /// The last process may have promised a lease to any member just before it ended.
    fn recall_promises(&mut self, now: Seconds) {
        let longest = match self.directory.longest_promise {
            Some(_) if self.rules.have(Mistake::RestartForgetsPromises) => None,
            Some(_) if self.rules.have(Mistake::RestartAssumesItsOwnLength) => Some(self.length()),
            stored => stored,
        };
        self.promises = Promises::to_anyone(longest.map_or(NEVER, |length| now + self.rules.margin() * length));
        if self.rules.have(Mistake::RestartForgetsTheInheritance) {
            self.inherit(Promises::NONE);
        }
        if self.directory.has_earlier_promises && !self.rules.have(Mistake::UpgradeForgetsEarlierPromises) {
            self.promises = Promises::of_earlier_release(now, self.rules);
            self.inherit(self.promises);
        }
    }

    fn inherit(&mut self, inherited: Promises) {
        if let Some(voters) = &mut self.directory.voters {
            voters.inherited = inherited;
        }
    }

    fn length(&self) -> Seconds {
        match self.release {
            Release::This(length) => length,
            Release::Earlier => EARLIER_LEASE,
        }
    }

    fn edition(&self) -> Option<usize> {
        self.directory.voters.map(|voters| voters.edition)
    }

    pub(crate) fn send(&mut self, now: Seconds, to: Member, kind: Kind) {
        let is_earlier = self.release == Release::Earlier;
        let voters = self.directory.voters;
        let message = Message {
            kind,
            sent: now,
            lease_left: self.holder.lease_left(now),
            voters,
            inherited: voters.filter(|_| !is_earlier).map(|voters| voters.inherited.report(now)),
            accepted: self.directory.accepted,
            is_from_earlier_release: is_earlier,
        };
        self.outbox.push((to, message));
    }

    pub(crate) fn handle_timeout(&mut self, now: Seconds) {
        if self.release != Release::Earlier && self.promises.earlier_release_until <= now {
            self.directory.has_earlier_promises = false;
        }
        if self.next_poll <= now {
            self.poll(now);
        }
        self.advance_task(now);
    }

    /// Names this node, and the members that have just answered it.
    fn poll(&mut self, now: Seconds) {
        let length = self.length();
        let answered_since = now - 1.5 * RENEWED_AFTER * length;
        let named = Members::those(|member| member == self.me || self.answered_at[member] > answered_since);
        self.polls.retain(|poll| now < poll.began + length);
        self.polls.push(Poll::new(now, named));
        self.next_poll = now + POLL_PAUSE_MIN.max(RENEWED_AFTER * length / 2.0);
        for member in 0..NODES {
            self.send(now, member, Kind::Poll { named, length });
        }
    }

    pub(crate) fn handle_message(&mut self, now: Seconds, from: Member, message: &Message) {
        self.hear_voters(now, message);
        if message.lease_left > 0.0 {
            self.holder.note_contact(now, from);
        }
        match message.kind {
            Kind::Poll { named, length } => self.handle_poll(now, from, message, named, length),
            Kind::Answer { echo, promises } => self.handle_answer(now, from, message, echo, promises),
            Kind::Grant { echo, age, length, verdict } => {
                let lease = Lease { from: echo - age, until: echo - age + length };
                self.renew(now, lease, &verdict.receive(now, self.rules));
            }
            Kind::PassOn { echo } => self.take_over_lease(now, message, echo),
            Kind::Claim { began } => self.handle_claim(now, from, began),
            Kind::Consent { echo } => self.task.note_consent(from, echo),
        }
    }

    fn hear_voters(&mut self, now: Seconds, message: &Message) {
        let Some(theirs) = message.voters else { return };
        if Some(theirs.edition) > self.edition() {
            let inherited = match message.inherited {
                Some(report) => report.receive(now, self.rules),
                None => Promises::of_earlier_release(now, self.rules),
            };
            self.adopt(now, Voters { inherited, ..theirs });
        }
        if Some(theirs.edition) == self.edition() && matches!(message.kind, Kind::Poll { .. }) {
            self.directory.accepted = self.directory.accepted.or(message.accepted);
        }
    }

    fn adopt(&mut self, now: Seconds, voters: Voters) {
        self.directory.voters = Some(voters);
        self.directory.accepted = None;
        self.polls.clear();
        self.next_poll = self.next_poll.min(now + POLL_PAUSE_MIN);
        if self.rules.have(Mistake::NewVotersInheritNothing) {
            self.inherit(Promises::NONE);
        }
        if self.rules.have(Mistake::NewVotersInheritAPromiseToAnyone) {
            self.inherit(Promises::to_anyone(now + self.rules.margin() * self.length()));
        }
    }

    fn handle_poll(&mut self, now: Seconds, from: Member, poll: &Message, named: Members, length: Seconds) {
        if self.release == Release::Earlier {
            return self.send(now, from, Kind::Answer { echo: poll.sent, promises: None });
        }
        let until = now + self.rules.margin() * length;
        if !poll.is_from_earlier_release {
            named.iter().for_each(|member| self.promises.extend(member, until));
        } else if self.rules.have(Mistake::EarlierPollSupportsOnlyItsSender) {
            self.promises.extend(from, until);
        } else {
            self.promises = self.promises.joined_with(Promises::of_earlier_release(now, self.rules));
            self.directory.has_earlier_promises = true;
        }
        self.directory.longest_promise = Some(self.directory.longest_promise.map_or(length, |max| max.max(length)));
        self.send(now, from, Kind::Answer { echo: poll.sent, promises: Some(self.promises.report(now)) });
    }

    fn handle_answer(&mut self, now: Seconds, from: Member, message: &Message, echo: Seconds, report: Option<Report>) {
        self.answered_at[from] = now;
        self.holder.note_answer(from, echo);
        self.take_over_lease(now, message, echo);
        let promises = match report {
            Some(report) => report.receive(now, self.rules),
            None if self.rules.have(Mistake::EarlierVoterHasPromisedNothing) => Promises::NONE,
            None => Promises::of_earlier_release(now, self.rules),
        };
        let has_same_voters = message.voters.map(|voters| voters.edition) == self.edition();
        let answer = Answer {
            sent: message.sent,
            received: now,
            promises,
            accepted: message.accepted.filter(|_| has_same_voters),
            is_from_earlier_release: message.is_from_earlier_release,
        };
        let Some(index) = self.polls.iter().position(|poll| poll.began == echo) else { return };
        self.polls[index].answers[from] = Some(answer);
        self.directory.accepted = self.directory.accepted.or(answer.accepted);
        self.conclude(now, index);
    }

    fn conclude(&mut self, now: Seconds, index: usize) {
        let Some(voters) = self.directory.voters else { return };
        if let Some(verdict) = self.polls[index].verdict(&voters, self.rules) {
            self.grant(now, index, &verdict);
        }
        if let Some(next) = self.polls[index].choice(&voters, self.rules) {
            self.adopt(now, next);
        }
    }

    /// Grants a lease again if a later answer has improved the verdict.
    fn grant(&mut self, now: Seconds, index: usize, verdict: &Promises) {
        let Poll { began, named, answers, granted } = self.polls[index].clone();
        let length = self.length();
        let cleared = Members::those(|member| verdict.until(member) <= began);
        self.polls[index].granted = answers.map(|answer| answer.and(Some(cleared)));
        for member in (0..NODES).filter(|member| granted[*member] != Some(cleared)) {
            let Some(answer) = answers[member] else { continue };
            let is_named = named.has(member) || self.rules.have(Mistake::GrantGoesToAnUnnamedMember);
            if member == self.me {
                self.renew_own(now, Lease { from: began, until: began + length }, verdict);
            } else if self.release == Release::Earlier {
                self.send(now, member, Kind::PassOn { echo: answer.sent });
            } else if is_named && !answer.is_from_earlier_release {
                let age = self.rules.margin() * (answer.received - began);
                self.send(now, member, Kind::Grant { echo: answer.sent, age, length, verdict: verdict.report(now) });
            }
        }
    }

    fn renew_own(&mut self, now: Seconds, lease: Lease, verdict: &Promises) {
        match self.release {
            Release::This(_) => self.renew(now, lease, verdict),
            Release::Earlier => self.renew(now, lease, &Promises::of_earlier_release(now, self.rules)),
        }
    }

    /// Earlier releases pass leases on, and only among themselves.
    fn take_over_lease(&mut self, now: Seconds, message: &Message, echo: Seconds) {
        if self.release == Release::Earlier && message.is_from_earlier_release {
            let until = echo + message.lease_left;
            self.renew_own(now, Lease { from: until - EARLIER_LEASE, until }, &Promises::NONE);
        }
    }

    /// A node that does not serve yet polls soon, so that the others learn of its term.
    fn renew(&mut self, now: Seconds, lease: Lease, verdict: &Promises) {
        self.holder.renew(now, self.me, lease, verdict);
        if self.holder.serves(now) {
            let age = RENEWED_AFTER * (lease.until - lease.from) * self.rng.between(1.0, 1.3);
            self.next_poll = self.next_poll.max(lease.from + age);
        } else {
            self.next_poll = self.next_poll.min(now + POLL_PAUSE_MIN);
        }
    }
}
