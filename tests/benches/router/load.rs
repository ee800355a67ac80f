//! Runs `wrk` or `h2load`. A failed request ends the benchmark.

use std::process::Command;

use crate::servers::directory;

const SECONDS: u32 = 2;

#[derive(Copy, Clone, PartialEq, Eq)]
pub(crate) enum Client {
    Get,
    /// The request has as many bytes as the response.
    Post,
    Http2,
}

#[derive(Copy, Clone)]
pub(crate) struct Load<'a> {
    pub(crate) client: Client,
    pub(crate) connections: usize,
    pub(crate) port: u16,
    pub(crate) key: &'a str,
    pub(crate) bytes: usize,
}

impl Load<'_> {
    /// Requests a second.
    pub(crate) fn rate(self) -> f64 {
        if self.client != Client::Http2 {
            return number_beside(&self.wrk(), "Requests/sec:", 1);
        }
        let report = run(Command::new("h2load").args([
            &format!("-c{}", self.connections),
            &format!("-D{SECONDS}"),
            &self.url(),
        ]));
        assert!(report.contains(" 0 failed"), "{report}");
        number_beside(&report, "req/s,", -1)
    }

    pub(crate) fn datagrams_of_lone_request(self) -> f64 {
        let before = datagrams_sent();
        let requests = number_beside(&Self { connections: 1, ..self }.wrk(), "requests", -1);
        (datagrams_sent() - before) / requests
    }

    fn url(self) -> String {
        format!("http://127.0.0.1:{}/rooms/{}/{}", self.port, self.key, self.bytes)
    }

    fn wrk(self) -> String {
        let mut wrk = Command::new("wrk");
        wrk.args(["-t1", &format!("-c{}", self.connections), &format!("-d{SECONDS}"), &self.url()]);
        if self.client == Client::Post {
            let script = directory().join("post.lua");
            let text = format!("wrk.method = 'POST' wrk.body = string.rep('x', {})", self.bytes);
            std::fs::write(&script, text).expect("the directory is writable");
            wrk.arg("-s").arg(script);
        }
        let report = run(&mut wrk);
        assert!(!report.contains("Non-2xx") && !report.contains("errors"), "{report}");
        report
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|problem| panic!("{command:?} does not start: {problem}"));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The number that is so many words after `word`.
fn number_beside(text: &str, word: &str, distance: isize) -> f64 {
    let words: Vec<&str> = text.split_whitespace().collect();
    let position = words.iter().position(|found| *found == word);
    let number = position.and_then(|position| words.get(position.checked_add_signed(distance)?)?.parse().ok());
    number.unwrap_or_else(|| panic!("there is no number beside {word:?} in:\n{text}"))
}

fn datagrams_sent() -> f64 {
    const OUT_DATAGRAMS: isize = 4;
    let counters = std::fs::read_to_string("/proc/net/snmp").expect("this is Linux");
    let of_udp = counters.lines().rfind(|line| line.starts_with("Udp:")).expect("the system counts datagrams");
    number_beside(of_udp, "Udp:", OUT_DATAGRAMS)
}
