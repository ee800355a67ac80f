//! Writes the state of the cluster into the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swimring_membership::{Member, NodeId, Phase, State};
use swimring_proto::eligibility::Reason;
use swimring_redis::commands::tag;
use swimring_ring::{KeyHash, Ring};
use swimring_runtime::spawning::spawn;
use tokio::time::{sleep, timeout};

use super::actions::COMMAND_TIMEOUT;
use super::{POLL_EVERY, Stage, files};
use crate::status::{Assessment, Severity};
use crate::test_kit::incident::history::{
    Key, Links, NEVER, NodeState, Process, SAMPLED_HASHES, SetAside, Snapshot, Status,
};
use crate::test_kit::incident::script::Script;
use crate::test_kit::sim::{is_refused, unsettled};
use crate::{Store, Swimring, View};

/// See [`NodeState::is_nearly_full`].
const NEARLY_FULL_PERCENT: usize = 66;

impl Stage {
    pub(super) fn begin_history(&self, script: &Script) {
        self.history().first = script.first();
        self.history().zones = script.nodes.iter().map(|machine| machine.zone.clone()).collect();
        let now = self.sim.elapsed();
        if !self.has_begun() {
            self.sim.shared().lock().stage.origin = Some(now);
            spawn(self.clone().keep_observing());
        }
        self.observe();
    }

    pub(in crate::test_kit) fn has_begun(&self) -> bool {
        self.sim.shared().lock().stage.origin.is_some()
    }

    async fn keep_observing(self) {
        loop {
            sleep(POLL_EVERY).await;
            self.observe();
        }
    }

    /// Adds a snapshot if a script has begun, and anything has changed.
    pub fn observe(&self) {
        if !self.has_begun() {
            return;
        }
        self.look_for_crossings();
        for number in self.sim.numbers() {
            self.record_set_aside(number);
        }
        let count = self.sim.shared().lock().slots.len();
        let nodes: Vec<NodeState> = (0..count).map(|number| self.state_of(number, count)).collect();
        let running: Vec<Swimring> = self.sim.numbers().into_iter().map(|number| self.sim.node(number)).collect();
        let counted: u64 = running.iter().filter_map(|node| node.values.store()).map(Store::lost_writes).sum();
        let reported_lost_writes = counted + self.sim.shared().lock().lost_writes_of_ended;
        let at = self.now();
        let snapshot = Snapshot { at, is_settled: is_settled(&nodes, &running), nodes, reported_lost_writes };
        let mut history = self.history();
        history.zones.resize(count, None);
        history.add_snapshot(snapshot);
        history.reported_lost_writes = reported_lost_writes;
        history.end = at;
    }

    /// Lets the next snapshot show the stores that are full now. Connections and logs can fill one for less time than
    /// lies between two snapshots.
    pub fn note_full_stores(&self) {
        for number in self.sim.numbers() {
            if self.sim.node(number).values.store().is_some_and(is_nearly_full) {
                self.sim.shared().lock().stage.full_stores.insert(number);
            }
        }
    }

    fn record_set_aside(&self, node: usize) {
        let report = self.sim.node(node).values.store().and_then(Store::saving_report);
        let Some(report) = report.filter(|report| !report.is_loading) else { return };
        let mut paths = BTreeSet::from_iter(report.set_aside.into_iter().map(|files| files.path));
        let now = self.now();
        for known in self.history().set_aside.iter_mut().filter(|known| known.node == node) {
            known.time.end = if paths.remove(&known.path) { NEVER } else { known.time.end.min(now) };
        }
        for path in paths {
            let kept = files::writes_set_aside(&self.sim.saved_files(node), &path);
            self.history().set_aside.push(SetAside { node, path, time: now..NEVER, kept });
        }
    }

