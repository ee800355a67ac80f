//! The connection of one client: reads its commands, and writes the answers in order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::FutureExt;
use futures_util::future::select;
use swimring_values::store::pool::SHORT_INPUT_BYTES;
use swimring_values::store::turns::NoMemory;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::backlog::{self, Sent};
use super::buffers::{self, Received, Share};
use super::calling::final_reply;
use super::list::Stage;
use super::output::Output;
use super::pacing::{self, SHORT_WEIGHT_MAX};
use super::session::{Event, Session};
use super::stream::{Socket, Stream, WRITE_TIMEOUT};
use crate::commands::parser::{CommandLimits, Malformed, Parser};
use crate::commands::refusal::Answer;
use crate::commands::reply::Reply;
use crate::commands::split::Command;

/// The limits of a command. Its keys and values have to fit into one call.
pub(super) const LIMITS: CommandLimits = CommandLimits { arguments_max: 1 << 20, bytes_max: 15 << 20 };
/// The limits before the client has sent the password.
const LIMITS_BEFORE_LOGIN: CommandLimits = CommandLimits { arguments_max: 10, bytes_max: 16 << 10 };
/// Soft limits for the commands that run together. Further ones wait until their answers were sent, so other clients get their
/// turns. The weight is below that of a long command.
const TOGETHER_WEIGHT_MAX: usize = SHORT_WEIGHT_MAX / 4 * 3;
const TOGETHER_BYTES_MAX: usize = 512 << 10;
/// How long a client may take to close its end as well.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a client may take for the rest of a command that is too long, and how long it may pause. Most clients read no answer before
/// they have sent everything.
const REST_TIMEOUT: Duration = Duration::from_secs(30);
const REST_PAUSE: Duration = Duration::from_secs(1);
/// How much input the node reads while a command blocks. A client that has sent more is checked at intervals.
const BLOCKED_INPUT_BYTES_MAX: usize = 64 << 10;
const BLOCKED_CHECK_EVERY: Duration = Duration::from_secs(1);
/// The buffers of an idle client.
const BUFFER_BYTES: usize = 4 << 10;
/// How much more is read at once from a client whose commands have filled its buffer.
const PIPELINE_READ_BYTES: usize = 64 << 10;
/// About how much memory a command takes for each of its arguments while it runs.
const ARGUMENT_BYTES: usize = 192;

struct Connection<'a, S> {
    stream: S,
    session: &'a mut Session,
    parser: Parser,
    input: BytesMut,
    /// The most bytes that `input` has had in its present buffer.
    input_peak: usize,
    /// The commands that were parsed, and have not run.
    commands: VecDeque<Command>,
    /// Why the input after `commands` cannot be parsed.
    malformed: Option<Malformed>,
    output: Output,
    share: Share,
    /// Stays set after `RESET`, whose answer may follow long ones.
    has_logged_in: bool,
    /// Input and events take turns in going first. A client that keeps sending must still get its pub/sub messages, and the reverse.
    prefers_input: bool,
}

/// Serves a client until it disconnects, or the node closes the connection.
pub(super) async fn serve(stream: impl Stream, session: &mut Session) {
    let mut connection = Connection {
        stream,
        share: session.share_buffers(),
        session,
        parser: Parser::default(),
        input: BytesMut::new(),
        input_peak: 0,
        commands: VecDeque::new(),
        malformed: None,
        output: Output::default(),
        has_logged_in: false,
        prefers_input: false,
    };
    connection.answer_all().await;
    connection.stream.close();
}

