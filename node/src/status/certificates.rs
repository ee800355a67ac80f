//! Certificates that expire, or whose CA some members do not trust.

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::Phase;
use swimring_proto::member_report::MemberReport;

use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

/// A certificate that expires within this time is reported, or in the last tenth of its validity if that is shorter.
const EXPIRES_SOON_S: u64 = 7 * 86_400;

/// A node dials its lost members and its seeds more often than this.
const REFUSAL_COUNTS_FOR_S: u64 = 120;

/// A CA that not all members trust.
#[derive(Default)]
struct DistrustedCa<'a> {
    /// The members whose certificates it has signed.
    signed: Vec<&'a str>,
    distrusted_by: BTreeSet<&'a str>,
}

fn is_refused(report: &MemberReport) -> bool {
    report.met_other_ca_ago_s.is_some_and(|ago| ago < REFUSAL_COUNTS_FOR_S)
}

impl Assessment {
    /// A rotation of the CA that is not finished: some members would refuse new connections of others.
    pub(super) fn unknown_cas(&self) -> Vec<Problem> {
        let mut by_fingerprint: BTreeMap<&str, DistrustedCa<'_>> = BTreeMap::new();
        for (name, report) in self.basics().filter(|(_, report)| !report.authority.is_empty()) {
            let distrusting = self
                .basics()
                .filter(|(_, other)| !other.trusts.is_empty() && !other.trusts.contains(&report.authority));
            let distrusting: Vec<&str> = distrusting.map(|(other, _)| other).collect();
            if !distrusting.is_empty() {
                let ca = by_fingerprint.entry(&report.authority).or_default();
                ca.signed.push(name);
                ca.distrusted_by.extend(distrusting);
            }
        }
        let mut found = Vec::new();
        for (fingerprint, DistrustedCa { signed, distrusted_by }) in by_fingerprint {
            let distrusted_by = Vec::from_iter(distrusted_by);
            let who = names(&distrusted_by);
            let verb = if distrusted_by.len() == 1 { "does" } else { "do" };
            let text = format!(
                "the certificate of {} is signed by an authority that {who} {verb} not accept, so new connections between them fail",
                names(&signed),
            );
            let advice = format!(
                "if you are exchanging the authority, add the new one ({fingerprint}) to ca.pem of {who}: no restart is needed. If not, \
                 renew the certificate with the old one"
            );
            found.push(problem(
                Severity::Error,
                kinds::AUTHORITY_UNKNOWN,
                [signed, distrusted_by].concat(),
                text,
                &advice,
            ));
        }
        found
    }

    /// Members that have lost most of their cluster, or never joined it, although its nodes answer. No reset helps them.
    pub(super) fn outdated_token(&self) -> Option<Problem> {
        let refused = self.reports().filter(|(_, report)| is_refused(report));
        let refused = Vec::from_iter(refused.map(|(name, _)| name));
        let is_outside = self.lack_of_majority().is_some()
            || self.dead.len() > self.members.len()
            || self.members.iter().all(|member| member.phase == Phase::Joining);
        (is_outside && !refused.is_empty()).then(|| {
            let text = format!(
                "the token or certificate of {} has another CA than the other nodes: one side is outdated, or of another cluster",
                names(&refused)
            );
            // The newest token may be that of a new cluster. Restarting the seeds with it would lose their values.
            let advice = if self.refusing_seeds().is_some() {
                "give these nodes the token or ca.pem that the running cluster has now. `swimring certs show` tells the CAs of each"
            } else {
                "give all nodes the cluster's newest token or ca.pem. `swimring certs show` tells the CAs of each"
            };
            problem(Severity::Error, kinds::AUTHORITY_OUTDATED, &refused, text, advice)
        })
    }

    /// The same, as the rest of the cluster sees it.
    pub(super) fn refused_members(&self) -> Option<Problem> {
        let dead = Vec::from_iter(self.dead.iter().map(|dead| &dead.name));
        let is_refused = self.reports().any(|(_, report)| is_refused(report));
        (is_refused && !dead.is_empty() && self.outdated_token().is_none()).then(|| {
            let text = format!("a node answers with another CA, perhaps {}", names(&dead));
            problem(
                Severity::Warning,
                kinds::AUTHORITY_OUTDATED,
                &dead,
                text,
                "give all nodes the cluster's newest token, or renew their certificates",
            )
        })
    }

    /// The next step in replacing a CA is safe only once all members have made the last one.
    pub(super) fn unfinished_replacement(&self) -> Option<Problem> {
        let mut by_step: BTreeMap<(BTreeSet<&String>, &String), Vec<&str>> = BTreeMap::new();
        for (name, report) in
            self.basics().filter(|(_, report)| !report.trusts.is_empty() && !report.authority.is_empty())
        {
            by_step.entry((report.trusts.iter().collect(), &report.authority)).or_default().push(name);
        }
        let describe = |((trusted, signer), members): (&(BTreeSet<&String>, &String), &Vec<&str>)| {
            format!("{}: signed by {signer}, trusting {}", names(members), names(&Vec::from_iter(trusted)))
        };
        let details = Vec::from_iter(by_step.iter().map(describe)).join("; ");
        let ((trusted, _), fewest) = by_step.iter().min_by_key(|(_, members)| members.len())?;
        if by_step.len() > 1 {
            let text = format!("the CAs of {} differ from those of other members", names(fewest));
            let advice = format!("give all members the newest token or certificates before the next step ({details})");
            return Some(problem(Severity::Warning, kinds::AUTHORITIES_DIFFER, fewest, text, &advice));
        }
        let signs_with_newest = self.basics().all(|(_, report)| report.trusts.last() == Some(&report.authority));
        let step = if signs_with_newest { 2 } else { 1 };
        let text = format!(
            "all present members are at step {step} of 3 in replacing the CA, so an old token still admits a node"
        );
        let when = if signs_with_newest { " after 30 hours, or at once if a secret was stolen" } else { "" };
        let advice = format!(
            "if no member is missing, and `swimring certs replace` has last said step {step}, it can make the next one{when} ({details})"
        );
        // A node that is locked out does not know the step of its cluster.
        let is_replacing = trusted.len() > 1 && self.outdated_token().is_none();
        is_replacing.then(|| problem(Severity::Note, kinds::AUTHORITY_REPLACING, fewest, text, &advice))
    }

    pub(super) fn expiring_certificates(&self) -> Vec<Problem> {
        let advice = "run `swimring certs renew` for it. With your own CA, an intermediate certificate may be the one that \
                      expires: `swimring certs show` lists all in its node.pem";
        let mut found = Vec::new();
        for (name, report) in self.basics().filter(|(_, report)| report.certificate_expires_s > 0) {
            let left_s = report.certificate_expires_s.saturating_sub(report.clock_ms / 1_000);
            if left_s == 0 {
                let text = format!("the certificate of {name} has expired, and nobody connects to it");
                found.push(problem(Severity::Error, kinds::CERTIFICATE, [name], text, advice));
            } else if left_s < EXPIRES_SOON_S.min(report.certificate_lasts_s / 10) {
                let text = format!("the certificate of {name} expires in {}", duration(left_s));
                found.push(problem(Severity::Warning, kinds::CERTIFICATE, [name], text, advice));
            }
        }
        found
    }
}
