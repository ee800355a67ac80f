//! Results that all nodes of a world share: decoded records, and the observers of a member in a given view. Without
//! this, ten thousand nodes would each store ten thousand records, and search all members whenever one dies.

use std::cell::RefCell;

use swimring_membership::codec::Malformed;
use swimring_membership::{Name, NodeId, Record, Roster};

use crate::world::table::Table;

/// Decoded records by their bytes. Each world has its own thread.
type Records = Table<Vec<u8>, Record>;
/// The observers of a member, by its id and the digest of the view.
type Observers = Table<(NodeId, u128), Vec<NodeId>>;

/// Limit on the stored results. All are dropped when it is reached.
const OBSERVERS_MAX: usize = 1 << 16;

thread_local! {
    static HERE: RefCell<Records> = RefCell::default();
    static ELSEWHERE: RefCell<Records> = RefCell::default();
    static OBSERVERS: RefCell<Observers> = RefCell::default();
}

/// Clears all results when a new world begins.
pub(crate) fn reset() {
    for read in [&HERE, &ELSEWHERE] {
        _ = read.take();
    }
    OBSERVERS.take();
}

/// The observers of `subject`, computed once for each view.
pub(crate) fn observers(subject: NodeId, roster: &Roster) -> Vec<NodeId> {
    OBSERVERS.with_borrow_mut(|found| {
        let key = (subject, roster.digest());
        if let Some(known) = found.get(&key) {
            return known.clone();
        }
        if found.len() >= OBSERVERS_MAX {
            *found = Observers::default();
        }
        let observers = swimring_membership::observers(subject, roster);
        found.insert(key, observers.clone());
        observers
    })
}

/// Decodes a record of the simulated cluster.
pub(crate) fn here(cluster: &Name, bytes: Vec<u8>) -> Result<Record, Malformed> {
    HERE.with_borrow_mut(|read| decode_once(read, cluster, bytes))
}

/// Decodes a record of the foreign cluster, which took over some addresses.
pub(crate) fn elsewhere(cluster: &Name, bytes: Vec<u8>) -> Result<Record, Malformed> {
    ELSEWHERE.with_borrow_mut(|read| decode_once(read, cluster, bytes))
}

fn decode_once(read: &mut Records, cluster: &Name, bytes: Vec<u8>) -> Result<Record, Malformed> {
    if let Some(known) = read.get(&bytes) {
        return Ok(known.clone());
    }
    let record = Record::parse(cluster, bytes)?;
    read.insert(record.bytes().to_vec(), record.clone());
    Ok(record)
}
