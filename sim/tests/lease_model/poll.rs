//! One poll, and what follows from its answers.

use crate::members::{Member, Members, PerMember, Voters};
use crate::promises::Promises;
use crate::rules::{Mistake, Rules, Seconds};

#[derive(Copy, Clone, Debug)]
pub(crate) struct Answer {
    /// By the clock of its sender.
    pub(crate) sent: Seconds,
    pub(crate) received: Seconds,
    pub(crate) promises: Promises,
    /// The list that its sender has accepted after the poller's.
    pub(crate) accepted: Option<Members>,
    pub(crate) is_from_earlier_release: bool,
}

/// It belongs to one edition of the voters, and ends when the poller adopts the next.
#[derive(Clone, Debug)]
pub(crate) struct Poll {
    pub(crate) began: Seconds,
    pub(crate) named: Members,
    pub(crate) answers: PerMember<Option<Answer>>,
    /// For each member, whom its last grant has cleared.
    pub(crate) granted: PerMember<Option<Members>>,
}

impl Poll {
    pub(crate) fn new(began: Seconds, named: Members) -> Self {
        Self { began, named, answers: Default::default(), granted: Default::default() }
    }

    /// `None` without a quorum. A list that a voter has accepted may be chosen, so its quorum is needed too.
    pub(crate) fn verdict(&self, voters: &Voters, rules: Rules) -> Option<Promises> {
        let verdict = self.verdict_of(voters.members, |_| true, rules)?.joined_with(voters.inherited);
        match self.accepted() {
            Some(next) if !rules.have(Mistake::AcceptedVotersAreNotAsked) => {
                Some(verdict.joined_with(self.verdict_of(next, |_| true, rules)?))
            }
            _ => Some(verdict),
        }
    }

    /// The next voters, once a quorum has accepted them. Each lease that they have not supported has a voter in it.
    pub(crate) fn choice(&self, voters: &Voters, rules: Rules) -> Option<Voters> {
        let open = self.verdict_of(voters.members, |answer| answer.accepted.is_some(), rules)?;
        let inherited = open.joined_with(voters.inherited);
        Some(Voters { edition: voters.edition + 1, members: self.accepted()?, inherited })
    }

    fn accepted(&self) -> Option<Members> {
        self.answers.iter().flatten().find_map(|answer| answer.accepted)
    }

    fn verdict_of(&self, voters: Members, counts: impl Fn(&Answer) -> bool, rules: Rules) -> Option<Promises> {
        let answer_of = |voter: Member| self.answers[voter].filter(&counts);
        let records: Vec<Promises> = voters.iter().filter_map(answer_of).map(|answer| answer.promises).collect();
        let needed = if rules.have(Mistake::OneVoterSuffices) { 1 } else { voters.quorum() };
        (records.len() >= voters.quorum()).then(|| Promises::by_quorum(&records, needed))
    }
}
