//! The owner's side of calls: decides whether a call from another node runs here.
//!
//! All rules that protect a caller are checked in one place and in one order. The numbers of refused attempts are
//! remembered too, so that a late duplicate of one does not run.

use alloc::collections::BTreeMap;

use swimring_membership::codec::Blob;
use swimring_membership::{Instance, Instant, NodeId};

use crate::call::HOPS_MAX;
use crate::pace::Pace;
use crate::window::Window;
use crate::wire::{CallHeader, Refusal};

mod invariants;

/// Limits of the calls that a node runs for other members. A call that exceeds one is refused.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Limits {
    /// Most calls of one peer that run at the same time.
    pub calls_of_peer_max: usize,
    /// Most calls that run at the same time.
    pub calls_max: usize,
    /// Most callers (processes) whose attempt numbers are remembered.
    pub callers_max: usize,
    /// Longest body, in bytes.
    pub body_bytes_max: usize,
    /// Most bytes in the bodies of one peer's running calls.
    pub bytes_of_peer_max: usize,
    /// Most bytes in the bodies of all running calls.
    pub bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        const MIB: usize = 1_024 * 1_024;
        Self {
            calls_of_peer_max: 4_096,
            calls_max: 65_536,
            callers_max: 65_536,
            body_bytes_max: 16 * MIB,
            bytes_of_peer_max: 128 * MIB,
            bytes_max: 1_024 * MIB,
        }
    }
}

/// Whether a call may run here, by this node's own ring.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Ownership {
    /// This node owns the key, or is one of the other members at which the call may run.
    Mine,
    /// Another node owns the key, and this member record decides so.
    Theirs(NodeId, Blob),
    /// This node must not run the call, and knows of no other: no member owns keys, or the call is for certain members and
    /// this node is none of them.
    Nobody,
}

/// A call that has arrived.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Incoming<'a> {
    /// The process that sent it.
    pub caller: Instance,
    /// Its header.
    pub header: &'a CallHeader<'a>,
    /// The length of its body, in bytes.
    pub body_bytes: usize,
}

/// Permission to run a call. Return it with [`Admission::complete`] when the handler has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a permit that is not returned counts as a running call forever"]
pub struct Permit {
    caller: Instance,
    seq: u64,
    bytes: usize,
}

impl Permit {
    /// The process that sent the call.
    pub fn caller(&self) -> Instance {
        self.caller
    }

    /// The number of the attempt.
    pub fn seq(&self) -> u64 {
        self.seq
    }
}

/// What to do with a call that has arrived.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Verdict {
    /// Run it.
    Run(Permit),
    /// Refuse it. If another node owns the key, tell the caller which one, and the member record that decides so.
    Refuse(Refusal, Option<(NodeId, Blob)>),
    /// Do not answer. Either this attempt was already handled, or it is for an earlier process and its caller no longer
    /// waits, or no further callers can be remembered.
    Ignore,
}

/// How often each decision was made since the start.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct AdmissionStats {
    /// Admitted calls. A few of them are refused later, once their bodies have arrived.
    pub admitted: u64,
    /// Calls refused because another node owns the key.
    pub not_owner: u64,
    /// Calls refused because a limit is reached.
    pub overloaded: u64,
    /// Calls refused because their deadline had passed.
    pub expired: u64,
    /// Calls refused because this process was stalled and no peer has confirmed it since.
    pub unconfirmed: u64,
    /// Calls that were meant for an earlier process of this node, and got no answer.
    pub wrong_process: u64,
    /// Duplicate calls, which got no answer.
    pub doubles: u64,
    /// Calls refused because they violate a limit.
    pub invalid: u64,
}

/// What is remembered of callers, so that none of their attempts runs twice.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Remembered {
    /// Processes that have sent a call and may send more.
    pub callers: usize,
    /// Ranges of consecutive attempt numbers. Each takes one entry.
    pub runs: usize,
}

#[derive(Clone, Debug, Default)]
struct Caller {
    window: Window,
    /// Running calls of this process.
    running: usize,
}

/// The calls that are running.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Running {
    /// Their number.
    pub calls: usize,
    /// The bytes of their bodies.
    pub bytes: usize,
}

impl Running {
    fn add(&mut self, bytes: usize) {
        self.calls += 1;
        self.bytes += bytes;
    }

    fn remove(&mut self, bytes: usize) {
        self.calls -= 1;
        self.bytes -= bytes;
    }

