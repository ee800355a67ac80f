//! A page of an export while owners have given up their keys and no new epoch replaces them, as when all disks are full.
//!
//! The holders still have the values in memory. Each sends all that it has, and the highest position of each arc counts,
//! as it would for the next owner. That needs no write to a disk.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Scope;
use swimring_membership::{Instant, Member, NodeId, Phase, codec};
use swimring_proto::epochs::{EpochId, List, Lists, Owner};
use swimring_proto::view::View;
use swimring_ring::{KeyHash, Placement};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::Host;
use swimring_runtime::service::{self, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::stored::entries::Entries;
use swimring_values::replica::{GROUPS_LOG2, GroupPositions};
use swimring_values::store::Store;

use super::{Added, Listing, Page, Part, Position, Question, Until, group_of, join};
use crate::transfer::{ANSWER_TIMEOUT, Failed, answer_of};
use crate::wire::parcels::{self, Parcels};

pub(crate) const SERVICE: &str = "swimring.export.held";

#[derive(Serialize, Deserialize)]
struct HolderQuestion {
    /// Its ring does not count.
    page: Question,
    /// What the asking node knows. A holder that knows later epochs answers `None`: it may have dropped arcs.
    present: EpochId,
    settled: EpochId,
}

/// What one holder has of a page.
#[derive(Serialize, Deserialize)]
struct HolderPart {
    part: Part,
    /// Of each group at which it has looked.
    positions: BTreeMap<u16, GroupPositions>,
    /// The ids of the processes whose confirmed writes it has.
    vouches_for: Vec<u64>,
}

pub(crate) fn service(store: Store, parcels: Parcels) -> service::Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        let parcels = parcels.clone();
        async move {
            let question = codec::decode_long(&request.body).map_err(|_| "this is not a question about values")?;
            let answer = encode(&part(&store, &question).await);
            let calls = store.calls().ok_or("the node has ended")?;
            Ok::<_, ServiceError>(parcels.wrap(&calls, answer))
        }
    };
    service::Entry::new(handler(answer)).everywhere()
}

async fn part(store: &Store, HolderQuestion { page, present, settled }: &HolderQuestion) -> Option<HolderPart> {
    let vouches_for = store.with(|replica| replica.vouches_for())?;
    let mut listing = Listing::new(page, store.now()?);
    let mut positions = BTreeMap::new();
    for group in group_of(page.from.0)..1 << GROUPS_LOG2 {
        if listing.bytes > page.bytes_max {
            listing.part.until = Until::Before(Position(u64::from(group) << (64 - GROUPS_LOG2), Vec::new()));
            break;
        }
        let now = store.now()?;
        let of_group = store.with(|replica| {
            if listing.add_group(replica.entries(), now, group, |_| true) == Added::Nothing {
                add_first_keys(&mut listing, replica.entries(), now);
            }
            replica.group_positions(group, *present, *settled)
        })??;
        listing.bytes += encode(&of_group).len() as u64;
        positions.insert(group, of_group);
        if !matches!(listing.part.until, Until::End) {
            break;
        }
        tokio::task::coop::consume_budget().await;
    }
    Some(HolderPart { part: listing.part, positions, vouches_for })
}

/// Adds a page of a large key hash. No snapshot would help, because each page may come from another holder.
fn add_first_keys(listing: &mut Listing<'_>, all: &Entries, now: Instant) {
    let key_hash = listing.question.from.0;
    let left = listing.left_in(all, now, group_of(key_hash)).filter(|entry| entry.key_hash().0 == key_hash);
    let mut keys: BinaryHeap<_> = left.map(|entry| Reverse(entry.content().key())).collect();
    let sorted = std::iter::from_fn(|| all.find(KeyHash(key_hash), keys.pop()?.0));
    listing.add_some(all, now, sorted, b"");
}

/// The lists of the epochs, if an owner in the present one has given up its keys.
pub(super) fn stalled_lists(view: &View) -> Option<Lists> {
    let lists = view.agreement()?.lists.as_ref()?;
    let has_given_up = |member: &Member| member.is_in_service() && member.record.phase() == Phase::Joining;
    let is_stalled = lists.owners().filter_map(|owner| view.member(owner.process.node)).any(has_given_up);
    let names_all_holders = lists.settled() > 0 && lists.forgotten_before().is_none();
    (is_stalled && names_all_holders).then(|| lists.clone())
}

