//! Everything between this process and one other: the attempts in flight, which of them were handed to the transport, and
//! what the other's clock shows.
//!
//! Only this module knows whether an attempt was handed to the transport, so only it creates the proof that one was not
//! ([`NeverSent`]). It knows no streams: the driver writes what [`Link::take`], [`Link::take_large`] and
//! [`Link::take_duplex`] return.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_forwarder::wire::{Frame, InDoubt, Prefix};
use swimring_forwarder::{NeverSent, Unsent};
use swimring_membership::codec::Malformed;
use swimring_membership::{Instance, Instant};

pub use self::attempts::{Arrival, CutOff, Opening, Outbound, Payload};
pub use self::connection::REMINDED_AFTER;
use self::connection::{Connection, SILENT_AFTER};
use self::queues::{Queued, Queues, StreamKind};
pub use self::upkeep::UPKEEP_EVERY;
use super::backlog::{Backlog, Large, SOFT_LIMIT_BYTES};
use super::breaker::ASKED_AFTER;
use super::peers::ConnId;
use super::timebase::Timebase;
use crate::waits::Waits;

mod attempts;
mod connection;
mod dequeue;
mod invariants;
mod queues;
mod upkeep;

/// After this much silence on a connection, the other end is asked for its clock before it gets a call that must not run
/// twice: it may be gone, or its notice that it has closed the connection may be lost. Calls once a second never wait for that.
const TRUSTED_SILENCE: Duration = Duration::from_millis(1_500);
/// The same for the request of an exchange that must not run twice. If it were sent to a process that has just crashed, its
/// outcome would be unknown. A longer time fails more requests in a crash, and a shorter one costs more round trips.
const TRUSTED_SILENCE_OF_EXCHANGES: Duration = Duration::from_millis(5);
/// While calls are sent, the clocks are compared this often. Even if their speeds differ by a tenth, they drift only
/// 0.1 s apart meanwhile.
const CLOCK_COMPARED_EVERY: Duration = Duration::from_secs(1);
/// After this time a call waits for the next comparison. By then ordinary clocks may have drifted 0.2 s apart.
const CLOCK_TRUSTED_FOR: Duration = Duration::from_secs(200);

/// Limits of the calls to one process.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct LinkLimits {
    /// Most attempts that are queued or wait for an answer.
    pub calls_max: usize,
    /// Most bytes of the bodies that are queued.
    pub bytes_max: usize,
}

impl Default for LinkLimits {
    fn default() -> Self {
        Self { calls_max: 4_096, bytes_max: 128 * 1_024 * 1_024 }
    }
}

/// An attempt that was handed to the transport.
#[derive(Debug)]
struct Pending<T> {
    on: ConnId,
    sent: Instant,
    deadline: Instant,
    duplex: bool,
    token: T,
}

/// Everything between this process and one other.
#[derive(Debug)]
pub struct Link<T, B> {
    to: Instance,
    limits: LinkLimits,
    /// The connections that take new frames. Calls go on the first.
    conns: Vec<Connection<B>>,
    /// The connection that both ends keep, if there are several.
    kept: Option<ConnId>,
    /// The connections that were open when the other process said goodbye.
    leaving: Vec<ConnId>,
    /// Since when calls have waited for a connection.
    unconnected_since: Option<Instant>,
    timebase: Option<Timebase>,
    /// From then on, the next call takes a request for the clock along.
    compare_at: Instant,
    /// When the clocks were last compared.
    compared: Instant,
    /// See [`Link::take_answered`].
    has_answered: bool,
    next_seq: u64,
    /// Whether a call or an answer goes next, if large frames of both kinds wait. Alternates.
    calls_first: bool,
    queued: Queues<T, B>,
    pending: BTreeMap<u64, Pending<T>>,
    /// The earliest time at which a deadline passes or a connection has to be checked.
    earliest: Option<Instant>,
    /// Steps since the invariants were last checked.
    unchecked_steps: usize,
    waits: Waits,
}

