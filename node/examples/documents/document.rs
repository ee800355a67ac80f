//! A document lives in the memory of one task. Its truth is in the database, which the task's fence guards.
//! It saves once a second rather than for each keystroke, so a crash loses the edits of that second.

use std::error::Error;
use std::time::Duration;

use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use swimring::{Activation, Actor};

pub(crate) const DOCUMENTS: Actor<Command, Vec<Line>, Line> =
    Actor::new("documents").idle_after(Duration::from_secs(60));
pub(crate) const SCHEMA: &str =
    "CREATE TABLE IF NOT EXISTS documents (name TEXT PRIMARY KEY, text TEXT, fence INTEGER)";
const LOAD: &str =
    "INSERT INTO documents VALUES (?1, '', ?2) ON CONFLICT DO UPDATE SET fence = max(fence, ?2) RETURNING text, fence";
const SAVE: &str = "UPDATE documents SET text = ?3 WHERE name = ?1 AND fence = ?2";

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Read,
    /// Replaces a line, or appends it if the document is shorter.
    Write(Line),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) number: usize,
    pub(crate) text: String,
}

/// A file, or a slow database in the test.
pub(crate) trait Database {
    fn run<T>(&self, query: impl FnOnce(&Connection) -> T + Send) -> impl Future<Output = T> + Send;
}

pub(crate) async fn document(
    mut actor: Activation<Command, Vec<Line>, Line>,
    database: impl Database,
) -> Result<(), Failure> {
    let name = String::from_utf8(actor.key().into())?;
    let fence = actor.fence() as i64;
    let (text, highest): (String, i64) =
        database.run(|db| db.query_row(LOAD, (&name, fence), |row| row.try_into())).await?;
    if highest > fence {
        actor.node().raise_fences_above(highest as u64).await?;
        return Err("another task has a higher fence".into());
    }
    let mut lines: Vec<String> = text.split_inclusive('\n').map(String::from).collect();
    let mut is_saved = true;
    let mut each_second = tokio::time::interval(Duration::from_secs(1));
    loop {
        tokio::select! {
            biased;
            _ = each_second.tick(), if !is_saved => {
                save(&database, &name, fence, &lines).await?;
                is_saved = true;
                each_second.reset();
            }
            next = actor.next() => match next {
                Some((Command::Read, reply)) => reply.send(&(0..lines.len()).map(|number| read(&lines, number)).collect()),
                Some((Command::Write(line), reply)) => {
                    let change = write(&mut lines, line);
                    is_saved = false;
                    actor.publish(&change);
                    reply.send(&vec![change]);
                }
                None if is_saved => return Ok(()),
                None => return save(&database, &name, fence, &lines).await, // the next owner waits for this
            },
        }
    }
}

fn read(lines: &[String], number: usize) -> Line {
    Line { number, text: lines[number].trim_end_matches('\n').into() }
}

fn write(lines: &mut Vec<String>, line: Line) -> Line {
    let number = line.number.min(lines.len());
    lines.resize(lines.len().max(number + 1), String::new());
    lines[number] = line.text.replace('\n', " ") + "\n";
    read(lines, number)
}

async fn save(database: &impl Database, name: &str, fence: i64, lines: &[String]) -> Result<(), Failure> {
    let rows = database.run(|db| db.execute(SAVE, (name, fence, lines.concat()))).await?;
    if rows == 1 { Ok(()) } else { Err("another task has taken the document".into()) }
}
