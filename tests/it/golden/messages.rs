//! The encoding of gossip messages, call frames and hellos.

use std::net::{Ipv6Addr, SocketAddr};

use swimring::proto::detours::packet::{Envelopes, Header as Relayed};
use swimring::proto::hello::{Answer, Class, Hello, Refusal, VERSION};
use swimring::proto::reach::ReachMessage;
use swimring_forwarder::wire::{CallHeader, Frame, PREFIX_BYTES, Refusal as CallRefusal, Scope};
use swimring_membership::codec::{Blob, Slice};
use swimring_membership::wire::{Header, Message, Range, RowBody, Summary, Update};
use swimring_membership::{Incarnation, NodeId, Peer, State};

use super::{bytes, hex, text};

fn node(number: u128) -> NodeId {
    NodeId::from_u128(number)
}

fn peer() -> Peer {
    Peer { id: node(3), address: SocketAddr::from(([10, 0, 0, 3], 7_946)) }
}

fn peer_v6() -> Peer {
    Peer { id: NodeId::MAX, address: SocketAddr::from((Ipv6Addr::LOCALHOST, 65_535)) }
}

fn plain() -> Header {
    Header { belief: None, digest: 0, fence: 0, fence_heard: 0, updates: Vec::new() }
}

fn full() -> Header {
    Header {
        belief: Some((State::Suspect, Incarnation::new(2, 300))),
        digest: 0x0102_0304,
        fence: 9,
        fence_heard: 11,
        updates: vec![
            Update::Alive(Blob(vec![1, 2, 3])),
            Update::Notice(node(1), Incarnation::new(1, 0)),
            Update::Suspect(node(1), Incarnation::new(1, 1), node(2)),
            Update::Down(node(1), Incarnation::new(1, 1), vec![7, 40_000]),
            Update::Left(node(1), Incarnation::new(1, 2)),
        ],
    }
}

/// One message of each kind, then messages with the remaining variants and extreme values.
fn messages() -> Vec<Message> {
    let row =
        RowBody { id: node(1), state: State::Down, incarnation: Incarnation::new(1, 2), record: Some(Blob(vec![7])) };
    let largest = Header {
        belief: Some((State::Alive, Incarnation::new(u32::MAX, u32::MAX))),
        digest: u128::MAX,
        fence: u64::MAX,
        fence_heard: u64::MAX,
        updates: Vec::new(),
    };
    let gone = Header { belief: Some((State::Left, Incarnation::new(1, 0))), ..plain() };
    vec![
        Message::Ping { seq: 1, header: full() },
        Message::Ack { seq: 1, header: plain() },
        Message::PingReq { seq: 2, target: peer(), budget_ms: 300, header: plain() },
        Message::Reached { seq: 2, header: plain() },
        Message::Nack { seq: 2, header: plain() },
        Message::Rumours { header: plain() },
        Message::JoinRequest { record: Blob(vec![1]) },
        Message::JoinReply { list: 9, part: 0, parts: 1, settled: true, fence: 7, rows: vec![row.clone()] },
        Message::JoinHeld { incarnation: Incarnation::new(4, 0) },
        Message::JoinRefused { holder: peer() },
        Message::Ranges { ranges: vec![Range { low: NodeId::MIN, high: NodeId::MAX, count: 3, digest: 5 }] },
        Message::Summaries {
            ranges: vec![(NodeId::MIN, NodeId::MAX)],
            members: vec![Summary { id: node(1), incarnation: Incarnation::new(1, 2), hash: 77 }],
        },
        Message::Rows { fence: 7, rows: vec![row.clone()] },
        Message::Want { ids: vec![node(1)] },
        Message::Ack { seq: u32::MAX, header: largest },
        Message::Rumours { header: gone },
        Message::JoinRefused { holder: peer_v6() },
        Message::Rows { fence: 0, rows: vec![RowBody { state: State::Left, record: None, ..row }] },
    ]
}

fn call() -> CallHeader<'static> {
    CallHeader {
        seq: 1,
        floor: 1,
        process_id: 9,
        deadline: 5_000_000_000,
        error_us: 200,
        hop: 1,
        service: "kv",
        key: Slice(b"k"),
        record: None,
        scope: Scope::Owners(3),
        context: Slice(b"00-1-2-01"),
    }
}