/// No failure is final: the next epoch may begin, and its owners then answer.
pub(super) async fn ask(node: &Host, lists: &Lists, from: &Position) -> Result<Page, Failed> {
    let view = node.view();
    let listed = lists.past_and_present_owners().map(|owner| owner.process.node);
    let holders: BTreeSet<NodeId> = listed.filter(|id| view.member(*id).is_some_and(Member::is_in_service)).collect();
    let page = Question::new(node, 0, from, holders.len())?;
    let question = encode(&HolderQuestion { page, present: lists.present_id(), settled: lists.settled_id() });
    let options = CallOptions::new(SERVICE, "export", question, ANSWER_TIMEOUT).idempotent(true);
    let calls = holders.iter().map(|holder| parcels::ask(node.calls(), options.clone().at(*holder, Scope::Members)));
    let mut parts = Vec::new();
    for (holder, outcome) in holders.iter().zip(join_all(calls).await) {
        // A member that cannot answer counts as absent.
        if let Ok(part) = answer_of::<Option<HolderPart>>(node, *holder, outcome) {
            parts.push(part.ok_or_else(Failed::ring_changes)?);
        }
    }
    for list in lists.earlier().chain([lists.present()]) {
        check_complete(&list, &parts, node.has_majority())?;
    }
    Ok(join(from, keep_latest(view.value_ring().placement(), parts)))
}

/// Fails unless the parts have all writes that were acknowledged in the epoch of a list.
fn check_complete(list: &List, parts: &[HolderPart], has_majority: bool) -> Result<(), Failed> {
    let is_absent = |owner: &&Owner| !parts.iter().any(|part| part.vouches_for.contains(&owner.process.life));
    let absent = Vec::from_iter(list.owners.iter().filter(is_absent).map(|owner| owner.name.as_str()));
    let holders_per_arc = list.owners.len().min(usize::from(list.copies) + 1);
    // Without a majority here, the absent owners may have continued in later epochs.
    if absent.is_empty() || has_majority && absent.len() < holders_per_arc {
        return Ok(());
    }
    Err(Failed::ForNow(format!(
        "some keys have no owner, and their latest values may be only at members that do not answer, lack their files, \
         or run 0.1.4: {}; see `swimring status`, or export saved files with --from",
        absent.join(", ")
    )))
}

/// Leaves the records of each arc in one part: one with the highest position, even if that has no records there.
fn keep_latest(placement: Placement, parts: Vec<HolderPart>) -> Vec<Part> {
    let (mut parts, positions): (Vec<_>, Vec<_>) = parts.into_iter().map(|held| (held.part, held.positions)).unzip();
    let latest_holder = |key_hash: u64| {
        let rank =
            |holder: &usize| Some(positions[*holder].get(&group_of(key_hash))?.rank(placement, KeyHash(key_hash)));
        (0..positions.len()).max_by_key(rank)
    };
    for (holder, part) in parts.iter_mut().enumerate() {
        part.records.retain(|(key_hash, _)| latest_holder(*key_hash) == Some(holder));
    }
    parts
}

#[cfg(test)]
mod tests {
    use swimring_membership::Instance;

    use super::*;

    fn part_of(process: u64) -> HolderPart {
        let part = Part { records: Vec::new(), until: Until::End };
        HolderPart { part, positions: [(7, GroupPositions::default())].into(), vouches_for: vec![process] }
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let page = Question { ring: 0, from: Position::default(), bytes_max: 4, unix_ms: 0 };
        let [present, settled] = [3, 2].map(|epoch| EpochId { era: 1, epoch });
        assert_eq!(*encode(&HolderQuestion { page, present, settled }), [0, 0, 0, 4, 0, 1, 3, 1, 2]);
        assert_eq!(*encode(&part_of(9)), [0, 0, 1, 7, 0, 1, 9]);
    }

    #[test]
    fn a_holder_may_be_absent_only_if_a_majority_has_replicas_of_its_arcs() {
        let owner = |life: u64| {
            let process = Instance { node: NodeId::from_u128(life.into()), life };
            Owner { process, directory: life, name: life.to_string(), weight: 1, zone: None }
        };
        let list = List { epoch: 2, copies: 1, owners: [1, 2, 3].map(owner).into() };
        assert!(check_complete(&list, &[1, 2, 3].map(part_of), false).is_ok());
        assert!(check_complete(&list, &[1, 2].map(part_of), true).is_ok());
        assert!(check_complete(&list, &[1, 2].map(part_of), false).is_err());
        assert!(check_complete(&list, &[1, 12, 13].map(part_of), true).is_err());
    }
}
