//! The encoding of member records, and how they are passed on.

use std::net::Ipv6Addr;

use swimring_membership::codec::{self, Blob};
use swimring_membership::wire::{Header, Message, Update};
use swimring_membership::{
    Commitments, Config, Fault, Formats, Impairment, Incarnation, Instant, Membership, Name, NodeId, OfferId, Offers,
    Peer, Phase, Preset, Profile, Record, Settings, Start, StopStage, WorkOffer,
};

use super::{bytes, hex, text};

/// What a record in `records.txt` says.
struct Expected {
    incarnation: Incarnation,
    phase: Phase,
    process_id: u64,
    profile: Profile,
}

fn records() -> Vec<Expected> {
    let name = |name| Name::new(name).expect("the name is valid");
    let gossip = ([127, 0, 0, 1], 7_946).into();
    let calls = ([127, 0, 0, 1], 7_947).into();
    let small = Profile::new(name("a"), gossip, calls);
    let gossip = (Ipv6Addr::LOCALHOST, 65_535).into();
    let calls = ([10, 0, 0, 7], 1).into();
    let large = Profile {
        zone: Some("eu-west-1a".into()),
        weight: 1_024,
        tags: vec![("disk".into(), "ssd, 2 TB".into()), ("role".into(), String::new())],
        ..Profile::new(name("node-12-rack-3"), gossip, calls)
    };
    vec![
        Expected { incarnation: Incarnation::new(1, 0), phase: Phase::Joining, process_id: 1, profile: small.clone() },
        Expected {
            incarnation: Incarnation::new(300, 70_000),
            phase: Phase::Ready,
            process_id: u64::MAX,
            profile: large,
        },
        Expected {
            incarnation: Incarnation::new(u32::MAX, u32::MAX),
            phase: Phase::Draining,
            process_id: 0,
            profile: Profile { weight: 0, ..small },
        },
    ]
}

#[test]
fn records_of_the_first_release_are_decoded_completely() {
    let cluster = Name::new("test").expect("the name is valid");
    let pinned = text("records.txt");
    assert_eq!(pinned.lines().count(), records().len());
    for (line, Expected { incarnation, phase, process_id, profile }) in pinned.lines().zip(records()) {
        let [pinned, id, hash] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("bytes, id and hash: {line}") };
        let record = Record::parse(&cluster, bytes(pinned)).expect("the record is valid");
        assert_eq!(record.incarnation(), incarnation);
        assert_eq!(record.phase(), phase);
        assert_eq!(record.process_id(), process_id);
        assert_eq!(record.profile(), &profile);
        assert_eq!(record.bytes(), bytes(pinned), "the record is not kept byte for byte");
        assert_eq!(record.id().to_string(), id, "the node id has changed");
        assert_eq!(
            format!("{:032x}", record.hash()),
            hash,
            "the hash has changed, so views of different releases would never be equal"
        );
    }
}

/// A member that has started its own cluster.
fn member(name: &str, now: Instant) -> Membership {
    let config = Config::new(Settings::preset(Preset::Lan)).expect("the presets are valid");
    let name = Name::new(name).expect("the name is valid");
    let profile = Profile { name, ..records().remove(0).profile };
    let start =
        Start { cluster: Name::new("test").expect("the name is valid"), profile, boot: 1, process_id: 1, seed: 1 };
    let mut member = Membership::new(now, config, start).expect("the profile is valid");
    member.join(now, &[]);
    member
}

#[test]
fn a_record_ends_with_the_formats_that_its_node_understands() {
    let record = member("a", Instant::from_millis(1_000)).record().clone();
    let of_first_release = "016101000100007f000001fb0a1f007f000001fb0b1f00010000";
    assert_eq!(hex(record.bytes()), format!("{of_first_release}fcffff0100"));
    assert!(record.formats().contains(Formats::RELAYED_PACKETS));
    let cluster = Name::new("test").expect("the name is valid");
    let earlier = Record::parse(&cluster, bytes(of_first_release)).expect("the record is valid");
    assert_eq!(earlier.formats(), Formats::default());
    let of_0_1_5 = Record::parse(&cluster, bytes(&format!("{of_first_release}fbff7f"))).expect("the record is valid");
    assert!(of_0_1_5.formats().contains(Formats::QUEUES) && !of_0_1_5.formats().contains(Formats::PATCHES));
    let of_0_1_6 = Record::parse(&cluster, bytes(&format!("{of_first_release}fbffff"))).expect("the record is valid");
    assert!(of_0_1_6.formats().contains(Formats::PATCHES) && !of_0_1_6.formats().contains(Formats::CLUSTER_IDS));
    let all =
        Record::parse(&cluster, bytes(&format!("{of_first_release}fdffffffffffffffff"))).expect("the record is valid");
    assert!(all.formats().contains(Formats::OWN), "bits of later releases are ignored");
}

#[test]
fn each_format_keeps_its_bit() {
    let formats = [
        Formats::RELAYED_PACKETS,
        Formats::LONG_STREAMS,
        Formats::ENTITIES,
        Formats::COLLECTIONS,
        Formats::MAJORITY,
        Formats::EFFECTS,
        Formats::EXCHANGES,
        Formats::EJECTION,
        Formats::EPOCHS,
        Formats::HIGH_FENCES,
        Formats::JOBS,
        Formats::LINEAGE,
        Formats::TRANSFERS,
        Formats::QUICK_REMOVAL,
        Formats::QUEUES,
        Formats::PATCHES,
    ];
    assert_eq!(
        codec::decode(&[
            1, 2, 4, 8, 16, 32, 64, 128, 251, 0, 1, 251, 0, 2, 251, 0, 4, 251, 0, 8, 251, 0, 16, 251, 0, 32, 251, 0,
            64, 251, 0, 128
        ]),
        Ok(formats)
    );
}

