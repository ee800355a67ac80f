//! When a node that saves values may begin to serve, and which of its files it may use.
//!
//! The node asks all members what they have. If one of them serves the values that the files belong to, the node joins it. Otherwise
//! the whole cluster is starting, and waits for the members that the latest files name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, Name, NodeId, codec};

use super::notes::Moment;
use crate::replica::outages::Losses;
use crate::replica::outages::gaps::{Lost, OutageReport};
use crate::replica::stored::lineage::ListDigests;
use crate::replica::stored::log::Checkpoint;
use crate::replica::stored::past::{Coverage, Downtime, History};

/// How long to wait for members whose values all have copies at those that are there. They may have later ones.
const PATIENCE: Duration = Duration::from_secs(10);

/// The files of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Saved {
    /// The node that has written them. Its files may have been copied to another one.
    pub(crate) node: String,
    /// The last checkpoint.
    pub(crate) checkpoint: Checkpoint,
    /// They travel in the [`Addendum`].
    #[serde(skip)]
    pub(crate) facts: Facts,
}

/// What is known of files besides their last checkpoint. Those of 0.1.2 have no notes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Facts {
    /// Whether a block or a file is missing before the last checkpoint.
    pub(crate) is_damaged: bool,
    pub(crate) written: Option<Moment>,
    pub(crate) coverage: Coverage,
    pub(crate) losses: Option<Losses>,
}

/// What a node that starts tells the others, and what they answer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StartStatus {
    /// The HLC time. 0: it has none yet.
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
    #[serde(skip)]
    pub(crate) addendum: Addendum,
    /// These two follow the facts of the files since 0.1.5, unless both are empty.
    #[serde(skip)]
    pub(crate) downtime: Option<Downtime>,
    /// With their era.
    #[serde(skip)]
    pub(crate) lists: Option<(u64, ListDigests)>,
}

/// What follows a [`StartStatus`] since 0.1.3. The facts of its files come next, and a later release may append more.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Addendum {
    /// A digest of the processes that its store knows.
    pub(crate) members: Option<u128>,
    /// Those that its store has lost.
    pub(crate) losses: Losses,
    pub(crate) time_of_day_ms: u64,
}

impl StartStatus {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let facts: Vec<&Facts> = self.saved.iter().map(|saved| &saved.facts).collect();
        let mut bytes = Vec::new();
        codec::encode(&(self, &self.addendum, facts), &mut bytes);
        if self.downtime.is_some() || self.lists.is_some() {
            codec::encode(&(self.downtime, &self.lists), &mut bytes);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut status, rest): (Self, _) = codec::decode_long_prefix(bytes).ok()?;
        let ((addendum, facts), rest): ((Addendum, Vec<Facts>), _) =
            codec::decode_long_prefix(rest).unwrap_or_default();
        status.addendum = addendum;
        ((status.downtime, status.lists), _) = codec::decode_long_prefix(rest).unwrap_or_default();
        for (saved, facts) in status.saved.iter_mut().zip(facts) {
            saved.facts = facts;
        }
        Some(status)
    }

    /// Advances its time, because it has waited for the answers of slower members. Saved values would expire that much later.
    pub(crate) fn after(self, waited: Duration) -> Self {
        let time = if self.time == 0 { 0 } else { self.time.saturating_add(waited.as_nanos() as u64) };
        Self { time, ..self }
    }

    fn serves(&self) -> bool {
        self.history.since > 0
    }

    /// The present HLC time by this machine's clock, which may be wrong. `None` if the node has no files.
    fn estimate_time(&self) -> Option<u64> {
        let time_of_day_ms = self.addendum.time_of_day_ms;
        if time_of_day_ms == 0 {
            return None;
        }
        let latest = self.saved.iter().max_by_key(|saved| saved.checkpoint.at)?;
        let written = latest.facts.written.unwrap_or_default();
        Some(written.time_at(time_of_day_ms).unwrap_or(written.time))
    }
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

