//! A command at its owner before it runs. What needs no store is done before the store's lock is taken.

use smallvec::SmallVec;
use swimring_ring::KeyHash;
use swimring_values::replica::stored::entries::KeyValue;
use swimring_values::store::{self, Caller};

use super::Few;
use crate::commands::reply_size::{self, Expected};
use crate::commands::run::Database;
use crate::commands::strings::content_of;
use crate::commands::table::find;

/// A command that is ready to run.
pub(super) struct Prepared<'a> {
    pub(super) key_hash: KeyHash,
    /// The name, the first key, and the rest.
    pub(super) arguments: Few<&'a [u8]>,
    /// See [`content_of`].
    pub(super) content: Option<KeyValue>,
}

/// A single command needs no allocation.
pub(super) type PreparedCommands<'a> = SmallVec<[Prepared<'a>; 1]>;

impl<'a> Prepared<'a> {
    pub(super) fn new(database: u8, key_hash: KeyHash, arguments: impl Iterator<Item = &'a [u8]>) -> Self {
        let arguments: Few<_> = arguments.collect();
        let content = content_of(database, &arguments, store::content);
        Self { key_hash, arguments, content }
    }

    pub(super) fn name(&self) -> &'a [u8] {
        self.arguments[0]
    }

    pub(super) fn key(&self) -> &'a [u8] {
        self.arguments[1]
    }

    pub(super) fn is_read(&self) -> bool {
        find(self.name()).is_some_and(|spec| spec.is_read)
    }
}

/// All replies of one step, and its longest value.
pub(super) fn expect(database: &mut Database<'_, Caller>, step: &[Prepared<'_>]) -> Expected {
    let mut all = Expected::default();
    for command in step {
        let Expected { reply_bytes, value_bytes } = reply_size::expect(database, &command.arguments);
        all.reply_bytes += reply_bytes;
        all.value_bytes = all.value_bytes.max(value_bytes);
    }
    all
}
