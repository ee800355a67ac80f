//! The recent log entries of a node, for other members that ask. The `swimring` command fills it from its log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swimring_proto::member_report::EntryParts;
use swimring_proto::report::{Entry, Finding};

use crate::lock::Lock;

/// How many entries are kept.
const ENTRIES_MAX: usize = 2_000;
/// The longest text of an entry, in bytes.
const TEXT_BYTES_MAX: usize = 400;
/// How long a problem is reported after it was logged, unless an event ends it. The log repeats those that last.
const PROBLEM_LASTS: Duration = Duration::from_secs(11 * 60);
/// Problems that last until the log says that they are over: the event that reports each, and the one that ends it.
const WITH_END: [(&str, &str); 7] = [
    ("address_lost", "address_back"),
    ("majority_lost", "majority"),
    ("state_not_stored", "state_stored"),
    ("identity_unusable", "identity_usable"),
    ("join_failed", "join_succeeded"),
    ("unreachable", "ready"),
    ("seed_unknown", "seed_known"),
];
/// Most problems in one report, besides those that last until the log says that they are over.
const FINDINGS_MAX: usize = 8;

/// The latest entries of a node's log. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Journal(Arc<Lock<VecDeque<(Entry, EntryParts)>>>);

impl Journal {
    /// Adds an entry. Its time is set, and its text is cut if it is long.
    pub fn note(&self, entry: Entry) {
        self.note_with_parts(entry, EntryParts::default());
    }

    pub(super) fn note_with_parts(&self, mut entry: Entry, mut parts: EntryParts) {
        entry.at_ms = unix_ms();
        cut(&mut entry.text);
        cut(&mut parts.message);
        for (_, value) in &mut parts.fields {
            cut(value);
        }
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back((entry, parts));
    }

    /// The latest entries after a time, at most `count`, the latest last.
    pub fn after(&self, at_ms: u64, count: usize) -> Vec<Entry> {
        self.after_with_parts(at_ms, count).into_iter().map(|(entry, _)| entry).collect()
    }

    pub(crate) fn after_with_parts(&self, at_ms: u64, count: usize) -> Vec<(Entry, EntryParts)> {
        let entries = self.0.lock();
        let new = entries.iter().rev().take(count).take_while(|(entry, _)| entry.at_ms > at_ms);
        let mut new = Vec::from_iter(new.cloned());
        new.reverse();
        new
    }

    /// The problems that still last, as far as the log says.
    pub fn problems(&self) -> Vec<Finding> {
        let now = unix_ms();
        let entries = self.0.lock();
        let mut found: Vec<Finding> = Vec::new();
        for (number, (entry, _)) in entries.iter().enumerate().rev().filter(|(_, (entry, _))| entry.is_problem) {
            let since = now.saturating_sub(entry.at_ms);
            let end = WITH_END.iter().find(|(event, _)| *event == entry.event).map(|(_, end)| *end);
            let lasts = match end {
                Some(end) => {
                    !entries.iter().skip(number).any(|(later, _)| later.event == end && later.about == entry.about)
                }
                None => since <= PROBLEM_LASTS.as_millis() as u64,
            };
            let is_known = found.iter().any(|known| known.kind == entry.event && known.about == entry.about);
            if lasts && !is_known && (end.is_some() || found.len() < FINDINGS_MAX) {
                let Entry { event, about, text, .. } = entry.clone();
                found.push(Finding { kind: event, about, text, for_s: Some(since / 1_000) });
            }
        }
        found
    }
}

fn cut(text: &mut String) {
    let end = (0..=TEXT_BYTES_MAX).rev().find(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or_default());
}

/// The time of day, in milliseconds since 1970.
pub fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(event: &str, is_problem: bool) -> Entry {
        Entry { event: event.into(), is_problem, text: format!("{event} happened"), ..Entry::default() }
    }

    #[test]
    fn a_problem_lasts_until_the_log_says_that_it_is_over() {
        let journal = Journal::default();
        let kinds = || journal.problems().into_iter().map(|found| found.kind).collect::<Vec<_>>();
        journal.note(entry("state_not_stored", true));
        journal.note(entry("handshake_refused", true));
        journal.note(entry("handshake_refused", true));
        assert_eq!(kinds(), ["handshake_refused", "state_not_stored"]);
        journal.note(entry("state_stored", false));
        assert_eq!(kinds(), ["handshake_refused"]);
        journal.note(entry("state_not_stored", true));
        assert_eq!(kinds().len(), 2, "it began again");
        let about = |event: &str, seed: &str, is_problem| {
            journal.note(Entry { about: Some(seed.into()), ..entry(event, is_problem) });
        };
        for seed in &["x", "y"] {
            about("seed_unknown", seed, true);
        }
        about("seed_known", "y", false);
        assert_eq!(journal.problems()[0].about.as_deref(), Some("x"), "the other one was found");
        for peer in 0..20 {
            about("handshake_refused", &peer.to_string(), true);
        }
        assert!(kinds().contains(&"state_not_stored".into()), "many others do not hide it");
    }

    #[test]
    fn the_journal_keeps_the_latest_entries_and_short_texts() {
        let journal = Journal::default();
        for _ in 0..ENTRIES_MAX + 5 {
            journal.note(Entry { text: "ä".repeat(TEXT_BYTES_MAX), ..Entry::default() });
        }
        let all = journal.after(0, usize::MAX);
        assert_eq!(all.len(), ENTRIES_MAX);
        assert_eq!(all[0].text.len(), TEXT_BYTES_MAX);
        assert_eq!(journal.after(0, 3).len(), 3);
        assert!(journal.after(u64::MAX, 3).is_empty());
    }
}