/// How a node continues.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Resumption {
    pub(crate) history: History,
    /// The latest time of the stores that have one. 0: there are none.
    pub(super) time_of_others: u64,
    /// Up to when the files show that the cluster has served. Nodes write checkpoints for longer, as long as they run.
    pub(super) served_until: u64,
    /// The present as the files and the machines' clocks give it. 0: there are no files.
    pub(super) time_of_files: u64,
    /// See [`Checkpoint::complete_until`].
    pub(super) complete_until: u64,
    /// Of this node's own files. `None`: it has none, or they lack values.
    pub(super) coverage: Option<Coverage>,
    /// `None` after a forced start: the absent members may have gone on.
    pub(super) downtime: Option<Downtime>,
    pub(super) losses: Losses,
    /// The members that the latest files name, and whose own files are not there, not whole or not current.
    pub(crate) lacking: BTreeMap<NodeId, String>,
    /// See [`StartStatus::lists`].
    pub(crate) lists: Vec<(u64, ListDigests)>,
}

impl Resumption {
    /// Whether files with this checkpoint may have values that were deleted since, and whose tombstones are gone.
    pub(crate) fn is_outdated(&self, checkpoint: &Checkpoint) -> bool {
        self.history.covers(checkpoint) && checkpoint.complete_until < self.history.forgotten
    }

    /// Whether these files may lack tombstones that the cluster has dropped. Their older entries only fill gaps.
    pub(crate) fn is_doubtful(&self, saved: &Saved) -> bool {
        saved.facts.is_damaged || self.is_outdated(&saved.checkpoint)
    }

    /// Adds the lacking members to the saved outages. They are not lost under the rings that the starting nodes have formed since.
    pub(crate) fn losses_with_lacking(&self) -> Losses {
        let mut losses = self.losses.clone();

        for (node, name) in self.lacking.iter().filter(|(node, _)| self.has_owned_keys(**node)) {
            let lost = Lost { name: name.clone(), life: 0, heard_at: self.served_until };
            for outage in &mut losses.outages {
                outage.note_lost(*node, &lost);
            }
        }
        losses
    }

    /// Notes that the whole cluster starts now.
    fn end_downtime(&mut self) {
        let downtime = Downtime { from: self.served_until, until: self.time_of_files.max(self.time_of_others) };
        self.downtime = (self.served_until > 0).then_some(downtime);
    }

    /// Whether a member owned keys when the cluster stopped.
    fn has_owned_keys(&self, node: NodeId) -> bool {
        self.losses.outages.iter().any(|outage| outage.involves(node))
    }

    /// What the node's directory has when it continues at this HLC time.
    pub(super) fn coverage_at(&self, time: u64) -> Coverage {
        // If the machines' clocks are behind, no time has passed since the cluster served. An empty directory still lacks its values.
        let begins = if self.lacking.is_empty() { time } else { time.max(self.served_until + 1) };
        self.coverage.unwrap_or(Coverage::begun_at(begins))
    }

    /// Whether these files have their node's changes for as long as the cluster has served.
    fn is_current(&self, saved: &Saved) -> bool {
        !self.is_outdated(&saved.checkpoint) && !saved.facts.coverage.ends_before(self.served_until)
    }
}

/// The start of one node.
#[derive(Debug)]
pub(crate) struct Start {
    cluster: Name,
    name: String,
    /// How many members a cluster without files needs.
    expected: usize,
    /// How many copies the values have.
    copies: u8,
    /// Since when the missing members are so few that no value is missing.
    nearly_whole_since: Option<Instant>,
}

/// What a node that starts has heard in one round.
struct Round<'a> {
    own: &'a StartStatus,
    /// Of all other members, by name. `None`: it has not answered.
    answers: &'a [(String, Option<StartStatus>)],
}

impl<'a> Round<'a> {
    fn others(&self) -> impl Iterator<Item = &'a StartStatus> + use<'a> {
        self.answers.iter().filter_map(|(_, status)| status.as_ref())
    }

    fn files(&self) -> impl Iterator<Item = &'a Saved> + use<'a> {
        self.others().chain([self.own]).flat_map(|status| &status.saved)
    }

