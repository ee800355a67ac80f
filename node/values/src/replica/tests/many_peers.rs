//! A store among many others.

use super::*;
use crate::replica::compat::StoreView;
use crate::replica::moving::message::{self, Appended, HeldGroup, Request, RequestOptions, Response, Verdict};
use crate::replica::saving::start::Resumption;
use crate::replica::stored::cells::Layout;
use crate::replica::stored::encoding::{decode, encode};
use crate::replica::stored::entries::{KeyValue, StoreLimits};

const PEERS: usize = 100;
const ARCS_LOG2: u32 = 12;

fn store(node: usize, layout: Layout) -> Replica<u64> {
    Replica::new(StoreConfig {
        me: id(node),
        process_id: 1,
        layout,
        limits: StoreLimits { entries_max: 10, bytes_max: 1_000 },
        message_bytes_max: MESSAGE_BYTES_MAX_MIN,
        seed: 1,
        allocate: KeyValue::new,
    })
}

fn process(node: usize) -> Instance {
    Instance { node: id(node), life: 1 }
}

fn member(node: usize) -> RingMember {
    RingMember { id: id(node), weight: 1, zone: None }
}

fn ring_of(members: impl IntoIterator<Item = RingMember>) -> Arc<Ring> {
    Arc::new(Ring::build(Placement { arcs_log2: ARCS_LOG2 }, members))
}

/// Shows a store all nodes, of which those in the ring own keys.
fn observe(store: &mut Replica<u64>, now: Instant, ring: &Arc<Ring>) {
    let me = store.stored.config.me;
    let owned = Arc::new(Cells::owned(store.stored.config.layout, ring, me));
    let others = (0..=PEERS).filter(|node| id(*node) != me).map(|node| (process(node), false)).collect();
    store.observe(now, StoreView { ring: Arc::clone(ring), owned, others, down: Vec::new(), retaken: false });
}

#[test]
fn a_store_that_has_to_ask_all_members_asks_a_few_at_a_time() {
    let now = Instant::ORIGIN;
    let mut store = store(0, Layout::new(2, ARCS_LOG2));
    observe(&mut store, now, &ring_of((0..=PEERS).map(member)));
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
    assert_eq!(store.progress().claiming, 0);
}

/// What a store answers to a claim if it still serves its cells of `ring`.
fn give_up_cells_of(ring: &Ring, layout: Layout, claim: &Outgoing) -> Vec<u8> {
    let Ok(Request::Claim { groups, .. }) = decode(&claim.body) else { panic!("it is a claim") };
    let held_of = |group: u16| {
        let is_served = |cell: &u16| ring.owner(layout.start_of_cell(group.into(), *cell)) == Ok(claim.to.node);
        HeldGroup { group, more: None, served: (0..layout.cells_of_group() as u16).filter(is_served).collect() }
    };
    let groups = groups.iter().map(|(group, _)| held_of(*group)).collect();
    encode(&Response::Have { time: 0, groups, items: Vec::new() })
}

#[test]
fn a_joiner_whose_last_owner_has_just_joined_asks_the_owners_before_it_and_not_all_members() {
    let now = Instant::ORIGIN;
    let layout = Layout::new(ARCS_LOG2, ARCS_LOG2);
    let old_members = || (2..=PEERS).map(member);
    let other_joiner = RingMember { weight: 100, ..member(1) };
    let old_ring = ring_of(old_members());
    let mut store = store(0, layout);
    observe(&mut store, now, &ring_of(old_members().chain([other_joiner.clone()])));
    observe(&mut store, now, &ring_of(old_members().chain([other_joiner, member(0)])));

    let mut asked = BTreeSet::new();
    while let Some(claim) = store.poll_request(now) {
        asked.insert(claim.to.node);
        store.handle_answer(now, claim.id, RequestOutcome::Body(&give_up_cells_of(&old_ring, layout, &claim)));
    }
    assert_eq!(store.progress().claiming, 0);
    assert!(asked.len() < PEERS / 2, "it has asked {} members", asked.len());
}

/// How many members a joiner asks if no member serves its keys, because they were on their way to another joiner.
fn count_asked_in_vain(
    says_established: impl Fn(usize) -> Option<bool>,
    meanwhile: impl FnOnce(&mut Replica<u64>),
) -> usize {
    let now = Instant::from_millis(1_000);
    let layout = Layout::new(ARCS_LOG2, ARCS_LOG2);
    let old_members = || (1..=PEERS).map(|node| RingMember { weight: 10, ..member(node) });
    let mut store = store(0, layout);
    observe(&mut store, now, &ring_of(old_members()));
    observe(&mut store, now, &ring_of(old_members().chain([member(0)])));
    let mut in_flight: Vec<Outgoing> = std::iter::from_fn(|| store.poll_request(now)).collect();
    meanwhile(&mut store);

    let mut asked = BTreeSet::new();
    while let Some(claim) = in_flight.pop() {
        let is_established = says_established(asked.len());
        asked.insert(claim.to.node);
        let mut answer = give_up_cells_of(&ring_of([]), layout, &claim);
        answer.extend(encode(&Appended { is_established, ..Appended::default() }));
        store.handle_answer(now, claim.id, RequestOutcome::Body(&answer));
        in_flight.extend(std::iter::from_fn(|| store.poll_request(now)));
    }
    assert_eq!(store.progress().claiming, 0);
    asked.len()
}

