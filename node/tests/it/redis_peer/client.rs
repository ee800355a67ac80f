//! A client that sends one command at a time, and what can be compared of its answers.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::harness::{TIMEOUT, eventually};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Answer {
    /// A number, a status, an error or a null, as it was sent.
    Line(String),
    Text(String),
    Array(Vec<Self>),
}

impl Answer {
    pub(super) fn is_error(&self) -> bool {
        matches!(self, Self::Line(line) if line.starts_with('-'))
    }

    pub(super) fn number(&self) -> Option<i64> {
        let Self::Line(line) = self else { return None };
        line.strip_prefix(':')?.parse().ok()
    }

    pub(super) fn texts(&self) -> Vec<String> {
        match self {
            Self::Line(_) => Vec::new(),
            Self::Text(text) => vec![text.clone()],
            Self::Array(parts) => parts.iter().flat_map(Self::texts).collect(),
        }
    }

    /// Without what may differ in the answer to the command `name`. `has_long_scores`: the peer writes 17 digits.
    pub(super) fn comparable(self, name: &str, has_long_scores: bool) -> Self {
        match self {
            // The end of a script's error names the line in the script.
            Self::Line(line) => Self::Line(line.split(" script:").next().unwrap_or_default().into()),
            // Redis 7.2 still writes 17 digits when it scans a large sorted set.
            Self::Text(text) if name == "ZSCAN" || has_long_scores && name.starts_with('Z') => {
                Self::Text(text.parse::<f64>().map_or(text, |score| score.to_string()))
            }
            Self::Text(_) => self,
            Self::Array(parts) => {
                let mut parts: Vec<_> = parts.into_iter().map(|part| part.comparable(name, has_long_scores)).collect();
                if let "HGETALL" | "HSCAN" | "ZSCAN" = name {
                    parts = parts.chunks(2).map(|pair| Self::Array(pair.to_vec())).collect();
                }
                let is_scan = name.ends_with("SCAN");
                if is_scan || matches!(name, "HGETALL" | "HKEYS" | "HVALS" | "SMEMBERS" | "SUNION" | "SINTER" | "SDIFF")
                {
                    parts.sort();
                }
                if is_scan {
                    parts.dedup();
                }
                Self::Array(parts)
            }
        }
    }
}

pub(super) struct Client(BufReader<TcpStream>);

impl Client {
    pub(super) fn connect(address: &str) -> Self {
        let stream = eventually("the server listens", TIMEOUT, || TcpStream::connect(address).ok());
        stream.set_read_timeout(Some(TIMEOUT)).expect("there is a timeout");
        stream.set_nodelay(true).expect("small commands are sent at once");
        Self(BufReader::new(stream))
    }

    pub(super) fn ask(&mut self, command: &[impl AsRef<str>]) -> Answer {
        let mut sent = format!("*{}\r\n", command.len());
        for argument in command.iter().map(AsRef::as_ref) {
            write!(sent, "${}\r\n{argument}\r\n", argument.len()).expect("it is memory");
        }
        self.0.get_mut().write_all(sent.as_bytes()).expect("the command is sent");
        self.answer()
    }

    /// Sends a command on one key through a script, or as it is.
    pub(super) fn ask_in(&mut self, is_in_script: bool, command: &[String]) -> Answer {
        if !is_in_script {
            return self.ask(command);
        }
        let [name, key, rest @ ..] = command else { return self.ask(command) };
        let script = ["EVAL", "return redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2))", "1", key, name];
        self.ask(&script.into_iter().chain(rest.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    /// Follows the cursor of `HSCAN`, `SSCAN` or `ZSCAN` to its end. Returns all that was found, or the first error.
    pub(super) fn scan(&mut self, is_in_script: bool, command: &[String]) -> Answer {
        let mut command = command.to_vec();
        let mut all = Vec::new();
        for _ in 0..10_000 {
            let answer = self.ask_in(is_in_script, &command);
            let Answer::Array(parts) = &answer else { return answer };
            let [Answer::Text(cursor), Answer::Array(found)] = &parts[..] else { return answer };
            all.extend_from_slice(found);
            if cursor == "0" {
                return Answer::Array(all);
            }
            command[2].clone_from(cursor);
        }
        Answer::Line("the scan does not end".into())
    }

    fn answer(&mut self) -> Answer {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("there is an answer");
        let line = line.trim_end();
        let count = line[1..].parse::<i64>().unwrap_or(-1);
        match &line[..1] {
            "*" if count >= 0 => Answer::Array((0..count).map(|_| self.answer()).collect()),
            "$" if count >= 0 => {
                let mut text = vec![0; count as usize + 2];
                self.0.read_exact(&mut text).expect("the text is whole");
                Answer::Text(String::from_utf8_lossy(&text[..count as usize]).into())
            }
            _ => Answer::Line(line.into()),
        }
    }
}