impl<S: Stream> Connection<'_, S> {
    async fn answer_all(&mut self) {
        loop {
            let is_new = !self.has_commands();
            let long_bytes = if is_new { self.take_commands() } else { 0 };
            if long_bytes > 0
                && let Err(why) = Box::pin(self.share.reserve_to_run(self.session.store(), long_bytes)).await
            {
                return Box::pin(self.refuse_command(why)).await;
            }
            let has_run = self.run_commands(is_new).await;
            if !self.has_commands() {
                self.share.end_run();
            }
            let seen_bytes = self.input.len();
            // The commands before malformed input still run.
            let malformed = if self.has_commands() { None } else { self.malformed };
            if let Some(malformed) = malformed {
                self.output.push(Reply::error(malformed), false);
            }
            if self.session.has_failed_write() && !self.expects_more() {
                self.session.forget_failed_write();
            }
            let stage = self.session.stage();
            if self.is_sent_away(stage, has_run) || self.session.is_over() || malformed.is_some() {
                let is_too_long = matches!(malformed, Some(Malformed::Length | Malformed::Count));
                return Box::pin(self.finish(is_too_long && self.session.is_authenticated())).await;
            }
            match self.send().await {
                Sent::All => {}
                Sent::Overflowed => {
                    self.output.push(Reply::error(backlog::OVERFLOWED), false);
                    return Box::pin(self.finish(true)).await;
                }
                Sent::NoRoom | Sent::Failed => return,
            }
            if has_run {
                self.release_commands();
            }
            let has_unseen_input = self.input.len() > seen_bytes || has_run && !self.input.is_empty();
            let has_more = self.has_commands() || has_unseen_input;
            match if has_more { Received::More } else { self.wait_for_input(stage).await } {
                Received::More => {}
                Received::NoRoom => return Box::pin(self.refuse_command(NoMemory::Busy)).await,
                Received::End => return,
            }
        }
    }

    fn has_commands(&self) -> bool {
        !self.commands.is_empty() || self.session.has_commands()
    }

    /// A blocked client keeps no permit, because it would hold up others for as long as it waits.
    fn release_commands(&self) {
        if self.session.is_blocked() {
            self.share.keep_only(0);
        } else if !self.has_commands() {
            self.share.keep_only(self.taken_bytes() + self.input.len());
        }
    }

    /// Of the commands that have left the input, and cannot run yet.
    fn taken_bytes(&self) -> usize {
        self.parser.parsed_bytes() + self.session.queued_bytes()
    }

    /// Runs a blocking command. Reads meanwhile, because only that shows when the client goes.
    async fn run_blocked(&mut self) {
        let client = self.session.listing();
        let is_resp3 = self.session.is_resp3();
        let mut blocked = pin!(self.session.run_blocked());
        let reply = tokio::select! {
            biased;
            () = read_until_closed(&mut self.stream, &mut self.input) => {
                client.note_closed();
                blocked.await
            }
            () = client.killed() => {
                // A pop may take long to learn what it has to put back.
                shut_down(&mut self.stream).await;
                blocked.await;
                None
            }
            reply = &mut blocked => reply,
        };
        if let Some(reply) = reply {
            self.output.push(reply, is_resp3);
        }
    }

    /// Runs the next commands that have arrived, and appends their answers to the output. Returns whether there were any.
    async fn run_commands(&mut self, is_new: bool) -> bool {
        if self.session.is_blocked() {
            Box::pin(self.run_blocked()).await;
            return true;
        }
        self.has_logged_in |= self.session.is_authenticated();
        let has_commands = self.has_commands();
        if is_new
            && self.commands.len() == 1
            && let Some(reply) = self.session.run_single(&self.commands[0]).await
        {
            write_replies(self.session, [reply], &mut self.output);
            self.commands.clear();
        } else if has_commands {
            // On the heap, so that the memory that a client needs for single commands is small, and stays in the CPU's cache.
            Box::pin(answer(self.session, self.stream.socket(), &mut self.commands, &mut self.output)).await;
        } else if self.parser.is_within_command() {
            // Reading a long command must not keep other clients waiting.
            yield_now().await;
        }
        has_commands
    }

    /// Takes the commands that have arrived completely, as many as run together. Only those share a wait for the disks.
    /// Returns the bytes of the long ones, and of a long transaction that is about to run.
    fn take_commands(&mut self) -> usize {
        self.input_peak = self.input_peak.max(self.input.len());
        let mut long_bytes = 0;
        let mut weight = 0;
        let mut bytes = 0;
        // Otherwise the last read has got all that had arrived.
        let mut may_have_more = self.input.len() >= BUFFER_BYTES / 2;
        while weight < TOGETHER_WEIGHT_MAX && bytes <= TOGETHER_BYTES_MAX {
            let limits = if self.session.is_authenticated() { LIMITS } else { LIMITS_BEFORE_LOGIN };
            match self.parser.next(&mut self.input, limits) {
                Ok(Some(command)) => {
                    weight += pacing::weight([&command]);
                    let own_bytes = command.iter().map(|argument| argument.len()).sum::<usize>();
                    bytes += own_bytes;
                    let is_exec = command[0].eq_ignore_ascii_case(b"EXEC");
                    let running_bytes = if is_exec { self.session.queued_bytes() } else { own_bytes };
                    if running_bytes > SHORT_INPUT_BYTES {
                        long_bytes += running_bytes;
                    }
                    self.commands.push_back(command);
                    // The next command may have other limits.
                    if !self.session.is_authenticated() {
                        break;
                    }
                }
                Ok(None) if may_have_more && !self.commands.is_empty() => {
                    may_have_more = self.read_more(bytes + weight * ARGUMENT_BYTES);
                }
                Ok(None) => break,
                Err(malformed) => {
                    self.malformed = Some(malformed);
                    break;
                }
            }
        }
        long_bytes
    }

    /// Reads what has arrived, if the memory budget has room for it besides `taken_bytes`. Returns whether there was something.
    fn read_more(&mut self, taken_bytes: usize) -> bool {
        let is_long = self.parser.announced_bytes() > PIPELINE_READ_BYTES;
        if is_long || !self.share.commands.try_reserve(taken_bytes + 2 * PIPELINE_READ_BYTES) {
            return false;
        }
        let before = self.input.len();
        self.input.reserve(PIPELINE_READ_BYTES);
        self.input_peak = self.input_peak.max(self.input.capacity());
        self.stream.read_arrived(&mut self.input);
        self.input.len() > before
    }

    /// Whether the connection ends after the output, because the node stops.
    fn is_sent_away(&mut self, stage: Stage, has_run: bool) -> bool {
        match stage {
            Stage::Serves => false,
            Stage::ClosesAll => true,
            // A client that was told goes by itself.
            _ if self.session.expects_notice() => {
                if let Some(notice) = self.session.take_notice() {
                    self.output.push(notice, true);
                }
                false
            }
            Stage::Announces => false,
            Stage::ClosesAfterAnswers => has_run && !self.expects_more(),
        }
    }

    /// Whether the client has sent more than was answered, or is in the middle of a transaction.
    fn expects_more(&mut self) -> bool {
        let has_input = self.parser.is_within_command() || !self.input.is_empty() || self.has_commands();
        if has_input || self.session.is_in_transaction() {
            return true;
        }
        // Only now, because no limit applies to this read.
        self.input.reserve(BUFFER_BYTES);
        self.stream.read_arrived(&mut self.input);
        !self.input.is_empty()
    }

    /// Sends the output, and clears it.
    async fn send(&mut self) -> Sent {
        let sent = if !self.output.has_remaining() || self.stream.send_now(&mut self.output) {
            Sent::All
        } else if self.has_logged_in {
            tokio::select! {
                biased;
                sent = Box::pin(self.share.send(&mut self.stream, &mut self.output, self.session.replies(), &mut self.input)) => sent,
                () = self.session.killed_or_too_slow() => Sent::Failed,
            }
        } else {
            // Answers before the login are short. A client that does not read them gets no backlog.
            Sent::Failed
        };
        if matches!(sent, Sent::Overflowed | Sent::NoRoom) {
            self.session.warn_of_backlog();
        }
        self.output.clear();
        self.session.replies().set(0);
        sent
    }

    /// Sends the last output, and closes the connection. `is_still_sending`: the client reads only after it has sent much more.
    async fn finish(&mut self, is_still_sending: bool) {
        self.stream.socket().send_with_end();
        if !self.output.has_remaining() || matches!(self.send().await, Sent::NoRoom | Sent::Failed) {
            return;
        }
        if is_still_sending {
            shut_down(&mut self.stream).await;
            _ = tokio::time::timeout(REST_TIMEOUT, discard_rest(&mut self.stream)).await;
        }
        end(&mut self.stream).await;
    }

    /// Drops the command that is arriving, and ends the connection.
    async fn refuse_command(&mut self, why: NoMemory) {
        self.parser = Parser::default();
        self.commands.clear();
        self.input = BytesMut::new();
        self.session.abandon_transaction();
        self.share.keep_only(0);
        self.output.push(Reply::Error(buffers::refusal(why).into()), false);
        self.finish(true).await;
    }

    /// Waits for input or an event.
    async fn wait_for_input(&mut self, stage: Stage) -> Received {
        let taken_bytes = self.taken_bytes();
        let is_arriving = self.parser.announced_bytes() > SHORT_INPUT_BYTES;
        if !is_arriving && self.input_peak > SHORT_INPUT_BYTES && self.input.len() <= BUFFER_BYTES {
            self.input = BytesMut::from(&self.input[..]);
            self.input_peak = 0;
            self.commands.shrink_to(1);
        }
        let read = async {
            if is_arriving || taken_bytes > SHORT_INPUT_BYTES {
                return Box::pin(self.share.read(&mut self.stream, &mut self.input, taken_bytes)).await;
            }
            self.share.keep_only(0);
            self.input.reserve(BUFFER_BYTES);
            Received::of(self.stream.read_buf(&mut self.input).await)
        };
        let login_deadline = self.session.login_deadline();
        self.prefers_input = !self.prefers_input;
        let wakening = {
            let input = pin!(read.map(Wakening::Input));
            let event = pin!(self.session.next_event(stage).map(Wakening::Event));
            tokio::select! {
                biased;
                () = wait_until(login_deadline) => return Received::End,
                wakening = first_of(input, event, self.prefers_input) => wakening,
            }
        };
        match wakening {
            Wakening::Input(received) => received,
            Wakening::Event(Event::Message(message)) => {
                self.output.push_message(message, self.session.is_resp3());
                Received::More
            }
            Wakening::Event(Event::Stage) => Received::More,
            Wakening::Event(Event::End) => Received::End,
        }
    }
}