    fn has_capacity(&self, bytes: usize, calls_max: usize, bytes_max: usize) -> bool {
        self.calls < calls_max && self.bytes + bytes <= bytes_max
    }
}

/// Decides which calls of other nodes run in this process.
#[derive(Clone, Debug)]
pub struct Admission {
    me: Instance,
    limits: Limits,
    callers: BTreeMap<Instance, Caller>,
    /// The running calls of each peer, from all its processes together: a peer could claim to be many processes.
    by_peer: BTreeMap<NodeId, Running>,
    running: Running,
    pace: Pace,
    leaving: bool,
    stats: AdmissionStats,
    /// Steps since the invariants were last checked.
    unchecked_steps: usize,
}

impl Admission {
    /// Creates the admission of the process `me`. No call has arrived yet.
    pub fn new(me: Instance, limits: Limits) -> Self {
        Self {
            me,
            limits,
            callers: BTreeMap::new(),
            by_peer: BTreeMap::new(),
            running: Running::default(),
            pace: Pace::default(),
            leaving: false,
            stats: AdmissionStats::default(),
            unchecked_steps: 0,
        }
    }

    /// Refuses all calls from now on, even those that are for any member.
    pub fn leave(&mut self) {
        self.leaving = true;
    }

    /// Decides about a call that has arrived. `confirmed` says whether this process knows that it is still the current
    /// one of its node.
    pub fn admit(
        &mut self,
        now: Instant,
        incoming: Incoming<'_>,
        confirmed: bool,
        ownership: impl FnOnce() -> Ownership,
    ) -> Verdict {
        let Incoming { caller, header, body_bytes } = incoming;
        if !self.is_new(caller, header) {
            return Verdict::Ignore;
        }
        let from_peer = self.by_peer.get(&caller.node).copied().unwrap_or_default();
        if let Some(refusal) = self.refusal(now, &incoming, from_peer) {
            return Verdict::Refuse(refusal, None);
        }
        if let Err((why, owner)) = self.begin(now, header.latest(), confirmed, ownership) {
            return Verdict::Refuse(why, owner);
        }
        self.stats.admitted += 1;
        self.running.add(body_bytes);
        self.by_peer.entry(caller.node).or_default().add(body_bytes);
        if let Some(held) = self.callers.get_mut(&caller) {
            held.running += 1;
        }
        self.after_step();
        Verdict::Run(Permit { caller, seq: header.seq, bytes: body_bytes })
    }

    /// Refuses a call because its caller does not read its answers. `None` if the call gets no answer at all.
    pub fn turn_away(&mut self, now: Instant, caller: Instance, header: &CallHeader<'_>) -> Option<Refusal> {
        let is_new = self.is_new(caller, header);
        self.stats.overloaded += u64::from(is_new);
        is_new.then(|| self.overloaded(now))
    }

    /// Whether a call is for this process and was not seen before. Remembers it.
    fn is_new(&mut self, caller: Instance, header: &CallHeader<'_>) -> bool {
        if header.process_id != self.me.life {
            self.stats.wrong_process += 1;
            // The caller lost this attempt when its connection to the earlier process ended.
            return false;
        }
        let Some(held) = self.caller_entry(caller) else {
            self.stats.overloaded += 1;
            return false;
        };
        let is_new = held.window.admit(header.seq, header.floor);
        self.stats.doubles += u64::from(!is_new);
        is_new
    }

    /// Checks again, right before an admitted call begins, whether it may run: receiving its body can have taken a while.
    /// `latest` is the call's [`CallHeader::latest`].
    ///
    /// # Errors
    /// Why it must not begin any more. If another node owns the key, includes that node and the member record that
    /// decides so.
    pub fn begin(
        &mut self,
        now: Instant,
        latest: Instant,
        confirmed: bool,
        ownership: impl FnOnce() -> Ownership,
    ) -> Result<(), (Refusal, Option<(NodeId, Blob)>)> {
        if now > latest {
            self.stats.expired += 1;
            return Err((Refusal::Expired, None));
        }
        if !confirmed {
            self.stats.unconfirmed += 1;
            return Err((Refusal::Unconfirmed, None));
        }
        let owner = match ownership() {
            Ownership::Mine if !self.leaving => return Ok(()),
            Ownership::Mine => None,
            Ownership::Theirs(owner, record) => Some((owner, record)),
            Ownership::Nobody => None,
        };
        self.stats.not_owner += 1;
        Err((Refusal::NotOwner, owner))
    }

