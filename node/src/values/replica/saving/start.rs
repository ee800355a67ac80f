//! When a node that saves values may begin to serve, and which of its files it may use.
//!
//! The node asks all members what they have. If one of them serves the values that the files belong to, the node joins it. Otherwise
//! the whole cluster is starting, and waits for the members that the latest files name.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, NodeId};

use super::History;
use super::log::Mark;

/// How long to wait for members whose values all have copies at those that are there. They may have later ones.
const PATIENCE: Duration = Duration::from_secs(10);

/// The last mark in the files of a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Saved {
    /// The node that has written them. Its files may have been copied to another one.
    pub(crate) node: String,
    pub(crate) mark: Mark,
}

/// What a node that starts tells the others, and what they answer. A later release may append fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// The time of the stores. 0: it has none yet.
    pub(crate) time: u64,
    /// Of the values that it serves. Empty: it does not serve yet.
    pub(crate) history: History,
    /// The files that it has not taken yet.
    pub(crate) saved: Vec<Saved>,
    /// Whether it has found that members are missing.
    pub(crate) is_waiting: bool,
    /// Whether it runs 0.1.1 or earlier, which can say none of this.
    #[serde(skip)]
    pub(crate) is_earlier: bool,
}

/// What a node waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Awaited {
    /// Members that are present have not answered.
    Answers,
    /// Nodes whose files are needed.
    Nodes(Vec<String>),
    /// No node has files, and so many members are expected besides those that are there.
    Members(usize),
}

/// How a node goes on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Resumption {
    pub(crate) history: History,
    /// The latest time of the stores that serve, and of all files. 0: there are none.
    pub(super) time_of_others: u64,
    pub(super) saved_at: u64,
    /// See [`Mark::complete_until`].
    pub(super) complete_until: u64,
    /// The nodes that the latest files name, and that are not there.
    pub(crate) absent_names: Vec<String>,
    pub(crate) absent: Vec<NodeId>,
}

impl Resumption {
    /// Whether files with this mark may have values that were deleted since, and whose deletion is forgotten.
    pub(crate) fn is_outdated(&self, mark: &Mark) -> bool {
        self.history.covers(mark) && mark.complete_until < self.history.forgotten
    }
}

/// The start of one node.
#[derive(Debug)]
pub(crate) struct Start {
    name: String,
    pub(crate) own: Vec<Saved>,
    /// How many members a cluster without files needs.
    expected: usize,
    /// Since when the missing members are so few that no value is missing.
    nearly_whole_since: Option<Instant>,
}

impl Start {
    pub(crate) fn new(name: String, own: Vec<Saved>, expected: usize) -> Self {
        Self { name, own, expected, nearly_whole_since: None }
    }