/// What ends the wait of an idle connection.
enum Wakening {
    Input(Received),
    Event(Event),
}

/// Unlike a `select!` that is not biased, this draws no random number, so a simulation can be repeated.
async fn first_of<T>(
    one: impl Future<Output = T> + Unpin,
    other: impl Future<Output = T> + Unpin,
    prefers_one: bool,
) -> T {
    if prefers_one { select(one, other).await.factor_first().0 } else { select(other, one).await.factor_first().0 }
}

async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Closes a connection. What the client still sends is discarded: otherwise the system would also drop answers that the client has not
/// read yet.
pub(super) async fn end(stream: &mut impl Stream) {
    if shut_down(stream).await {
        _ = tokio::time::timeout(DISCARD_TIMEOUT, tokio::io::copy(stream, &mut tokio::io::sink())).await;
    }
}

/// Tells the client that no more answers follow. Returns whether it is still there. TLS has to write for that, and so may wait.
async fn shut_down(stream: &mut impl Stream) -> bool {
    matches!(tokio::time::timeout(WRITE_TIMEOUT, stream.shutdown()).await, Ok(Ok(())))
}

/// Runs commands, and appends their answers.
async fn answer(session: &mut Session, socket: Socket<'_>, commands: &mut VecDeque<Command>, output: &mut Output) {
    // A deep pipeline yields to other clients, although its input never runs out.
    for _ in 1..commands.len() {
        consume_budget().await;
    }
    let is_long = session.weight(commands) > SHORT_WEIGHT_MAX;
    let client = session.listing();
    let mut run = pin!(async {
        let replies = session.run(commands).await;
        write_replies(session, replies, output);
    });
    // The node repeats nothing for a client that has given up.
    let run = poll_fn(|context| {
        if socket.is_closed() {
            client.note_closed();
        }
        run.as_mut().poll(context)
    });
    if is_long { pacing::run_in_thread(run).await } else { run.await }
}

