//! Commands on sets.

use std::collections::BTreeSet;

use swimring_membership::Rng;
use swimring_membership::codec::Slice;
use swimring_values::replica::stored::collection::{Collection, Edit, Element, Kind, encode_edits};

use super::collections::{count, how_many, name_of};
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, integer, syntax_error};

/// The longest answer with members that may repeat, in members and in bytes.
const DRAWN_MAX: u64 = 1 << 20;
const DRAWN_BYTES_MAX: usize = 15 << 20;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    match (name, arguments) {
        ("SREM", members) => return database.remove_names(key, Kind::Set, members),
        ("SSCAN", _) => return database.scan(key, Kind::Set, arguments, |member| [name_of(member)]),
        ("SINTER" | "SDIFF", others) => return probe(database, name, key, others),
        // Redis looks at these arguments before the key.
        ("SPOP" | "SRANDMEMBER", [_, _, ..]) => return Err(syntax_error()),
        ("SPOP", [most]) => _ = how_many(most)?,
        ("SRANDMEMBER", [most]) => _ = integer(most)?,
        _ => {}
    }
    let set = database.collection(key, Kind::Set)?;
    let length = set.len();
    let has = |member: &&[u8]| count(set.get(member).is_some().into());
    // The commands of one script have the same time, but not the same work before them.
    let mut random = Rng::new(database.now.as_nanos()).fork(database.store.worked() as u64 ^ database.version(key));
    let members = |positions: &[usize]| positions.iter().filter_map(|at| set.at(*at)).map(name_of).collect::<Vec<_>>();
    Ok(match (name, arguments) {
        ("SCARD", []) => count(length),
        ("SISMEMBER", [member]) => has(member),
        ("SMISMEMBER", members) => Reply::Array(members.iter().map(has).collect()),
        ("SMEMBERS", []) => Reply::Set(set.all().map(name_of).collect()),
        ("SADD", members) => {
            let new = members.iter().filter(|member| set.get(member).is_none());
            let edits = encode_edits(new.map(|member| Edit::Put(Slice(member), Slice(b""))));
            count(database.edit(key, set, &edits)? - length)
        }
        ("SRANDMEMBER", []) => members(&draw(&mut random, length, 1)).pop().unwrap_or_default(),
        ("SRANDMEMBER", [most]) => match integer(most)? {
            most @ 0.. => Reply::Array(members(&draw(&mut random, length, most as usize))),
            _ if length == 0 => Reply::Array(Vec::new()),
            repeating if repeating.unsigned_abs() > DRAWN_MAX => {
                return Err(Reply::error("value is out of range"));
            }
            repeating => {
                let wanted = repeating.unsigned_abs() as usize;
                database.work_through(wanted);
                let drawn: Vec<usize> = (0..wanted).map(|_| random.index(length)).collect();
                let bytes: usize = drawn.iter().filter_map(|at| set.at(*at)).map(|member| member.name().len()).sum();
                if bytes > DRAWN_BYTES_MAX {
                    return Err(Reply::error("value is out of range"));
                }
                Reply::Array(members(&drawn))
            }
        },
        ("SPOP", most) => {
            let mut drawn = draw(&mut random, length, most.first().map_or(Ok(1), |most| how_many(most))?);
            let mut taken = members(&drawn);
            drawn.sort_unstable();
            database.edit(key, set, &encode_edits(drawn.iter().rev().map(|at| Edit::Cut(*at, 1))))?;
            if most.is_empty() { taken.pop().unwrap_or_default() } else { Reply::Set(taken) }
        }
        _ => return Err(syntax_error()),
    })
}

/// Runs `SINTER` or `SDIFF`. It looks up the members of the smallest or the first set in the others.
fn probe<W>(database: &mut Database<'_, W>, name: &str, first: &[u8], others: &[&[u8]]) -> CommandResult {
    let is_intersection = name == "SINTER";
    let mut sets = Vec::new();
    for key in [first].iter().chain(others) {
        sets.push(database.collection(key, Kind::Set)?);
    }
    if is_intersection {
        sets.sort_by_key(Collection::len);
    }
    let mut members = Vec::from_iter(sets[0].all().map(Element::name));
    for other in &sets[1..] {
        database.work_through(members.len());
        members.retain(|member| other.get(member).is_some() == is_intersection);
    }
    members.sort_unstable();
    Ok(Reply::Set(members.into_iter().map(Reply::text).collect()))
}

/// Up to `most` different positions below `length`, each as likely as any other: Floyd's algorithm.
fn draw(random: &mut Rng, length: usize, most: usize) -> Vec<usize> {
    let mut drawn = BTreeSet::new();
    for last in length.saturating_sub(most)..length {
        if !drawn.insert(random.index(last + 1)) {
            drawn.insert(last);
        }
    }
    let mut drawn: Vec<usize> = drawn.into_iter().collect();
    random.shuffle(&mut drawn);
    drawn
}