/// One frame of each kind, then frames with the remaining variants.
fn frames() -> Vec<Frame<'static>> {
    let refused = |why| Frame::Refused { seq: u64::MAX, why, owner: None, record: None };
    vec![
        Frame::Call(call()),
        Frame::Ok { seq: 1, fence: 3 },
        Frame::Executed { seq: 1, fence: 3 },
        Frame::Refused { seq: 1, why: CallRefusal::NotOwner, owner: Some(node(1)), record: Some(Blob(vec![1])) },
        Frame::Cancel { seq: 1 },
        Frame::Clock { sent: 7 },
        Frame::ClockIs { sent: 7, clock: 8 },
        Frame::Goodbye,
        Frame::Begun { seq: 1 },
        Frame::Piece,
        Frame::Call(CallHeader { record: Some(Slice(&[1, 2, 3])), scope: Scope::Owner, ..call() }),
        Frame::Call(CallHeader { hop: 2, context: Slice(b""), scope: Scope::Members, ..call() }),
        refused(CallRefusal::Unconfirmed),
        refused(CallRefusal::Expired),
        refused(CallRefusal::Overloaded { retry_after_ms: 300 }),
        refused(CallRefusal::NoService),
        refused(CallRefusal::Invalid),
    ]
}

fn answers() -> Vec<Answer> {
    let hello = Hello {
        class: Class::Calls,
        peer: peer(),
        process_id: 5,
        fingerprint: [6; 16],
        clock: 1_000,
        replaces_connection: true,
    };
    let gossip =
        Hello { class: Class::Gossip, peer: peer_v6(), process_id: u64::MAX, replaces_connection: false, ..hello };
    let refusals = [
        Refusal::Cluster,
        Refusal::Identity,
        Refusal::Oneself,
        Refusal::Class,
        Refusal::Version,
        Refusal::Leaving,
        Refusal::Full,
    ];
    [Answer::Welcome(hello), Answer::Welcome(gossip)].into_iter().chain(refusals.map(Answer::Refused)).collect()
}

/// Pairs each line of a file of 0.1.0 with the value that it encodes. A line has a name and the bytes.
fn pinned<T>(name: &str, values: Vec<T>) -> Vec<(Vec<u8>, T)> {
    let lines: Vec<Vec<u8>> =
        text(name).lines().map(|line| bytes(line.split_once(' ').expect("a name, then bytes").1)).collect();
    assert_eq!(lines.len(), values.len(), "{name} has another number of lines than there are values");
    lines.into_iter().zip(values).collect()
}

#[test]
fn gossip_messages_are_encoded_as_in_the_first_release() {
    for (pinned, message) in pinned("messages.txt", messages()) {
        assert_eq!(Message::decode(&pinned), Ok(Some(message.clone())));
        let mut written = Vec::new();
        message.encode(&mut written);
        assert_eq!(hex(&written), hex(&pinned), "the encoding of {message:?} has changed");
    }
}

#[test]
fn call_frames_are_encoded_as_in_the_first_release() {
    for (pinned, frame) in pinned("frames.txt", frames()) {
        assert_eq!(Frame::decode(&pinned), Ok(Some((frame.clone(), &b"body"[..]))));
        let mut written = Vec::new();
        frame.encode(b"body", &mut written);
        assert_eq!(hex(&written), hex(&pinned), "the encoding of {frame:?} has changed");
    }
}

#[test]
fn relayed_packets_are_encoded_as_in_the_release_that_introduced_them() {
    let envelopes = Envelopes::new(&[7; 32]);
    let from = SocketAddr::from(([10, 0, 0, 1], 7_947));
    for (pinned, header) in [
        (
            "12d88ab03342fc805b000a000001fb0b1f010100000000000000000000000000000001fb0b1f007061636b6574",
            Relayed { from, to: Some((Ipv6Addr::LOCALHOST, 7_947).into()), is_answer: false },
        ),
        ("12271acaea86ccb2d4000a000001fb0b1f00017061636b6574", Relayed { from, to: None, is_answer: true }),
    ] {
        assert_eq!(hex(&envelopes.seal(header, b"packet")), pinned);
        assert_eq!(envelopes.open(&bytes(pinned)), Some((header, &b"packet"[..])));
    }
}

