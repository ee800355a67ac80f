//! The instances of the application that this node knows, kept in step with its view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::Shared;
use super::application::{Application, Health, TAG};
use super::connections::{IDLE_MAX, Instance};
use super::routing::{Affinity, MemberStatus, Route, Routes};
use crate::membership::{Phase, State};
use crate::{Member, NodeId, Swimring, View};

/// The instances under one view.
pub(super) struct Instances {
    pub(super) view: Arc<View>,
    pub(super) routes: Routes,
    all: BTreeMap<NodeId, Arc<Instance>>,
    /// Rises with each choice, so that instances that are equally busy take turns.
    turn: AtomicU64,
}

impl Instances {
    /// The instances in the node's current view. They keep the connections that they had `before`.
    pub(super) fn of(node: &Swimring, near: Option<&Arc<Application>>, before: Option<&Self>) -> Self {
        let view = node.view();
        let mut members = BTreeMap::new();
        let mut leaseholders = Vec::new();
        let mut all = BTreeMap::new();
        let is_on_ring = |member: &Member| view.owners().get(member.record.id()).is_some();
        for member in view.members().filter(|member| member.is_in_service() || is_on_ring(member)) {
            let Some((_, health)) = member.record.profile().tags.iter().find(|(key, _)| key == TAG) else { continue };
            let process = member.record.instance();
            let status = MemberStatus {
                health: Health::of(health),
                is_cordoned: member.record.phase() == Phase::Draining,
                is_suspect: member.state == State::Suspect,
            };
            if member.is_in_service() {
                members.insert(process.node, status);
            } else if status.health.keeps_keys() {
                leaseholders.push(process.node);
            }
            let instance = match before.and_then(|before| before.all.get(&process.node)) {
                Some(known) if known.process == process => Arc::clone(known),
                _ if process.node == node.id() => Arc::new(Instance::new(process, near.cloned())),
                _ => Arc::new(Instance::new(process, None)),
            };
            all.insert(process.node, instance);
        }
        Self { view, routes: Routes { me: node.id(), members, leaseholders }, all, turn: AtomicU64::new(0) }
    }

    pub(super) fn choose(&self, affinity: Affinity, tried: &[NodeId]) -> Option<(Route, &Arc<Instance>)> {
        let load = |id: NodeId| {
            // Any order that differs from one choice to the next will do.
            let shuffled = (id.to_u128() as u64).wrapping_mul(2 * self.turn.fetch_add(1, Relaxed) + 1);
            (self.all.get(&id).map_or(0, |instance| instance.running()), shuffled)
        };
        let route = self.routes.choose(self.view.service_ring(), affinity, tried, load)?;
        Some((route, self.all.get(&route.to)?))
    }

    pub(super) fn is_healthy(&self, id: NodeId) -> bool {
        self.routes.members.get(&id).is_some_and(|status| status.health == Health::Healthy)
    }

    /// Whether clients keep their own connections to an instance. Like sessions, their logins outlast failed checks.
    pub(super) fn keeps_logins(&self, id: NodeId) -> bool {
        self.routes.members.get(&id).is_some_and(|status| status.health.keeps_keys())
    }

    /// The name of the member beside an instance.
    pub(super) fn name_of(&self, id: NodeId) -> Option<String> {
        self.view.member(id).map(|member| member.record.profile().name.to_string())
    }

    /// Closes connections that are not needed. With `all`, every idle one.
    pub(super) fn close_idle(&self, all: bool) {
        for (id, instance) in &self.all {
            instance.close_idle(all || !self.keeps_logins(*id));
            if !self.is_healthy(*id) {
                instance.close_shared();
            }
        }
    }
}

/// Follows the view, and closes idle connections, until the node ends.
pub(super) async fn follow(shared: Arc<Shared>) {
    let mut changes = shared.node.changes();
    let mut ticks = tokio::time::interval(IDLE_MAX / 2);
    changes.mark_changed();
    loop {
        tokio::select! {
            () = shared.node.ended() => return,
            Ok(()) = changes.changed() => {
                let next = Instances::of(&shared.node, shared.application.as_ref(), Some(&shared.instances()));
                if let Some(application) = &shared.application {
                    application.set_last_resort(next.view.has_joined() && !next.routes.has_healthy());
                }
                shared.instances.send_replace(Arc::new(next));
            }
            _ = ticks.tick() => {}
        }
        shared.instances().close_idle(false);
    }
}

impl Shared {
    pub(super) fn instances(&self) -> Arc<Instances> {
        Arc::clone(&self.instances.borrow())
    }

    /// Waits until a stream has to end: its key has moved, its instance leaves, or this proxy closes.
    pub(super) fn ending(&self, affinity: Affinity, at: NodeId) -> impl Future<Output = ()> + Send + Sync + use<> {
        let mut instances = self.instances.subscribe();
        let closing = self.closing.clone();
        async move {
            let moved = async {
                _ = instances.wait_for(|now| !now.routes.keeps(now.view.service_ring(), affinity, at)).await;
            };
            closing.run_until_cancelled(moved).await;
        }
    }
}