#[test]
fn offers_follow_the_formats() {
    let now = Instant::from_millis(1_000);
    let mut member = member("a", now);
    member.update_offers(now, |offers| {
        offers.services = Some(vec![OfferId::of("a")]);
        offers.services_only_weight = Some(3);
        offers.work = vec![WorkOffer::new(OfferId::of("foobar"), 16, true)];
    });
    let without_offers = "016101010100007f000001fb0a1f007f000001fb0b1f00010000fcffff0100";
    let pinned = format!("{without_offers}0101e40c292c010301bf9cf9681001");
    assert_eq!(hex(member.record().bytes()), pinned);
    let cluster = Name::new("test").expect("the name is valid");
    let record = Record::parse(&cluster, bytes(&pinned)).expect("the record is valid");
    assert_eq!(record.offers().services, Some(vec![OfferId::of("a")]));
    assert_eq!(record.offers().services_only_weight, Some(3));
    assert_eq!(record.offers().work, [WorkOffer::new(OfferId::of("foobar"), 16, true)]);

    let without_shards = bytes(&format!("{without_offers}0101e40c292c010301bf9cf9680001"));
    let record = Record::parse(&cluster, without_shards).expect("earlier releases accept it, so this one has to");
    assert_eq!(*record.offers(), Offers::default());
}

#[test]
fn an_impairment_follows_the_offers() {
    let now = Instant::from_millis(1_000);
    let mut member = member("a", now);
    member.set_phase_and_impairment(now, Phase::Joining, Some(Impairment::new(Fault::BlockedPort, true)));
    assert!(member.record().is_ejected());
    assert!(member.record().bytes().ends_with(&[0, 0, 0, 1, 1, 1]));
}

#[test]
fn commitments_follow_the_impairment() {
    let now = Instant::from_millis(1_000);
    let mut member = member("a", now);
    let mut commitments = Commitments::default();
    commitments.stops_tasks = true;
    member.announce(now, Phase::Joining, None, commitments);
    assert_eq!(member.record().commitments(), commitments);
    assert!(hex(member.record().bytes()).ends_with("fcffff0100000000000100"));
}

#[test]
fn the_lease_and_the_stage_of_a_shutdown_follow_the_commitments_of_0_1_5() {
    let now = Instant::from_millis(1_000);
    let mut member = member("a", now);
    let mut commitments = Commitments::default();
    commitments.follows_epochs = true;
    commitments.base_lease = member.base_lease();
    let stages = [StopStage::Stays, StopStage::ServesClients, StopStage::EndsTasks, StopStage::Finished];
    for (stage, bytes) in stages.into_iter().zip(["", "01", "02", "03"]) {
        commitments.stop_stage = stage;
        member.announce(now, Phase::Ready, None, commitments);
        assert_eq!(member.record().commitments(), commitments);
        assert!(hex(member.record().bytes()).ends_with(&format!("fcffff0100000000000001fbd007{bytes}")));
    }
}

/// Asks `member` for the record of `id`, as `asker`, and returns the records in its answer.
fn passed_on(member: &mut Membership, now: Instant, asker: Peer, id: NodeId) -> Vec<Blob> {
    let mut question = Vec::new();
    Message::Want { ids: vec![id] }.encode(&mut question);
    member.handle_message(now, asker, &question).expect("the message is valid");
    let mut records = Vec::new();
    let mut bytes = Vec::new();
    while member.poll_transmit(&mut bytes).is_some() {
        if let Ok(Some(Message::Rows { rows, .. })) = Message::decode(&bytes) {
            records.extend(rows.into_iter().filter_map(|row| row.record));
        }
        bytes.clear();
    }
    records
}

#[test]
fn a_record_with_unknown_fields_is_accepted_and_passed_on_unchanged() {
    let now = Instant::from_millis(1_000);
    let cluster = Name::new("test").expect("the name is valid");
    // This release wrote it with all its fields, so what follows them is unknown.
    let known = member("sender", now).record().clone();
    let mut later = known.bytes().to_vec();
    codec::encode(&Some(42_u32), &mut later);
    let expected = Record::parse(&cluster, later.clone()).expect("the record is valid");
    assert_eq!(expected.id(), known.id());
    assert_eq!(expected.profile(), known.profile());
    assert_ne!(expected.hash(), known.hash(), "the hash does not cover unknown fields");

    let mut member = member("member", now);
    let header =
        Header { belief: None, digest: 0, fence: 0, fence_heard: 0, updates: vec![Update::Alive(Blob(later.clone()))] };
    let mut rumours = Vec::new();
    Message::Rumours { header }.encode(&mut rumours);
    member.handle_message(now, known.peer(), &rumours).expect("the message is valid");
    let held = member.roster().present(known.id()).expect("the sender is a member");
    assert_eq!(held.record.bytes(), &later[..]);
    assert_eq!(held.record.hash(), expected.hash());
    assert_eq!(passed_on(&mut member, now, known.peer(), known.id()), [Blob(later)]);
}
