//! The connection of one client: reads its commands, and writes the answers in order.

use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;

use super::list::Stage;
use super::pacing::{self, SHORT_WEIGHT_MAX};
use super::session::{Event, Session};
use super::stream::{Stream, WRITE_TIMEOUT};
use crate::redis::commands::parser::{CommandLimits, Malformed, Parser};
use crate::redis::commands::reply::Reply;
use crate::redis::commands::split::Command;
use crate::transport::client_tcp::send_with_end;

/// The limits of a command. Its keys and values have to fit into one call.
pub(super) const LIMITS: CommandLimits = CommandLimits { arguments_max: 1 << 20, bytes_max: 15 << 20 };
/// The limits before the client has sent the password.
const LIMITS_OF_STRANGERS: CommandLimits = CommandLimits { arguments_max: 10, bytes_max: 16 << 10 };
/// Most commands that run together, and about how many bytes they have. Further ones wait until their answers were sent.
const TOGETHER_MAX: usize = 32;
const TOGETHER_BYTES_MAX: usize = 512 << 10;
/// How long a client may take to close its end as well.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a client may take for the rest of a command that is too long, and how long it may pause. Most clients read no answer before
/// they have sent everything.
const REST_TIMEOUT: Duration = Duration::from_secs(30);
const REST_PAUSE: Duration = Duration::from_secs(1);
/// The buffers of an idle client.
const BUFFER_BYTES: usize = 4 << 10;

/// Serves a client until it goes, or is sent away.
pub(super) async fn serve(mut stream: impl Stream, session: &mut Session) {
    answer_all(&mut stream, session).await;
    stream.close();
}

async fn answer_all(stream: &mut impl Stream, session: &mut Session) {
    let (mut parser, mut input, mut commands, mut output) =
        (Parser::default(), BytesMut::new(), Vec::new(), Vec::new());
    loop {
        let malformed = take_commands(&mut parser, &mut input, session, &mut commands);
        let has_commands = !commands.is_empty();
        if let [command] = &*commands
            && let Some(reply) = session.run_single(command).await
        {
            reply.write(session.is_third(), &mut output);
            commands.clear();
        } else if has_commands {
            // On the heap, so that the memory that a client needs for single commands is small, and stays in the processor's cache.
            Box::pin(answer(session, std::mem::take(&mut commands), &mut output)).await;
        } else if parser.is_within_command() {
            // Reading a long command must not keep other clients waiting.
            yield_now().await;
        }
        if let Some(malformed) = malformed {
            Reply::error(malformed).write(false, &mut output);
        }
        let stage = session.stage();
        let is_sent_away = match stage {
            Stage::Serves => false,
            Stage::ClosesAll => true,
            // A client that was told goes by itself.
            _ if session.expects_notice() => {
                session.take_notice().into_iter().for_each(|notice| notice.write(true, &mut output));
                false
            }
            Stage::Announces => false,
            Stage::ClosesAfterAnswers => has_commands && !expects_more(stream, &parser, &mut input, session),
        };
        let is_over = is_sent_away || session.is_over() || malformed.is_some();
        if is_over {
            send_with_end(stream.tcp());
        }
        if !output.is_empty() && !stream.send(&output).await || is_over && output.is_empty() {
            return;
        }
        if is_over {
            if matches!(malformed, Some(Malformed::Length | Malformed::Count)) && session.is_trusted() {
                shut_down(stream).await;
                _ = tokio::time::timeout(REST_TIMEOUT, discard_rest(stream)).await;
            }
            return end(stream).await;
        }
        output.clear();
        output.shrink_to(BUFFER_BYTES);
        if has_commands && !input.is_empty() {
            continue;
        }
        input.reserve(BUFFER_BYTES);
        let login_deadline = session.login_deadline();
        tokio::select! {
            read = stream.read_buf(&mut input) => match read {
                Ok(count) if count > 0 => {}
                _ => return,
            },
            event = session.next_event(stage) => match event {
                Event::Message(message) => message.write(session.is_third(), &mut output),
                Event::Stage => {}
                Event::End => return,
            },
            () = wait_until(login_deadline) => return,
        }
    }
}

async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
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
async fn answer(session: &mut Session, commands: Vec<Command>, output: &mut Vec<u8>) {
    // A deep pipeline yields to other clients, although its input never runs out.
    for _ in 1..commands.len() {
        consume_budget().await;
    }
    let is_long = session.weight(&commands) > SHORT_WEIGHT_MAX;
    let run = pin!(async {
        for reply in session.run(commands).await {
            reply.write(session.is_third(), output);
        }
    });
    if is_long { pacing::run_in_thread(run).await } else { run.await }
}

/// Reads until the client has sent everything.
async fn discard_rest(stream: &mut impl Stream) {
    let mut rest = vec![0; 64 << 10];
    while let Ok(Ok(1..)) = tokio::time::timeout(REST_PAUSE, stream.read(&mut rest)).await {}
}

/// Whether the client has sent more than was answered, or is in the middle of a transaction.
fn expects_more(stream: &mut impl Stream, parser: &Parser, input: &mut BytesMut, session: &Session) -> bool {
    input.reserve(BUFFER_BYTES);
    stream.read_arrived(input);
    parser.is_within_command() || !input.is_empty() || session.is_in_transaction()
}

/// Takes the next commands that have arrived completely, as many as run together. If what follows them is no command, returns why.
fn take_commands(
    parser: &mut Parser,
    input: &mut BytesMut,
    session: &Session,
    commands: &mut Vec<Command>,
) -> Option<Malformed> {
    let mut bytes = 0;
    while commands.len() < TOGETHER_MAX && bytes <= TOGETHER_BYTES_MAX {
        let limits = if session.is_trusted() { LIMITS } else { LIMITS_OF_STRANGERS };
        match parser.next(input, limits) {
            Ok(Some(command)) => {
                bytes += command.iter().map(|argument| argument.len()).sum::<usize>();
                commands.push(command);
                // The next command may have other limits.
                if !session.is_trusted() {
                    break;
                }
            }
            Ok(None) => break,
            Err(malformed) => return Some(malformed),
        }
    }
    None
}

/// Tells a client that it is not served.
pub(super) async fn refuse(stream: &mut impl Stream, why: &str) {
    let mut output = Vec::new();
    Reply::error(why).write(false, &mut output);
    stream.send(&output).await;
}
