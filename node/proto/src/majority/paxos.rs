//! How the voters change: the present ones choose the next list by Paxos, so that no two lists ever have the same edition.
//!
//! Requests travel in polls, and votes in their answers. Any member may propose.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

use super::voters::{VOTERS_MAX, Voter};
use super::{Electorate, LastAnswer, Majority};

/// With this many voters, the majority survives a crash, and absent ones are dropped at once.
const VOTERS_ENOUGH: usize = 3;
/// How long the third voter keeps its vote while it is absent. A restart then changes nothing, and a second crash is over when either
/// node returns.
const ABSENT_FOR_MAX: Duration = Duration::from_secs(120);
/// A proposal that takes longer lacks a quorum.
const PROPOSAL_TAKES_MAX: Duration = Duration::from_secs(3);
/// How long the proposer waits then.
const PAUSE_WITHOUT_QUORUM: Duration = Duration::from_secs(10);
/// How long a proposer waits after it has met a higher ballot, at most. Otherwise two would outbid each other for ever.
const BACKOFF_MAX: Duration = Duration::from_millis(600);

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) round: u64,
    /// A random number, so that no two proposals have the same ballot.
    pub(super) proposal: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Prepare(Ballot),
    Accept(Ballot, Vec<Voter>),
}

/// What a node has said about the next list.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Vote {
    pub(super) promised: Ballot,
    pub(super) accepted: Option<(Ballot, Vec<Voter>)>,
}

impl Vote {
    pub(super) fn is_valid(&self) -> bool {
        self.accepted.as_ref().is_none_or(|(ballot, members)| *ballot <= self.promised && !members.is_empty())
    }
}

#[derive(Clone, Debug)]
pub(super) struct Proposal {
    /// `None`: it has failed.
    request: Option<Request>,
    /// Until then, this node makes no other proposal.
    ends: Instant,
}

impl Proposal {
    pub(super) fn is_active(&self) -> bool {
        self.request.is_some()
    }
}

impl Majority {
    pub(super) fn vote_on(&mut self, request: &Request) {
        let (Request::Prepare(ballot) | Request::Accept(ballot, _)) = *request;
        if ballot < self.state.vote.promised {
            return;
        }
        let accepted = match request {
            Request::Accept(_, members) if (1..=VOTERS_MAX).contains(&members.len()) => Some((ballot, members.clone())),
            _ => self.state.vote.accepted.clone(),
        };
        let vote = Vote { promised: ballot, accepted };
        self.is_unstored |= vote != self.state.vote;
        self.state.vote = vote;
    }

    /// The request for the next poll.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Request> {
        if self.proposal.take_if(|proposal| proposal.ends <= now).is_some_and(|ended| ended.is_active()) {
            self.proposal = Some(Proposal { request: None, ends: now + PAUSE_WITHOUT_QUORUM });
        }
        self.proposal.as_ref()?.request.clone()
    }

    /// Begins a proposal if the voters should change, or takes its next step.
    pub(super) fn advance_proposal(&mut self, now: Instant, view: &impl Electorate) {
        let Some(voters) = self.state.voters.clone() else { return };
        let highest = self.votes().map(|vote| vote.promised).fold(self.state.vote.promised, Ballot::max);
        let Some(proposal) = &self.proposal else {
            if self.has_lease(now) && (self.highest_accepted().is_some() || self.wanted(now, view) != voters.members) {
                let ballot = Ballot { round: highest.round + 1, proposal: self.rng.next_u64() };
                self.proposal =
                    Some(Proposal { request: Some(Request::Prepare(ballot)), ends: now + PROPOSAL_TAKES_MAX });
            }
            return;
        };
        let ends = proposal.ends;
        let have_voted = |is_for: &dyn Fn(&Vote) -> bool| {
            self.is_quorum(&voters.members, |heard| self.vote_of(heard).is_some_and(is_for))
        };
        match proposal.request.clone() {
            Some(Request::Accept(ballot, members))
                if have_voted(&|vote| vote.accepted.as_ref().is_some_and(|(accepted, _)| *accepted == ballot)) =>
            {
                self.adopt(voters.followed_by(members));
                self.is_urgent = true;
            }
            Some(Request::Prepare(ballot) | Request::Accept(ballot, _)) if highest > ballot => {
                self.proposal =
                    Some(Proposal { request: None, ends: now + self.rng.span(BACKOFF_MAX / 3, BACKOFF_MAX) });
            }
            Some(Request::Prepare(ballot)) if have_voted(&|vote| vote.promised == ballot) => {
                let accepted = self.highest_accepted().map(<[Voter]>::to_vec);
                let members = accepted.unwrap_or_else(|| self.wanted(now, view));
                self.proposal = Some(Proposal { request: Some(Request::Accept(ballot, members)), ends });
            }
            _ => {}
        }
    }

    /// What a member has said about the list after the present one.
    fn vote_of<'a>(&self, heard: &'a LastAnswer) -> Option<&'a Vote> {
        if heard.status.edition == self.edition() { heard.status.vote.as_ref() } else { None }
    }

    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.heard.values().filter_map(|heard| self.vote_of(heard))
    }

    /// The only list that may have been chosen without this node's knowledge.
    pub(super) fn highest_accepted(&self) -> Option<&[Voter]> {
        let accepted = self.votes().filter_map(|vote| vote.accepted.as_ref());
        accepted.max_by_key(|(ballot, _)| *ballot).map(|(_, members)| &members[..])
    }

    /// The voters that there should be.
    fn wanted(&mut self, now: Instant, view: &impl Electorate) -> Vec<Voter> {
        let members = self.state.voters.as_ref().map_or(&[][..], |voters| &voters.members);
        let is_eligible =
            |voter: &Voter| (voter.node == self.me || view.is_candidate(voter.node)) && view.has_weight(voter.node);
        let stays = |voter: &&Voter| {
            let status = self.heard.get(&voter.node).map(|heard| &heard.status);
            is_eligible(voter) && status.is_none_or(|status| !status.is_leaving && status.token == voter.token)
        };
        let mut wanted: Vec<Voter> = members.iter().filter(stays).copied().collect();
        let staying = wanted.len();
        let answered = self.recent_answers(now).filter(|(_, status)| !status.is_leaving).map(|(voter, _)| voter);
        wanted.extend(answered.filter(|voter| is_eligible(voter) && !members.contains(voter)));
        wanted.truncate(VOTERS_MAX);

        self.absent_since = (staying < members.len()).then(|| self.absent_since.unwrap_or(now));
        let is_brief = self.absent_since.is_some_and(|since| now < since + ABSENT_FOR_MAX);
        let keeps_absent = is_brief && wanted.len() < VOTERS_ENOUGH && 2 * staying > members.len();
        if keeps_absent || wanted.is_empty() { members.to_vec() } else { wanted }
    }
}