    /// The reason not to run a call here, apart from the question who owns its key.
    fn refusal(&mut self, now: Instant, incoming: &Incoming<'_>, from_peer: Running) -> Option<Refusal> {
        let header = incoming.header;
        if incoming.body_bytes > self.limits.body_bytes_max
            || header.hop == 0
            || header.hop > HOPS_MAX
            || header.key.0.is_empty()
        {
            self.stats.invalid += 1;
            Some(Refusal::Invalid)
        } else if !self.has_capacity(incoming.body_bytes, from_peer) {
            self.stats.overloaded += 1;
            Some(self.overloaded(now))
        } else {
            None
        }
    }

    /// The refusal of a call that exceeds a limit. Tells the caller when to retry, by how soon calls have ended lately.
    pub fn overloaded(&mut self, now: Instant) -> Refusal {
        Refusal::Overloaded { retry_after_ms: self.pace.retry_after(now).as_millis() as u32 }
    }

    fn has_capacity(&self, bytes: usize, from_peer: Running) -> bool {
        let limits = &self.limits;
        from_peer.has_capacity(bytes, limits.calls_of_peer_max, limits.bytes_of_peer_max)
            && self.running.has_capacity(bytes, limits.calls_max, limits.bytes_max)
    }

    /// The caller no longer waits for this attempt. If it has not begun, it will not.
    pub fn cancel(&mut self, caller: Instance, seq: u64) {
        if let Some(held) = self.caller_entry(caller) {
            held.window.admit(seq, 0);
        }
        self.after_step();
    }

    /// The entry of a caller. `None` if it is new and no further callers can be remembered.
    fn caller_entry(&mut self, caller: Instance) -> Option<&mut Caller> {
        let has_capacity = self.callers.len() < self.limits.callers_max || self.callers.contains_key(&caller);
        has_capacity.then(|| self.callers.entry(caller).or_default())
    }

    /// The handler of a call has ended.
    pub fn complete(&mut self, now: Instant, permit: Permit) {
        self.running.remove(permit.bytes);
        self.pace.on_call_ended(now);
        if let Some(from_peer) = self.by_peer.get_mut(&permit.caller.node) {
            from_peer.remove(permit.bytes);
        }
        if let Some(held) = self.callers.get_mut(&permit.caller) {
            held.running -= 1;
        }
        self.after_step();
    }

    /// The calls of other nodes that are running.
    pub fn running(&self) -> Running {
        self.running
    }

    /// The limits.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Forgets a caller's process that is gone: it has no connection, and will not come back.
    pub fn forget(&mut self, caller: Instance) {
        if self.callers.get(&caller).is_some_and(|held| held.running == 0) {
            self.callers.remove(&caller);
            let from_peer = Instance { life: 0, ..caller }..=Instance { life: u64::MAX, ..caller };
            if self.callers.range(from_peer).next().is_none() {
                self.by_peer.remove(&caller.node);
            }
        }
        self.after_step();
    }

    /// The size of what is remembered of callers.
    pub fn remembered(&self) -> Remembered {
        Remembered { callers: self.callers.len(), runs: self.callers.values().map(|held| held.window.runs()).sum() }
    }

    /// The number of ranges that are remembered of one caller.
    pub fn runs_of(&self, caller: Instance) -> usize {
        self.callers.get(&caller).map_or(0, |held| held.window.runs())
    }

    /// How often each decision was made.
    pub fn stats(&self) -> AdmissionStats {
        self.stats
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use core::time::Duration;

    use swimring_membership::codec::Slice;

    use super::*;
    use crate::wire::Scope;

    const NOW: Instant = Instant::from_millis(1_000);
    const ME: Instance = Instance { node: NodeId::from_u128(1), life: 10 };
    const CALLER: Instance = Instance { node: NodeId::from_u128(2), life: 20 };

    fn header(seq: u64) -> CallHeader<'static> {
        CallHeader {
            seq,
            floor: 0,
            process_id: ME.life,
            deadline: NOW.as_nanos() + 1_000_000,
            error_us: 0,
            hop: 1,
            service: "kv",
            key: Slice(&[1]),
            record: None,
            scope: Scope::Owner,
            context: Slice(&[]),
        }
    }

    fn admission() -> Admission {
        let few = Limits { calls_of_peer_max: 2, calls_max: 3, callers_max: 8, ..Limits::default() };
        Admission::new(ME, Limits { body_bytes_max: 100, bytes_of_peer_max: 150, bytes_max: 200, ..few })
    }

