//! Faults that overlap, under drawn options. They begin and end around the timeouts of the product.

use std::time::Duration;

use super::{Draft, Mode, caches, who};
use crate::incident::script::words::time;
use crate::incident::script::{Kind, Release, Who};

mod volumes;

/// With the preset `lan`, in milliseconds: a probe, a suspicion, a death, the lease of a majority and its takeover, a
/// hand-over, and the wait for seeds.
const TIMEOUTS_MS: [u64; 7] = [500, 1_500, 3_000, 4_000, 5_000, 10_000, 20_000];
/// The wait of a lone node, and the lifetime of tombstones and idle connections.
const LONG_TIMEOUTS_MS: [u64; 2] = [60_000, 120_000];
const ZONES: [&str; 3] = ["a", "b", "c"];

struct Generator<'a> {
    draft: &'a mut Draft,
    nodes: Vec<usize>,
    mode: Mode,
    saves: bool,
    has_spares: bool,
}

pub(super) fn draw(draft: &mut Draft, mode: Mode) {
    add_cluster_and_faults(draft, mode);
}

/// Returns the kinds of its keys.
fn add_cluster_and_faults(draft: &mut Draft, mode: Mode) -> Vec<Kind> {
    let count = draft.pick(&[3, 3, 3, 4, 5, 5, 6]);
    let has_zones = draft.percent(25);
    let has_weights = draft.vary(|draft| draft.percent(25));
    for node in 0..count {
        let mut line = String::from("nodes 1");
        if has_zones {
            line += &format!(" zone={}", ZONES[node * ZONES.len() / count]);
        }
        if has_weights {
            line += &format!(" --weight {}", draft.vary(|draft| draft.pick(&[1, 1, 2, 4])));
        }
        draft.add(line);
    }
    let saves = draft.percent(40) || mode.syncs();
    let mut generator = Generator { draft, nodes: (1..=count).collect(), mode, saves, has_spares: false };
    generator.add_options();
    let mut kinds = generator.add_workload();
    generator.add_faults();
    let has_node_without_rule = generator.add_node_without_rule();
    if mode.syncs() {
        generator.add_disk_trouble();
    }
    if mode != Mode::AllSidesServe {
        draft.vary(|draft| add_uses_of_leases(draft, count));
    }
    if !has_node_without_rule {
        draft.vary(|draft| add_queues(draft, mode, &mut kinds));
    }
    kinds
}

fn add_uses_of_leases(draft: &mut Draft, nodes: usize) {
    if draft.percent(25) {
        draft.add_drift(nodes);
    }
    if draft.percent(15) {
        draft.add_routed_requests(6);
    }
}

/// Queues need the majority rule, and jobs also synced writes.
fn add_queues(draft: &mut Draft, mode: Mode, kinds: &mut Vec<Kind>) {
    let possible: &[Kind] = match mode {
        Mode::AllSidesServe => return,
        Mode::Majority => &[Kind::Queue],
        Mode::Synced | Mode::Prepared => &[Kind::Queue, Kind::Job],
    };
    if draft.percent(35) {
        kinds.push(draft.pick(possible));
        set_kinds(draft, kinds);
    }
}

fn set_kinds(draft: &mut Draft, kinds: &[Kind]) {
    let words = Vec::from_iter(kinds.iter().map(|kind| kind.word())).join(",");
    draft.add(format!("data kinds={words}"));
}

/// The same faults, with more values than fit into the budgets of the nodes. A quarter of the plans have a single fault.
pub(super) fn draw_full(draft: &mut Draft, mode: Mode) {
    if draft.vary(|draft| draft.percent(25)) {
        return caches::draw(draft, mode);
    }
    let mut kinds = add_cluster_and_faults(draft, mode);
    let budget_kib = draft.pick(&[256, 384]);
    // Six nodes have room for about two and a half budgets of values.
    let stored_budgets = draft.vary(|draft| if draft.percent(33) { add_cache(draft, &mut kinds) } else { 3 });
    draft.add(format!("options --memory {budget_kib}KiB ; stored {}KiB value=4KiB", stored_budgets * budget_kib));
}