    fn latest(&self) -> Option<&'a Saved> {
        self.files().max_by_key(|saved| saved.checkpoint.at)
    }

    /// The members that the latest files name.
    fn needed(&self) -> &'a [String] {
        self.latest().map_or(&[], |saved| &saved.checkpoint.members)
    }

    fn served_until(&self) -> u64 {
        self.files().map(|saved| saved.checkpoint.complete_until).max().unwrap_or(0)
    }

    /// The latest files, and those of the nodes that owned keys until the end. In a partition, they tell of different sides.
    fn witnesses(&self) -> impl Iterator<Item = &'a Saved> + use<'a> {
        let served_until = self.served_until();
        let has_served = move |checkpoint: &Checkpoint| {
            checkpoint.copies > 0 && !Coverage::until(checkpoint.complete_until).ends_before(served_until)
        };
        self.files()
            .filter(move |saved| saved.facts.losses.is_some() && has_served(&saved.checkpoint))
            .chain(self.latest())
    }

    /// Whether a witness is damaged, and a whole one tells of the same side. The damaged one may have lost its last notes, and
    /// report rings under which no value has been for long.
    fn has_better_witness_than(&self, saved: &Saved) -> bool {
        let is_better = |other: &Saved| !other.facts.is_damaged && other.checkpoint.members == saved.checkpoint.members;
        saved.facts.is_damaged && self.witnesses().any(is_better)
    }

    /// Whether a member serves the values that the files belong to.
    fn is_continued(&self) -> bool {
        let mut serving = self.others().filter(|status| status.serves());
        let continues =
            serving.any(|status| self.latest().is_none_or(|saved| status.history.covers(&saved.checkpoint)));
        let has_only_own = self.files().count() == self.own.saved.len();
        continues || has_only_own && self.others().any(|status| status.is_earlier)
    }

    /// Whether the node joins a running cluster. One node that serves other values than the saved ones has probably lost its disk.
    /// Several are a cluster that has begun again.
    fn is_running(&self) -> bool {
        self.is_continued() || self.others().filter(|status| status.serves()).count() > 1
    }

    /// Whether all members have answered, and know which processes are gone. Only then are the gaps known.
    fn knows_gaps(&self) -> bool {
        self.answers.iter().all(|(_, status)| status.as_ref().is_some_and(|status| self.agrees_with(status)))
    }

    /// Whether another store knows the same processes, or cannot say.
    fn agrees_with(&self, status: &StartStatus) -> bool {
        status.addendum.members.is_none() || status.addendum.members == self.own.addendum.members
    }

    /// The lower median of the machines' estimates, so that clocks which are ahead count only if most are.
    /// Machines without files may only lower it: nothing says that their clocks were ever right.
    fn estimate_time(&self) -> u64 {
        let all = || self.others().chain([self.own]);
        let by_clock_alone =
            |status: &StartStatus| Moment::default().time_at(status.addendum.time_of_day_ms).filter(|time| *time > 0);
        let of_all = lower_median(all().filter_map(|status| status.estimate_time().or_else(|| by_clock_alone(status))));
        lower_median(all().filter_map(StartStatus::estimate_time)).min(of_all)
    }
}

