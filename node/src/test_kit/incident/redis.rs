//! The Redis port of a simulated node, and clients that speak RESP2 to it over connections in memory.

use std::io;
use std::sync::Arc;

use swimring_redis::clients::in_memory::{Pipe, Port};
use swimring_redis::commands::reply::Reply;
use swimring_runtime::lock::Lock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use crate::Swimring;

/// The port of one process, with the pool of its clients. Clones are the same one.
#[derive(Clone)]
pub struct RedisPort {
    port: Port,
    /// Only one is kept, because each takes room in the small budgets of simulated nodes.
    idle: Arc<Lock<Option<Connection>>>,
    ending: CancellationToken,
    closed: CancellationToken,
}

#[derive(Debug)]
pub struct Connection {
    pipe: Pipe,
    input: Vec<u8>,
}

impl RedisPort {
    /// Call it on the runtime of the node.
    pub fn open(node: &Swimring) -> Self {
        let ending = CancellationToken::new();
        let (port, serving) = Port::open(node.redis.clone(), ending.clone());
        let closed = CancellationToken::new();
        let until_closed = closed.clone().drop_guard();
        tokio::spawn(async move {
            serving.await;
            drop(until_closed);
        });
        Self { port, idle: Arc::default(), ending, closed }
    }

    /// The idle connection, unless the node has closed that, or a new one.
    ///
    /// # Errors
    /// If the port accepts no more clients.
    pub fn connect(&self) -> io::Result<Connection> {
        match self.idle.lock().take() {
            Some(idle) if !idle.pipe.has_peer_closed() => Ok(idle),
            _ => Ok(Connection { pipe: self.port.connect()?, input: Vec::new() }),
        }
    }

    /// Takes back a connection that has had all its replies.
    pub fn put_back(&self, connection: Connection) {
        if !self.ending.is_cancelled() {
            *self.idle.lock() = Some(connection);
        }
    }

    /// Closes the connections as a graceful shutdown does, and waits for that.
    pub async fn close(self) {
        self.ending.cancel();
        drop(self.idle.lock().take());
        self.closed.cancelled().await;
    }
}

impl Connection {
    /// Sends commands as one pipeline.
    ///
    /// # Errors
    /// If the node has closed the connection. It may have sent replies before.
    pub async fn send(&mut self, commands: &[&[&str]]) -> io::Result<()> {
        let mut output = Vec::new();
        for command in commands {
            Reply::Array(command.iter().map(|word| Reply::text(*word)).collect()).write(false, &mut output);
        }
        self.pipe.write_all(&output).await
    }

    /// The next reply or message. It is safe to cancel this.
    ///
    /// # Errors
    /// If the node has closed the connection.
    ///
    /// # Panics
    /// If the node sends anything but RESP2.
    pub async fn receive(&mut self) -> io::Result<Reply> {
        loop {
            let mut rest = &self.input[..];
            if let Some(reply) = parse(&mut rest) {
                self.input.drain(..self.input.len() - rest.len());
                return Ok(reply);
            }
            if self.pipe.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Looks to the node like a client that has gone. Late replies can still be received.
    pub async fn give_up(&mut self) {
        self.pipe.shutdown().await.expect("a pipe in memory can always be closed");
    }
}

/// `None` if the reply is incomplete.
fn parse(input: &mut &[u8]) -> Option<Reply> {
    let line_bytes = input.windows(2).position(|pair| pair == b"\r\n")?;
    let kind = input[0];
    let line = String::from_utf8_lossy(&input[1..line_bytes]).into_owned();
    *input = &input[line_bytes + 2..];
    Some(match (kind, line.parse::<i64>()) {
        (b'+', _) => Reply::Status(line),
        (b'-', _) => Reply::Error(line),
        (b':', Ok(number)) => Reply::Integer(number),
        (b'$', Ok(-1)) => Reply::Null,
        (b'*', Ok(-1)) => Reply::NullArray,
        (b'$', Ok(length @ 0..)) => {
            let text = input.split_off(..length as usize + 2)?;
            Reply::text(text.strip_suffix(b"\r\n").expect("a string has the length that it announces"))
        }
        (b'*', Ok(length @ 0..)) => Reply::Array((0..length).map(|_| parse(input)).collect::<Option<_>>()?),
        _ => panic!("{}{line} is no reply in RESP2", char::from(kind)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_parsed_only_once_it_is_complete() {
        let texts = Reply::Array(vec![Reply::text("a\r\nb"), Reply::text(""), Reply::Null]);
        let reply = Reply::Array(vec![Reply::ok(), Reply::error("no"), Reply::Integer(-1), Reply::NullArray, texts]);
        let mut bytes = Vec::new();
        reply.write(false, &mut bytes);
        assert_eq!(parse(&mut &bytes[..]), Some(reply));
        for length in 0..bytes.len() {
            assert_eq!(parse(&mut &bytes[..length]), None, "{length}");
        }
    }
}