    fn state_of(&self, number: usize, count: usize) -> NodeState {
        let process = self.sim.shared().lock().slots[number].process();
        let links = self.sim.shared().network.links(|links| links.of(number, count));
        let disk = self.sim.disk(number);
        if !process.exists() {
            return NodeState { process, links, volume: disk.volume(), ..NodeState::default() };
        }
        let node = self.sim.node(number);
        let view = node.view();
        let store = node.values.store();
        let standing = node.host.calls().majority.as_ref().map(|majority| majority.standing()).unwrap_or_default();
        let was_nearly_full = self.sim.shared().lock().stage.full_stores.remove(&number);
        let suspects = view.members().filter(|member| member.is_in_service() && member.state == State::Suspect);
        // Holding requests excuses no failure, so the node still counts as ready.
        let holds_requests = node.host.calls().holds_requests();
        let reason = node.host.calls().why_not_ready();
        let reason = reason.filter(|reason| !holds_requests || *reason != Reason::Unconfirmed);
        NodeState {
            process,
            links,
            is_ready: node.is_ready() || holds_requests,
            reason: reason.map(|reason| reason.code().into()),
            holds_requests,
            is_cordoned: view.member(node.id()).is_some_and(|own| own.record.phase() == Phase::Draining),
            is_ejected: view.member(node.id()).is_some_and(|own| own.record.is_ejected()),
            is_bystander: is_refused(&node)
                || view.member(node.id()).is_some_and(|own| own.record.profile().weight == 0),
            present: self.present_in(&view).into_values().collect(),
            suspects: self.numbers_of(suspects).into_values().collect(),
            ring: Some(self.record_ring(&node, view.value_ring())),
            public_ring: Some(self.record_ring(&node, view.ring())),
            ring_of_epoch: ring_of_epoch(&view).map(|ring| self.record_ring(&node, &ring)),
            copies_of_epoch: view.agreement().and_then(|agreement| Some(agreement.lists.as_ref()?.copies())),
            voters: standing.voters,
            has_vote: standing.has_vote,
            lacks_rule: node.host.calls().majority.is_none(),
            has_gap: store.is_some_and(|store| !store.gap_members().is_empty()),
            reports_lost_values: store.is_some_and(Store::reports_lost_values),
            awaits_nodes: store.is_some_and(Store::is_awaiting_nodes),
            has_dropped_tombstones: store.is_some_and(|store| store.dropped_tombstones().deletions > 0),
            is_nearly_full: was_nearly_full || store.is_some_and(is_nearly_full),
            era: view.agreement().and_then(|agreement| Some(agreement.lists.as_ref()?.era())),
            volume: disk.volume(),
            sync_time: disk.sync_time(),
        }
    }

    fn present_in(&self, view: &View) -> BTreeMap<NodeId, usize> {
        self.numbers_of(view.members().filter(|member| member.is_in_service()))
    }

