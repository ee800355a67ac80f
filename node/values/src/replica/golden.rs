//! The bytes that releases since 0.1.3 have added to the messages between stores. They never change.

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::{Placement, Ring, RingMember};

use super::moving::comparing::{Compared, Finding};
use super::moving::conflicts::Replaced;
use super::moving::message::{
    Appended, Request, RequestOptions, Response, Separation, decode_request, decode_with_appended,
};
use super::moving::pulling::prepend_manifests;
use super::outages::Losses;
use super::outages::gaps::{Gaps, Lost};
use super::stored::encoding::encode;
use super::stored::lineage::{FilesEnd, Lineage, Omission, Silence};
use super::stored::past::History;
use super::transfer::Unit;
use super::transfer::golden::{MANIFEST, manifest};
use crate::golden::assert_golden;

// The bytes of the two fields of `losses`.
pub(super) const OUTAGES: &[u8] = b"\x01\x01\x01\x07\x02\x01\x01z\x01\x07\x01a\x08\x09\x00\xfc\x80\x3a\x09\x00";
pub(super) const MISSING: &[u8] = &[1, 7, 8, 10];

/// The only member of a ring is lost.
pub(super) fn losses() -> Losses {
    let node = NodeId::from_u128(7);
    let ring = Ring::build(Placement { arcs_log2: 8 }, [RingMember { id: node, weight: 2, zone: Some("z".into()) }]);
    let mut gaps = Gaps::default();
    gaps.note_ring(Instant::ORIGIN, &ring);
    gaps.note_lost(Instant::ORIGIN, node, &Lost { name: "a".into(), life: 8, heard_at: 9 });
    let missing = vec![(Instance { node, life: 8 }, 10)];
    Losses { outages: gaps.told(Instant::ORIGIN), missing, ..Losses::default() }
}

#[test]
fn messages_with_manifests_keep_their_bytes() {
    assert_golden(Request::Compare { time: 2, manifests: vec![manifest()] }, &[&[5, 2, 1], MANIFEST].concat());
    let findings = vec![Finding::Lacks([Unit::Bucket(4)].into()), Finding::Pulls, Finding::Later];
    assert_golden(Compared { time: 2, findings }, &[2, 3, 0, 1, 0, 4, 1, 2]);
    let no_room =
        Finding::HasNoRoom { lacked: [Unit::Bucket(4), Unit::Large(9)].into(), absent: [Unit::Large(9)].into() };
    assert_golden(no_room, &[3, 2, 0, 4, 1, 9, 1, 1, 9]);
    assert_eq!(prepend_manifests(&[manifest()], vec![7]), [&[65, 1], MANIFEST, &[7]].concat());
}

#[test]
fn the_options_of_a_claim_keep_their_bytes() {
    let claim = (
        Request::Claim { ring: 2, time: 3, groups: vec![(4, None)] },
        RequestOptions { takes_other_ring: true, ..RequestOptions::default() },
    );
    let bytes = [0, 2, 3, 1, 4, 0, 1];
    assert_eq!(encode(&claim), bytes);
    assert_eq!(decode_request(&bytes), Ok(claim));
}

#[test]
fn the_ring_of_a_handover_follows_the_options_of_0_1_4() {
    let options = RequestOptions { ring: Some(9), ..RequestOptions::default() };
    assert_eq!(encode(&options), [0, 0, 1, 9]);
    assert_eq!(decode_request(&[1, 3, 0, 0, 0, 1, 9]).unwrap().1, options);
}

#[test]
fn the_fields_after_a_response_keep_their_bytes() {
    let Losses { outages, missing, .. } = losses();
    let appended = Appended {
        missing,
        history: History { since: 3, forgotten: 4 },
        outages,
        conflicts: vec![Replaced { number: 5, version: 6 }],
        has_other_ring: true,
        is_established: Some(false),
        ..Appended::default()
    };
    let response = (Response::Have { time: 2, groups: Vec::new(), items: Vec::new() }, appended);
    let bytes = [&[1, 2, 0, 0][..], MISSING, &[3, 4], OUTAGES, &[1, 5, 6, 1, 1, 0]].concat();
    assert_eq!(encode(&response), bytes);
    assert_eq!(decode_with_appended(&bytes), Ok(response));
}

#[test]
fn the_fields_of_0_1_4_follow_those_of_0_1_3() {
    let (_, options) = decode_request(&[2, 3, 0, 0, 1, 9]).unwrap();
    assert_eq!(options.apart_since, Some(9));

    let separation = Separation { silent_seeds: [([10, 0, 0, 1], 7).into()].into(), apart_since: Some(9) };
    let appended = Appended { separation, ..Appended::default() };
    assert_eq!(encode(&appended), [0, 0, 0, 0, 0, 0, 0, 1, 0, 10, 0, 0, 1, 7, 1, 9]);
}

#[test]
fn the_continued_copies_follow_the_fields_of_0_1_6() {
    let response = Response::Copied { time: 5, refused: Vec::new(), outdated: vec![2, 3] };
    let mut bytes = encode(&response);
    Appended::encode_for_copies(Vec::new(), Default::default(), &[3], &mut bytes);
    assert_eq!(bytes, [2, 5, 0, 2, 2, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 3]);
    let appended = Appended { continued: vec![3], ..Appended::default() };
    assert_eq!(decode_with_appended(&bytes), Ok((response, appended)));
}

pub(super) const LINEAGE: &[u8] = &[2, 0, 1, 3, 4, 1, 5, 6, 1, 7, 1, b'a', 1, 8, 1, 9, 10, 1, 11, 12, 13, 1, 14, 15];

pub(super) fn lineage() -> Lineage {
    let trusted = Some(FilesEnd { process: 9, step: 10 });
    let omission = Omission { epoch: 7, holder: "a".into(), stand_in: Some(8), trusted };
    Lineage {
        began_after: 2,
        has_undone_reset: false,
        files_end: [(3, 4)].into(),
        synced: [(5, 6)].into(),
        omissions: [omission].into(),
        silences: [Silence::between(11, 12, 13)].into(),
        lists: [(14, 15)].into(),
    }
}
