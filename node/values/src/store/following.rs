//! How a store comes to belong to a node, and follows its views.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::BoxFuture;
use swimring_membership::Instant;
use swimring_proto::member_report::{EpochsReport, LostWrites, MemberReport};
use swimring_proto::report::DataCounts;
use swimring_proto::view::View;
use swimring_ring::KeyHash;
use swimring_runtime::keeper::{Keeper, Prefill};
use swimring_runtime::os::system::{OperatingSystem, System};
use swimring_runtime::service::Request;

use super::{Held, Replica, Store, content};
use crate::node::Values;
use crate::replica::stored::budget::Budget;
use crate::replica::stored::cells::Layout;
use crate::replica::stored::durability::SavePolicy;
use crate::replica::stored::view::{Chosen, ClusterView, MajorityView};
use crate::replica::{GROUPS_LOG2, MESSAGE_BYTES_MAX_MIN, StoreConfig};

impl Store {
    /// Makes this the store of `node`, and removes all entries that it had before. Until the node ends, the returned future
    /// removes expired values, and moves entries to other nodes and back.
    ///
    /// If the node has another store already, or its calls carry less than 1 MiB, this one drops the values whose keys move away.
    #[doc(hidden)]
    pub fn follow(self, node: impl Into<Values>) -> impl Future<Output = ()> + Send {
        let values = node.into();
        let calls = values.calls();
        if let Some(majority) = &calls.majority {
            self.0.majority.get_or_init(|| Arc::clone(majority));
        }
        if self.0.node.set((Arc::downgrade(calls), calls.clock())).is_ok() {
            calls.spawn(self.clone().send_requests(Arc::clone(calls)));
        }
        let mut store = values.adopt(&self);
        values.host().set_keeper(Box::new(store.clone()));
        let is_alone = !Arc::ptr_eq(&store.0, &self.0) || calls.body_bytes_max < MESSAGE_BYTES_MAX_MIN;
        while !Arc::ptr_eq(&store.0, &self.0) {
            store = store.0.next.get_or_init(|| self.clone());
        }
        *self.lock() = Held { is_alone, ..Held::default() };
        self.observe_at(calls.clock.now(), &calls.view(), false);
        self.run_timers()
    }

    /// A store without a node follows the views under which its requests run.
    pub(super) fn observe_if_newer(&self, request: &Request) {
        let held = self.lock();
        let is_newer = held.replica.is_none() || held.version < request.view.version();
        drop(held);
        if is_newer {
            self.observe_at(request.received, &request.view, false);
        }
    }

    fn observe_at(&self, now: Instant, view: &View, retaken: bool) {
        let layout = Layout::new(GROUPS_LOG2, view.placement().arcs_log2);
        let digest = view.value_ring().digest();
        let known = self.lock().owned.clone().filter(|(of, _)| *of == digest).map(|(_, owned)| owned);
        // Without the lock, because it looks at all arcs.
        let mut cluster = ClusterView::of(view, layout, known.as_ref(), retaken);
        let calls = self.calls();
        let eviction = self.eviction();
        let policy = match (self.saving(), self.syncs()) {
            (None, _) => SavePolicy::Never,
            (Some(_), false) => SavePolicy::Behind,
            (Some(_), true) => SavePolicy::Synced,
        };
        let chosen = Chosen::of(view);
        let limits = self.limits();
        let budget = self.settings().budget;
        let takeover_growth = budget.map(|_| self.takeover_growth(view.me().node, chosen.as_deref()));
        let saves_patches = cluster.has_patches() && !self.settings().saves_whole_values;
        let message_bytes_max = calls.as_ref().map_or(usize::MAX, |calls| calls.body_bytes_max);
        let mut held = self.lock();
        if held.replica.is_some() && held.version > view.version() && !retaken {
            return;
        }
        self.0.has_collections.store(cluster.present().all(|member| member.has_collections), Relaxed);
        self.0.has_queues.store(cluster.has_queues(), Relaxed);
        self.0.has_patches.store(cluster.has_patches(), Relaxed);
        if known.is_none() {
            self.0.ring_changed_at.store(now.as_nanos(), Relaxed);
        }
        let is_alone = held.is_alone || self.0.node.get().is_none();
        if is_alone {
            cluster.others.clear();
        }
        held.version = view.version().max(held.version);
        held.owned = Some((digest, Arc::clone(&cluster.owned)));
        cluster.majority = self.majority().map(|majority| MajorityView {
            lapses: majority.lapses(),
            confirmed_at: majority.confirmed_at(),
            absent_voters: majority.absent_at_first().to_vec(),
            chosen: chosen.filter(|_| !is_alone),
        });
        let replica = held.replica.get_or_insert_with(|| {
            let clock = calls.as_ref().map(|calls| calls.clock());
            let mut replica = Replica::new(StoreConfig {
                me: view.me().node,
                process_id: view.me().life,
                layout,
                limits,
                message_bytes_max,
                seed: clock.as_ref().map_or_else(|| OperatingSystem.seed(), |clock| clock.system().seed()),
                allocate: content,
            });
            if let Some(clock) = &clock {
                replica.set_time_of_day(now, clock.time_of_day());
            }
            replica.set_eviction(eviction);
            replica.set_budget(budget.unwrap_or(Budget::UNLIMITED));
            replica.configure(self.copies(), policy);
            replica
        });
        replica.stored.entries.log.takes_patches = saves_patches;
        replica.follow(now, cluster);
        replica.keep_room_for_takeover(takeover_growth.unwrap_or(1.0));
        if is_alone {
            replica.drop_lost(retaken);
        }
        self.tell_voters(&mut held);
        self.release(now, held);
    }
}

