//! The file of `--seed-file`: seeds separated by line breaks, commas or spaces, and comments after `#`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use super::meaning::is_placeholder;
use super::parsers::seeds_in;
use super::text_file;
use crate::credentials::certs::contains_token;
use crate::host::{Discover, is_seed};
use crate::lock::Lock;
use crate::log_event;
use crate::telemetry::event_log::EventLog;

const DEFAULT_PORT: u16 = 7_946;
/// Most bad lines that the log names.
const NAMED_MAX: usize = 10;

/// Parses the option. The log shows this path, so it must not be a token.
pub(super) fn path(text: &str) -> Result<PathBuf, &'static str> {
    if contains_token(text) { Err("this is a token, not a file with seeds") } else { Ok(text.into()) }
}

pub(super) struct SeedFile {
    path: PathBuf,
    log: EventLog,
    /// What the log has last said of bad lines.
    complaint: Lock<Option<String>>,
}

#[derive(PartialEq, Debug, Default)]
struct Parsed {
    seeds: Vec<String>,
    bad_lines: BTreeSet<usize>,
}

impl SeedFile {
    pub(super) fn discover(path: PathBuf, log: EventLog) -> Discover {
        let file = Arc::new(Self { path, log, complaint: Lock::default() });
        Arc::new(move || {
            let file = Arc::clone(&file);
            let read = move || file.read().map_err(|problem| format!("{}: {problem}", file.path.display()));
            Box::pin(async { tokio::task::spawn_blocking(read).await.map_err(|problem| problem.to_string())? })
        })
    }

    fn read(&self) -> Result<Vec<String>, String> {
        let parsed = parse(&text_file::read_lossy(&self.path)?);
        let complaint = parsed.complaint();
        if parsed.seeds.is_empty() {
            return Err(complaint.unwrap_or("the file has no seeds".into()));
        }
        if std::mem::replace(&mut *self.complaint.lock(), complaint.clone()) != complaint {
            let seed = self.path.display();
            match complaint {
                Some(problem) => {
                    log_event!(self.log, WARN, event = "seed_unknown", %seed, problem, "using only the valid entries of the seed file")
                }
                None => {
                    log_event!(self.log, INFO, event = "seed_known", %seed, "all lines of the seed file are valid again")
                }
            }
        }
        Ok(parsed.seeds)
    }
}

impl Parsed {
    /// The text of a line is not shown, because this may be the wrong file, with a secret.
    fn complaint(&self) -> Option<String> {
        match &Vec::from_iter(self.bad_lines.iter().take(NAMED_MAX).map(ToString::to_string))[..] {
            [] => None,
            [line] => Some(format!("line {line} has an entry that is not HOST:PORT")),
            lines => Some(format!(
                "{} lines have an entry that is not HOST:PORT, among them lines {}",
                self.bad_lines.len(),
                lines.join(", ")
            )),
        }
    }
}

fn parse(text: &str) -> Parsed {
    let mut parsed = Parsed::default();
    // The other lines of a secret could pass for host names, which would go to the log and the DNS.
    let has_secret = contains_token(text) || text.contains("-----BEGIN");
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r', '\u{85}', '\u{2028}'])) {
        let content = line.split('#').next().unwrap_or_default();
        let words = Vec::from_iter(seeds_in(content).map(|word| word.trim_matches(['"', '\'', '\u{feff}'])));
        for word in &words {
            // The words of a sentence are no names of hosts.
            let may_be_name = !has_secret && (words.len() == 1 || word.contains('.'));
            match seed_of(word, may_be_name) {
                Some(seed) => parsed.seeds.push(seed),
                None => _ = parsed.bad_lines.insert(number),
            }
        }
    }
    parsed
}

fn seed_of(word: &str, may_be_name: bool) -> Option<String> {
    // `fd00::1:7946` is both an address and a seed. It counts as a seed if it ends with a likely port.
    let has_high_port =
        word.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok_and(|port| port >= 1_024));
    match word.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if !(has_high_port && is_seed(word)) => Some(SocketAddr::new(address, DEFAULT_PORT).to_string()),
        _ if is_seed(word) => Some(word.into()),
        _ => (may_be_name && is_host_name(word)).then(|| format!("{word}:{DEFAULT_PORT}")),
    }
}

fn is_host_name(word: &str) -> bool {
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    word.split_terminator('.').all(is_label) && word.contains(char::is_alphabetic) && !is_placeholder(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_lines_are_named_and_the_others_count_whatever_ends_them() {
        let lines = [
            "# seeds",
            "10.0.0.1:1",
            ":7946",
            "10.0.0.2",
            "None",
            "fd00::1:2, [fd00::3] fd00::4:7000",
            "web # one",
            "no such machine",
            "10.0.0",
        ];
        let seeds = ["10.0.0.1:1", "10.0.0.2:7946", "[fd00::1:2]:7946", "[fd00::3]:7946", "fd00::4:7000", "web:7946"];
        for end in ["\n", "\r\n", "\r"] {
            assert_eq!(
                parse(&lines.join(end)),
                Parsed { seeds: seeds.map(String::from).into(), bad_lines: [3, 5, 8, 9].into() }
            );
        }
    }
}