#[test]
fn a_joiner_asks_no_further_than_a_member_that_owned_keys_at_the_last_barrier() {
    assert_eq!(count_asked_in_vain(|_| Some(false), |_| {}), PEERS);
    assert!(count_asked_in_vain(|_| Some(true), |_| {}) < PEERS / 2);
}

#[test]
fn a_joiner_asks_all_members_if_a_last_owner_runs_an_earlier_release() {
    assert_eq!(count_asked_in_vain(|answered| (answered > 0).then_some(true), |_| {}), PEERS);
}

#[test]
fn a_joiner_asks_all_members_if_one_has_given_up_keys_meanwhile() {
    let lower_weight = |store: &mut Replica<u64>| {
        let members = (0..=PEERS).map(|node| RingMember { weight: if node < 2 { 1 } else { 10 }, ..member(node) });
        observe(store, Instant::from_millis(1_000), &ring_of(members));
    };
    assert_eq!(count_asked_in_vain(|_| Some(true), lower_weight), PEERS);
}

#[test]
fn a_store_is_established_from_a_barrier_until_a_member_gives_up_keys() {
    let mut stores = Stores::new();
    stores.run(None);
    let now = stores.now;
    let says_established = |store: &mut Replica<u64>, ring: Arc<Ring>| {
        observe(store, now, &ring);
        let claim = encode(&Request::Claim { ring: ring.digest(), time: 0, groups: vec![(0, None)] });
        let answer = store.handle_request(now, process(2), &claim);
        message::decode_with_appended(&answer).unwrap().1.is_established == Some(true)
    };
    assert!(says_established(&mut stores.all[0], ring_of([0, 1, 2].map(member))));
    assert!(!says_established(&mut stores.all[1], ring_of([0, 1, 2].map(member))), "it has joined since");
    assert!(!says_established(&mut stores.all[0], ring_of([0, 2].map(member))));
}

/// Stores that reach each other at once.
struct Stores {
    all: Vec<Replica<u64>>,
    now: Instant,
    /// How many questions of the barrier each store has got.
    questions: Vec<usize>,
}

impl Stores {
    fn new() -> Self {
        let now = Instant::from_millis(1_000);
        let ring = ring_of([member(0)]);
        let mut all: Vec<_> = (0..=PEERS).map(|node| store(node, Layout::new(2, ARCS_LOG2))).collect();
        for store in &mut all {
            observe(store, now, &ring);
        }
        Self { all, now, questions: vec![0; PEERS + 1] }
    }

    /// Lets 20 s pass. The store `busy` answers requests, but does not get to check its entries.
    fn run(&mut self, busy: Option<usize>) {
        for _ in 0..200 {
            self.now = self.now + Duration::from_millis(100);
            for node in 0..=PEERS {
                while Some(node) != busy && self.all[node].handle_timeout(self.now) {}
                self.send_requests(node);
            }
        }
    }

    fn send_requests(&mut self, from: usize) {
        while let Some(request) = self.all[from].poll_request(self.now) {
            let to = (0..=PEERS).find(|node| id(*node) == request.to.node).unwrap();
            self.questions[to] += usize::from(matches!(decode(&request.body), Ok(Request::Barrier(_))));
            let answer = self.all[to].handle_request(self.now, process(from), &request.body);
            self.all[from].handle_answer(self.now, request.id, RequestOutcome::Body(&answer));
        }
    }

    fn count_passed(&self) -> usize {
        self.all.iter().filter(|store| store.mode.moving().unwrap().has_passed_barrier()).count()
    }
}

#[test]
fn no_store_passes_the_barrier_while_any_is_busy_and_none_is_asked_by_all() {
    let mut stores = Stores::new();
    stores.run(Some(PEERS));
    assert_eq!(stores.count_passed(), 0);
    stores.run(None);
    assert_eq!(stores.count_passed(), PEERS + 1);
    let most = stores.questions.iter().max().unwrap();
    assert!(*most < PEERS, "one store has got {most} questions");
}

#[test]
fn a_store_that_begins_the_barrier_anew_waits_for_new_answers_of_all() {
    let mut stores = Stores::new();
    stores.run(None);
    let now = stores.now;
    let Mode::Moving(moving) = &mut stores.all[PEERS / 2].mode else { panic!("epochs are off") };
    moving.check_all(now);
    stores.all[PEERS].continue_history(now, &Resumption::default());
    stores.run(Some(PEERS / 2));
    assert!(!stores.all[PEERS].mode.moving().unwrap().has_passed_barrier());
    stores.run(None);
    assert_eq!(stores.count_passed(), PEERS + 1);
}