    /// Decides by the answers of all other members, `None` where there was none. `is_forced`: an operator has said to go on.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        answers: &[(String, Option<Standing>)],
        is_forced: bool,
    ) -> Result<Resumption, Awaited> {
        let standings = || answers.iter().filter_map(|(_, standing)| standing.as_ref());
        let files: Vec<&Saved> = self.own.iter().chain(standings().flat_map(|standing| &standing.saved)).collect();
        let latest = files.iter().map(|saved| &saved.mark).max_by_key(|mark| mark.at);
        let mut present: BTreeSet<&String> =
            answers.iter().filter(|(_, standing)| standing.is_some()).map(|(name, _)| name).collect();
        present.extend(files.iter().map(|saved| &saved.node).chain([&self.name]));
        let needed = latest.map_or(&[][..], |mark| &mark.members);
        let absent: Vec<String> = needed.iter().filter(|name| !present.contains(name)).cloned().collect();

        let serving: Vec<History> =
            standings().map(|standing| standing.history).filter(|history| history.since > 0).collect();
        // One node that serves other values than the saved ones has probably lost its disk. Several are a cluster that has begun anew.
        let is_living =
            serving.len() > 1 || serving.iter().any(|history| latest.is_none_or(|mark| history.covers(mark)));
        let is_living = is_living || files.len() == self.own.len() && standings().any(|standing| standing.is_earlier);
        let mut resumption = Resumption {
            time_of_others: standings().map(|standing| standing.time).max().unwrap_or(0),
            saved_at: latest.map_or(0, |mark| mark.at),
            ..Resumption::default()
        };
        files
            .iter()
            .map(|saved| saved.mark.history)
            .chain(serving)
            .for_each(|history| resumption.history.hear(history));
        if !is_living && !is_forced {
            let of_needed =
                files.iter().filter(|saved| needed.contains(&saved.node) && !resumption.is_outdated(&saved.mark));
            let (copies, with_files) =
                (of_needed.clone().map(|saved| saved.mark.copies).min(), of_needed.map(|saved| &saved.node));
            let lacking = needed.len() - with_files.collect::<BTreeSet<_>>().len();
            let is_nearly_whole = lacking <= copies.unwrap_or(0).into() && 2 * lacking < needed.len();
            self.nearly_whole_since = is_nearly_whole.then(|| self.nearly_whole_since.unwrap_or(now));
            if !absent.is_empty() && self.nearly_whole_since.is_none_or(|since| now < since + PATIENCE) {
                return Err(Awaited::Nodes(absent));
            }
            if standings().count() < answers.len() && absent.is_empty() {
                return Err(Awaited::Answers);
            }
            if latest.is_none() && present.len() < self.expected {
                return Err(Awaited::Members(self.expected - present.len()));
            }
        }
        resumption.absent_names = if is_living { Vec::new() } else { absent };
        let current = self.own.iter().filter(|saved| !resumption.is_outdated(&saved.mark));
        resumption.complete_until = current
            .map(|saved| saved.mark.complete_until)
            .min()
            .unwrap_or(resumption.time_of_others.max(resumption.saved_at));
        Ok(resumption)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: History = History { since: 10, forgotten: 50 };

    fn saved(node: &str, at: u64, members: &str, copies: u8) -> Saved {
        let members = members.chars().map(String::from).collect();
        Saved { node: node.into(), mark: Mark { places: 0, at, complete_until: at, history: OLD, copies, members } }
    }

    fn starting(saved: Saved) -> (String, Option<Standing>) {
        (saved.node.clone(), Some(Standing { saved: vec![saved], ..Standing::default() }))
    }

    fn serving(node: &str, history: History) -> (String, Option<Standing>) {
        (node.into(), Some(Standing { history, ..Standing::default() }))
    }

    /// What the node `a` decides at once, and after a minute.
    fn decide(own: &[Saved], answers: &[(String, Option<Standing>)]) -> [Result<Resumption, Awaited>; 2] {
        let mut start = Start::new("a".into(), own.to_vec(), 3);
        [1_000, 61_000].map(|ms| start.decide(Instant::from_millis(ms), answers, false))
    }

    fn awaits(names: &str) -> Result<Resumption, Awaited> {
        Err(Awaited::Nodes(names.chars().map(String::from).collect()))
    }

    #[test]
    fn a_cluster_waits_for_the_members_that_its_latest_files_name() {
        let of = |node| saved(node, 100, "abc", 1);
        assert_eq!(decide(&[of("a")], &[])[1], awaits("bc"));
        assert!(decide(&[of("a")], &[starting(of("b")), starting(of("c"))])[0].is_ok());
        assert!(decide(&[of("a"), of("b"), of("c")], &[])[0].is_ok(), "the files of all nodes were copied to one");
        assert!(decide(&[], &[starting(of("b")), starting(of("c"))])[0].is_ok(), "a has lost its disk");
        assert_eq!(decide(&[of("a")], &[starting(saved("b", 200, "bd", 1))])[1], awaits("d"));
        assert_eq!(decide(&[], &[])[1], Err(Awaited::Members(2)));
    }

    #[test]
    fn it_goes_on_without_members_only_if_no_value_is_missing_then() {
        let of = |node| saved(node, 100, "abc", 1);
        let [at_once, later] = decide(&[of("a")], &[starting(of("b"))]);
        assert_eq!((at_once, later.map(|resumption| resumption.absent_names)), (awaits("c"), Ok(vec!["c".into()])));
        assert_eq!(decide(&[], &[starting(of("b"))])[1], awaits("c"), "two disks are missing");
        assert_eq!(decide(&[saved("a", 100, "ab", 1)], &[])[1], awaits("b"), "b may have gone on alone");
        assert_eq!(
            decide(&[saved("a", 100, "abc", 0)], &[starting(of("b"))])[1],
            awaits("c"),
            "a had handed over to c"
        );
    }

    #[test]
    fn files_are_outdated_once_their_cluster_has_forgotten_later_deletions() {
        let own = saved("a", 100, "abc", 1);
        let is_outdated =
            |answers: &[_]| decide(std::slice::from_ref(&own), answers)[0].clone().map(|it| it.is_outdated(&own.mark));
        assert_eq!(is_outdated(&[serving("b", OLD)]), Ok(false));
        assert_eq!(is_outdated(&[serving("b", History { forgotten: 101, ..OLD })]), Ok(true));
        let anew = History { since: 500, forgotten: 900 };
        assert_eq!(
            is_outdated(&[serving("b", anew), starting(saved("c", 100, "abc", 1))]),
            Ok(false),
            "b has lost its disk"
        );
    }
}
