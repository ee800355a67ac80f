//! One singleton. It belongs to the lowest member that may have a lease, which asks all others that may have one.

use crate::members::{Member, Members, NODES, everyone};
use crate::message::Kind;
use crate::node::Node;
use crate::rules::Seconds;

const CLAIM_REPEATED_AFTER: Seconds = 0.1;

#[derive(Copy, Clone, PartialEq, Debug)]
pub(crate) enum Task {
    Idle,
    Claimed { term: Seconds, began: Seconds, asked: Seconds, consents: Members },
    Running { term: Seconds },
}

impl Task {
    pub(crate) fn note_consent(&mut self, from: Member, echo: Seconds) {
        if let Self::Claimed { began, consents, .. } = self
            && *began == echo
        {
            consents.insert(from);
        }
    }
}

impl Node {
    /// A task takes steps only within the term in which it started.
    pub(crate) fn runs_task(&self, now: Seconds) -> bool {
        self.holder.term(now).is_some_and(|term| self.task == Task::Running { term: term.began })
    }

    pub(crate) fn advance_task(&mut self, now: Seconds) {
        let Some(present) = self.holder.term(now).map(|term| term.began) else { return };
        let may_have_lease = Members::those(|member| member != self.me && self.holder.clearance(now, member).is_none());
        let is_owner = may_have_lease.iter().all(|member| member > self.me);
        match self.task {
            Task::Running { term } if term == present => {}
            Task::Claimed { term, began, asked, consents } if term == present && is_owner => {
                if everyone().all(|member| consents.has(member) || !may_have_lease.has(member)) {
                    self.task = Task::Running { term };
                } else if now >= asked + CLAIM_REPEATED_AFTER {
                    self.task = Task::Claimed { term, began, asked: now, consents };
                    self.ask_for_consent(now, began, may_have_lease);
                }
            }
            _ if is_owner => {
                self.task = Task::Claimed { term: present, began: now, asked: now, consents: Members::default() };
                self.ask_for_consent(now, now, may_have_lease);
            }
            _ => self.task = Task::Idle,
        }
    }

    fn ask_for_consent(&mut self, now: Seconds, began: Seconds, members: Members) {
        for member in members.iter().filter(|member| *member < NODES) {
            self.send(now, member, Kind::Claim { began });
        }
    }

    pub(crate) fn handle_claim(&mut self, now: Seconds, from: Member, began: Seconds) {
        if from < self.me {
            self.task = Task::Idle;
            self.send(now, from, Kind::Consent { echo: began });
        }
    }
}