/// A store that serves all keys under a ring of its own, and has a value at each of these key hashes.
fn first_owner(now: Instant, layout: Layout, key_hashes: &[KeyHash]) -> Replica<u64> {
    let mut owner = store(0, layout);
    observe(&mut owner, now, &ring_of([member(0)]));
    while let Some(claim) = owner.poll_request(now) {
        owner.handle_answer(now, claim.id, RequestOutcome::Body(&[]));
    }
    for key_hash in key_hashes {
        let content = KeyValue::new(&key_hash.0.to_le_bytes(), b"value");
        owner.put(now, *key_hash, content, WriteOptions::default()).unwrap();
    }
    owner
}

/// How often a store offers a value within a minute, if so many owners take so long to say "later".
fn count_offers(owners: usize, answers_take: Duration) -> usize {
    let began = Instant::from_millis(1_000);
    let ring = ring_of((0..=PEERS).map(member));
    let key_of = |owner| {
        (0..1 << ARCS_LOG2).map(|arc| KeyHash(arc << (64 - ARCS_LOG2))).find(|key| ring.owner(*key) == Ok(id(owner)))
    };
    let key_hashes = Vec::from_iter((1..=owners).filter_map(key_of));
    let mut store = first_owner(began, Layout::new(2, ARCS_LOG2), &key_hashes);
    observe(&mut store, began, &ring);

    let mut now = began;
    let mut offers = 0;
    while now.since(began) < Duration::from_secs(60) {
        now = now + Duration::from_millis(100);
        while store.handle_timeout(now) {}
        let sent = Vec::from_iter(std::iter::from_fn(|| store.poll_request(now)));
        if !sent.is_empty() {
            now = now + answers_take;
        }
        for offer in sent {
            offers += 1;
            let later = Response::Offered { time: store.stored.time(now), verdicts: vec![Verdict::Later] };
            store.handle_answer(now, offer.id, RequestOutcome::Body(&encode(&later)));
        }
    }
    usize::div_ceil(offers, owners)
}

#[test]
fn offers_are_repeated_less_often_while_answers_are_slow() {
    assert!(count_offers(6, Duration::from_millis(1)) > 20);
    assert!((2..5).contains(&count_offers(6, Duration::from_secs(1))));
    assert!(count_offers(2, Duration::from_secs(1)) > 20, "two slow owners are no overload");
}

/// Delivers the claims of node 1 to node 0. No other member answers.
fn claim_from(owner: &mut Replica<u64>, claimant: &mut Replica<u64>, now: Instant) {
    while let Some(claim) = claimant.poll_request(now) {
        if claim.to.node == id(0) {
            let answer = owner.handle_request(now, process(1), &claim.body);
            claimant.handle_answer(now, claim.id, RequestOutcome::Body(&answer));
        }
    }
}

#[test]
fn an_owner_with_another_ring_hands_over_the_keys_about_which_both_rings_agree() {
    let now = Instant::from_millis(1_000);
    let layout = Layout::new(2, ARCS_LOG2);
    let owners_ring = ring_of([0, 1, 2].map(member));
    let claimants_ring = ring_of([0, 1].map(member));
    let find_key_of = |node: usize| {
        let mut key_hashes = (0..1 << ARCS_LOG2).map(|arc: u64| KeyHash(arc << (64 - ARCS_LOG2)));
        key_hashes
            .find(|key| claimants_ring.owner(*key) == Ok(id(1)) && owners_ring.owner(*key) == Ok(id(node)))
            .unwrap()
    };
    let agreed = find_key_of(1);
    let disputed = find_key_of(2);
    let mut owner = first_owner(now, layout, &[agreed, disputed]);
    let mut claimant = store(1, layout);
    observe(&mut claimant, now, &ring_of([member(0)]));
    observe(&mut claimant, now, &claimants_ring);
    observe(&mut owner, now, &owners_ring);

    claim_from(&mut owner, &mut claimant, now);
    assert_eq!(claimant.access(agreed), Access::Served);
    assert!(claimant.get(now, agreed, &agreed.0.to_le_bytes()).is_some());
    assert_eq!(claimant.access(disputed), Access::Claiming);
}

#[test]
fn an_owner_with_another_ring_hands_over_no_key_twice() {
    let now = Instant::from_millis(1_000);
    let layout = Layout::new(2, ARCS_LOG2);
    let ring = ring_of([0, 1].map(member));
    let mut owner = first_owner(now, layout, &[]);
    observe(&mut owner, now, &ring);
    let mut gives_cells = |ring: u128| {
        let claim = Request::Claim { ring, time: 0, groups: vec![(0, None)] };
        let claim = encode(&(claim, RequestOptions { takes_other_ring: true, ..RequestOptions::default() }));
        let answer = owner.handle_request(now, process(1), &claim);
        matches!(decode(&answer), Ok(Response::Have { groups, .. }) if !groups[0].served.is_empty())
    };
    assert!(gives_cells(1));
    assert!(!gives_cells(2), "the claimant may have passed them on since");
    assert!(gives_cells(ring.digest()), "the first answer may have been lost");
}
