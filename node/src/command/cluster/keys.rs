//! The table of `top --keys`.

use swimring::proto::diagnosis::names;
use swimring_proto::member_report::MemberReport;

use super::plain;
use super::table::Column::{self, Left, Right};
use super::table::lines;

/// The key comes last, because it may be long.
const COLUMNS: [Column; 7] = [
    Left("OWNER"),
    Right("CALLS"),
    Right("CALLS/S"),
    Right("OF ITS OWNER"),
    Left("HASH"),
    Left("SERVICE"),
    Left("KEY"),
];

/// The hot keys of all members, those with the most calls first.
pub(super) fn table<'a>(reports: impl IntoIterator<Item = (&'a String, &'a MemberReport)>) -> Vec<String> {
    let mut keys = Vec::new();
    let mut unknown = Vec::new();
    for (owner, report) in reports {
        match &report.load {
            Some(load) => keys.extend(load.hot_keys.iter().map(|hot| (owner, load, hot))),
            None => unknown.push(owner),
        }
    }
    keys.sort_by_key(|(_, _, hot)| std::cmp::Reverse(hot.calls));
    let mut rows = Vec::new();
    for (owner, load, hot) in keys {
        let share = load.share_of(hot);
        rows.push([
            owner.clone(),
            hot.calls.to_string(),
            format!("{:.1}", share * load.per_s()),
            format!("{:.0}%", share * 100.0),
            hot.hash.clone(),
            hot.service.clone(),
            hot.key.clone().unwrap_or_else(|| "-".into()),
        ]);
    }
    let mut shown = vec![String::new()];
    if rows.is_empty() {
        shown.push("no key had a large share of its owner's calls in the last minute".into());
    } else {
        shown.push("the keys with a large share of their owners' calls in the last minute".into());
        shown.extend(lines(COLUMNS, &rows));
    }
    if !unknown.is_empty() {
        shown.push(plain(&format!("not known for {}: no answer, or an earlier release", names(&unknown))));
    }
    shown
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use swimring_proto::member_report::{HotKey, Load, MemberReport};

    use super::*;

    fn owning(key: &str, calls: u64) -> MemberReport {
        let hot = HotKey { service: "chat".into(), key: Some(key.into()), hash: "00ff".into(), calls };
        let load = Load { recent_calls: 6_000, recent_s: 60, hot_keys: vec![hot], ..Load::default() };
        MemberReport { load: Some(load), ..MemberReport::default() }
    }

    #[test]
    fn the_hottest_key_comes_first_and_members_that_do_not_tell_are_named() {
        let reports = [("a", owning("warm", 300)), ("b", owning("hot", 4_500)), ("old", MemberReport::default())];
        let lines = table(&BTreeMap::from(reports.map(|(name, report)| (name.into(), report))));
        let words = |line: usize| Vec::from_iter(lines[line].split_whitespace());
        assert_eq!(words(3), ["b", "4500", "75.0", "75%", "00ff", "chat", "hot"]);
        assert_eq!(words(4), ["a", "300", "5.0", "5%", "00ff", "chat", "warm"]);
        assert!(lines[5].contains("for old:"), "{lines:?}");
    }
}
