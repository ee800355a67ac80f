//! Judges a history. Each failure, stale read and loss is counted, and is a violation unless a rule allows it.

use self::circumstances::Circumstances;
use super::anomalies;
use super::findings::Findings;
use super::history::History;
use super::settings::Settings;

mod availability;
mod circumstances;
mod detection;
mod full_stores;
mod known_faults;
mod limits;
mod linearizable;
mod loss_rules;
mod majority;
mod owners;
mod planned;
mod probation;
mod reporting;
mod rollbacks;
mod slow_disks;
mod two_clusters;
mod values;
mod work;

/// Also writes into each operation what went wrong with it, and which rule allows that.
pub(crate) fn check(history: &mut History, settings: Settings) -> Findings {
    let misses = anomalies::mark(history, settings);
    let run = Circumstances::new(history, settings);
    let mut findings = Findings::default();
    let mut allowed = availability::check(&run, &mut findings);
    planned::check(&run, &mut findings);
    probation::check(&run, &mut findings);
    let judged = values::check(&run, &misses, &mut findings);
    if settings.has_majority_rule {
        majority::check(&run, &mut findings);
        owners::check(&run, &mut findings);
    }
    if settings.has_two_clusters {
        two_clusters::check(&run, &mut findings);
    }
    reporting::check(&run, &judged, &mut findings);
    rollbacks::check_alarms(&run, &mut findings);
    work::check(&run, &mut findings);
    findings.conclude(|breach| known_faults::recognise(&run, breach));

    allowed.extend(judged.iter().filter_map(|judged| Some((judged.subject(), judged.rule?))));
    for (operation, rule) in allowed {
        history.operations[operation].rule = Some(rule.to_string());
    }
    findings
}

#[cfg(test)]
mod tests;