#[test]
fn the_messages_that_test_dialling_keep_their_bytes() {
    for (pinned, message) in [
        ("4001090003000a000001fb0b1f", ReachMessage::Ask { round: 3, calls: ([10, 0, 0, 1], 7_947).into() }),
        ("4101040003010100", ReachMessage::Answer { round: 3, ports: [Some(true), None] }),
        ("42010000", ReachMessage::DialMe),
    ] {
        assert_eq!(hex(&message.encode()), pinned);
        assert_eq!(ReachMessage::decode(&bytes(pinned)), Some(Ok(message)));
    }
}

/// The position of the newest protocol version that the sender of a hello speaks. It follows the length, the magic and the
/// oldest version.
const NEWEST_VERSION_AT: usize = 7;

#[test]
fn hellos_are_encoded_as_in_the_first_release_except_for_the_version() {
    for (pinned, answer) in pinned("hellos.txt", answers()) {
        assert_eq!(Answer::decode(&pinned[2..]), Ok(answer), "the first two bytes are the length");
        let mut written = Vec::new();
        answer.encode(&mut written);
        assert_eq!(written[NEWEST_VERSION_AT], VERSION);
        written[NEWEST_VERSION_AT] = 1;
        assert_eq!(hex(&written), hex(&pinned), "the encoding of {answer:?} has changed");
    }
}

/// Stands for fields that a later release appends.
const UNKNOWN_FIELDS: &[u8] = b"a field of a later release";

#[test]
fn unknown_fields_at_the_end_of_a_message_are_skipped() {
    for message in messages() {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        let length = u16::from_le_bytes([bytes[2], bytes[3]]) + UNKNOWN_FIELDS.len() as u16;
        bytes[2..4].copy_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(UNKNOWN_FIELDS);
        assert_eq!(Message::decode(&bytes), Ok(Some(message)));
    }
}

#[test]
fn unknown_fields_at_the_end_of_a_frame_header_are_skipped() {
    for frame in frames() {
        let mut bytes = Vec::new();
        frame.encode(b"", &mut bytes);
        bytes.extend_from_slice(UNKNOWN_FIELDS);
        let header = (bytes.len() - PREFIX_BYTES) as u16;
        bytes[6..8].copy_from_slice(&header.to_le_bytes());
        bytes.extend_from_slice(b"body");
        let rest = bytes.len() as u32 - 4;
        bytes[..4].copy_from_slice(&rest.to_le_bytes());
        assert_eq!(Frame::decode(&bytes), Ok(Some((frame, &b"body"[..]))));
    }
}

#[test]
fn truncated_and_corrupted_messages_do_not_panic() {
    for message in messages() {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        for end in 0..bytes.len() {
            assert!(Message::decode(&bytes[..end]).is_err());
        }
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                let _ = Message::decode(&flipped);
            }
        }
        bytes[0] = 200;
        assert_eq!(Message::decode(&bytes), Ok(None), "a message of an unknown kind was not skipped");
        bytes[1] = 2;
        assert!(Message::decode(&bytes).is_err(), "a message of a later version was accepted");
    }
}

#[test]
fn the_header_of_a_long_stream_keeps_its_bytes() {
    use swimring_forwarder::wire::{Prefix, StreamHeader};
    let header = StreamHeader { service: "s", key: Slice(b"k"), scope: Scope::Members, idle_ms: 5, drain_ms: 6 };
    let golden = b"\x0b\0\0\0\x0b\x01\x07\0\x01s\x01k\x02\x05\x06";
    assert_eq!(header.encode(), golden);
    let (prefix, bytes, _) = Prefix::split(golden).expect("it is one frame");
    assert_eq!(StreamHeader::decode(&prefix, bytes), Ok(Some(header)));
}

#[test]
fn the_header_of_an_exchange_keeps_its_bytes() {
    use swimring_forwarder::wire::{ExchangeHeader, Prefix};
    let header = ExchangeHeader::new("s", b"k", true);
    let golden = b"\x09\0\0\0\x0c\x01\x05\0\x01s\x01k\x01";
    assert_eq!(header.encode(), golden);
    let (prefix, bytes, _) = Prefix::split(golden).expect("it is one frame");
    assert_eq!(ExchangeHeader::decode(&prefix, bytes), Ok(Some(header)));
}