/// 0 if there are no times.
fn lower_median(times: impl Iterator<Item = u64>) -> u64 {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.get(times.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

impl Start {
    pub(crate) fn new(cluster: Name, name: String, expected: usize, copies: u8) -> Self {
        Self { cluster, name, expected, copies, nearly_whole_since: None }
    }

    /// Decides by the answers of all other members, `None` where there was none. `is_forced`: an operator has said to continue.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        own: &StartStatus,
        answers: &[(String, Option<StartStatus>)],
        is_forced: bool,
    ) -> Result<Resumption, Awaited> {
        let round = Round { own, answers };
        let mut resumption = self.resumption(&round);
        if is_forced {
            return Ok(resumption);
        }
        let has_doubtful_files = own.saved.iter().any(|saved| resumption.is_doubtful(saved));
        if !round.is_running() {
            self.await_members(now, &round, &resumption)?;
            self.await_files(&round, &resumption)?;
            resumption.end_downtime();
        } else if has_doubtful_files && !round.knows_gaps() || self.may_overlook_a_member(&round) {
            return Err(Awaited::Answers);
        }
        Ok(resumption)
    }

    /// Whether the files name a member that this node has not met, and that the serving ones may see. This node would
    /// neither claim values from it, nor notice its loss.
    fn may_overlook_a_member(&self, round: &Round<'_>) -> bool {
        let met: BTreeSet<&String> = round.answers.iter().map(|(name, _)| name).chain([&self.name]).collect();
        let has_met_all = round.needed().iter().all(|name| met.contains(name));
        let mut serving = round.others().filter(|status| status.serves() || status.is_earlier);
        !has_met_all && !serving.any(|status| round.agrees_with(status))
    }

    fn resumption(&self, round: &Round<'_>) -> Resumption {
        let saved_at = round.latest().map_or(0, |saved| saved.checkpoint.at);
        let mut resumption = Resumption {
            lists: round.others().filter_map(|status| status.lists.clone()).collect(),
            time_of_others: round.others().map(|status| status.time).max().unwrap_or(0),
            served_until: round.served_until(),
            time_of_files: if round.is_running() { saved_at } else { saved_at.max(round.estimate_time()) },
            downtime: round.others().filter_map(|status| status.downtime).max_by_key(|downtime| downtime.until),
            ..Resumption::default()
        };
        for saved in round.files() {
            resumption.history.hear(saved.checkpoint.history);
        }
        for status in round.others().filter(|status| status.serves()) {
            resumption.history.hear(status.history);
            resumption.losses.outages.extend_from_slice(&status.addendum.losses.outages);
            resumption.losses.missing.extend_from_slice(&status.addendum.losses.missing);
        }
        let complete_until = round.own.saved.iter().map(|saved| saved.checkpoint.complete_until).min();
        resumption.complete_until = complete_until.unwrap_or(resumption.time_of_others.max(saved_at));
        self.add_own_successors(round, &mut resumption.losses.outages);
        if !round.is_continued() {
            resumption.lacking = self.without(round, |saved| resumption.is_current(saved) && !saved.facts.is_damaged);
            resumption.losses.outages.extend(self.saved_outages(round, &resumption.lacking));
            let losses = round.files().filter_map(|saved| saved.facts.losses.as_ref());
            resumption.losses.missing.extend(losses.flat_map(|losses| &losses.missing));
        }
        let own_losses = round.own.saved.iter().filter_map(|saved| saved.facts.losses.as_ref());
        resumption.losses.refused.extend(own_losses.flat_map(|losses| &losses.refused));
        resumption.coverage = self.own_coverage(round, &resumption);
        resumption
    }

    /// A node that has left behind a partition has handed its keys to members that the serving ones may have lost too.
    /// Its own files lack what those have written since, so they must not close the gap.
    fn add_own_successors(&self, round: &Round<'_>, outages: &mut [OutageReport]) {
        let has_handed_over = |saved: &&Saved| saved.checkpoint.copies == 0 && self.copies > 0;
        let own = round.own.saved.iter().find(|saved| saved.node == self.name);
        let Some(own) = own.filter(has_handed_over) else { return };
        let (Some(me), Some(losses)) = (self.id_of(&self.name), &own.facts.losses) else { return };
        let has_outlived = |heard_at| (1..own.facts.coverage.until).contains(&heard_at);
        for outage in outages.iter_mut().filter(|outage| outage.has_in_a_ring(me)) {
            if outage.heard_at(me).is_some_and(has_outlived) {
                outage.add_successors_of(me, &losses.outages);
            }
        }
    }

    /// If the files end before the node was lost, later stamps must not hide that.
    fn own_coverage(&self, round: &Round<'_>, resumption: &Resumption) -> Option<Coverage> {
        let own = round.own.saved.iter().find(|saved| saved.node == self.name && !saved.facts.is_damaged)?;
        let me = self.id_of(&self.name)?;
        // A process that was lost while it read these files has added nothing to them.
        let as_holder = resumption.losses.outages.iter().filter(|outage| outage.has_in_a_ring(me));
        let lost_at = as_holder.filter_map(|outage| outage.heard_at(me));
        let was_needed_at_stop = resumption.lacking.contains_key(&me) && resumption.has_owned_keys(me);
        let mut needed = lost_at.chain(was_needed_at_stop.then_some(resumption.served_until));
        // The last process may have crashed while the cluster was starting, before its first checkpoint.
        let coverage = resumption.downtime.map_or(own.facts.coverage, |downtime| downtime.extend(own.facts.coverage));
        needed.all(|time| !coverage.ends_before(time)).then_some(coverage)
    }

    fn id_of(&self, name: &str) -> Option<NodeId> {
        Some(NodeId::of(&self.cluster, &Name::new(name).ok()?))
    }

    /// The members that the witnesses name, and that have no files which count.
    fn without(&self, round: &Round<'_>, counts: impl Fn(&Saved) -> bool) -> BTreeMap<NodeId, String> {
        let with: BTreeSet<&String> = round.files().filter(|saved| counts(saved)).map(|saved| &saved.node).collect();
        let named: BTreeSet<&String> = round.witnesses().flat_map(|saved| &saved.checkpoint.members).collect();
        let without = named.into_iter().filter(|name| !with.contains(name));
        without.filter_map(|name| Some((self.id_of(name)?, name.clone()))).collect()
    }

    /// The outages that the witnesses have saved. The files of 0.1.2 do not say which member had which keys.
    fn saved_outages(&self, round: &Round<'_>, lacking: &BTreeMap<NodeId, String>) -> Vec<OutageReport> {
        if round.latest().is_some_and(|saved| saved.facts.losses.is_some() || round.has_better_witness_than(saved)) {
            let witnesses = round.witnesses().filter(|saved| !round.has_better_witness_than(saved));
            let losses = witnesses.filter_map(|saved| saved.facts.losses.as_ref());
            return losses.flat_map(|losses| &losses.outages).cloned().collect();
        }
        let has_gap = lacking.len() > usize::from(self.copies).min(round.needed().len().saturating_sub(1));
        if has_gap { vec![OutageReport::of_unknown_ring(lacking.keys().copied())] } else { Vec::new() }
    }

    /// Waits for the processes of the needed members. A few are awaited only for a while.
    fn await_members(&mut self, now: Instant, round: &Round<'_>, resumption: &Resumption) -> Result<(), Awaited> {
        let answered = round.answers.iter().filter(|(_, status)| status.is_some()).map(|(name, _)| name);
        let present: BTreeSet<&String> =
            answered.chain(round.files().map(|saved| &saved.node)).chain([&self.name]).collect();
        let needed = round.needed();
        let absent: Vec<String> = needed.iter().filter(|name| !present.contains(name)).cloned().collect();

        let is_usable = |saved: &Saved| needed.contains(&saved.node) && !resumption.is_outdated(&saved.checkpoint);
        let copies = round.files().filter(|saved| is_usable(saved)).map(|saved| saved.checkpoint.copies).min();
        let lacking = self.without(round, is_usable).values().filter(|name| needed.contains(name)).count();
        let is_nearly_whole = lacking <= copies.unwrap_or(0).into() && 2 * lacking < needed.len();
        self.nearly_whole_since = is_nearly_whole.then(|| self.nearly_whole_since.unwrap_or(now));
        if !absent.is_empty() && self.nearly_whole_since.is_none_or(|since| now < since + PATIENCE) {
            return Err(Awaited::Nodes(absent));
        }
        if round.others().count() < round.answers.len() && absent.is_empty() {
            return Err(Awaited::Answers);
        }
        if round.latest().is_none() && present.len() < self.expected {
            return Err(Awaited::Members(self.expected - present.len()));
        }
        Ok(())
    }

    /// Waits if going on would open a gap, because members have started on empty or old directories. Damaged files are no reason to
    /// wait: there are no better ones.
    fn await_files(&self, round: &Round<'_>, resumption: &Resumption) -> Result<(), Awaited> {
        let lacking = self.without(round, |saved| resumption.is_current(saved));
        let opens_gap = |outage: &OutageReport| outage.depends_on(|node| lacking.contains_key(&node), self.copies);
        if !self.saved_outages(round, &lacking).iter().any(opens_gap) {
            return Ok(());
        }
        let mut names: Vec<String> = lacking.into_values().collect();
        names.sort();
        Err(Awaited::Nodes(names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: History = History { since: 10, forgotten: 50 };

    fn saved(node: &str, at: u64, members: &str, copies: u8) -> Saved {
        let members = members.chars().map(String::from).collect();
        let checkpoint = Checkpoint { hash_sample: 0, at, complete_until: at, history: OLD, copies, members };
        Saved { node: node.into(), checkpoint, facts: Facts::default() }
    }

    fn starting(saved: Saved) -> (String, Option<StartStatus>) {
        (saved.node.clone(), Some(StartStatus { saved: vec![saved], ..StartStatus::default() }))
    }

    fn serving(node: &str, history: History) -> (String, Option<StartStatus>) {
        (node.into(), Some(StartStatus { history, ..StartStatus::default() }))
    }

    /// What the node `a` decides at once, and after a minute.
    fn decide(own: &[Saved], answers: &[(String, Option<StartStatus>)]) -> [Result<Resumption, Awaited>; 2] {
        let mut start = Start::new(Name::new("test").unwrap(), "a".into(), 3, 1);
        let own = StartStatus { saved: own.to_vec(), ..StartStatus::default() };
        [1_000, 61_000].map(|ms| start.decide(Instant::from_millis(ms), &own, answers, false))
    }

    fn awaits(names: &str) -> Result<Resumption, Awaited> {
        Err(Awaited::Nodes(names.chars().map(String::from).collect()))
    }

    #[test]
    fn the_wrong_clock_of_the_only_machine_with_files_does_not_decide_the_time() {
        let at = |time_of_day_ms| StartStatus {
            addendum: Addendum { time_of_day_ms, ..Addendum::default() },
            ..StartStatus::default()
        };
        let own = StartStatus { saved: vec![saved("a", 100, "abc", 1)], ..at(7_200_005) };
        let answers = ["b", "c"].map(|name| (name.into(), Some(at(5))));
        assert_eq!(Round { own: &own, answers: &answers }.estimate_time(), 5_000_000);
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
        assert_eq!(at_once, awaits("c"));
        assert!(later.unwrap().lacking.into_values().eq(["c"]));
        let empty = |node: &str| (node.into(), Some(StartStatus::default()));
        assert_eq!(decide(&[of("a")], &[empty("b"), empty("c")])[1], awaits("bc"), "two volumes are not mounted");
        assert_eq!(decide(&[], &[starting(of("b"))])[1], awaits("c"), "two disks are missing");
        assert_eq!(decide(&[saved("a", 100, "ab", 1)], &[])[1], awaits("b"), "b may have gone on alone");
        assert_eq!(
            decide(&[saved("a", 100, "abc", 0)], &[starting(of("b"))])[1],
            awaits("c"),
            "a had handed over to c"
        );
    }

    #[test]
    fn a_node_joins_without_a_member_of_its_files_only_if_a_serving_one_sees_the_same_processes() {
        let seeing = |members| Addendum { members: Some(members), ..Addendum::default() };
        let awaited = |named, seen_by_b| {
            let own = StartStatus { saved: vec![saved("a", 100, named, 1)], addendum: seeing(1), ..Default::default() };
            let of_b = StartStatus { history: OLD, addendum: seeing(seen_by_b), ..Default::default() };
            let mut start = Start::new(Name::new("test").unwrap(), "a".into(), 3, 1);
            start.decide(Instant::from_millis(1_000), &own, &[("b".into(), Some(of_b))], false).err()
        };
        assert_eq!(awaited("abc", 2), Some(Awaited::Answers));
        assert_eq!(awaited("abc", 1), None, "b does not see c either");
        assert_eq!(awaited("ab", 2), None, "a has met all members of its files");
    }

    #[test]
    fn an_empty_directory_lacks_its_values_even_if_no_time_seems_to_have_passed() {
        let of = |node| starting(saved(node, 100, "abc", 1));
        let [resumption, _] = decide(&[], &[of("b"), of("c")]);
        assert!(!resumption.unwrap().coverage_at(100).has(100));
    }

    #[test]
    fn files_do_not_age_while_the_whole_cluster_is_down() {
        const SECOND: u64 = 1_000_000_000;
        let files = |node, until_s: u64| Saved {
            facts: Facts { coverage: Coverage::until(until_s * SECOND), ..Facts::default() },
            ..saved(node, until_s * SECOND, "ab", 1)
        };
        // The cluster stops at 100 s, and starts at 500 s.
        let of_b = StartStatus { time: 500 * SECOND, saved: vec![files("b", 100)], ..StartStatus::default() };
        let [started, _] = decide(&[files("a", 100)], &[("b".into(), Some(of_b))]);
        let downtime = started.unwrap().downtime;

        let closes_gap = |saved_at_s, lost_at_s: u64| {
            let a = NodeId::of(&Name::new("test").unwrap(), &Name::new("a").unwrap());
            let mut outage = OutageReport::of_unknown_ring([a].into_iter());
            outage.note_lost(a, &Lost { name: "a".into(), life: 1, heard_at: lost_at_s * SECOND });
            let mut of_b = StartStatus { history: OLD, downtime, ..StartStatus::default() };
            of_b.addendum.losses.outages.push(outage);
            let [returned, _] = decide(&[files("a", saved_at_s)], &[("b".into(), StartStatus::decode(&of_b.encode()))]);
            returned.unwrap().coverage_at(900 * SECOND).has(lost_at_s * SECOND)
        };
        assert!(closes_gap(100, 501), "a has crashed before its first checkpoint");
        assert!(!closes_gap(50, 501), "the files were old at the stop");
        assert!(!closes_gap(100, 600), "a has served for long since");
    }

    #[test]
    fn the_outages_in_damaged_files_count_only_if_no_whole_files_tell_of_the_same_members() {
        let outages_with = |members| {
            let mut whole = saved("a", 100, "ab", 1);
            whole.facts.losses = Some(Losses::default());
            let mut damaged = saved("b", 99, members, 1);
            damaged.facts.is_damaged = true;
            let outages = vec![OutageReport::of_unknown_ring([NodeId::MAX].into_iter())];
            damaged.facts.losses = Some(Losses { outages, ..Losses::default() });
            let [resumption, _] = decide(&[whole], &[starting(damaged)]);
            resumption.unwrap().losses.outages.len()
        };
        assert_eq!(["ab", "b"].map(outages_with), [0, 1]);
    }

    #[test]
    fn a_status_is_one_of_the_last_release_with_more_fields() {
        let mut status = StartStatus { time: 7, saved: vec![saved("a", 100, "ab", 1)], ..StartStatus::default() };
        let mut earlier = Vec::new();
        codec::encode(&status, &mut earlier);
        assert_eq!(StartStatus::decode(&earlier).as_ref(), Some(&status));
        status.addendum.time_of_day_ms = 5;
        status.saved[0].facts.is_damaged = true;
        status.saved[0].facts.coverage = Coverage { from: 2, until: 3 };
        assert_eq!(status.encode(), [&earlier[..], &[0, 0, 0, 5], &[1, 1, 0, 2, 3, 0]].concat());
        let of_0_1_4 = status.encode();
        assert_eq!(StartStatus::decode(&of_0_1_4).as_ref(), Some(&status));
        status.downtime = Some(Downtime { from: 8, until: 9 });
        assert_eq!(status.encode(), [&of_0_1_4[..], &[1, 8, 9, 0]].concat());
        assert_eq!(StartStatus::decode(&status.encode()), Some(status));
    }

    #[test]
    fn files_are_outdated_once_their_cluster_has_dropped_later_tombstones() {
        let own = saved("a", 100, "abc", 1);
        let is_outdated = |answers: &[_]| {
            decide(std::slice::from_ref(&own), answers)[0].clone().map(|it| it.is_outdated(&own.checkpoint))
        };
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
