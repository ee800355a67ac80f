//! The *nodes* in which a file has the entries of a stream: listpacks, whose ids are relative to the id of the node.
//!
//! A node begins with its numbers of entries and of deleted ones, a list of fields, and 0. Each entry has flags, its id, its
//! fields unless they are those of the node, its values, and the number of these elements.

use super::packed::{self, Element, Listpack};
use crate::commands::parser::number;
use crate::commands::streams::entry::{self, StreamId};

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// Passes each entry of a node to `each`, in its stored form. That returns whether it wants more. `None` means damage.
pub(super) fn unpack(node_id: &[u8], listpack: &[u8], mut each: impl FnMut(&[u8]) -> bool) -> Option<()> {
    let node_id = StreamId(u128::from_be_bytes(node_id.try_into().ok()?));
    let mut strings = Vec::new();
    packed::listpack(listpack, &mut |element| {
        strings.push(match element {
            Element::String(text) => text.to_vec(),
            Element::Integer(number) => number.to_string().into_bytes(),
        });
    })?;
    let rest = &mut strings.get(2..)?;
    let shared_fields = take_counted(rest, 1)?;
    take_number(rest)?;
    while !rest.is_empty() {
        let flags = take_number(rest)?;
        let ms = node_id.ms().wrapping_add_signed(take_number(rest)?);
        let sequence = node_id.sequence().wrapping_add_signed(take_number(rest)?);
        let pairs: Vec<&Vec<u8>> = if flags & SAME_FIELDS == 0 {
            take_counted(rest, 2)?.iter().collect()
        } else {
            let values = rest.split_off(..shared_fields.len())?;
            shared_fields.iter().zip(values).flat_map(|(field, value)| [field, value]).collect()
        };
        take_number(rest)?;
        if flags & DELETED == 0 && !each(&entry::encode(StreamId::new(ms, sequence), &pairs)) {
            break;
        }
    }
    Some(())
}

fn take_number(rest: &mut &[Vec<u8>]) -> Option<i64> {
    number(rest.split_off_first()?)
}

/// Takes a positive count, and so many times `width` strings.
fn take_counted<'a>(rest: &mut &'a [Vec<u8>], width: usize) -> Option<&'a [Vec<u8>]> {
    let count = usize::try_from(take_number(rest)?).ok().filter(|count| *count > 0)?;
    rest.split_off(..count.checked_mul(width)?)
}

/// The node with these stored entries. Its id is that of the first one.
pub(super) fn pack(entries: &[&[u8]]) -> Vec<u8> {
    let node_id = StreamId::of(entries[0]);
    let mut node = Listpack::default();
    node.integer(entries.len() as i64);
    node.integer(0);
    // One field, which no entry shares.
    node.integer(1);
    node.string(b"");
    node.integer(0);
    for element in entries {
        let id = StreamId::of(element);
        let strings = entry::strings(element).count() as i64;
        let head = [
            0,
            id.ms().wrapping_sub(node_id.ms()) as i64,
            id.sequence().wrapping_sub(node_id.sequence()) as i64,
            strings / 2,
        ];
        for number in head {
            node.integer(number);
        }
        for string in entry::strings(element) {
            node.string(string);
        }
        node.integer(head.len() as i64 + strings);
    }
    node.finish()
}
