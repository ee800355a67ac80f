//! What becomes of the commands that one client runs together at one key hash, if their values may be at lost members.

use swimring_values::replica::Basis;

use super::inline_key;
use super::run::Database;
use super::table::count_keys;

impl<W> Database<'_, W> {
    /// On which basis the commands run. `None`: the majority rule refuses all of them. `basis` is what the client has read before.
    ///
    /// If one of them builds on a missing value, those for other keys give way to the real values as well. Otherwise half of a
    /// transaction would survive the merge.
    pub(crate) fn basis_in_gaps<'a>(
        &self,
        basis: Basis,
        commands: impl Iterator<Item = impl AsRef<[&'a [u8]]>>,
    ) -> Option<Basis> {
        if self.store.is_missing(self.place) {
            return None;
        }
        let mut first_key = None;
        let mut has_several_keys = false;
        let mut builds_on_gap = false;
        for command in commands {
            let [name, arguments @ ..] = command.as_ref() else { continue };
            let name = name.to_ascii_uppercase();
            let is_blind = basis == Basis::Nothing && replaces_value(&name, arguments);
            for key in arguments.iter().take(count_keys(&name)) {
                has_several_keys |= *first_key.get_or_insert(*key) != *key;
                let stored_key = inline_key(self.number, key);
                if !is_blind && self.store.refuses(self.place, &stored_key, self.copies) {
                    return None;
                }
                let is_deletion = matches!(&*name, b"DEL" | b"UNLINK");
                builds_on_gap |= !is_blind && !is_deletion && self.store.may_lack(self.place, &stored_key, self.copies);
            }
        }
        Some(if builds_on_gap && has_several_keys { Basis::EarlierValue } else { basis })
    }
}

/// Whether neither the effect nor the answer of a command depends on the earlier value.
fn replaces_value(name: &[u8], arguments: &[&[u8]]) -> bool {
    let reads_old_value =
        |word: &&[u8]| ["NX", "XX", "GET", "KEEPTTL"].iter().any(|option| word.eq_ignore_ascii_case(option.as_bytes()));
    matches!(name, b"SETEX" | b"PSETEX") || name == b"SET" && !arguments.iter().skip(2).any(reads_old_value)
}
