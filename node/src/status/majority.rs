//! Problems with the majority rule.

use std::collections::BTreeSet;

use swimring_proto::eligibility::Reason;
use swimring_proto::majority::{EXPECTED_FOR_SEEDS, RefusedVoters};
use swimring_proto::member_report::{EpochsReport, MajorityReport};

use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

impl Assessment {
    fn obeying(&self) -> impl Iterator<Item = (&String, MajorityReport)> {
        self.reports().filter_map(|(name, report)| Some((name, report.majority?)))
    }

    /// Whether members lack a majority in a cluster that has begun.
    pub(super) fn has_lost_majority(&self) -> bool {
        self.obeying().any(|(_, report)| !report.has_majority) && self.obeying().any(|(_, report)| report.voters > 0)
    }

    /// A crashed member keeps its vote until its lease has ended, which can be after its replacement has all values.
    /// Until then, the loss of one more member can stop the cluster.
    pub(super) fn outdated_voters(&self) -> Option<String> {
        let voters = self.obeying().map(|(_, report)| report.voters).max()?;
        let present = self.members.len() - self.obeying().filter(|(_, report)| report.lacks_vote).count();
        let can_spare_one = 2 * present.saturating_sub(1) > voters;
        // Two members cannot spare one, however long the operator waits.
        let will_improve = present < voters && self.members.len() > 2 && !self.has_lost_majority();
        (will_improve && !can_spare_one)
            .then(|| format!("only {present} of {voters} voters are here, and the others have not been voted out yet"))
    }

    /// The members that serve nothing for lack of a majority.
    pub(super) fn lack_of_majority(&self) -> Option<Problem> {
        let lacking = self.obeying().filter(|(_, report)| !report.has_majority);
        let (lacking, reports): (Vec<&String>, Vec<MajorityReport>) = lacking.unzip();
        let who = names(&lacking);
        let voteless = Vec::from_iter(self.obeying().filter(|(_, report)| report.lacks_vote).map(|(name, _)| name));
        let remark = if voteless.is_empty() { String::new() } else { format!("; {} cannot vote", names(&voteless)) };
        let found = match reports.iter().map(|report| report.voters).max()? {
            // The problem `joining` names the seeds.
            0 if self.reports().any(|(_, report)| !report.awaited_seeds.is_empty()) => return None,
            0 => problem(
                Severity::Error,
                kinds::NO_MAJORITY,
                &lacking,
                format!(
                    "no keys are served at {who}: a new cluster begins once more than half of --expect are there, and most seeds"
                ),
                "start the other members, or open the network to them. Only if they have no cluster, begin without them with \
                 `swimring majority reset`",
            ),
            voters => problem(
                Severity::Error,
                kinds::NO_MAJORITY,
                &lacking,
                format!(
                    "no keys are served at {who}: no majority of the {voters} voters is reachable from there{remark}"
                ),
                "repair the network, or start the missing members. Restart those that run on empty directories on their volumes. \
                 Only if these or their state directories are gone permanently, run `swimring majority reset` at one of the remaining nodes",
            ),
        };
        Some(found)
    }

    /// Members with values that wait for their own voters, while others serve as a new cluster.
    pub(super) fn second_cluster(&self) -> Option<Problem> {
        let refusing =
            self.reports().filter(|(_, report)| matches!(report.refused_voters, Some(RefusedVoters::SecondCluster(_))));
        let first = Vec::from_iter(refusing.map(|(name, _)| name));
        let second = Vec::from_iter(self.obeying().filter(|(_, report)| report.has_majority).map(|(name, _)| name));
        if first.is_empty() || second.is_empty() {
            return None;
        }
        let [waiting, serving] = [&first, &second].map(|members| names(members));
        let text = format!(
            "a second cluster has begun at {serving}: the values of the first one are at {waiting}, without a majority"
        );
        let advice = format!(
            "save what the second cluster has taken with `swimring data export` there, and restart {serving} on the volumes of the \
             first one. If you have replaced that cluster on purpose, restart {waiting} with an empty --state directory instead"
        );
        Some(problem(Severity::Error, kinds::SECOND_CLUSTER, &first, text, &advice))
    }

    pub(super) fn refused_resets(&self) -> Option<Problem> {
        let reset = self.reports().filter_map(|(_, report)| match report.refused_voters.as_ref()? {
            RefusedVoters::Reset(name) => Some(name),
            RefusedVoters::SecondCluster(_) => None,
        });
        let reset = Vec::from_iter(reset.collect::<BTreeSet<_>>());
        if reset.is_empty() {
            return None;
        }
        let text =
            format!("the voters have refused the `majority reset` at {}: they still had their majority", names(&reset));
        let advice = "the cluster keeps the majority's writes, and not those that the reset nodes have taken since. These nodes \
                      join again by themselves; restart any that runs 0.1.4 with empty --state and --save directories";
        Some(problem(Severity::Warning, kinds::RESET_REFUSED, &reset, text, advice))
    }

