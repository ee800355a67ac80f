//! `--database FROM=TO`: gives the Redis keys of an import or an export another database.

use std::collections::BTreeMap;

use swimring::rdb::{KeyParts, Record};
use swimring_redis::commands::{ALL_DATABASES, stored_key};

use crate::command::{Failure, WRONG_USAGE};

#[derive(Copy, Clone, Debug)]
pub(crate) struct Change {
    from: u8,
    to: u8,
}

impl Change {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.trim().parse().ok().filter(|database| *database < ALL_DATABASES);
        let change = text.split_once('=').and_then(|(from, to)| Some(Self { from: number(from)?, to: number(to)? }));
        change.ok_or_else(|| "expected two databases from 0 to 31, such as 0=16".into())
    }
}

/// The new number of each database that gets one. No two get the same.
pub(super) struct Renumbering(BTreeMap<u8, u8>);

impl Renumbering {
    pub(super) fn of(changes: &[Change]) -> Result<Self, Failure> {
        let mut numbers = BTreeMap::new();
        for Change { from, to } in changes {
            if numbers.contains_key(from) || numbers.values().any(|taken| taken == to) {
                let problem = format!("--database {from}={to} repeats the source or the target of another --database");
                return Err(Failure(WRONG_USAGE, problem));
            }
            numbers.insert(*from, *to);
        }
        Ok(Self(numbers))
    }

    /// Fails for a key in a database that another one replaces. Two keys could get the same name there.
    pub(super) fn apply(&self, record: &mut Record) -> Result<(), Failure> {
        let Some(KeyParts::Redis(database, key)) = KeyParts::of(&record.key.0) else { return Ok(()) };
        if let Some(to) = self.0.get(&database) {
            record.key.0 = stored_key(*to, key);
        } else if let Some((from, _)) = self.0.iter().find(|(_, to)| **to == database) {
            let problem = format!(
                "--database {from}={database} would mix two databases, because database {database} has keys too; \
                 give it another number with a further --database"
            );
            return Err(Failure(WRONG_USAGE, problem));
        }
        Ok(())
    }
}
