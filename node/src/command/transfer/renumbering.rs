//! `--database FROM=TO`: gives the Redis keys of an import or an export another database.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use swimring::rdb::{KeyParts, Record};
use swimring_redis::commands::{ALL_DATABASES, DATABASES, stored_key};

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

pub(super) struct Renumbering {
    /// The new number of each database that gets one. No two get the same.
    numbers: BTreeMap<u8, u8>,
    /// The databases that have had keys so far, by their old numbers.
    seen: RefCell<BTreeSet<u8>>,
}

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
        Ok(Self { numbers, seen: RefCell::default() })
    }

    /// Fails for a key in a database that another one replaces. Two keys could get the same name there.
    pub(super) fn apply(&self, record: &mut Record) -> Result<(), Failure> {
        let Some(KeyParts::Redis(database, key)) = KeyParts::of(&record.key.0) else { return Ok(()) };
        self.seen.borrow_mut().insert(database);
        if let Some(to) = self.numbers.get(&database) {
            record.key.0 = stored_key(*to, key);
        } else if let Some((from, _)) = self.numbers.iter().find(|(_, to)| **to == database) {
            let problem = format!(
                "--database {from}={database} would mix two databases, because database {database} has keys too; \
                 give it another number with a further --database"
            );
            return Err(Failure(WRONG_USAGE, problem));
        }
        Ok(())
    }

    /// Such a `--database` is probably a typing error.
    pub(super) fn warn_of_unused(&self) {
        for (from, to) in self.numbers.iter().filter(|(from, _)| !self.seen.borrow().contains(from)) {
            errln!("warning: --database {from}={to} has had no effect, because database {from} has no keys");
        }
    }

    /// An export that renumbers is probably meant for Redis.
    pub(super) fn warn_of_unsharded(&self) {
        let seen = self.seen.borrow();
        let kept = seen.iter().filter(|database| **database >= DATABASES && !self.numbers.contains_key(database));
        for database in kept.filter(|_| !self.numbers.is_empty()) {
            errln!("warning: database {database} keeps its number, so Redis loads the file only with `databases 32`");
        }
    }
}