impl<T, B: AsRef<[u8]> + Clone> Link<T, B> {
    /// Creates a link without a connection.
    ///
    /// Attempts are numbered from the current time in microseconds. So a link that was forgotten and is created again
    /// does not reuse a number, because no link sends an attempt every microsecond.
    pub fn new(now: Instant, to: Instance, limits: LinkLimits) -> Self {
        Self {
            to,
            limits,
            conns: Vec::new(),
            kept: None,
            leaving: Vec::new(),
            unconnected_since: None,
            timebase: None,
            compare_at: now,
            compared: now,
            has_answered: false,
            next_seq: now.as_nanos() / 1_000 + 1,
            calls_first: false,
            queued: Queues::default(),
            pending: BTreeMap::new(),
            earliest: None,
            unchecked_steps: 0,
            waits: Waits::default(),
        }
    }

    #[doc(hidden)]
    pub fn waits(&mut self) -> &mut Waits {
        &mut self.waits
    }

    /// The other process.
    pub fn to(&self) -> Instance {
        self.to
    }

    /// A connection is open. Its hello was sent at `asked`, and the answer with the other's `clock` arrived `now`. The
    /// accepting end has only the `clock` of the hello, so it asks for the clock again to measure the offset.
    pub fn connected(&mut self, now: Instant, id: ConnId, asked: Option<Instant>, clock: Instant) {
        let mut conn = Connection::new(now, id);
        if asked.is_none() {
            conn.ask_clock(now);
        }
        self.conns.push(conn);
        if let Some(asked) = asked {
            self.update_timebase(now, Timebase::measured(asked, clock, now));
        }
        self.choose_preferred();
    }

    /// Notes that something has arrived `on` a connection, even if only a part of a frame.
    pub fn hear(&mut self, now: Instant, on: ConnId) {
        let was_silent = self.connection_mut(on).is_some_and(|conn| conn.hear(now));
        if was_silent {
            self.choose_preferred();
        }
    }

    /// Whether the other process is known to have had a connection open at `time`, and so not to have given up the calls that it
    /// sent on it. If not, asks that process. Its answer settles the question.
    pub fn verify_open_at(&mut self, now: Instant, conn: ConnId, time: Instant) -> bool {
        self.connection_mut(conn).is_some_and(|conn| conn.verify_open_at(now, time))
    }

    fn connection_mut(&mut self, id: ConnId) -> Option<&mut Connection<B>> {
        self.conns.iter_mut().find(|conn| conn.id == id)
    }

    /// Moves the connection for calls to the front: one that answers, preferably the one that both ends keep, otherwise
    /// the newest. Returns whether it has changed.
    fn choose_preferred(&mut self) -> bool {
        let rank = |conn: &Connection<B>| (!conn.is_silent(), Some(conn.id) == self.kept, conn.id);
        let best = (0..self.conns.len()).max_by_key(|index| rank(&self.conns[*index])).unwrap_or(0);
        if best > 0 {
            self.conns.swap(0, best);
        }
        best > 0
    }

    /// The other's clock, for a call that is to be sent now. `None` if the call has to wait, because the other process
    /// has to answer first or its clock is not known well enough. Asks for the clock then, and whenever that is due.
    fn clock_for(&mut self, now: Instant, idempotent: bool) -> Option<Timebase> {
        let conn = self.conns.first_mut().filter(|conn| conn.takes_calls())?;
        let may_be_lost = !idempotent && (conn.is_quiet(now, TRUSTED_SILENCE) || conn.is_answer_late(now));
        if may_be_lost || self.timebase.is_none() || now.since(self.compared) > CLOCK_TRUSTED_FOR {
            self.ask_before_calls(now);
            return None;
        }
        if now >= self.compare_at {
            self.compare_at = now + CLOCK_COMPARED_EVERY;
            conn.ask_clock(now);
        }
        self.timebase
    }

    /// Asks for the other's clock, and sends no call until the answer is there.
    fn ask_before_calls(&mut self, now: Instant) {
        if let Some(conn) = self.conns.first_mut() {
            conn.ask_before_calls(now);
            self.earliest = self.earliest.into_iter().chain(conn.due(true)).min();
        }
    }

    fn update_timebase(&mut self, now: Instant, new: Timebase) {
        self.compared = now;
        self.compare_at = now + CLOCK_COMPARED_EVERY;
        self.has_answered = true;
        let best = self.timebase.filter(|held| held.is_better_than(&new, now)).unwrap_or(new);
        self.timebase = Some(best);
        for conn in &mut self.conns {
            conn.round_trip = best.round_trip();
        }
    }

