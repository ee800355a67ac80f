//! Generates the calls that the load of a plan describes.

use std::time::Duration;

use swimring::forwarder::CallSpec;
use swimring::forwarder::wire::Scope;
use swimring_membership::{Instant, NodeId, Rng};

use super::ledger::Entry;
use super::{CallEvent, CallInput, zipf};
use crate::incident::script::Verb;
use crate::network::draw;
use crate::plan;
use crate::plan::Keys;
use crate::world::history::Id;
use crate::world::host::Home;
use crate::world::recording::Event;
use crate::world::{World, WorldEvent};

/// Share of the calls that are for several owners of a key or for any member, in millionths.
const SCOPED_SHARE: u32 = 100_000;
/// The final check of keys, once the core has agreed: the number of keys, the interval between calls, and their
/// deadline.
const FINAL_KEYS: u64 = 512;
const FINAL_KEYS_INTERVAL: Duration = Duration::from_millis(20);
const FINAL_KEYS_DEADLINE: Duration = Duration::from_secs(5);
/// Share of the calls that the caller drops, in millionths.
const DROPPED_SHARE: u32 = 30_000;
/// Limit on the calls a second, overload included.
const RATE_MAX: u32 = 1_000_000;

/// A call that a host is about to make.
struct PlannedCall {
    key: Vec<u8>,
    idempotent: bool,
    /// The time until its deadline.
    within: Duration,
    /// Whether its body is small, whatever the plan's load says.
    is_short: bool,
    /// The member that is to run it, if not the key's owner.
    at: Option<NodeId>,
}

impl World {
    /// Schedules the first call and the first operation on a value, if the plan has any.
    pub(crate) fn start_load(&mut self) {
        self.start_operations();
        if self.plan.load.is_some() {
            self.schedule(Instant::ORIGIN + Duration::from_secs(5), WorldEvent::Call(CallEvent::Arrive));
        }
        if self.plan.load.is_some() && !self.has_whole_nodes() {
            self.schedule(Instant::ORIGIN + Duration::from_secs(5), WorldEvent::Call(CallEvent::Across));
        }
    }

    /// Makes a call from a random process, and schedules the next one.
    pub(super) fn on_call_arrives(&mut self) {
        let Some(load) = self.plan.load.clone() else {
            return;
        };
        let rate = load.rate.saturating_mul(self.overload).min(RATE_MAX);
        let gap = draw(&mut self.load_rng, plan::Latency::Exp(Duration::from_secs(1) / rate));
        self.schedule(self.now + gap.max(Duration::from_micros(1)), WorldEvent::Call(CallEvent::Arrive));
        let pick = self.load_rng.index(self.hosts.len());
        let key = draw_key(&mut self.load_rng, load.keys);
        let idempotent = self.load_rng.chance(load.idempotent);
        let planned = PlannedCall { key, idempotent, within: load.deadline, is_short: false, at: None };
        let Some(call) = self.make_call(pick, planned) else { return };
        if self.load_rng.chance(DROPPED_SHARE) {
            let at = self.now + self.load_rng.span(Duration::ZERO, load.deadline);
            self.schedule(at, WorldEvent::Call(CallEvent::Drop(self.hosts[pick].process(), call)));
        }
    }

    /// Calls a key from a host of the core, and schedules the next key. The hosts take turns.
    pub(super) fn call_key(&mut self, key: u64) {
        if !self.plan.expect.served || key >= FINAL_KEYS {
            return;
        }
        let Some(core) = &self.core else { return };
        let pick = core[key as usize % core.len()];
        let planned = PlannedCall {
            key: format!("k{key}").into_bytes(),
            idempotent: true,
            within: FINAL_KEYS_DEADLINE,
            is_short: true,
            at: None,
        };
        self.make_call(pick, planned);
        self.schedule(self.now + FINAL_KEYS_INTERVAL, WorldEvent::Call(CallEvent::Ask(key + 1)));
    }

    /// Makes a call between two hosts. Returns `None` if the first one cannot make calls now.
    pub(super) fn make_call_to(
        &mut self,
        pick: usize,
        other: usize,
        idempotent: bool,
        within: Duration,
    ) -> Option<u64> {
        let at = Some(self.hosts[other].id);
        self.make_call(pick, PlannedCall { key: b"across".to_vec(), idempotent, within, is_short: true, at })
    }

    /// Makes a call from a host. Returns `None` if its process cannot make calls now.
    fn make_call(&mut self, pick: usize, planned: PlannedCall) -> Option<u64> {
        let PlannedCall { key, idempotent, within, is_short, at } = planned;
        let host = &self.hosts[pick];
        let may_call = host.whole.is_some() || host.app.as_ref().is_some_and(|app| !app.stopped_calling);
        if !host.is_up() || host.is_stalled() || !may_call || host.home == Home::Foreign {
            return None;
        }
        let process = host.process();
        let entry = Entry {
            is_short,
            idempotent,
            must_be_answered: self.must_be_answered(pick),
            orderly: self.is_orderly_at(pick, self.now + within),
            ..Entry::new(self.now, self.now + within)
        };
        let call = self.ledger.add(entry);
        let spec = CallSpec { deadline: host.local(self.now + within), idempotent };
        if !is_short {
            self.write_beginning(Id::Call(call), pick, None, Verb::Update);
        }
        self.note(|| Event::Call { call, key: String::from_utf8_lossy(&key).into(), node: pick });
        if self.has_whole_nodes() {
            self.begin_whole_call(pick, call, key);
        } else {
            self.deliver_call(process, CallInput::Call(call, key, spec, at));
        }
        Some(call)
    }

    /// Records a call that asks a member how it is. Returns its number.
    pub(crate) fn record_question(&mut self, deadline: Instant) -> u64 {
        self.ledger.add(Entry { is_short: true, idempotent: true, ..Entry::new(self.now, deadline) })
    }
}

impl World {
    /// Draws the scope of a call. Some calls are for one of the first owners of their key, or for any member.
    pub(super) fn draw_scope(&mut self, index: usize, mut rng: Rng, key: &[u8]) -> (Option<NodeId>, Scope) {
        if !rng.chance(SCOPED_SHARE) {
            return (None, Scope::Owner);
        }
        let view = self.view(index);
        let hash = self.hasher.hash(key);
        let count = 1 + rng.index(3);
        let (nodes, scope): (Vec<NodeId>, _) = if rng.chance(700_000) {
            let owners = view.ring().owners(hash, count);
            (owners.iter().map(|owner| owner.id).collect(), Scope::Owners(count as u8))
        } else {
            let present = view.members().filter(|member| member.state.is_present());
            (present.map(|member| member.record.id()).collect(), Scope::Members)
        };
        let at = (!nodes.is_empty()).then(|| nodes[rng.index(nodes.len())]);
        (at, if at.is_some() { scope } else { Scope::Owner })
    }
}

fn draw_key(rng: &mut Rng, keys: Keys) -> Vec<u8> {
    let key = match keys {
        Keys::Uniform(count) => rng.below(u64::from(count.max(1))),
        Keys::Zipf(exponent, count) => u64::from(zipf::rank(rng, exponent, count) - 1),
    };
    format!("k{key}").into_bytes()
}
