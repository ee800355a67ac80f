//! The Redis client of the tests, and Redis servers to compare nodes with.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use super::{Node, Process, TIMEOUT, Testbed, eventually, free_tcp_address, wait_until};

/// The options of a node that serves Redis clients.
pub(crate) const REDIS: &[&str] = &["--redis", "127.0.0.1:0"];

/// Starts a single node, and waits until it has set the key `n` to 1.
pub(crate) fn start_alone(testbed: &Testbed) -> Node {
    let node = testbed.node("a", &[], REDIS);
    wait_for_answer(&node, "SET n 1", "+OK");
    node
}

/// Sends lines of commands at once, and returns the answers as they came, with a space for each line break.
pub(crate) fn talk(node: &Node, commands: &str) -> String {
    let mut client = RedisClient::of(node);
    let lines: String = commands.lines().map(|line| format!("{}\r\n", line.trim())).collect();
    client.send(&format!("{lines}QUIT\r\n"));
    client.rest().replace("\r\n", " ").trim_end().trim_end_matches("+OK").trim_end().into()
}

/// Repeats the commands until they have this answer.
#[track_caller]
pub(crate) fn wait_for_answer(node: &Node, commands: &str, answer: &str) {
    wait_until(&format!("{answer} after {commands}"), || talk(node, commands) == answer);
}

/// The first answers to `commands` that are not `LOADING`.
pub(crate) fn served(node: &Node, commands: &str) -> String {
    eventually("the node serves", TIMEOUT, || Some(talk(node, commands)).filter(|answer| !answer.contains("-LOADING")))
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Answer {
    /// A number, a status, an error or a null, as it was sent.
    Line(String),
    Text(String),
    Array(Vec<Self>),
    Set(BTreeSet<Self>),
    Map(BTreeMap<Self, Self>),
}

impl Answer {
    pub(crate) fn is_error(&self) -> bool {
        matches!(self, Self::Line(line) if line.starts_with('-'))
    }

    pub(crate) fn number(&self) -> Option<i64> {
        let Self::Line(line) = self else { return None };
        line.strip_prefix(':')?.parse().ok()
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        match self {
            Self::Line(_) => Vec::new(),
            Self::Text(text) => vec![text.clone()],
            Self::Set(parts) => parts.iter().flat_map(Self::texts).collect(),
            Self::Map(pairs) => pairs.iter().flat_map(<[_; 2]>::from).flat_map(Self::texts).collect(),
            Self::Array(parts) => parts.iter().flat_map(Self::texts).collect(),
        }
    }
}

pub(crate) struct RedisClient<S = TcpStream>(BufReader<S>);

impl RedisClient {
    pub(crate) fn of(node: &Node) -> Self {
        Self::connect(node.redis.as_ref().expect("it serves Redis clients")).expect("it listens")
    }

    pub(crate) fn connect(address: &str) -> Option<Self> {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        stream.set_nodelay(true).ok()?;
        Some(Self::over(stream))
    }

    /// Whether the node has closed the connection.
    pub(crate) fn is_closed(&self) -> bool {
        let stream = self.0.get_ref();
        stream.set_nonblocking(true).expect("the mode can be changed");
        let peeked = stream.peek(&mut [0]);
        stream.set_nonblocking(false).expect("the mode can be changed");
        !peeked.is_err_and(|problem| problem.kind() == ErrorKind::WouldBlock)
    }
}

impl<S: Read + Write> RedisClient<S> {
    pub(crate) fn over(stream: S) -> Self {
        Self(BufReader::new(stream))
    }

    pub(crate) fn into_stream(self) -> S {
        self.0.into_inner()
    }

    /// Sends exactly these bytes.
    pub(crate) fn send(&mut self, bytes: &str) {
        self.0.get_mut().write_all(bytes.as_bytes()).expect("the commands are sent");
        self.0.get_mut().flush().expect("the commands are sent");
    }

    /// Sends a command as an array, whose arguments may have any length and content.
    pub(crate) fn send_command(&mut self, command: &[impl AsRef<str>]) {
        let mut bytes = format!("*{}\r\n", command.len());
        for argument in command.iter().map(AsRef::as_ref) {
            bytes += &format!("${}\r\n{argument}\r\n", argument.len());
        }
        self.send(&bytes);
    }

    /// Sends a command, and returns the first line of its answer.
    pub(crate) fn ask(&mut self, command: &[&str]) -> String {
        self.send_command(command);
        self.lines(1)
    }

    /// Sends a command as a line. Returns the first line of its answer, or `None` if the connection ends instead.
    pub(crate) fn try_ask(&mut self, command: &str) -> Option<String> {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).ok()?;
        self.line()
    }

    /// Sends a command, and returns its whole answer.
    pub(crate) fn call(&mut self, command: &[impl AsRef<str>]) -> Answer {
        self.send_command(command);
        self.answer()
    }

    pub(crate) fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).ok().filter(|length| *length > 0)?;
        Some(line.trim_end_matches("\r\n").into())
    }

    /// The next lines, with a space for each line break.
    pub(crate) fn lines(&mut self, count: usize) -> String {
        let lines: Vec<String> = (0..count).map(|_| self.line().expect("there is an answer")).collect();
        lines.join(" ")
    }

    /// All that arrives until the server closes the connection gracefully, which with TLS takes a `close_notify`.
    pub(crate) fn rest(mut self) -> String {
        let mut rest = String::new();
        self.0.read_to_string(&mut rest).expect("the server closes the connection");
        rest
    }

    pub(crate) fn answer(&mut self) -> Answer {
        let line = self.lines(1);
        let count = line[1..].parse::<i64>().unwrap_or(-1);
        match &line[..1] {
            "*" if count >= 0 => Answer::Array((0..count).map(|_| self.answer()).collect()),
            "~" => Answer::Set((0..count).map(|_| self.answer()).collect()),
            "%" => Answer::Map((0..count).map(|_| (self.answer(), self.answer())).collect()),
            "$" if count >= 0 => {
                let mut text = vec![0; count as usize + 2];
                self.0.read_exact(&mut text).expect("the text is whole");
                Answer::Text(String::from_utf8_lossy(&text[..count as usize]).into())
            }
            _ => Answer::Line(line),
        }
    }
}

/// A server of Redis itself, which keeps its files in a testbed.
pub(crate) struct RedisServer {
    pub(crate) address: SocketAddr,
    pub(crate) client: RedisClient,
    _process: Process,
}

impl RedisServer {
    /// Starts `program` on a free port, and waits until it has loaded its file.
    pub(crate) fn start(program: &str, testbed: &Testbed, options: &[&str]) -> Self {
        let address = free_tcp_address();
        let mut command = Command::new(program);
        command.args(options).args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""]);
        let process = Process::spawn(command.arg("--dir").arg(&testbed.path).stdout(Stdio::null()));
        let mut client = eventually("the server listens", TIMEOUT, || RedisClient::connect(&address.to_string()));
        wait_until("the server has loaded its file", || client.ask(&["PING"]) == "+PONG");
        Self { address, client, _process: process }
    }
}
