//! Checks a file, sends its values to a node in batches, and reports what has become of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Seek};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;

use serde_json::json;
use swimring::rdb::{Item, KeyParts, ReadError, Reader, Reason, Record, Skipped};
use swimring::server::transfer::{BATCH_BYTES_MAX, Verdict, split};

use super::renumbering::Renumbering;
use super::{Endpoint, is_standard_stream};
use crate::command::consent::Consent;
use crate::command::{Failure, INTERNAL_ERROR, PROBLEM_FOUND, WRONG_USAGE};

/// How many skipped keys the JSON output names for each reason.
const NAMES_MAX: usize = 1_000;
/// The same for the text output.
const NAMES_SHOWN: usize = 10;
/// The longest name that is shown whole, in bytes.
const NAME_BYTES_MAX: usize = 100;

pub(super) async fn run(
    node: &Endpoint,
    path: &Path,
    renumbering: &Renumbering,
    replace: bool,
    consent: &Consent,
    json: bool,
) -> Result<ExitCode, Failure> {
    let name = if is_standard_stream(path) { "standard input".into() } else { path.display().to_string() };
    let file = open(path).map_err(|problem| Failure(WRONG_USAGE, format!("cannot open {name}: {problem}")))?;
    let unreadable = |problem: ReadError| Failure(PROBLEM_FOUND, format!("cannot read {name}: {problem}"));
    check(&file, renumbering, unreadable)
        .map_err(|Failure(code, why)| Failure(code, why + ". Nothing was imported"))?;
    if replace {
        consent.ask(&format!(
            "--replace discards the present value of each key in {name}, even if it is newer, in the cluster at {}. \
             `swimring data export` makes a backup.",
            node.address
        ))?;
    }
    let mut import = Import { node, renumbering, replace, tally: Tally::default() };
    if let Err(Failure(code, why)) = import.all(&file, unreadable).await {
        let stored = import.tally.imported;
        return Err(Failure(code, format!("{why}. The import has stopped; at least {stored} values were stored")));
    }
    renumbering.warn_of_unused();
    if json {
        outln!("{}", import.tally.json());
    } else {
        import.tally.show();
    }
    Ok(if import.tally.lost() > 0 { ExitCode::from(PROBLEM_FOUND) } else { ExitCode::SUCCESS })
}

fn open(path: &Path) -> io::Result<File> {
    let file =
        if is_standard_stream(path) { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
    if file.is_terminal() {
        return Err(io::Error::other("it is a terminal; name a file, or pipe one in"));
    }
    if file.metadata()?.is_dir() {
        return Err(io::Error::other("it is a directory; name the RDB file, which Redis calls dump.rdb"));
    }
    Ok(file)
}

fn reader(file: &File) -> Result<Reader<BufReader<&File>>, ReadError> {
    Reader::new(BufReader::with_capacity(1 << 16, file))
}

/// Reads a file to its checksum, and goes back. A pipe can be read only once, so it is not checked.
fn check(mut file: &File, renumbering: &Renumbering, unreadable: impl Fn(ReadError) -> Failure) -> Result<(), Failure> {
    let failed = |problem| unreadable(ReadError::Io(problem));
    if !file.metadata().map_err(failed)?.is_file() {
        return Ok(());
    }
    let start = file.stream_position().map_err(failed)?;
    let mut reader = reader(file).map_err(&unreadable)?;
    while let Some(item) = reader.read().map_err(&unreadable)? {
        if let Item::Record(mut record) = item {
            renumbering.apply(&mut record)?;
        }
    }
    file.seek(io::SeekFrom::Start(start)).map(drop).map_err(failed)
}

struct Import<'a> {
    node: &'a Endpoint,
    renumbering: &'a Renumbering,
    replace: bool,
    tally: Tally,
}