    fn numbers_of<'a>(&self, members: impl Iterator<Item = &'a Member>) -> BTreeMap<NodeId, usize> {
        let first = self.sim.shared().lock().first;
        let number_of =
            |member: &Member| member.record.profile().name.as_str().strip_prefix('n')?.parse::<usize>().ok();
        members.filter_map(|member| Some((member.record.id(), number_of(member)? - first))).collect()
    }

    /// Returns the index of a ring of a node.
    fn record_ring(&self, node: &Swimring, ring: &Ring) -> usize {
        let view = node.view();
        let next = self.history().rings.len();
        let index = *self.sim.shared().lock().stage.rings.entry(ring.digest()).or_insert(next);
        if index == next {
            let numbers = self.numbers_of(view.members());
            let count = 1 + usize::from(node.values.store().map_or(0, Store::copies));
            let holders_of = |key: &Key| {
                let owners = ring.owners(node.hash(tag(key.name.as_bytes())), count);
                owners.iter().filter_map(|owner| numbers.get(&owner.id).copied()).collect()
            };
            let owner_of = |sample: u64| {
                let owner = ring.owner(KeyHash(sample << (u64::BITS - SAMPLED_HASHES.ilog2()))).ok()?;
                numbers.get(&owner).copied()
            };
            let mut history = self.history();
            let holders = history.keys.iter().map(holders_of).collect();
            history.rings.push(holders);
            history.sampled_owners.push((0..SAMPLED_HASHES).map(owner_of).collect());
        }
        index
    }

    /// For each running member in the view of a node, and each owner to which these would redirect it: whether it says
    /// that a key is in a gap.
    pub fn gap_reports(&self, caller: &Swimring, key: &str) -> Vec<bool> {
        let hash = caller.hash(tag(key.as_bytes()));
        let running = self.sim.numbers();
        let mut members = BTreeSet::from_iter(self.present_in(&caller.view()).into_values());
        members.retain(|member| running.contains(member));
        if members.len() < running.len() {
            for view in members.clone().into_iter().map(|member| self.sim.node(member).view()) {
                let owner = view.value_ring().owner(hash).ok().and_then(|owner| view.member(owner));
                members
                    .extend(self.numbers_of(owner.into_iter()).into_values().filter(|owner| running.contains(owner)));
            }
        }
        let has_gap = |store: &Store| !store.awaited_members(Some(hash)).is_empty();
        members.into_iter().map(|member| self.sim.node(member).values.store().is_some_and(has_gap)).collect()
    }

    /// Whether no effect and no message waits at any node.
    pub fn are_outboxes_empty(&self) -> bool {
        let is_empty = |store: &Store| store.effect_reports().iter().all(|effects| effects.waiting == 0);
        self.sim.numbers().into_iter().all(|number| self.sim.node(number).values.store().is_none_or(is_empty))
    }

    /// Runs `swimring status` at a running node. Returns whether it has answered.
    pub async fn ask_status(&self, number: usize, is_probe: bool) -> bool {
        let expected =
            self.sim.shared().lock().started_for.as_ref().map_or(1, |script| script.options.values().0.expect);
        let node = self.sim.node(number);
        let began = self.now();
        let asking = self.sim.spawn_on(number, async move { node.host.survey(expected).await });
        let Ok(Ok(survey)) = timeout(COMMAND_TIMEOUT, asking).await else { return false };
        let assessment = Assessment::from(survey);
        let problems = assessment.problems();
        let summary = assessment.summary(&problems);
        let problems = problems
            .into_iter()
            .filter(|problem| problem.severity < Severity::Note)
            .map(|problem| problem.kind)
            .collect();
        let status = Status { node: number, time: began..self.now(), summary, problems, is_probe };
        self.history().statuses.push(status);
        true
    }
}

fn is_nearly_full(store: &Store) -> bool {
    let data = store.data();
    let of_budget = store.memory_use().fill_percent.map_or(0, usize::from);
    let of_entries = 100 * data.entries / data.entries_max.max(1);
    let of_bytes = 100 * data.bytes / data.bytes_max.max(1);
    of_budget.max(of_entries).max(of_bytes) >= NEARLY_FULL_PERCENT
}

/// `None` also while the view lacks an owner of the epoch, as in a process that has just started.
fn ring_of_epoch(view: &View) -> Option<Arc<Ring>> {
    let owners = view.agreement()?.lists.as_ref()?.present().ring_members();
    owners.iter().all(|owner| view.member(owner.id).is_some()).then(|| view.ring_of(&owners))
}

fn is_settled(states: &[NodeState], running: &[Swimring]) -> bool {
    let mut existing = states.iter().filter(|state| state.process.exists()).peekable();
    let Some(ring) = existing.peek().map(|first| first.ring) else { return false };
    let is_well = |state: &NodeState| {
        state.process == Process::Running
            && state.links == Links::default()
            && state.ring == ring
            && !state.awaits_nodes
    };
    existing.all(is_well)
        && !states.iter().any(NodeState::lacks_volume)
        && running.iter().all(|node| unsettled(node, running).is_none())
}