/// Adds pages, which expire. Most policies evict only these, and not the stored values. Returns how many budgets those take.
fn add_cache(draft: &mut Draft, kinds: &mut Vec<Kind>) -> usize {
    let policy = draft.pick(&["volatile-lru", "volatile-lru", "volatile-ttl", "allkeys-lru"]);
    draft.add(format!("options --eviction {policy}"));
    kinds.extend(vec![Kind::Page; kinds.len()]);
    set_kinds(draft, kinds);
    draft.pick(&[1, 1, 3])
}

/// A rolling upgrade, which may stop halfway or be rolled back. Most plans add faults while the releases are mixed.
pub(super) fn draw_upgrade(draft: &mut Draft) {
    let count = draft.pick(&[3, 3, 4, 5]);
    let release = draft.vary(|draft| draft.pick(&[Release::Of014, Release::Of015, Release::Of015, Release::Of016]));
    draft.add(format!("nodes {count} release={}", release.word()));
    let mode = draft.pick(&[Mode::AllSidesServe, Mode::Majority, Mode::Synced, Mode::Synced]);
    let saves = draft.percent(40) || mode.syncs();
    let mut generator = Generator { draft, nodes: (1..=count).collect(), mode, saves, has_spares: false };
    generator.add_options();
    let mut kinds = generator.add_workload();
    generator.add_upgrade();
    if generator.draft.percent(75) {
        generator.add_faults();
    }
    // A spare node would be rolled back to 0.1.4, which has no queues.
    if release > Release::Of014 && !generator.has_spares {
        draft.vary(|draft| add_queues(draft, mode, &mut kinds));
    }
}