impl Import<'_> {
    async fn all(&mut self, file: &File, unreadable: impl Fn(ReadError) -> Failure) -> Result<(), Failure> {
        let mut reader = reader(file).map_err(&unreadable)?;
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(item) = reader.read().map_err(&unreadable)? {
            match item {
                Item::Skipped(Skipped { database, name, reason }) => {
                    self.tally.skip(reason, database.map(|database| format!("database {database}")), &name.0);
                }
                Item::Record(mut record) => {
                    self.renumbering.apply(&mut record)?;
                    if bytes + record.bytes() > BATCH_BYTES_MAX {
                        self.send(&batch).await?;
                        batch = Vec::new();
                        bytes = 0;
                    }
                    bytes += record.bytes();
                    batch.push(record);
                }
            }
        }
        self.send(&batch).await
    }

    async fn send(&mut self, batch: &[Record]) -> Result<(), Failure> {
        let verdicts: Vec<Verdict> = self.node.ask(&format!("/data/import?replace={}", self.replace), &batch).await?;
        if verdicts.len() != batch.len() {
            return Err(Failure(INTERNAL_ERROR, "the node has not answered for each value".into()));
        }
        for (record, mut verdict) in batch.iter().zip(verdicts) {
            if verdict == Verdict::Skipped(Reason::Full) {
                verdict = self.send_in_pieces(record).await?.unwrap_or(verdict);
            }
            self.tally.count(record, verdict);
        }
        Ok(())
    }

    /// Needs less memory at the nodes. `None` if the record has no pieces, or if the node runs 0.1.6 or earlier.
    async fn send_in_pieces(&self, record: &Record) -> Result<Option<Verdict>, Failure> {
        let path = format!("/data/import/piece?replace={}", self.replace);
        let mut verdict = None;
        for piece in split(record) {
            verdict = self.node.ask_if_known(&path, &piece).await?;
            if verdict != Some(Verdict::Stored) {
                break;
            }
        }
        Ok(verdict)
    }
}

#[derive(Default)]
struct Tally {
    imported: u64,
    kept: u64,
    expired: u64,
    skipped: BTreeMap<Reason, SkippedKeys>,
}

#[derive(Default)]
struct SkippedKeys {
    count: u64,
    /// The first [`NAMES_MAX`] keys.
    names: Vec<String>,
}

impl Tally {
    fn count(&mut self, record: &Record, verdict: Verdict) {
        match verdict {
            Verdict::Stored => self.imported += 1,
            Verdict::Kept => self.kept += 1,
            Verdict::Expired => self.expired += 1,
            Verdict::Skipped(reason) => match KeyParts::of(&record.key.0) {
                Some(KeyParts::Redis(database, key)) => self.skip(reason, Some(format!("database {database}")), key),
                Some(KeyParts::Map(map, key)) => self.skip(reason, Some(format!("map {}", map.escape_debug())), key),
                None => self.skip(reason, None, &record.key.0),
            },
        }
    }

    fn skip(&mut self, reason: Reason, within: Option<String>, name: &[u8]) {
        let SkippedKeys { count, names } = self.skipped.entry(reason).or_default();
        *count += 1;
        if names.len() < NAMES_MAX {
            let (shown, rest) = name.split_at(name.len().min(NAME_BYTES_MAX));
            let more = if rest.is_empty() { "" } else { "..." };
            let within = within.map(|within| format!(" in {within}"));
            names.push(format!("\"{}\"{more}{}", shown.escape_ascii(), within.unwrap_or_default()));
        }
    }

    /// How many skipped parts an application may miss. Redis 8 saves data of its built-in modules even if they are not used.
    fn lost(&self) -> u64 {
        self.skipped.iter().filter(|(reason, _)| **reason != Reason::ModuleData).map(|(_, keys)| keys.count).sum()
    }

    fn json(&self) -> serde_json::Value {
        let reasons = self.skipped.iter().map(|(reason, SkippedKeys { count, names })| {
            let (reason, message) = reason.describe();
            json!({ "reason": reason, "message": message, "count": count, "names": names })
        });
        let Self { imported, kept, expired, .. } = self;
        let reasons: Vec<_> = reasons.collect();
        json!({ "imported": imported, "kept": kept, "expired": expired, "skipped": self.lost(), "reasons": reasons })
    }

    fn show(&self) {
        outln!("imported {} values", self.imported);
        if self.kept > 0 {
            outln!("kept the present values of {} keys; --replace overwrites them", self.kept);
        }
        if self.expired > 0 {
            outln!("left out {} values that have expired", self.expired);
        }
        for (reason, SkippedKeys { count, names }) in &self.skipped {
            let (_, message) = reason.describe();
            outln!("skipped {count}: {message}");
            for name in names.iter().take(NAMES_SHOWN) {
                outln!("  {name}");
            }
            if *count > NAMES_SHOWN as u64 {
                outln!("  and {} more; --json names up to {NAMES_MAX}", count - NAMES_SHOWN as u64);
            }
        }
    }
}
