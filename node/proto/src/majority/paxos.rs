//! How the voters change: the present ones choose the next list by Paxos, so that no two lists ever have the same edition.
//!
//! Requests travel in polls, and votes in their answers. Any member may propose. A [`Rider`] is chosen together with the voters.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, NodeId};

use super::message::Status;
use super::voters::{VOTERS_MAX, Voter, Voters};
use super::{Electorate, LastAnswer, Majority};
use crate::epochs::Lists;

/// With this many voters, the majority survives a crash, and absent ones are dropped at once.
pub(super) const VOTERS_ENOUGH: usize = 3;
/// How long the third voter keeps its vote while it is absent. A restart then changes nothing, and a second crash is over when either
/// node returns.
const ABSENT_FOR_MAX: Duration = Duration::from_secs(120);
/// How long a proposal lasts without a quorum.
const PROPOSAL_LASTS: Duration = Duration::from_secs(3);
/// How long the proposer waits then.
const PAUSE_WITHOUT_QUORUM: Duration = Duration::from_secs(1);
/// While a quorum answers, a proposal has at least this time left. The votes are on their way to the disks, and a new
/// ballot would only wait for them again.
const PROPOSAL_EXTENDED_BY: Duration = Duration::from_secs(1);
/// How often the members that have accepted get the request again, so that they leave the rest to its proposer.
const REMINDS_EVERY: Duration = Duration::from_millis(400);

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

/// What is chosen together with a list of voters. 0.1.3 knows nothing of it, so its choices turn epochs off.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Rider {
    /// See [`Edition::founding`](super::voters::Edition::founding).
    pub(super) founding: u64,
    /// `None`: epochs are off.
    pub(super) lists: Option<Lists>,
}

impl Rider {
    pub(super) fn is_valid(&self) -> bool {
        self.lists.as_ref().is_none_or(Lists::is_valid)
    }
}

/// The value of one round of Paxos.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Choice {
    pub(super) members: Vec<Voter>,
    pub(super) rider: Rider,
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
    /// Of an `Accept`.
    rider: Option<Rider>,
    /// Until then, this node makes no other proposal.
    ends: Instant,
    /// See [`REMINDS_EVERY`].
    reminded_at: Instant,
}

impl Proposal {
    fn failed(ends: Instant) -> Self {
        Self { request: None, rider: None, ends, reminded_at: Instant::ORIGIN }
    }

    pub(super) fn rider(&self) -> Option<Rider> {
        self.rider.clone()
    }

    pub(super) fn is_active(&self) -> bool {
        self.request.is_some()
    }
}

impl Majority {
    pub(super) fn vote_on(&mut self, request: &Request, rider: Option<Rider>) {
        let (Request::Prepare(ballot) | Request::Accept(ballot, _)) = *request;
        if ballot < self.state.vote.promised {
            return;
        }
        let accepted = match request {
            Request::Accept(_, members) if (1..=VOTERS_MAX).contains(&members.len()) => {
                self.state.accepted = rider;
                Some((ballot, members.clone()))
            }
            _ => self.state.vote.accepted.clone(),
        };
        let vote = Vote { promised: ballot, accepted };
        self.is_unstored |= vote != self.state.vote;
        self.state.vote = vote;
    }

