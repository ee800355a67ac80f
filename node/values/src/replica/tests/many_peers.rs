//! A store among many others.

use super::*;

const PEERS: usize = 100;

/// A store that has just begun to own keys, and does not know who has served them.
fn joiner() -> Replica<u64> {
    let layout = Layout::new(2, 12);
    let limits = StoreLimits { entries_max: 10, bytes_max: 1_000 };
    let mut store = Replica::new(StoreConfig {
        me: id(0),
        process_id: 1,
        layout,
        limits,
        message_bytes_max: MESSAGE_BYTES_MAX_MIN,
        seed: 1,
        allocate: KeyValue::new,
    });
    let members = (0..=PEERS).map(|node| RingMember { id: id(node), weight: 1, zone: None });
    let ring = Arc::new(Ring::build(Placement { arcs_log2: 12 }, members));
    let owned = Arc::new(Cells::owned(layout, &ring, id(0)));
    let others = (1..=PEERS).map(|node| (Instance { node: id(node), life: 1 }, false)).collect();
    store.observe(Instant::ORIGIN, StoreView { ring, owned, others, down: Vec::new(), retaken: false });
    store
}

#[test]
fn a_store_that_has_to_ask_all_members_asks_a_few_at_a_time() {
    let now = Instant::ORIGIN;
    let mut store = joiner();
    let mut in_flight: Vec<Outgoing> = Vec::new();
    let mut asked = BTreeSet::new();
    loop {
        in_flight.extend(std::iter::from_fn(|| store.poll_request(now)));
        assert!(in_flight.len() <= PEERS / 4, "{} claims are in flight", in_flight.len());
        let Some(claim) = in_flight.pop() else { break };
        asked.insert(claim.to.node);
        store.handle_answer(now, claim.id, RequestOutcome::Body(&[]));
    }
    assert_eq!(asked.len(), PEERS);
    assert!(store.claims.is_empty());
}
