//! Certificates that expire, or whose CA some members do not trust.

use std::collections::{BTreeMap, BTreeSet};

use super::{Problem, Severity, Survey, duration, names, problem};

/// A certificate that expires within this time is reported, or in the last tenth of its validity if that is shorter.
const EXPIRES_SOON_S: u64 = 7 * 86_400;

/// A CA that not all members trust.
#[derive(Default)]
struct DistrustedCa<'a> {
    /// The members whose certificates it has signed.
    signed: Vec<&'a str>,
    distrusted_by: BTreeSet<&'a str>,
}

impl Survey {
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
            found.push(problem(Severity::Error, "authority_unknown", [signed, distrusted_by].concat(), text, &advice));
        }
        found
    }

    pub(super) fn expiring_certificates(&self) -> Vec<Problem> {
        let advice = "run `swimring certs renew` for it";
        let mut found = Vec::new();
        for (name, report) in self.basics().filter(|(_, report)| report.certificate_expires_s > 0) {
            let left_s = report.certificate_expires_s.saturating_sub(report.clock_ms / 1_000);
            if left_s == 0 {
                let text = format!("the certificate of {name} has expired, and nobody connects to it");
                found.push(problem(Severity::Error, "certificate", [name], text, advice));
            } else if left_s < EXPIRES_SOON_S.min(report.certificate_lasts_s / 10) {
                let text = format!("the certificate of {name} expires in {}", duration(left_s));
                found.push(problem(Severity::Warning, "certificate", [name], text, advice));
            }
        }
        found
    }
}