    /// The request for the next poll.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Request> {
        if self.proposal.take_if(|proposal| proposal.ends <= now).is_some_and(|ended| ended.is_active()) {
            self.proposal = Some(Proposal::failed(now + PAUSE_WITHOUT_QUORUM));
        }
        let proposal = self.proposal.as_mut()?;
        if now >= proposal.reminded_at + REMINDS_EVERY {
            proposal.reminded_at = now;
        }
        proposal.request.clone()
    }

    /// Begins a proposal if voters or owners should change, or takes its next step.
    pub(super) fn advance_proposal(&mut self, now: Instant, view: &impl Electorate) {
        self.extend_proposal(now, view);
        let highest = self.votes().map(|vote| vote.promised).fold(self.state.vote.promised, Ballot::max);
        let Some(proposal) = &self.proposal else { return self.propose_if_wanted(now, view, highest) };
        let ends = proposal.ends;
        let is_preparing = matches!(proposal.request, Some(Request::Prepare(_)));
        let is_whole = |heard: &LastAnswer| !is_preparing || !heard.status.addendum.omits_accepted;
        let have_voted = |is_for: &dyn Fn(&Vote) -> bool| {
            let counts = |heard: &LastAnswer| is_whole(heard) && self.vote_of(heard).is_some_and(is_for);
            match &self.state.voters {
                Some(voters) => self.is_quorum(&voters.members, counts),
                None => self.is_founding_quorum(view, counts),
            }
        };
        match proposal.request.clone() {
            Some(Request::Accept(ballot, members))
                if have_voted(&|vote| vote.accepted.as_ref().is_some_and(|(accepted, _)| *accepted == ballot)) =>
            {
                let Rider { founding, lists } = proposal.rider().unwrap_or_default();
                let voters = match &self.state.voters {
                    Some(voters) => voters.followed_by(members),
                    None => Voters::founded(founding, members),
                };
                self.adopt(now, voters, lists);
                self.is_urgent = true;
            }
            Some(Request::Prepare(ballot) | Request::Accept(ballot, _)) if highest > ballot => {
                let backoff = self.pace.note_outbid();
                self.proposal = Some(Proposal::failed(now + self.rng.span(backoff / 3, backoff)));
            }
            Some(Request::Prepare(ballot))
                if have_voted(&|vote| vote.promised == ballot) && !self.awaits_full_stop(now, view) =>
            {
                let accepted = self.highest_accepted(is_whole).map(|(members, rider)| Choice {
                    members: members.into(),
                    rider: rider.cloned().unwrap_or_default(),
                });
                let choice = accepted.or_else(|| self.wanted(now, view));
                self.proposal = choice.map(|Choice { members, rider }| Proposal {
                    request: Some(Request::Accept(ballot, members)),
                    rider: Some(rider),
                    ends,
                    reminded_at: now,
                });
            }
            _ => {}
        }
    }

    fn extend_proposal(&mut self, now: Instant, view: &impl Electorate) {
        let ends = now + PROPOSAL_EXTENDED_BY;
        let ends_soon = self.proposal.as_ref().is_some_and(|proposal| proposal.is_active() && proposal.ends < ends);
        if ends_soon
            && self.may_propose(now, view)
            && let Some(proposal) = &mut self.proposal
        {
            proposal.ends = ends;
        }
    }

    fn may_propose(&self, now: Instant, view: &impl Electorate) -> bool {
        match &self.state.voters {
            // A node that has its lease from another one may reach no quorum itself, and would only outbid those that do.
            Some(voters) => self.has_lease(now) && self.is_quorum(&voters.members, |_| true),
            None => self.may_found(view),
        }
    }

    fn propose_if_wanted(&mut self, now: Instant, view: &impl Electorate, highest: Ballot) {
        let is_wanted = self.may_propose(now, view)
            && (self.highest_accepted(|_| true).is_some() || self.wanted(now, view).is_some());
        if !is_wanted {
            return;
        }
        self.pace.note_wanted(now);
        if self.has_turn(now, view) {
            let ballot = Ballot { round: highest.round.saturating_add(1), proposal: self.rng.next_u64() };
            self.proposal = Some(Proposal {
                request: Some(Request::Prepare(ballot)),
                rider: None,
                ends: now + PROPOSAL_LASTS,
                reminded_at: now,
            });
            self.pace.stir(now);
        }
    }

    /// `None` if nothing should change.
    fn wanted(&mut self, now: Instant, view: &impl Electorate) -> Option<Choice> {
        let Some(edition) = self.edition() else { return self.wanted_founding(now, view) };
        let members = self.wanted_voters(now, view);
        let lists = self.wanted_lists(now, view, &members);
        let is_same =
            lists == self.state.lists && self.state.voters.as_ref().is_some_and(|voters| voters.members == members);
        (!is_same).then_some(Choice { members, rider: Rider { founding: edition.founding, lists } })
    }

    /// What a member has said about the list after the present one.
    fn vote_of<'a>(&self, heard: &'a LastAnswer) -> Option<&'a Vote> {
        if heard.status.edition == self.edition() { heard.status.vote.as_ref() } else { None }
    }

    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.heard.values().filter_map(|heard| self.vote_of(heard))
    }

    /// The only choice that may have been made without this node's knowledge, by the answers that count.
    pub(super) fn highest_accepted(&self, counts: impl Fn(&LastAnswer) -> bool) -> Option<(&[Voter], Option<&Rider>)> {
        let counted = self.heard.values().filter(|heard| counts(heard));
        let accepted = counted.filter_map(|heard| {
            Some((self.vote_of(heard)?.accepted.as_ref()?, heard.status.addendum.accepted.as_ref()))
        });
        let ((_, members), rider) = accepted.max_by_key(|((ballot, _), rider)| (*ballot, rider.is_some()))?;
        Some((members, rider))
    }

    /// Whether a member has stored its vote on a request, and needs no reminder. An `Accept` is too long for each poll.
    pub(super) fn may_omit_request(&self, node: NodeId, request: Option<&Request>) -> bool {
        if self.proposal.as_ref().is_some_and(|proposal| proposal.reminded_at == self.polled_at) {
            return false;
        }
        let accepted = self.heard.get(&node).and_then(|heard| self.vote_of(heard)?.accepted.as_ref());
        matches!((request, accepted), (Some(Request::Accept(ballot, _)), Some((accepted, _))) if accepted == ballot)
    }

    /// The voters that there should be.
    fn wanted_voters(&mut self, now: Instant, view: &impl Electorate) -> Vec<Voter> {
        let members = self.state.voters.as_ref().map_or(&[][..], |voters| &voters.members);
        let may_serve = |node| node == self.me || view.is_candidate(node) || view.is_leaseholder(node);
        let is_eligible = |voter: &Voter| may_serve(voter.node) && view.has_weight(voter.node);
        let stays = |voter: &&Voter| {
            let status = self.heard.get(&voter.node).map(|heard| &heard.status);
            is_eligible(voter) && status.is_none_or(|status| !status.is_leaving && status.token == voter.token)
        };
        let mut wanted: Vec<Voter> = members.iter().filter(stays).copied().collect();
        let staying = wanted.len();
        let wants_vote = |status: &Status| !status.is_leaving && !self.is_of_other_founding(status);
        let answered = self.recent_answers(now).filter(|(_, status)| wants_vote(status)).map(|(voter, _)| voter);
        wanted.extend(answered.filter(|voter| is_eligible(voter) && !members.contains(voter)));
        wanted.truncate(VOTERS_MAX);

        self.absent_since = (staying < members.len()).then(|| self.absent_since.unwrap_or(now));
        let is_brief = self.absent_since.is_some_and(|since| now < since + ABSENT_FOR_MAX);
        let keeps_absent = is_brief && wanted.len() < VOTERS_ENOUGH && 2 * staying > members.len();
        // A node that joins this majority learns from the list whom it has to wait for.
        self.rivals.retain(|rival| now < self.rivals_end && !view.is_candidate(*rival));
        let has_rivals = !self.rivals.is_empty();
        // Members that have all given up their keys are stopping together, even if some do not leave yet.
        let is_full_stop = self.state.lists.is_some()
            && members.iter().all(|voter| view.is_draining(voter.node))
            && view.owners().next().is_none();
        if keeps_absent || has_rivals || is_full_stop || wanted.is_empty() { members.to_vec() } else { wanted }
    }
}
