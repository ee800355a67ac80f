//! Counts the calls that this node serves for its keys, and passes a sample of them to its [`LoadWindow`].
//!
//! Calls are counted where they begin: in `local.rs`, `drive.rs` and `serving.rs`. Redis counts its commands, and a proxy its requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::Outcome;
use swimring_forwarder::wire::Scope;
use swimring_membership::{Formats, Instant, Member, NodeId, codec};
use swimring_proto::link::Payload;
use swimring_proto::load::{LoadWindow, Proxied, ProxiedCounts, SampledKey, Stride};
use swimring_proto::member_report::Load;

use super::{CallOptions, Calls};
use crate::lock::Lock;
use crate::service::Entry;

/// The service that takes the [`ProxiedCounts`] of other members.
pub(crate) const LOAD_SERVICE: &str = "swimring.load";
/// A format that came with the same release as [`LOAD_SERVICE`].
const HAS_LOAD_SERVICE: Formats = Formats::MAJORITY;
/// Counts that do not arrive within this time are lost.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// A copy of the window's stride. Every local call reads it, so it has its cache lines to itself.
#[repr(align(128))]
struct SharedStride(AtomicU32);

/// The load of one node. No other lock is taken while one of its locks is held.
pub(super) struct LoadMeter {
    stride: SharedStride,
    /// The calls that no caller thread has counted in its cache.
    served: AtomicU64,
    window: Lock<LoadWindow>,
    /// The requests that this node has sent to each member as a proxy, since the last tick.
    proxied: Lock<BTreeMap<NodeId, Proxied>>,
}

/// A call that the stride has picked.
pub(super) struct Sample {
    stride: Stride,
    key: SampledKey,
}

impl LoadMeter {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            stride: SharedStride(AtomicU32::new(0)),
            served: AtomicU64::new(0),
            window: Lock::new(LoadWindow::new(now)),
            proxied: Lock::default(),
        }
    }

    /// Returns the stride, if it picks the call with this number.
    #[inline]
    fn pick(&self, number: u64) -> Option<Stride> {
        let stride = Stride(self.stride.0.load(Ordering::Relaxed));
        stride.picks(number).then_some(stride)
    }

    #[cold]
    pub(super) fn record(&self, Sample { stride, key }: Sample) {
        self.change_window(|window| window.handle_sample(stride, key));
    }

    fn change_window(&self, change: impl FnOnce(&mut LoadWindow)) {
        let mut window = self.window.lock();
        let before = window.stride();
        change(&mut window);
        // Each store takes the cache line from all other CPUs.
        if window.stride() != before {
            self.stride.0.store(window.stride().0, Ordering::Relaxed);
        }
    }
}

/// Counts served calls, and adds them to the node's count in one step when it is dropped.
pub struct ServedCounter<'a> {
    calls: &'a Calls,
    /// The node's count when this counter was made.
    first: u64,
    /// The number of the next call.
    pub(super) next: u64,
}

impl ServedCounter<'_> {
    /// Counts one call. `service` names its service for operators, and runs only if the call is in the sample.
    #[inline]
    pub fn count(&mut self, key: &[u8], service: impl FnOnce() -> String) {
        if let Some(stride) = self.calls.load.pick(self.next) {
            self.calls.load.record(Sample { stride, key: self.calls.sampled_key(&service(), key) });
        }
        self.next = self.next.wrapping_add(1);
    }
}

impl Drop for ServedCounter<'_> {
    fn drop(&mut self) {
        self.calls.load.served.fetch_add(self.next.wrapping_sub(self.first), Ordering::Relaxed);
    }
}

/// What the sample needs to know of a call.
pub(super) struct ServedCall<'a> {
    pub(super) scope: Scope,
    pub(super) key: &'a [u8],
    pub(super) body: &'a [u8],
}

impl Calls {
    pub fn served_counter(&self) -> ServedCounter<'_> {
        let first = self.load.served.load(Ordering::Relaxed);
        ServedCounter { calls: self, first, next: first }
    }

    /// Counts a call, unless it was sent to this member regardless of its key.
    pub(super) fn count_served(&self, entry: &Entry, call: ServedCall<'_>) {
        if entry.is_counted() && call.scope != Scope::Members {
            self.served_counter().count(call.key, || entry.label(call.body));
        }
    }

    /// Returns the sample for a local call with this number, if it is picked. The caller counts the call, and records the sample.
    #[inline]
    pub(super) fn pick_local(&self, number: u64, entry: &Entry, payload: &Payload<Bytes>) -> Option<Box<Sample>> {
        let stride = self.load.pick(number).filter(|_| entry.is_counted())?;
        Some(self.local_sample(stride, entry, payload))
    }

    #[cold]
    fn local_sample(&self, stride: Stride, entry: &Entry, payload: &Payload<Bytes>) -> Box<Sample> {
        Box::new(Sample { stride, key: self.sampled_key(&entry.label(&payload.body), &payload.key) })
    }

    fn sampled_key(&self, service: &str, key: &[u8]) -> SampledKey {
        SampledKey::new(service, key, self.hash(key).0)
    }

    /// Counts a request that `member` serves outside of a call. Another member learns of it with the next tick.
    pub fn count_request(&self, member: NodeId, service: &str, key: &[u8]) {
        if member == self.me.node {
            self.served_counter().count(key, || service.into());
        } else {
            self.load.proxied.lock().entry(member).or_default().handle_request(|| self.sampled_key(service, key));
        }
    }

    /// Adds the requests that the proxy of another member has sent here.
    pub(crate) fn handle_proxied(&self, counts: ProxiedCounts) {
        self.load.served.fetch_add(counts.requests(), Ordering::Relaxed);
        self.load.change_window(|window| window.handle_proxied(counts));
    }

    /// Moves the window on, and tells members of the requests that this node has sent them. Called once a second.
    pub(super) fn tick_load(self: &Arc<Self>) {
        let now = self.clock.now();
        self.load.change_window(|window| window.handle_timeout(now));
        let proxied = std::mem::take(&mut *self.load.proxied.lock());
        let view = self.view();
        let takes_counts =
            |member: &Member| member.is_in_service() && member.record.formats().contains(HAS_LOAD_SERVICE);
        for (member, requests) in proxied {
            if view.member(member).is_some_and(takes_counts) {
                self.spawn(Arc::clone(self).send_proxied(member, requests.counts()));
            }
        }
    }

    async fn send_proxied(self: Arc<Self>, member: NodeId, counts: ProxiedCounts) {
        let mut body = Vec::new();
        codec::encode(&counts, &mut body);
        let options = CallOptions::new(LOAD_SERVICE, "load", body, SEND_TIMEOUT).at(member, Scope::Members);
        let outcome = self.call_boxed(options).await.outcome;
        if !matches!(outcome, Outcome::Ok(_)) {
            tracing::debug!(%member, ?outcome, "a member was not told of the requests that it has served");
        }
    }

    /// The load of this node, for a report. `secret` keys the hashes that stand for keys in public.
    pub(crate) fn load_report(&self, secret: &[u8; 32]) -> Load {
        let conceal = |hash: u64| blake3::keyed_hash(secret, &hash.to_le_bytes()).to_hex()[..12].to_owned();
        let now = self.clock.now();
        let recent = self.load.window.lock().report(now, conceal);
        let served = self.load.served.load(Ordering::Relaxed).wrapping_add(self.threads.served());
        let cpu_ms = self.clock.system().cpu_time().map(|time| time.as_millis() as u64);
        Load { served, cpu_ms, ..recent }
    }
}