impl Keeper for Store {
    fn observe(&self, view: &View, retaken: bool) {
        if let Some(now) = self.now() {
            self.observe_at(now, view, retaken);
        }
        if let Some(next) = self.0.next.get() {
            next.observe(view, retaken);
        }
    }

    fn awaits_nodes(&self) -> bool {
        self.is_awaiting_nodes()
    }

    fn has_leftovers(&self) -> bool {
        self.leftovers() > 0 || self.runs_effects() || self.with(Replica::is_needed_as_witness) == Some(true)
    }

    fn prefill(&self, prefill: Prefill) -> BoxFuture<'_, ()> {
        Box::pin(self.run_prefill(prefill))
    }

    fn end_effects(&self) {
        self.change(|replica| replica.stored.close_agenda());
    }

    fn has_running_effects(&self) -> bool {
        self.runs_effects()
    }

    fn counts(&self) -> Option<DataCounts> {
        let now = self.now()?;
        Some(DataCounts { saving: self.saving_report(), ..self.with(|replica| replica.counts(now, self.copies()))? })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // After a panic, the entries may be half changed.
            if !self.is_poisoned()
                && let Some(saving) = self.saving()
                && let Some((_, clock)) = self.0.node.get()
            {
                self.change(Replica::close);
                saving.close(clock).await;
            }
        })
    }

    fn at(&self, key_hash: KeyHash) -> (usize, usize) {
        let now = self.now().unwrap_or_default();
        let found = self.with(|replica| {
            let group = replica.entries().group_of(key_hash);
            let here = replica
                .entries()
                .group(group)
                .iter()
                .filter(|entry| entry.key_hash() == key_hash && entry.is_live(now));
            here.fold((0, 0), |(count, bytes), entry| (count + 1, bytes + entry.whole_bytes()))
        });
        found.unwrap_or_default()
    }

    fn add_to(&self, report: &mut MemberReport) {
        report.copies = self.most_copies();
        report.memory_use = Some(self.memory_use());
        if let Some(memory) = &mut report.memory
            && let Some(budget) = self.settings().budget.filter(|budget| budget.covers_process())
        {
            memory.peak_bytes = memory.peak_bytes.min(budget.bytes().map_or(u64::MAX, |bytes| bytes as u64));
        }
        report.rebalancing = self.rebalancing();
        report.gap_members = self.gap_members();
        if self.obeys_majority() {
            report.epochs = self.with(Replica::status).map(|status| EpochsReport {
                epoch: status.followed.map(|followed| followed.epoch),
                syncs: self.syncs(),
                wanted_copies: status.wanted_copies,
                fitting_copies: status.fitting_copies,
            });
        }
        report.effects = self.effect_reports();
        report.effects.retain(|effect| !effect.is_idle());
        let lost = self.with(Replica::lost_writes).filter(|lost| lost.count > 0);
        let now = self.now().unwrap_or_default();
        if let Some(saving) = self.saving() {
            report.slow_disks.extend(saving.state().write_timer.report(now, "values", &saving.directory));
            report.disk_wait = saving.state().write_timer.wait_report(now).filter(|_| self.syncs());
        }
        report.lost_values = self.with(|replica| replica.lost_values(now, self.copies())).flatten();
        report.lost_writes = lost.map(|lost| LostWrites { count: lost.count, ago_s: now.since(lost.last).as_secs() });
    }
}