/// A client that is sent away gets no errors for this node's state. Libraries repeat a command only after a lost connection.
fn write_replies(session: &Session, answers: impl IntoIterator<Item = Answer>, output: &mut Output) {
    for answer in answers {
        if answer.refusal().is_some() && session.is_dismissed() {
            return;
        }
        output.push(final_reply(answer), session.is_resp3());
    }
}

async fn read_until_closed(stream: &mut impl Stream, input: &mut BytesMut) {
    while input.len() < BLOCKED_INPUT_BYTES_MAX {
        if !matches!(stream.read_buf(input).await, Ok(1..)) {
            return;
        }
    }
    while !stream.socket().is_closed() {
        tokio::time::sleep(BLOCKED_CHECK_EVERY).await;
    }
}

/// Reads until the client has sent everything.
async fn discard_rest(stream: &mut impl Stream) {
    let mut rest = vec![0; 64 << 10];
    while let Ok(Ok(1..)) = tokio::time::timeout(REST_PAUSE, stream.read(&mut rest)).await {}
}

/// Tells a client that it is not served.
pub(super) async fn refuse(stream: &mut impl Stream, why: &str) {
    let mut output = Vec::new();
    Reply::error(why).write(false, &mut output);
    let send = async {
        stream.write_all(&output).await?;
        stream.flush().await
    };
    _ = tokio::time::timeout(WRITE_TIMEOUT, send).await;
}
