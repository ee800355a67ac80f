//! Members that others keep waiting for, although they answer.

use std::collections::BTreeMap;

use swimring_membership::Phase;
use swimring_proto::waits::PeerWait;

use super::{Assessment, Problem, Severity, SurveyedMember, kinds, names, problem};

/// The waiting of all members for one has to add up to this share of the time.
const WAITING_PERCENT_MIN: u32 = 20;
/// And to this multiple of that for a typical other member. In a cluster that is overloaded as a whole, none stands out.
const STANDS_OUT_FROM: u32 = 3;

/// The members that wait for one, each with its report of that.
type Waiting<'a> = Vec<(&'a String, &'a PeerWait)>;

fn weight_of(member: &SurveyedMember, waiting: &[(&String, &PeerWait)]) -> u32 {
    let for_own_disk = member.report.disk_wait.map_or(0, |disk| disk.percent);
    waiting.iter().map(|(_, wait)| wait.weight()).sum::<u32>() + u32::from(for_own_disk)
}

impl Assessment {
    pub(super) fn slow_members(&self) -> Vec<Problem> {
        // The receivers of a rebalancing are busy on purpose.
        if self.rebalancing().is_some_and(|rebalancing| rebalancing.is_flowing()) {
            return Vec::new();
        }
        let mut by_member: BTreeMap<&str, Waiting<'_>> = BTreeMap::new();
        for (name, report) in self.reports() {
            for wait in &report.waits {
                by_member.entry(&wait.member).or_default().push((name, wait));
            }
        }
        let waiting_for = |member: &SurveyedMember| by_member.get(&*member.name).map_or(&[][..], Vec::as_slice);
        let serving = self.members.iter().filter(|member| member.phase == Phase::Ready);
        let mut weights = Vec::from_iter(serving.clone().map(|member| weight_of(member, waiting_for(member))));
        weights.sort_unstable();
        // The median of the others, for a member in the upper half.
        let typical = weights.get(weights.len().saturating_sub(2) / 2).copied().unwrap_or(0);
        let threshold = WAITING_PERCENT_MIN.max(STANDS_OUT_FROM * typical);
        let slow = serving.filter(|member| weight_of(member, waiting_for(member)) >= threshold);
        slow.map(|member| describe(member, waiting_for(member))).collect()
    }
}

fn describe(member: &SurveyedMember, waiting: &[(&String, &PeerWait)]) -> Problem {
    let name = &member.name;
    let most = |percent_of: fn(&PeerWait) -> u8| waiting.iter().map(|(_, wait)| percent_of(wait)).max().unwrap_or(0);
    let for_process = most(|wait| wait.process_percent);
    let for_disk = member.report.disk_wait.map_or(0, |disk| disk.percent);
    let percent = for_process.max(for_disk).max(most(|wait| wait.store_percent));
    let (cause, remedy) = match member.report.disk_wait {
        _ if for_process > percent / 3 => (
            "its process or its network stalls".into(),
            "look for a lack of CPU time, swapping or packet loss on its host",
        ),
        Some(disk) => (format!("its disk takes {} ms for a synced write", disk.write_ms), "give it a faster disk"),
        None => {
            ("its store is slow to confirm replicas".into(), "look for very large values, and at its CPU and its disk")
        }
    };
    let who = match Vec::from_iter(waiting.iter().map(|(name, _)| name))[..] {
        [] => "its clients wait".into(),
        [only] => format!("{only} waits"),
        ref several => format!("{} wait", names(several)),
    };
    let text = format!("{name} is slow: {cause}, and {who} for it {percent} % of the time");
    let advice = format!(
        "{remedy}. If the other members are healthy and have room, `swimring cordon` at {name} moves its keys to them meanwhile"
    );
    problem(Severity::Warning, kinds::SLOW_MEMBER, [name], text, &advice)
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MemberReport;
    use swimring_proto::waits::DiskWait;

    use super::*;
    use crate::status::tests::reporting;

    fn waiting(waits: &[(&str, u8, u8)]) -> MemberReport {
        let wait = |&(member, process_percent, store_percent): &(&str, u8, u8)| PeerWait {
            member: member.into(),
            process_percent,
            store_percent,
        };
        MemberReport { waits: waits.iter().map(wait).collect(), ..MemberReport::default() }
    }

    fn texts(reports: [MemberReport; 3]) -> Vec<String> {
        reporting(reports).slow_members().into_iter().map(|problem| problem.text).collect()
    }

    #[test]
    fn a_member_with_a_slow_disk_is_named() {
        let own = MemberReport { disk_wait: Some(DiskWait { percent: 90, write_ms: 200 }), ..MemberReport::default() };
        let found = texts([waiting(&[("c", 0, 95)]), waiting(&[]), own]);
        assert_eq!(found, ["c is slow: its disk takes 200 ms for a synced write, and a waits for it 95 % of the time"]);
    }

    #[test]
    fn a_member_that_stalls_is_named_although_it_blames_the_others() {
        let healthy = || waiting(&[("c", 60, 80)]);
        let found = texts([healthy(), healthy(), waiting(&[("a", 0, 80), ("b", 0, 80)])]);
        assert_eq!(found, ["c is slow: its process or its network stalls, and a and b wait for it 80 % of the time"]);
    }

    #[test]
    fn no_member_is_named_if_all_are_slow() {
        let reports = [["b", "c"], ["a", "c"], ["a", "b"]].map(|[one, other]| waiting(&[(one, 0, 40), (other, 0, 70)]));
        assert_eq!(texts(reports), [""; 0]);
    }
}