impl Generator<'_> {
    fn add_upgrade(&mut self) {
        let order = self.draft.shuffled(&self.nodes);
        let upgraded = who(&order[..self.draft.between(1, order.len())]);
        self.draft.add(format!("at 500ms upgrade {upgraded}"));
        if self.draft.percent(50) {
            self.draft.add("then settle");
            self.draft.add_after(0, 5, &format!("rollback {upgraded}"));
        }
    }

    fn add_options(&mut self) {
        if self.mode != Mode::AllSidesServe {
            self.draft.add("options --majority");
        }
        if self.mode != Mode::AllSidesServe || self.saves {
            self.draft.add(format!("options --expect {}", self.nodes.len()));
        }
        if self.saves {
            self.draft.add("options --save /values");
        }
        if self.mode.syncs() || self.mode == Mode::Majority && self.saves && self.draft.percent(40) {
            self.draft.add("options --save-sync");
        }
        if self.mode == Mode::Prepared {
            self.draft.add("options --require-init");
        }
        if self.draft.percent(20) {
            self.draft.add("options --copies 2");
        }
        if self.draft.percent(20) {
            self.draft.add("link loss=0.5% latency=2ms..20ms dup=1%");
        }
    }

    /// With few kinds, the faults of one do not hide those of another.
    fn add_workload(&mut self) -> Vec<Kind> {
        let count = self.draft.pick(&[1, 1, 2, 4]);
        let weighted = [Kind::of_every_mode(), vec![Kind::Lock, Kind::Lock, Kind::Transfer]].concat();
        let kinds = Vec::from_iter((0..count).map(|_| self.draft.pick(&weighted)));
        let rate = self.draft.pick(&[10, 20, 40]);
        let keys = self.draft.pick(&[20, 40, 80]);
        self.draft.add(format!("data rate={rate} keys={keys} deadline=2s"));
        set_kinds(self.draft, &kinds);
        if self.draft.percent(25) {
            self.draft.add("work queue shards=6 ; job report every=2s ; tasks 6 save=3s");
        }
        kinds
    }

    fn around_timeout(&mut self, timeouts: &[u64]) -> Duration {
        let percent = self.draft.between(70, 140) as u64;
        Duration::from_millis(self.draft.pick(timeouts) * percent / 100)
    }

    /// Each fault begins with the previous one, a timeout later, or around its end.
    fn add_faults(&mut self) {
        let mut at = self.draft.seconds(1, 4);
        for _ in 0..self.draft.between(2, 4) {
            let timeouts = if self.draft.percent(4) { &LONG_TIMEOUTS_MS[..] } else { &TIMEOUTS_MS };
            let lasts = self.around_timeout(timeouts) + self.around_timeout(&[0, 0, 0, 10_000]);
            self.add_fault(&time(at), &time(lasts));
            at += match self.draft.between(0, 5) {
                0 => Duration::ZERO,
                1 | 2 => lasts,
                3 => lasts + self.around_timeout(&TIMEOUTS_MS[..2]),
                _ => self.around_timeout(&TIMEOUTS_MS).min(lasts),
            };
        }
    }

    fn add_fault(&mut self, at: &str, lasts: &str) {
        let order = self.draft.shuffled(&self.nodes);
        let [one, other] = [who(&order[..1]), who(&order[1..2])];
        let some = who(&order[..self.draft.between(1, order.len() / 2)]);
        let fault = match self.draft.between(0, 99) {
            0..16 => format!("cut {some}"),
            16..28 => return self.add_moving_cut(at, lasts, &some),
            28..33 => format!("cut {one} from {other}"),
            33..36 => format!("oneway {some} -> others"),
            36..39 => format!("oneway others -> {some}"),
            39..44 => format!("firewall {one} port=calls"),
            44..48 => format!("link loss={}% of {some}", self.draft.pick(&[10, 40])),
            48..54 => format!("pause {one}"),
            54..57 => format!("stuck {one}"),
            57..64 => format!("leave {one}"),
            64..70 if !self.has_spares => self.add_new_nodes(at),
            70..75 if self.saves => format!("power-cut {}", if self.draft.percent(50) { Who::All } else { some }),
            75..80 if self.mode.syncs() => {
                format!("power-cut {}", who(&order[..self.draft.between(2, order.len())]))
            }
            75..78 => {
                return self
                    .draft
                    .add(format!("at {at} crash {one} ; then disk {one} wiped ; then {lasts} start {one}"));
            }
            78..88 => return self.draft.add(format!("at {at} crash {one} for 100ms")),
            _ => format!("crash {some}"),
        };
        self.draft.add(format!("at {at} {fault} for {lasts}"));
    }

    /// A cut that moves to other nodes. A restart often comes with such a change, as when a pod moves.
    fn add_moving_cut(&mut self, at: &str, lasts: &str, first: &Who) {
        self.draft.add(format!("at {at} cut {first} for {lasts}"));
        let order = self.draft.shuffled(&self.nodes);
        if self.draft.percent(60) {
            self.draft.add(format!("then crash n{} for 0s", order[0]));
        }
        let second = who(&order[1..=self.draft.between(1, order.len() / 2)]);
        let lasts = time(self.around_timeout(&TIMEOUTS_MS[3..]));
        self.draft.add(format!("then cut {second} for {lasts}"));
    }

    /// An operator has forgotten the flag. The node must take no keys, whatever else happens. Returns whether it is added.
    fn add_node_without_rule(&mut self) -> bool {
        let is_added = self.mode != Mode::AllSidesServe && !self.has_spares && self.draft.percent(15);
        if is_added {
            self.draft.add("nodes 1 spare --no-majority --no-save-sync");
            let at = time(self.draft.seconds(0, 10));
            self.draft.add(format!("at {at} start n{}", self.nodes.len() + 1));
        }
        is_added
    }

    /// Returns the cut behind which they start.
    fn add_new_nodes(&mut self, at: &str) -> String {
        self.has_spares = true;
        let new = who(&[self.nodes.len() + 1, self.nodes.len() + 2]);
        self.draft.add(format!("nodes 2 spare ; at {at} start {new}"));
        if self.draft.percent(70) {
            self.draft.add("seeds discovered");
        }
        format!("cut {new}")
    }
}