    /// Of the members that may own keys. `None`: it has no store, lacks the rule, or runs 0.1.3 or earlier.
    fn epochs(&self) -> impl Iterator<Item = (&String, Option<EpochsReport>)> {
        let owners = self.members.iter().filter(|member| member.answered && member.share > 0.0);
        owners.map(|member| (&member.name, member.report.epochs))
    }

    pub(super) fn is_linearizable(&self) -> bool {
        self.epochs().next().is_some()
            && self.epochs().all(|(_, report)| report.is_some_and(|report| report.epoch.is_some()))
    }

    /// What a healthy cluster promises beyond the default mode, as the end of a sentence.
    pub(super) fn promise(&self) -> &'static str {
        let syncs = self.epochs().all(|(_, report)| report.is_some_and(|report| report.syncs));
        match (self.is_linearizable(), syncs) {
            (true, true) => "; keys are linearizable, and writes are synced",
            (true, false) => "; keys are linearizable",
            (false, _) => "",
        }
    }

    /// Why the rule holds only as it did in 0.1.3.
    pub(super) fn epochs_off(&self) -> Option<Problem> {
        let copies = self.epochs().filter_map(|(_, report)| Some(report?.wanted_copies)).max()?;
        if self.is_linearizable() || self.members_without_rule().is_some() {
            return None;
        }
        let those = |holds: &dyn Fn(Option<EpochsReport>) -> bool| {
            Vec::from_iter(self.epochs().filter(|(_, report)| holds(*report)).map(|(name, _)| name))
        };
        let unable = those(&|report| report.is_none());
        let full = those(&|report| report.is_some_and(|report| report.fitting_copies < copies));
        let (members, why, advice) = if !unable.is_empty() {
            (
                &unable,
                format!("there is no store of 0.1.4 or later at {}", names(&unable)),
                "upgrade these members, or give them a store or the weight 0",
            )
        } else if !full.is_empty() {
            (
                &full,
                format!(
                    "all values would get as many copies as any has ({copies}), which does not fit at {}",
                    names(&full)
                ),
                "raise --memory, or --max-memory and --max-entries, there, add members, or let all maps keep fewer copies",
            )
        } else {
            (
                &full,
                "epochs have not begun".into(),
                "they begin once no values move or are missing, and all members run 0.1.4 or later; about 250 may own keys",
            )
        };
        Some(problem(
            Severity::Warning,
            kinds::NOT_LINEARIZABLE,
            members,
            format!("keys are not linearizable yet: {why}"),
            advice,
        ))
    }

    pub(super) fn members_without_sync(&self) -> Option<Problem> {
        let with = |syncs| self.epochs().filter(move |(_, report)| report.is_some_and(|report| report.syncs == syncs));
        with(true).next()?;
        let without = Vec::from_iter(with(false).map(|(name, _)| name));
        let text = || format!("a power cut can still lose writes: --save-sync is off at {}", names(&without));
        (!without.is_empty()).then(|| {
            problem(Severity::Warning, kinds::SYNC_OFF, &without, text(), "restart these members with --save-sync")
        })
    }

    pub(super) fn low_expectation(&self) -> Option<Problem> {
        let voters = self.obeying().map(|(_, report)| report.voters).max()?;
        let text = "new nodes that cannot reach this cluster could begin a second one".into();
        let low =
            self.obeying().filter(|(_, report)| report.expected.is_some_and(|expected| expected < EXPECTED_FOR_SEEDS));
        let low = Vec::from_iter(low.map(|(name, _)| name));
        (voters >= EXPECTED_FOR_SEEDS && !low.is_empty()).then(|| {
            problem(Severity::Note, kinds::EXPECT_LOW, low, text, &format!("start all nodes with --expect {voters}"))
        })
    }

    /// The members that have asked for long leases, so that their next hiccup does not remove them.
    pub(super) fn slow_failovers(&self) -> Option<Problem> {
        let slow = self.obeying().filter_map(|(name, report)| Some((name, report.slow_failover_s?)));
        let (members, seconds): (Vec<&String>, Vec<u64>) = slow.unzip();
        let left = duration(seconds.into_iter().max()?);
        let text =
            format!("failover is slow for {} after a recent pause or partition, for another {left}", names(&members));
        let advice = "nothing, unless it recurs: then look for a lack of CPU time, or for a poor network";
        Some(problem(Severity::Note, kinds::SLOW_FAILOVER, &members, text, advice))
    }

    /// The members that would continue without a majority, while others would not.
    pub(super) fn members_without_rule(&self) -> Option<Problem> {
        self.obeying().next()?;
        let without = self.members.iter().filter(|member| member.answered && member.report.majority.is_none());
        let without = without.filter(|member| member.reason() != Some(Reason::LacksRule));
        let without: Vec<&String> = without.map(|member| &member.name).collect();
        if without.is_empty() {
            return None;
        }
        let text =
            format!("both sides of a partition may still continue: the majority rule is off at {}", names(&without));
        let advice = "restart these members with --majority, on 0.1.3 or later";
        Some(problem(Severity::Warning, kinds::MAJORITY_RULE_OFF, &without, text, advice))
    }
}
