//! Reads the changes that `/ring/plan` is asked about, and applies them to the present owners.

use std::collections::BTreeMap;

use swimring_membership::{Member, Name};
use swimring_proto::capacity::{Seat, Seats};
use swimring_proto::view::{View, ring_member};

use crate::server::http;

/// Most members that a plan adds.
const ADDED_MAX: usize = 64;
const WEIGHT_MAX: u16 = 1_024;

pub(super) fn name_of(member: &Member) -> String {
    member.record.profile().name.to_string()
}

/// The owners after the changes in a query. The error says what is wrong with one.
///
/// A member that is named for a weight or a zone counts as an owner, even if it takes no keys at present.
pub(super) fn planned_seats(view: &View, query: &str) -> Result<Seats, String> {
    let seat_of = |member: &Member| Seat::from(&ring_member(member));
    let mut known = BTreeMap::from_iter(view.members().map(|member| (name_of(member), seat_of(member))));
    let owners = view.ring().members().iter().filter_map(|owner| Some((name_of(view.member(owner.id)?), owner.into())));
    let mut seats = Seats::from_iter(owners);
    let unknown = |name: &str| format!("there is no member {name:?}");
    for name in values(query, "without") {
        known.get(&name).ok_or_else(|| unknown(&name))?;
        seats.remove(&name);
    }
    for added in values(query, "add").take(ADDED_MAX) {
        let wrong = || format!("{added:?} is not NAME, NAME:WEIGHT or NAME:WEIGHT:ZONE, with a weight from 0 to 1024");
        let (name, mut seat) = parse_added(&added).ok_or_else(wrong)?;
        seat.zone = seat.zone.or_else(|| known.get(&name)?.zone.clone());
        known.insert(name.clone(), seat.clone());
        seats.insert(name, seat);
    }
    let mut change = |name: &str, apply: &dyn Fn(&mut Seat)| {
        let seat = known.get_mut(name).ok_or_else(|| unknown(name))?;
        apply(seat);
        seats.insert(name.into(), seat.clone());
        Ok::<(), String>(())
    };
    for text in values(query, "weight") {
        let wrong = || format!("{text:?} is not NAME:WEIGHT, with a weight from 0 to 1024");
        let (name, weight) = split(&text).ok_or_else(wrong)?;
        let weight = parse_weight(weight).ok_or_else(wrong)?;
        change(name, &|seat| seat.weight = weight)?;
    }
    for text in values(query, "zone") {
        let (name, zone) = split(&text).ok_or_else(|| format!("{text:?} is not NAME:ZONE"))?;
        change(name, &|seat| seat.zone = parse_zone(zone))?;
    }
    seats.retain(|_, seat| seat.weight > 0);
    Ok(seats)
}

fn values<'a>(query: &'a str, field: &'a str) -> impl Iterator<Item = String> + 'a {
    let parts = query.split('&').filter_map(move |part| part.split_once('=').filter(|(name, _)| *name == field));
    let texts = parts.filter_map(|(_, value)| String::from_utf8(http::decoded(value)?).ok());
    texts.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// People also write `NAME=VALUE`.
fn split(text: &str) -> Option<(&str, &str)> {
    text.split_once([':', '=']).map(|(first, rest)| (first.trim(), rest.trim()))
}

fn parse_added(text: &str) -> Option<(String, Seat)> {
    let (name, rest) = split(text).unwrap_or((text, "1"));
    let (weight, zone) = split(rest).unwrap_or((rest, ""));
    Some((Name::new(name).ok()?.to_string(), Seat { weight: parse_weight(weight)?, zone: parse_zone(zone) }))
}

fn parse_weight(text: &str) -> Option<u16> {
    text.parse().ok().filter(|weight| *weight <= WEIGHT_MAX)
}

/// An empty text stands for no zone.
fn parse_zone(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.into())
}
