//! Which entries decide how many copies an epoch needs.

use super::counter::KEYS_WITH_KINDS;
use super::entries::Entry;
use super::receipts;

/// The beginning of the keys of the key-value service.
const KEY_VALUE_PREFIX: &[u8] = b"\x02kv";

/// A map has copies of its own. Other values follow the present settings, whatever those were when they were written.
pub(crate) fn demanded_copies(key: &[u8], copies: u8) -> u8 {
    let follows_settings =
        matches!(key.first(), Some(&(KEYS_WITH_KINDS | receipts::KEY_PREFIX))) || key.starts_with(KEY_VALUE_PREFIX);
    if follows_settings { 0 } else { copies }
}

impl Entry {
    pub(crate) fn demanded_copies(&self) -> u8 {
        demanded_copies(self.content().key(), self.copies())
    }
}

#[cfg(all(test, feature = "kv"))]
mod tests {
    use super::*;
    use crate::store::stored_key;

    #[test]
    fn only_the_values_of_maps_keep_their_copies() {
        assert_eq!(demanded_copies(&stored_key("carts", b"7"), 2), 2);
        assert_eq!(demanded_copies(&stored_key(crate::kv::SERVICE, b"7"), 2), 0);
        assert_eq!(demanded_copies(&[KEYS_WITH_KINDS, 0, b'7'], 2), 0);
    }
}