    /// Whether there is a connection that takes new frames.
    pub fn is_connected(&self) -> bool {
        !self.conns.is_empty()
    }

    /// Sets the connection that [`Peers`](super::peers::Peers) keeps, if there are several. Calls use only this one, as
    /// long as it answers.
    pub fn prefer(&mut self, conn: Option<ConnId>) {
        self.kept = conn;
        self.choose_preferred();
    }

    /// The connection that calls use.
    pub fn preferred(&self) -> Option<ConnId> {
        self.conns.first().map(|conn| conn.id)
    }

    /// Whether the other process has to show that it is alive before it gets the request of an exchange.
    #[doc(hidden)]
    pub fn must_ask_first(&self, now: Instant, may_run_twice: bool) -> bool {
        let trusted = if may_run_twice { TRUSTED_SILENCE } else { TRUSTED_SILENCE_OF_EXCHANGES };
        self.conns.first().is_none_or(|conn| conn.is_quiet(now, trusted))
    }

    /// Whether something waits for [`take`](Self::take).
    pub fn has_work(&self) -> bool {
        self.has_frames() || self.has_calls(StreamKind::Lane)
    }

    /// Whether frames that expect no answer, mostly answers themselves, wait for [`take`](Self::take).
    pub fn has_frames(&self) -> bool {
        self.conns.first().is_some_and(|conn| conn.backlog.has_pieces())
    }

    /// Whether something waits for [`take_large`](Self::take_large).
    pub fn has_large_work(&self) -> bool {
        self.conns.first().is_some_and(|conn| conn.backlog.has_large()) || self.has_calls(StreamKind::Large)
    }

    /// When the driver must call [`expire`](Self::expire) next, to end late attempts and to check a silent process.
    pub fn next_check(&self, now: Instant) -> Option<Instant> {
        let pause = if self.queued_count() > 0 { REMINDED_AFTER } else { ASKED_AFTER };
        let soon = (self.in_flight_count() > 0).then(|| now + pause);
        self.earliest().into_iter().chain(soon).min()
    }

    /// Whether anything waits to be written on any connection.
    pub fn has_unsent(&self) -> bool {
        let has_any = || self.has_work() || self.has_large_work() || self.has_duplex_work();
        self.is_connected() && (has_any() || self.connection_with_replies().is_some())
    }

    /// Whether something waits for [`take_duplex`](Self::take_duplex).
    pub fn has_duplex_work(&self) -> bool {
        self.has_calls(StreamKind::Duplex)
    }

    fn has_calls(&self, kind: StreamKind) -> bool {
        self.queued.front(kind).is_some() && self.conns.first().is_some_and(Connection::takes_calls)
    }

    /// Whether the other process does not answer. It then gets no calls until it does.
    pub fn is_broken(&self) -> bool {
        self.conns.first().is_some_and(Connection::is_silent)
    }

    /// Whether the other process may be unreachable: its answer is overdue, or calls have waited for a connection for a
    /// while.
    pub fn lacks_contact(&self, now: Instant) -> bool {
        let waits_for_dial = || self.unconnected_since.is_some_and(|since| now.since(since) >= ASKED_AFTER);
        self.conns.first().map_or_else(waits_for_dial, |conn| conn.is_overdue(now))
    }

    /// Whether calls wait for a process that ignores even requests for its clock, or a dial. Membership should probe it.
    pub fn is_stalled(&self, now: Instant) -> bool {
        let waits_for_dial = || self.unconnected_since.is_some_and(|since| now.since(since) >= REMINDED_AFTER);
        self.conns.first().map_or_else(waits_for_dial, Connection::ignores_reminders)
    }

    /// A connection on which a call has waited a while for its answer.
    #[doc(hidden)]
    pub fn connection_with_late_call(&self, now: Instant) -> Option<ConnId> {
        let oldest = self.pending.values().find(|pending| !pending.duplex)?;
        (now.since(oldest.sent) >= 2 * ASKED_AFTER).then_some(oldest.on)
    }

    /// Whether the other process reads its answers too slowly. Its calls are then refused.
    pub fn is_over_soft_limit(&self) -> bool {
        self.waiting_bytes() > SOFT_LIMIT_BYTES
    }

    /// Whether the other process does not even read refusals. Its calls are then ignored.
    pub fn is_over_hard_limit(&self) -> bool {
        self.waiting_bytes() > SOFT_LIMIT_BYTES * 2
    }

