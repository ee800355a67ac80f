//! The table of front doors and applications in `status` and `top`. A cluster that has neither gets no table.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use swimring::proto::report::FrontReport;
use swimring::server::overview::MemberStatus;

use super::{MEMBERS_MAX, plain};

/// The titles of the numbers that [`outcomes`] returns.
const OUTCOMES: [&str; 4] = ["ANSWERED", "REFUSED", "NOT-EXECUTED", "UNKNOWN"];

/// A member's report about its front door and its application.
#[derive(Copy, Clone)]
pub(super) struct Proxy<'a> {
    name: &'a str,
    front: &'a FrontReport,
}

/// Requests a second, by member and outcome.
pub(super) type Rates = BTreeMap<String, [f64; 4]>;

/// The members that report a front door or an application.
pub(super) fn proxies(members: &[MemberStatus]) -> Vec<Proxy<'_>> {
    members
        .iter()
        .filter_map(|member| {
            Some(Proxy { name: &member.line.name, front: member.report.basics.as_ref()?.front.as_ref()? })
        })
        .collect()
}

fn outcomes(front: &FrontReport) -> [u64; 4] {
    [front.answered, front.refused, front.not_executed, front.unknown]
}

/// The rates of the members that are in both lists.
pub(super) fn rates(before: &[Proxy<'_>], now: &[Proxy<'_>], passed: Duration) -> Rates {
    let before: BTreeMap<&str, &FrontReport> = before.iter().map(|proxy| (proxy.name, proxy.front)).collect();
    let grown = |&Proxy { name, front }: &Proxy<'_>| {
        let earlier = outcomes(before.get(name)?);
        let later = outcomes(front);
        // The counts of a member that has restarted are lower than before.
        let rate = |outcome: usize| later[outcome].saturating_sub(earlier[outcome]) as f64 / passed.as_secs_f64();
        Some((name.to_owned(), std::array::from_fn(rate)))
    };
    now.iter().filter_map(grown).collect()
}

/// The lines of the table, after an empty one. Without `rates`, it counts the requests since each member's start.
pub(super) fn table(mut proxies: Vec<Proxy<'_>>, rates: &Rates) -> Vec<String> {
    if proxies.is_empty() {
        return Vec::new();
    }
    let left_out = proxies.len().saturating_sub(MEMBERS_MAX);
    if left_out > 0 {
        proxies.sort_by_key(|Proxy { front, .. }| {
            let is_healthy = front.app.as_deref().is_none_or(|app| app == "well");
            (is_healthy, Reverse(front.not_executed.saturating_add(front.unknown)), Reverse(front.answered))
        });
        proxies.truncate(MEMBERS_MAX);
    }
    let names = proxies.iter().map(|proxy| proxy.name.len()).max().unwrap_or(0).clamp(4, 18);
    let line = |name: &str, app: &str, running: &str, [answered, refused, not_executed, unknown]: [String; 4]| {
        format!("{name:<names$} {app:<8} {running:>8} {answered:>12} {refused:>10} {not_executed:>14} {unknown:>10}")
    };
    let unit = if rates.is_empty() { "" } else { "/S" };
    let mut lines = vec![
        String::new(),
        "applications, and requests at each member's front door".to_owned(),
        line("NAME", "APP", "RUNNING", OUTCOMES.map(|title| format!("{title}{unit}"))),
    ];
    for Proxy { name, front } in proxies {
        let numbers = match rates.get(name) {
            Some(rates) => rates.map(|rate| format!("{rate:.1}")),
            None if rates.is_empty() => outcomes(front).map(|count| count.to_string()),
            None => OUTCOMES.map(|_| "-".to_owned()),
        };
        let running = if front.app.is_some() { front.running.to_string() } else { "-".to_owned() };
        lines.push(line(&plain(name), &plain(front.app.as_deref().unwrap_or("-")), &running, numbers));
    }
    if left_out > 0 {
        lines.push(format!("and {left_out} more, which --json lists"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(app: &str, answered: u64) -> FrontReport {
        let mut front = FrontReport::default();
        front.app = Some(app.into());
        front.answered = answered;
        front.unknown = 3;
        front
    }

    fn proxy<'a>(name: &'a str, front: &'a FrontReport) -> Proxy<'a> {
        Proxy { name, front }
    }

    fn words(line: &str) -> Vec<&str> {
        line.split_whitespace().collect()
    }

    #[test]
    fn a_cluster_without_proxies_gets_no_table() {
        assert!(table(Vec::new(), &Rates::new()).is_empty());
    }

    #[test]
    fn counts_become_rates_with_the_second_answer() {
        let before = report("well", 10);
        let now = report("ill", 15);
        assert_eq!(words(&table(vec![proxy("a", &now)], &Rates::new())[3]), ["a", "ill", "0", "15", "0", "0", "3"]);
        let proxies = vec![proxy("a", &now), proxy("new", &now), proxy("restarted", &before)];
        let rates = rates(&[proxy("a", &before), proxy("restarted", &now)], &proxies, Duration::from_secs(2));
        let lines = table(proxies, &rates);
        assert_eq!(words(&lines[3]), ["a", "ill", "0", "2.5", "0.0", "0.0", "0.0"]);
        assert_eq!(words(&lines[4]), ["new", "ill", "0", "-", "-", "-", "-"]);
        assert_eq!(words(&lines[5]), ["restarted", "well", "0", "0.0", "0.0", "0.0", "0.0"]);
    }

    #[test]
    fn a_large_cluster_shows_its_unhealthy_applications_first() {
        let healthy = report("well", 9);
        let unhealthy = report("ill", 0);
        let mut proxies = vec![proxy("a", &healthy); MEMBERS_MAX];
        proxies.push(proxy("z", &unhealthy));
        assert_eq!(words(&table(proxies, &Rates::new())[3])[..2], ["z", "ill"]);
    }

    #[test]
    fn a_member_cannot_send_control_characters_to_the_terminal() {
        let lines = table(vec![proxy("a", &report("\x1b[2J", 0))], &Rates::new());
        assert!(!lines.concat().contains('\x1b'));
    }
}
