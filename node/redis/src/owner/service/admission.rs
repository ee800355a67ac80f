//! Decides once whether the commands that one client runs together at one key hash fit, so that a full store tears no
//! transaction. The arguments usually bound what they add. Near the limit, they first run on copies of their keys.

use std::time::Duration;

use swimring_values::replica::GrowthBound;
use swimring_values::replica::stored::entries::Full;
use swimring_values::store::{Caller, Store};

use super::prepared::Prepared;
use crate::commands::run::Database;
use crate::commands::table::{Definition, definition_at_owner};
use crate::lua::Limits;
use crate::owner::scripts::workspace::{Found, Workspace};

/// Those of a script. Commands take no time that would have to be checked.
const REHEARSAL_LIMITS: Limits = Limits { time: Duration::MAX, memory_bytes: 64 << 20 };
/// What an argument may take in a value besides its own bytes: its length, a score, or the id of a stream's entry.
const ARGUMENT_BYTES: usize = 32;

/// What a command can add to a store.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Growth {
    Nothing,
    ItsArguments,
    Unbounded,
}

fn growth_of(command: &Prepared<'_>) -> Growth {
    let Some(Definition { spec, .. }) = definition_at_owner(command.name()) else { return Growth::Unbounded };
    match spec.name {
        _ if spec.is_read => Growth::Nothing,
        "DEL" | "UNLINK" | "GETDEL" | "GETEX" | "PERSIST" | "EXPIRE" | "EXPIREAT" | "PEXPIRE" | "PEXPIREAT" => {
            Growth::Nothing
        }
        "LPOP" | "RPOP" | "LREM" | "LTRIM" | "HDEL" | "SPOP" | "SREM" | "XDEL" | "XTRIM" => Growth::Nothing,
        "ZPOPMIN" | "ZPOPMAX" | "ZREM" | "ZREMRANGEBYLEX" | "ZREMRANGEBYRANK" | "ZREMRANGEBYSCORE" => Growth::Nothing,
        "BITFIELD" | "COPY" | "INCRBYFLOAT" | "HINCRBYFLOAT" => Growth::Unbounded,
        _ => Growth::ItsArguments,
    }
}

/// `None` if the arguments do not tell.
fn bound_of(commands: &[Prepared<'_>]) -> Option<GrowthBound> {
    let mut bound = GrowthBound::default();
    for command in commands {
        match growth_of(command) {
            Growth::Nothing => {}
            Growth::Unbounded => return None,
            Growth::ItsArguments => {
                bound.keys += 1;
                bound.elements += command.arguments.len() - 2;
                bound.bytes += command.arguments.iter().map(|argument| argument.len() + ARGUMENT_BYTES).sum::<usize>();
            }
        }
    }
    Some(bound)
}

/// Makes room for all of these commands, until the store's `end_admission`. A single one is admitted by its own write.
pub(super) fn admit(store: &Store, database: &mut Database<'_, Caller>, commands: &[Prepared<'_>]) -> Result<(), Full> {
    if commands.len() < 2 || commands.iter().all(Prepared::is_read) || !database.store.all_share_room() {
        return Ok(());
    }
    let Database { now, place, copies, .. } = *database;
    if bound_of(commands).is_some_and(|bound| database.store.admit_up_to(now, place, copies, bound).is_ok()) {
        return Ok(());
    }
    let mut rehearsal = Workspace::new(store, now, place, REHEARSAL_LIMITS);
    for command in commands.iter().filter(|command| !command.is_read()) {
        let read = |name: &[u8]| Found::at(database.store, now, place, name);
        rehearsal.run(database.number, database.unix_ms, &command.arguments, read).map_err(|_| Full)?;
    }
    rehearsal.into_changes().admit(database.store, now, place, copies)
}