    fn waiting_bytes(&self) -> usize {
        self.conns.iter().map(|conn| conn.backlog.bytes()).sum()
    }

    /// The number of attempts that are queued or wait for an answer.
    pub fn in_flight_count(&self) -> usize {
        self.queued_count() + self.pending_count()
    }

    /// The number of attempts that were handed over and wait for an answer.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// The number of attempts that wait to be handed over.
    pub fn queued_count(&self) -> usize {
        self.queued.len()
    }

    /// Whether this attempt was handed over and waits for its answer.
    pub fn is_pending(&self, seq: u64) -> bool {
        self.pending.contains_key(&seq)
    }

    /// The token of an attempt that waits for its answer.
    pub fn pending(&self, seq: u64) -> Option<&T> {
        self.pending.get(&seq).map(|pending| &pending.token)
    }

    /// Queues an attempt and returns its number.
    ///
    /// # Errors
    /// The token, and the proof that the attempt was not sent, if too many attempts are in flight.
    pub fn enqueue(&mut self, call: Outbound<B>, token: T) -> Result<u64, (T, NeverSent)> {
        let bytes = call.payload.body.as_ref().len();
        if self.in_flight_count() >= self.limits.calls_max || self.queued.bytes() + bytes > self.limits.bytes_max {
            return Err((token, NeverSent::testify(Unsent::Full)));
        }
        let seq = self.next_seq;
        self.next_seq += 1;
        self.earliest = Some(self.earliest.map_or(call.deadline, |earliest| earliest.min(call.deadline)));
        self.queued.push(Queued { seq, token, call });
        self.after_step();
        Ok(seq)
    }

    /// Ends an attempt whose caller no longer waits: removes it from the queue, or cancels it at the other end.
    pub fn abandon(&mut self, seq: u64) {
        self.queued.remove(seq);
        if self.pending.remove(&seq).is_some() {
            self.cancel(seq);
        }
        self.after_step();
    }

    /// When to call [`expire`](Self::expire) next. Handing over an attempt can bring this forward, so while any attempt
    /// is open, ask [`next_check`](Self::next_check) instead.
    pub fn earliest(&self) -> Option<Instant> {
        self.earliest
    }

    /// Ends the attempts whose deadline has passed: removes those that are queued, and cancels the others at the other
    /// end. Also asks a silent process for its clock, if that is due. Returns a connection that has been silent for too
    /// long, which the driver then closes.
    pub fn expire(&mut self, now: Instant) -> (CutOff<T>, Option<ConnId>) {
        let mut over = CutOff { lost: Vec::new(), unsent: Vec::new() };
        let is_dialled = self.conns.is_empty() && self.queued.len() > 0;
        self.unconnected_since = is_dialled.then(|| self.unconnected_since.unwrap_or(now));
        // An idle link continues, to forget the deadlines of attempts that have ended. Each of them would cause a check.
        if self.earliest.is_none_or(|earliest| earliest > now && self.in_flight_count() > 0) {
            return (over, None);
        }
        let why = if self.is_broken() { Unsent::Silent } else { Unsent::Late };
        over.unsent.extend(self.queued.take_expired(now).into_iter().map(|token| (token, NeverSent::testify(why))));
        let late = self.pending.iter().filter(|(_, pending)| pending.deadline <= now).map(|(seq, _)| *seq);
        for seq in late.collect::<Vec<_>>() {
            over.lost.extend(self.pending.remove(&seq).map(|pending| pending.token));
            self.cancel(seq);
        }
        let (silent, due) = self.check(now);
        self.earliest =
            self.queued.deadlines().chain(self.pending.values().map(|pending| pending.deadline)).chain(due).min();
        self.after_step();
        (over, silent)
    }

    /// Checks whether each connection answers. Returns one that has been silent for too long, and when to check again.
    fn check(&mut self, now: Instant) -> (Option<ConnId>, Option<Instant>) {
        let mut silent = None;
        let mut due = None;
        for (index, conn) in self.conns.iter_mut().enumerate() {
            // The queued calls are meant for the first connection.
            let queued = index == 0 && self.queued.len() > 0;
            let pending = self.pending.values().any(|pending| pending.on == conn.id);
            if conn.check(now, pending, queued) {
                silent = Some(conn.id);
            }
            due = due.into_iter().chain(conn.due(pending || queued)).min();
        }
        if self.is_broken() && self.choose_preferred() {
            // That connection may have been silent for long, too.
            self.ask_before_calls(now);
        }
        (silent, due)
    }