    fn admit(admission: &mut Admission, header: &CallHeader<'_>) -> Verdict {
        let incoming = Incoming { caller: CALLER, header, body_bytes: 0 };
        admission.admit(NOW, incoming, true, || Ownership::Mine)
    }

    fn is_overloaded(verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Refuse(Refusal::Overloaded { .. }, None))
    }

    fn refused(why: Refusal) -> Verdict {
        Verdict::Refuse(why, None)
    }

    #[test]
    fn an_attempt_is_handled_once_even_if_it_was_refused() {
        let mut admission = admission();
        assert!(matches!(admit(&mut admission, &header(1)), Verdict::Run(_)));
        assert_eq!(admit(&mut admission, &header(1)), Verdict::Ignore);
        let late = CallHeader { deadline: 0, ..header(2) };
        assert_eq!(admit(&mut admission, &late), refused(Refusal::Expired));
        assert_eq!(admit(&mut admission, &header(2)), Verdict::Ignore);
    }

    #[test]
    fn a_caller_that_does_not_read_its_answers_is_refused_new_calls() {
        let mut admission = admission();
        assert!(matches!(admit(&mut admission, &header(1)), Verdict::Run(_)));
        assert_eq!(admission.turn_away(NOW, CALLER, &header(1)), None, "it already runs");
        assert!(matches!(admission.turn_away(NOW, CALLER, &header(2)), Some(Refusal::Overloaded { .. })));
        assert_eq!(admit(&mut admission, &header(2)), Verdict::Ignore, "a duplicate does not run later");
    }

    #[test]
    fn a_call_for_another_process_of_the_node_is_ignored() {
        let mut admission = admission();
        assert_eq!(admit(&mut admission, &CallHeader { process_id: 9, ..header(1) }), Verdict::Ignore);
    }

    #[test]
    fn a_process_that_was_stalled_runs_no_call_until_it_is_confirmed() {
        let mut admission = admission();
        let first = header(1);
        let incoming = Incoming { caller: CALLER, header: &first, body_bytes: 0 };
        let verdict = admission.admit(NOW, incoming, false, || Ownership::Mine);
        assert_eq!(verdict, refused(Refusal::Unconfirmed));
    }

    #[test]
    fn no_call_begins_after_its_deadline_plus_the_error_of_the_clocks() {
        let mut admission = admission();
        let at = |seq, error_us| CallHeader { deadline: NOW.as_nanos() - 1_000, error_us, ..header(seq) };
        assert_eq!(admit(&mut admission, &at(1, 0)), refused(Refusal::Expired));
        assert!(matches!(admit(&mut admission, &at(2, 1)), Verdict::Run(_)));
    }

    #[test]
    fn a_node_that_is_not_the_owner_names_the_owner_and_the_record_that_decides() {
        let mut admission = admission();
        let owner = NodeId::from_u128(7);
        let record = Blob(vec![9]);
        let first = header(1);
        let incoming = Incoming { caller: CALLER, header: &first, body_bytes: 0 };
        let verdict = admission.admit(NOW, incoming, true, || Ownership::Theirs(owner, record.clone()));
        assert_eq!(verdict, Verdict::Refuse(Refusal::NotOwner, Some((owner, record))));
        let second = header(2);
        let incoming = Incoming { caller: CALLER, header: &second, body_bytes: 0 };
        assert_eq!(admission.admit(NOW, incoming, true, || Ownership::Nobody), refused(Refusal::NotOwner));
    }

    #[test]
    fn calls_are_limited_for_each_peer_and_for_the_node_until_they_end() {
        let mut admission = admission();
        let Verdict::Run(first) = admit(&mut admission, &header(1)) else { panic!("there is room") };
        let Verdict::Run(second) = admit(&mut admission, &header(2)) else { panic!("there is room") };
        assert!(is_overloaded(&admit(&mut admission, &header(3))));
        admission.complete(NOW, first);
        assert!(matches!(admit(&mut admission, &header(4)), Verdict::Run(_)));
        let fifth = header(5);
        let from = |caller| Incoming { caller, header: &fifth, body_bytes: 0 };
        let next = Instance { life: 21, ..CALLER };
        let other = Instance { node: NodeId::from_u128(3), ..CALLER };
        let verdict = admission.admit(NOW, from(next), true, || Ownership::Mine);
        assert!(is_overloaded(&verdict), "another process of the same peer shares its limit");
        assert!(matches!(admission.admit(NOW, from(other), true, || Ownership::Mine), Verdict::Run(_)));
        admission.complete(NOW, second);
        assert_eq!(admission.running().calls, 2);
    }

    #[test]
    fn the_invariants_hold_after_a_call_has_ended() {
        let mut admission = admission();
        let Verdict::Run(permit) = admit(&mut admission, &header(1)) else { panic!("there is room") };
        admission.complete(NOW, permit);
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "each running call counts for one peer")]
    fn a_call_of_no_peer_breaks_an_invariant() {
        let mut admission = admission();
        admission.running.add(0);
        admit(&mut admission, &header(1));
    }

    #[test]
    fn a_peer_is_forgotten_with_its_last_process() {
        let mut admission = admission();
        let Verdict::Run(running) = admit(&mut admission, &header(1)) else { panic!("there is room") };
        let next = Instance { life: 21, ..CALLER };
        admission.cancel(next, 1);
        admission.forget(CALLER);
        admission.forget(next);
        assert_eq!(admission.remembered().callers, 1);
        assert_eq!(admission.by_peer.len(), 1, "one of its calls runs");
        admission.complete(NOW, running);
        admission.forget(CALLER);
        assert!(admission.callers.is_empty() && admission.by_peer.is_empty());
    }

    #[test]
    fn bytes_are_limited_for_each_peer_and_for_the_node_until_calls_end() {
        let mut admission = admission();
        let sends = |admission: &mut Admission, node, seq| {
            let header = header(seq);
            let caller = Instance { node: NodeId::from_u128(node), life: 20 };
            let incoming = Incoming { caller, header: &header, body_bytes: 80 };
            admission.admit(NOW, incoming, true, || Ownership::Mine)
        };
        let Verdict::Run(first) = sends(&mut admission, 20, 1) else { panic!("there is room") };
        assert!(is_overloaded(&sends(&mut admission, 20, 2)), "the limit of one peer");
        assert!(matches!(sends(&mut admission, 21, 1), Verdict::Run(_)));
        assert!(is_overloaded(&sends(&mut admission, 22, 1)), "the limit of the node");
        admission.complete(NOW, first);
        assert!(matches!(sends(&mut admission, 22, 2), Verdict::Run(_)));
    }

    #[test]
    fn the_rules_are_checked_again_once_the_body_has_arrived() {
        let mut admission = admission();
        let first = header(1);
        let Verdict::Run(_) = admit(&mut admission, &first) else { panic!("there is room") };
        let owner = NodeId::from_u128(7);
        let record = Blob(vec![9]);
        let late = NOW + Duration::from_secs(1);
        assert_eq!(admission.begin(NOW, first.latest(), true, || Ownership::Mine), Ok(()));
        assert_eq!(admission.begin(late, first.latest(), true, || Ownership::Mine), Err((Refusal::Expired, None)));
        assert_eq!(admission.begin(NOW, first.latest(), false, || Ownership::Mine), Err((Refusal::Unconfirmed, None)));
        let theirs = || Ownership::Theirs(owner, record.clone());
        let moved = Err((Refusal::NotOwner, Some((owner, record.clone()))));
        assert_eq!(admission.begin(NOW, first.latest(), true, theirs), moved);
    }

    #[test]
    fn a_call_that_was_cancelled_before_it_arrived_does_not_run() {
        let mut admission = admission();
        admission.cancel(CALLER, 1);
        assert_eq!(admit(&mut admission, &header(1)), Verdict::Ignore);
    }

    #[test]
    fn a_call_that_violates_a_limit_is_refused() {
        let mut admission = admission();
        for (seq, bad) in
            [CallHeader { hop: 3, ..header(1) }, CallHeader { key: Slice(&[]), ..header(2) }].iter().enumerate()
        {
            assert_eq!(admit(&mut admission, bad), refused(Refusal::Invalid), "{seq}");
        }
        let big = header(3);
        let incoming = Incoming { caller: CALLER, header: &big, body_bytes: 101 };
        assert_eq!(admission.admit(NOW, incoming, true, || Ownership::Mine), refused(Refusal::Invalid));
    }

    #[test]
    fn a_leaving_node_begins_no_calls_even_if_it_owns_the_key() {
        let mut admission = admission();
        let begins = |admission: &mut Admission| admission.begin(NOW, NOW, true, || Ownership::Mine).is_ok();
        assert!(begins(&mut admission));
        admission.leave();
        assert!(!begins(&mut admission));
    }
}
