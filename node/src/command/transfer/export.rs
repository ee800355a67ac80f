//! Writes the values of a cluster or of saved files to a file, which gets its name only once it is complete.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, IsTerminal, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;
use swimring::rdb::{KeyParts, Record, Writer};
use swimring::server::transfer::{Page, Position};
use swimring_membership::codec;
use swimring_redis::transfer::export::{LargeValue, PageInPieces, SNAPSHOT_LOST, saved_records};
use swimring_values::store::SavedValues;

use super::destination::Destination;
use super::renumbering::Renumbering;
use super::{Endpoint, cannot_parse, is_standard_stream, saved_files};
use crate::command::{EndSignals, Failure, PROBLEM_FOUND, REFUSED, WRONG_USAGE};

/// Enough for a rolling restart, which moves a key hash away and back.
const ATTEMPTS: usize = 5;

/// Where the values come from.
#[derive(Copy, Clone)]
pub(super) enum Source<'a> {
    Cluster { node: &'a Endpoint, allow_dead: bool },
    Files(&'a SavedValues),
}

#[derive(Default, Serialize)]
struct Exported {
    redis_keys: u64,
    /// Values of maps and of the key-value service.
    other_values: u64,
}

pub(super) async fn run(source: Source<'_>, renumbering: &Renumbering, file: &Path, json: bool) -> Result<(), Failure> {
    if saved_files::suffix_of(file).is_some() {
        let problem = format!("the export would replace the saved file {}; to read that, use --from", file.display());
        return Err(Failure(WRONG_USAGE, problem));
    }
    let cannot_create = |problem| Failure(WRONG_USAGE, format!("cannot create {}: {problem}", file.display()));
    let destination =
        if is_standard_stream(file) { None } else { Some(Destination::find(file).map_err(cannot_create)?) };
    let is_stream = !matches!(destination, Some(Destination::File(_)));
    let exported = match destination {
        None if io::stdout().is_terminal() => {
            return Err(Failure(WRONG_USAGE, "the export is binary: name a file, or redirect standard output".into()));
        }
        None => write(source, renumbering, io::stdout().lock()).await?,
        Some(Destination::Stream(stream)) => write(source, renumbering, stream).await?,
        Some(Destination::File(path)) => {
            let mut signals = EndSignals::listen()?;
            let draft = Draft::create(path).map_err(cannot_create)?;
            let written = tokio::select! {
                written = write_file(source, renumbering, &draft.file) => written,
                () = signals.received(1) => Err(Failure(PROBLEM_FOUND, "the export was interrupted".into())),
            };
            let renamed = written.and_then(|exported| draft.rename().map(|()| exported).map_err(cannot_write));
            renamed.map_err(|Failure(code, why)| Failure(code, format!("{} was not written: {why}", file.display())))?
        }
    };
    renumbering.warn_of_unused();
    renumbering.warn_of_unsharded();
    let Exported { redis_keys, other_values } = exported;
    let summary = if json {
        serde_json::json!(exported).to_string()
    } else {
        format!("exported {redis_keys} Redis keys, and {other_values} values of maps and the key-value store")
    };
    // The stream may be standard output.
    if is_stream {
        errln!("{summary}");
    } else {
        outln!("{summary}");
    }
    Ok(())
}

/// Unlike a stream, a file can begin again.
async fn write_file(source: Source<'_>, renumbering: &Renumbering, mut file: &File) -> Result<Exported, Failure> {
    for _ in 1..ATTEMPTS {
        match write(source, renumbering, file).await {
            Err(Failure(_, why)) if why.ends_with(SNAPSHOT_LOST) => {
                file.set_len(0).and_then(|()| file.rewind()).map_err(cannot_write)?;
            }
            result => return result,
        }
    }
    write(source, renumbering, file).await
}

async fn write(source: Source<'_>, renumbering: &Renumbering, sink: impl Write) -> Result<Exported, Failure> {
    let time_of_day = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut writer =
        Writer::new(BufWriter::with_capacity(1 << 16, sink), time_of_day.as_secs()).map_err(cannot_write)?;
    let mut exported = Exported::default();
    let mut prepare = |record: &mut Record| {
        match KeyParts::of(&record.key.0) {
            Some(KeyParts::Map(..)) => exported.other_values += 1,
            _ => exported.redis_keys += 1,
        }
        renumbering.apply(record)
    };
    match source {
        Source::Cluster { node, allow_dead } => {
            let mut from = Some(Position::default());
            while let Some(position) = from {
                let (Page { records, next }, large) = ask_for_page(node, &position, allow_dead).await?;
                for mut record in records {
                    let its_large = large.as_ref().filter(|large| large.key == record.key);
                    prepare(&mut record)?;
                    match its_large {
                        Some(large) => write_in_pieces(&mut writer, node, &record, large).await?,
                        None => writer.write(&record).map_err(cannot_write)?,
                    }
                }
                from = next;
            }
        }
        Source::Files(saved) => {
            for mut record in saved_records(saved, time_of_day.as_millis() as u64) {
                prepare(&mut record)?;
                writer.write(&record).map_err(cannot_write)?;
                // Lets Ctrl-C interrupt.
                tokio::task::coop::consume_budget().await;
            }
        }
    }
    writer.finish().map_err(cannot_write)?;
    Ok(exported)
}

/// A node of an earlier release sends each value as a whole, and nothing after the page.
async fn ask_for_page(node: &Endpoint, from: &Position, allow_dead: bool) -> Result<PageInPieces, Failure> {
    let body = node.ask_for_bytes(&format!("/data/export?allow_dead={allow_dead}&in_pieces=true"), from).await?;
    let (page, mut appended) = codec::decode_huge_prefix(&body).map_err(cannot_parse)?;
    Ok((page, codec::decode_appended(&mut appended)))
}

async fn write_in_pieces(
    writer: &mut Writer<impl Write>,
    node: &Endpoint,
    record: &Record,
    large: &LargeValue,
) -> Result<(), Failure> {
    let mut progress = writer.begin_collection(record, large.elements, large.bytes).map_err(cannot_write)?;
    while let Some(first) = progress.next_element() {
        let piece = node.ask_for_bytes("/data/export/piece", &(large, first)).await?;
        writer.write_piece(&mut progress, &piece).map_err(cannot_write)?;
    }
    Ok(())
}

fn cannot_write(problem: io::Error) -> Failure {
    Failure(REFUSED, format!("cannot write the export: {problem}"))
}

/// A file beside its destination. It is removed unless it is renamed.
struct Draft {
    file: File,
    path: PathBuf,
    destination: PathBuf,
}

impl Draft {
    fn create(destination: PathBuf) -> io::Result<Self> {
        // A random suffix, because in containers the process ID of a killed export is used again.
        let mut path = destination.clone().into_os_string();
        path.push(format!(".{:08x}.partial", getrandom::u32()?));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { file, path: path.into(), destination })
    }

    fn rename(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.destination)?;
        // Otherwise a power failure may undo the renaming. Not every file system can do it.
        if let Some(directory) = self.destination.parent() {
            _ = File::open(directory).and_then(|directory| directory.sync_all());
        }
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path);
    }
}