    /// Tells the other end that the caller no longer waits for this attempt.
    fn cancel(&mut self, seq: u64) {
        if let Some(conn) = self.conns.first_mut() {
            conn.backlog.push_urgent(&Frame::Cancel { seq });
        }
    }

    /// Queues a frame that has no body and expects no answer.
    pub fn send(&mut self, frame: &Frame<'_>) {
        if let Some(conn) = self.conns.first_mut() {
            conn.backlog.push_short(frame, &[]);
        }
    }

    /// The connection for a reply to something that came `on` a connection: the same one, or the first if that has ended.
    ///
    /// If a connection ends, the other end gives up only the attempts that it sent on that connection. So no answer may
    /// depend on another one.
    fn reply_connection(&mut self, on: ConnId) -> Option<&mut Connection<B>> {
        let index = self.conns.iter().position(|conn| conn.id == on).unwrap_or_default();
        self.conns.get_mut(index)
    }

    /// Queues a reply without a body to something that came `on` a connection.
    pub fn reply(&mut self, on: ConnId, frame: &Frame<'_>) {
        if let Some(back) = self.reply_connection(on) {
            back.replies().push_short(frame, &[]);
        }
    }

    /// Queues the answer to an attempt that came `on` a connection.
    pub fn answer(&mut self, on: ConnId, frame: &Frame<'_>, body: B) {
        if let Some(back) = self.reply_connection(on) {
            back.replies().push(frame, body);
        }
    }

    /// Queues replies that are already encoded, one after another, each with a body that fits a lane. Leaves `frames`
    /// empty.
    pub fn reply_encoded(&mut self, on: ConnId, frames: &mut Vec<u8>) {
        if !frames.is_empty()
            && let Some(back) = self.reply_connection(on)
        {
            back.replies().push_encoded(frames);
        }
        frames.clear();
    }

    /// Whether replies wait for the lanes of this connection, and it is not the preferred one.
    pub fn has_replies_on(&self, conn: ConnId) -> bool {
        self.conns.iter().skip(1).any(|held| held.id == conn && held.backlog.has_pieces())
    }

    /// A connection on which replies wait, other than the preferred one.
    pub fn connection_with_replies(&self) -> Option<ConnId> {
        self.conns.iter().skip(1).find(|conn| !conn.backlog.is_empty()).map(|conn| conn.id)
    }

