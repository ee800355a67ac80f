//! An application that asks who owns a key, and keeps state of its own while the answer is its node.

use std::collections::BTreeMap;
use std::sync::Arc;

use swimring::arcs::ArcEvent;
use swimring::forwarder::wire::Scope;
use swimring::forwarder::{Ownership, Resolution};
use swimring::ring::{ArcMove, Ring};
use swimring::test_kit::Sim;
use swimring::{Builder, Swimring};

use super::{Check, KEYS, Row, Start};
use crate::table::cluster::Instance;
use crate::table::column::Column;
use crate::table::ledger::{Holding, Ledger};
use crate::table::requests::Request;

/// Whether a node owns a key.
type Lookup = fn(&Swimring, &[u8]) -> bool;

const LOOKUPS: [(&str, Lookup); 8] = [
    ("owner", |node, key| node.owner(key) == Ok(node.id())),
    ("owner_of", |node, key| node.owner_of("service", key) == Some(node.id())),
    ("owner_of an unlisted service", |node, key| node.owner_of("unlisted", key) == Some(node.id())),
    ("owner_of a built-in service", |node, key| node.owner_of("kv", key) == Some(node.id())),
    ("ring", |node, key| owns_by(node.view().ring(), node, key)),
    ("ring_members", |node, key| owns_by(&node.view().ring_of(node.view().ring_members()), node, key)),
    ("resolve", |node, key| node.view().resolve(node.hash(key)) == Resolution::Here),
    ("ownership", |node, key| node.view().ownership(node.hash(key), Scope::Owner) == Ownership::Mine),
];

fn owns_by(ring: &Ring, node: &Swimring, key: &[u8]) -> bool {
    ring.owner(node.hash(key)) == Ok(node.id())
}

pub(super) struct Lookups(Ledger);

/// The keys that one process holds by one way to find their owner.
struct Held {
    way: &'static str,
    ledger: Ledger,
    node: Swimring,
    keys: BTreeMap<u64, Holding>,
}

impl Held {
    fn update(&mut self, mut owns: impl FnMut(&Swimring, &[u8]) -> bool) {
        for key in 0..KEYS {
            if owns(&self.node, key.to_string().as_bytes()) {
                self.keys.entry(key).or_insert_with(|| self.ledger.begin(format!("{key} by {}", self.way), &self.node));
            } else {
                self.keys.remove(&key);
            }
        }
    }

    async fn follow_views(mut self, lookup: Lookup) {
        let node = self.node.clone();
        let forever = node.wait_for(|_| {
            self.update(lookup);
            false
        });
        forever.await;
    }

    async fn follow_ring_changes(mut self) {
        let mut changes = self.node.ring_changes();
        while let Ok(change) = changes.recv().await {
            self.update(|node, key| owns_by(&change.ring, node, key));
        }
    }

    async fn follow_arc_events(mut self) {
        let mut events = self.node.arc_events();
        let mut owned = BTreeMap::new();
        while let Some(event) = events.next().await {
            let (moves, is_won) = match event {
                ArcEvent::Won { arcs, .. } => (arcs, true),
                ArcEvent::Lost { arcs, .. } => (arcs, false),
                ArcEvent::Expected { .. } => continue,
            };
            self.update(|node, key| {
                let arc = node.view().ring().arc(node.hash(key));
                if ArcMove::find(&moves, arc).is_some() {
                    owned.insert(arc, is_won);
                }
                owned.get(&arc) == Some(&true)
            });
        }
    }
}

impl Lookups {
    pub(super) fn new(sim: &Sim) -> Self {
        Self(Ledger::new(sim))
    }
}

impl Row for Lookups {
    fn name(&self) -> &'static str {
        "lookups"
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let start = move |instance: &Instance| {
            let held = |way| Held { way, ledger: self.0.clone(), node: instance.node.clone(), keys: BTreeMap::new() };
            for (way, lookup) in LOOKUPS {
                tokio::spawn(held(way).follow_views(lookup));
            }
            tokio::spawn(held("ring_changes").follow_ring_changes());
            tokio::spawn(held("arc_events").follow_arc_events());
            None
        };
        (builder, Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, _: &'a [Request]) -> Check<'a> {
        let held = (LOOKUPS.len() + 2) * KEYS as usize;
        Box::pin(async move { vec![self.0.check_minority_stops_first(column), self.0.check_continuity(column, held)] })
    }
}