    /// Handles a whole frame that came `on` a connection.
    ///
    /// # Errors
    /// If the bytes are not a frame. The other process is at fault.
    pub fn handle_frame<'a>(
        &mut self,
        now: Instant,
        on: ConnId,
        bytes: &'a [u8],
    ) -> Result<Arrival<'a, T, &'a [u8]>, Malformed> {
        // The same as `Frame::decode`, but copies the header less often.
        let (prefix, header, body) = Prefix::split(bytes)?;
        match prefix.frame(header)? {
            Some(frame) => Ok(self.handle(now, on, frame, body)),
            None => Ok(Arrival::Nothing),
        }
    }

    /// Ends an attempt whose effect the other process does not know. Returns its token, unless it has ended already.
    pub fn handle_doubt(&mut self, now: Instant, on: ConnId, doubt: InDoubt) -> Option<T> {
        self.hear(now, on);
        self.has_answered = true;
        let pending = self.pending.remove(&doubt.seq);
        self.after_step();
        pending.map(|pending| pending.token)
    }

    /// Handles a frame that came `on` a connection, and its body.
    #[inline]
    pub fn handle<'a, P>(&mut self, now: Instant, on: ConnId, frame: Frame<'a>, body: P) -> Arrival<'a, T, P> {
        self.hear(now, on);
        let arrival = self.on_frame(now, on, frame, body);
        self.after_step();
        arrival
    }

    #[inline]
    fn on_frame<'a, P>(&mut self, now: Instant, on: ConnId, frame: Frame<'a>, body: P) -> Arrival<'a, T, P> {
        let mut end = |seq: u64| {
            self.has_answered = true;
            self.pending.remove(&seq).map(|pending| pending.token)
        };
        match frame {
            Frame::Call(header) => Arrival::Call(header, body),
            Frame::Ok { seq, fence } => end(seq).map_or(Arrival::Nothing, |token| Arrival::Ran(token, Ok(body), fence)),
            Frame::Executed { seq, fence } => {
                end(seq).map_or(Arrival::Nothing, |token| Arrival::Ran(token, Err(body), fence))
            }
            Frame::Refused { seq, why, owner, record } => {
                end(seq).map_or(Arrival::Nothing, |token| Arrival::Refused(token, why, owner, record))
            }
            Frame::Cancel { seq } => Arrival::Cancel(seq),
            Frame::Begun { seq } if self.pending.get(&seq).is_some_and(|held| held.duplex) => Arrival::Begun(seq),
            // Pieces come on a stream of their own, not here.
            Frame::Begun { .. } | Frame::Piece => Arrival::Nothing,
            // A process that does not read its answers is not told the clock either.
            Frame::Clock { .. } if self.is_over_soft_limit() => Arrival::Nothing,
            Frame::Clock { sent } => {
                let answer = Frame::ClockIs { sent, clock: now.as_nanos() };
                // This answer may get lost; the other process then asks again.
                if let Some(back) = self.reply_connection(on) {
                    back.backlog.push_urgent(&answer);
                }
                Arrival::Nothing
            }
            Frame::ClockIs { sent, clock } => {
                let sent = Instant::from_nanos(sent);
                let clock = Instant::from_nanos(clock);
                if sent <= now {
                    self.update_timebase(now, Timebase::measured(sent, clock, now));
                    self.waits.note_clock_answer(sent, now);
                    if let Some(conn) = self.connection_mut(on) {
                        conn.note_answer(sent);
                    }
                }
                Arrival::Nothing
            }
            Frame::Goodbye => {
                // The whole process is leaving, whichever connection said so.
                self.leaving.extend(self.conns.drain(..).map(|conn| conn.id));
                Arrival::Goodbye(self.give_back(Unsent::Leaving))
            }
        }
    }

    /// A connection has ended. The attempts that were handed over on it are lost. The queued ones are returned as unsent
    /// if no other connection is left.
    pub fn closed(&mut self, now: Instant, conn: ConnId, why: Unsent) -> CutOff<T> {
        let lost: Vec<u64> = self.pending.iter().filter(|(_, held)| held.on == conn).map(|(seq, _)| *seq).collect();
        let lost = lost.into_iter().filter_map(|seq| self.pending.remove(&seq)).map(|held| held.token).collect();
        self.leaving.retain(|held| *held != conn);
        let unsent = self.remove_connection(now, conn, why);
        self.after_step();
        CutOff { lost, unsent }
    }

    /// The connections on which nothing more will arrive: the other process has said goodbye, and has answered everything
    /// on them. The driver closes them, which tells the other process that its answers have arrived.
    pub fn over(&self) -> impl Iterator<Item = ConnId> {
        let has_pending = |conn: &ConnId| self.pending.values().any(|pending| pending.on == *conn);
        self.leaving.iter().copied().filter(move |conn| !has_pending(conn))
    }

    /// Removes a connection. Returns the queued attempts as unsent if it was the last one.
    fn remove_connection(&mut self, now: Instant, id: ConnId, why: Unsent) -> Vec<(T, NeverSent)> {
        let Some(index) = self.conns.iter().position(|conn| conn.id == id) else { return Vec::new() };
        let ended = self.conns.remove(index);
        self.choose_preferred();
        let Some(first) = self.conns.first_mut() else { return self.give_back(why) };
        let awaits_answer = ended.awaits_answer() && first.is_quiet(now, TRUSTED_SILENCE);
        // The other end may not know yet that the connection has ended, and still wait for these replies.
        first.backlog.append(ended.backlog);
        if self.timebase.is_none() || awaits_answer {
            // The request for the clock, or its answer, was lost with the connection.
            self.ask_before_calls(now);
        }
        Vec::new()
    }

    /// Returns all queued attempts as unsent, because there will be no connection.
    pub fn give_back(&mut self, why: Unsent) -> Vec<(T, NeverSent)> {
        self.queued.drain().map(|token| (token, NeverSent::testify(why))).collect()
    }
}

#[cfg(test)]
mod tests;
