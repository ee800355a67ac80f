//! Nodes are named by their ports. A cluster has the number of the second in which it was founded.

use super::*;
use crate::hello::{Appendix, Class, HELLO_BYTES_MAX, Hello, HelloReply};

/// When all nodes start.
const START: Instant = Instant::from_millis(1_000);
const NOW: Instant = Instant::from_millis(5_000);
const MUCH_LATER: Instant = Instant::from_millis(60_000);

fn address(port: u16) -> SocketAddr {
    ([10, 0, 0, 1], port).into()
}

fn cluster(founded_s: u64) -> ClusterId {
    ClusterId::new(Duration::from_secs(founded_s), 0)
}

fn names(ports: &[u16]) -> Vec<String> {
    ports.iter().map(|port| format!("seed:{port}")).collect()
}

fn memory_of(id: u64, seeds: &[u16]) -> Memory {
    Memory { id: Some(cluster(id)), has_values: true, seeds: names(seeds), ..Memory::default() }
}

struct Node {
    port: u16,
    seeds: Vec<u16>,
    now: Instant,
    /// What its member list says of the next process that it meets.
    lists_peer: bool,
    lists_namesake: bool,
    affiliation: Affiliation,
}

impl Node {
    fn start(port: u16, seeds: &[u16], memory: Option<Memory>) -> Self {
        Self::start_with(port, seeds, memory, |_| {})
    }

    fn start_with(port: u16, seeds: &[u16], memory: Option<Memory>, change: impl FnOnce(&mut Start)) -> Self {
        let mut start = Start {
            memory,
            had_members: true,
            files: Files::Unused,
            label: None,
            fixed_seeds: names(seeds),
            discovers_seeds: false,
            own_founding: cluster(u64::from(port)),
        };
        change(&mut start);
        let affiliation = Affiliation::new(START, start);
        let mut node =
            Self { port, seeds: seeds.into(), now: NOW, lists_peer: false, lists_namesake: false, affiliation };
        node.look_up(|_| {});
        node
    }

    fn new(port: u16, seeds: &[u16]) -> Self {
        Self::start(port, seeds, Some(Memory::default()))
    }

    /// It was in a cluster with the `earlier` seeds.
    fn restarted(port: u16, seeds: &[u16], id: u64, earlier: &[u16]) -> Self {
        Self::start(port, seeds, Some(memory_of(id, earlier)))
    }

    fn member(port: u16, seeds: &[u16], id: u64) -> Self {
        let mut node = Self::restarted(port, seeds, id, seeds);
        node.affiliation.handle_joined();
        node
    }

    /// It has founded the cluster with the number of its port, which has no values.
    fn founder(port: u16, seeds: &[u16]) -> Self {
        let mut node = Self::new(port, seeds);
        node.affiliation.handle_joined();
        node
    }

    fn labelled(mut self, label: &str) -> Self {
        self.affiliation.label = Some(label.to_owned().try_into().unwrap());
        self
    }

    fn look_up(&mut self, change: impl FnOnce(&mut Lookup)) -> Vec<SocketAddr> {
        let mut lookup = Lookup {
            began: Some(self.now),
            names: names(&self.seeds),
            addresses: self.seeds.iter().copied().map(address).collect(),
            own: Some(address(self.port)),
            ..Lookup::default()
        };
        change(&mut lookup);
        self.affiliation.handle_lookup(lookup)
    }

    fn hear_hello(&mut self, from: &Self) -> Result<(), Objection> {
        let meeting = Meeting {
            addresses: vec![address(from.port)],
            introduction: from.affiliation.introduction(&[address(self.port)]),
            is_listed: self.lists_peer,
            has_namesake: self.lists_namesake,
        };
        self.affiliation.judge(self.now, &meeting)?;
        self.affiliation.handle_admitted(ConnId(from.port.into()), meeting);
        Ok(())
    }

    fn dial(&mut self, other: &mut Self) -> Result<(), Objection> {
        let verdict = other.hear_hello(self).map_err(Objection::mirrored).and_then(|()| self.hear_hello(other));
        if let Err(objection) = &verdict {
            self.affiliation.handle_objection(self.now, &[address(other.port)], objection.clone());
            other.affiliation.handle_objection(other.now, &[address(self.port)], objection.clone().mirrored());
        }
        verdict
    }

    /// Dials again after the lookup that a stranger at a seed causes.
    fn insist(&mut self, other: &mut Self) -> Result<(), Objection> {
        self.dial(other).or_else(|_| {
            self.look_up(|_| {});
            self.dial(other)
        })
    }

    fn tell(&mut self, other: &mut Self) {
        while let Some((conn, message)) = self.affiliation.poll_transmit() {
            if conn == ConnId(other.port.into()) {
                other.affiliation.handle_message(ConnId(self.port.into()), message);
            }
        }
    }

    fn standing(&self) -> Standing {
        self.affiliation.standing
    }
}

#[test]
fn a_new_node_enters_the_cluster_of_its_seed_and_remembers_it() {
    let mut new = Node::new(9, &[1, 2]);
    assert_eq!(new.dial(&mut Node::member(1, &[], 100)), Ok(()));
    new.affiliation.handle_joined();
    assert_eq!(new.affiliation.poll_unstored(), Some(memory_of(100, &[1, 2])));
    assert_eq!(new.affiliation.poll_unstored(), None);
}

#[test]
fn a_dead_address_leads_only_back_to_the_same_cluster() {
    let mut member = Node::member(1, &[1, 2], 100);
    assert_eq!(member.insist(&mut Node::member(7, &[5, 6], 200)), Err(Objection::Stranger));
    assert_eq!(member.insist(&mut Node::new(7, &[5, 6])), Err(Objection::Stranger));
    assert_eq!(member.affiliation.refusals(NOW), [], "a reused address needs no operator");
    assert_eq!(member.dial(&mut Node::restarted(7, &[2], 100, &[2])), Ok(()));
}

#[test]
fn a_seed_leads_to_another_cluster_only_if_a_later_lookup_lists_it() {
    let mut member = Node::member(1, &[1, 3], 200);
    let mut other = Node::member(3, &[5, 6], 100);
    member.now = MUCH_LATER;
    assert_eq!(member.dial(&mut other), Err(Objection::Stranger));
    assert!(member.affiliation.poll_lookup());
    assert_eq!(member.look_up(|lookup| lookup.began = Some(NOW)), []);
    assert_eq!(member.look_up(|lookup| _ = lookup.outdated.insert(address(3))), []);
    assert_eq!(member.dial(&mut other), Err(Objection::Stranger));
    assert_eq!(member.look_up(|_| {}), [address(3)]);
    assert_eq!(member.dial(&mut other), Ok(()));
}

#[test]
fn islands_with_the_same_seeds_merge_under_the_older_identity() {
    let [mut older, mut younger, mut behind] =
        [(1, 100), (3, 200), (4, 200)].map(|(port, id)| Node::member(port, &[1, 2, 3, 4], id));
    younger.dial(&mut behind).unwrap();
    assert_eq!(younger.dial(&mut older), Ok(()));
    younger.tell(&mut behind);
    assert_eq!([&older, &younger, &behind].map(Node::standing), [Standing::Member(cluster(100)); 3]);
}

#[test]
fn the_same_seeds_prove_nothing_if_they_are_only_the_reused_address() {
    assert_eq!(Node::member(1, &[3], 100).dial(&mut Node::new(3, &[3])), Err(Objection::Stranger));
    assert_eq!(Node::member(1, &[1, 3], 100).dial(&mut Node::member(3, &[1, 3], 200)), Err(Objection::Stranger));
    assert_eq!(Node::member(1, &[2], 100).dial(&mut Node::new(3, &[2])), Ok(()));
}

#[test]
fn clusters_in_which_a_name_runs_twice_do_not_merge() {
    let mut other = Node { lists_namesake: true, ..Node::member(3, &[5, 6], 200) };
    assert_eq!(Node::member(1, &[1, 3], 100).insist(&mut other), Err(Objection::Namesake));
    assert_eq!(Node::new(9, &[3]).dial(&mut other), Ok(()), "membership decides about the name of a joiner");
}

#[test]
fn a_node_with_new_seeds_refuses_its_earlier_cluster_and_abandons_its_past() {
    let mut moved = Node::restarted(4, &[5, 6], 100, &[1, 2]);
    assert_eq!(moved.affiliation.past(), Past::InDoubt);
    assert_eq!(Node::member(1, &[1, 2], 100).dial(&mut moved), Err(Objection::Stranger));
    moved.dial(&mut Node::member(5, &[5, 6], 200)).unwrap();
    moved.affiliation.handle_joined();
    assert_eq!(moved.standing(), Standing::Member(cluster(200)));
    assert_eq!(moved.affiliation.past(), Past::Abandoned);
    assert!(moved.affiliation.poll_obsolete_contacts());
}

#[test]
fn a_node_keeps_its_past_if_new_seeds_lead_to_its_own_cluster() {
    let mut node = Node::restarted(4, &[5, 6], 100, &[1, 2]);
    node.dial(&mut Node::member(5, &[1, 2], 100)).unwrap();
    node.affiliation.handle_joined();
    assert_eq!(node.affiliation.past(), Past::Kept);
}

#[test]
fn a_node_keeps_its_past_if_its_seeds_have_begun_again_without_their_state() {
    // In the second case, the other seed was replaced by a new machine.
    for earlier in [[1, 4], [2, 4]] {
        let mut node = Node::restarted(4, &[1, 4], 100, &earlier);
        node.insist(&mut Node::member(1, &[1, 4], 200)).unwrap();
        node.affiliation.handle_joined();
        assert_eq!((node.standing(), node.affiliation.past()), (Standing::Member(cluster(200)), Past::Kept));
    }
}

#[test]
fn new_seeds_without_values_enter_the_cluster_of_a_node_that_brings_some() {
    let [mut seed, mut behind] = [5, 6].map(|port| Node::founder(port, &[5, 6]));
    seed.insist(&mut behind).unwrap();
    let mut node = Node::restarted(4, &[5, 6], 100, &[1, 2]);
    node.dial(&mut seed).unwrap();
    node.affiliation.handle_joined();
    node.tell(&mut seed);
    seed.tell(&mut behind);
    assert_eq!([&node, &seed, &behind].map(Node::standing), [Standing::Member(cluster(100)); 3]);
    assert_eq!(node.affiliation.past(), Past::Kept);
    assert!(!node.affiliation.poll_obsolete_contacts());
}

#[test]
fn a_node_with_an_emptied_data_directory_moves_to_a_cluster_without_values() {
    let mut moved = Node::start_with(4, &[5], Some(memory_of(100, &[1])), |start| start.files = Files::WithoutValues);
    moved.dial(&mut Node::founder(5, &[5])).unwrap();
    moved.affiliation.handle_joined();
    assert_eq!((moved.standing(), moved.affiliation.past()), (Standing::Member(cluster(5)), Past::Abandoned));
}

#[test]
fn a_seed_that_has_lost_only_its_state_does_not_count_its_files_as_those_of_another_cluster() {
    for (files, past) in [(Files::WithValues, Past::Kept), (Files::WithoutValues, Past::Abandoned)] {
        let mut seed = Node::start_with(5, &[5], Some(Memory::default()), |start| start.files = files);
        seed.affiliation.handle_joined();
        seed.affiliation.handle_stored_value();
        let mut node = Node::restarted(4, &[5], 100, &[1]);
        node.dial(&mut seed).unwrap();
        node.affiliation.handle_joined();
        assert_eq!(node.affiliation.past(), past);
    }
}

#[test]
fn a_node_with_discovered_seeds_has_moved_only_if_its_label_has_changed() {
    for (label, past) in [("one", Past::Kept), ("two", Past::Abandoned)] {
        let memory = Memory { label: Some(Label(Name::new("one").unwrap())), ..memory_of(100, &[1]) };
        let mut node = Node::start_with(4, &[5], Some(memory), |start| {
            start.discovers_seeds = true;
            start.label = Name::new(label).ok();
        });
        node.dial(&mut Node::member(5, &[5], 200)).unwrap();
        node.affiliation.handle_joined();
        assert_eq!(node.affiliation.past(), past);
    }
}

#[test]
fn a_founder_without_seeds_that_has_lost_its_state_returns_while_it_is_alone() {
    let mut founder = Node::founder(1, &[]);
    assert_eq!(Node::member(2, &[2, 3], 100).dial(&mut founder), Ok(()));
    assert_eq!(founder.standing(), Standing::Member(cluster(100)));
    assert_eq!(Node::member(7, &[7, 8], 200).dial(&mut founder), Err(Objection::Stranger));
}

#[test]
fn a_node_at_the_address_of_a_foreign_seed_asks_its_own_seeds_first() {
    let mut node = Node { now: START, ..Node::new(3, &[5, 6]) };
    let mut foreign = Node::member(1, &[1, 2, 3], 100);
    assert_eq!(foreign.insist(&mut node), Err(Objection::Stranger));
    node.now = NOW;
    assert_eq!(foreign.dial(&mut node), Ok(()), "its own seeds are silent");
}

#[test]
fn a_founder_that_becomes_its_own_only_seed_has_not_moved() {
    assert_eq!(Node::new(2, &[1]).dial(&mut Node::restarted(1, &[1], 100, &[])), Ok(()));
}

#[test]
fn a_seed_that_has_moved_refuses_the_cluster_that_it_has_left() {
    let mut moved = Node::restarted(2, &[5, 6], 100, &[1]);
    moved.dial(&mut Node::member(5, &[5, 6], 200)).unwrap();
    moved.affiliation.handle_joined();
    let mut restarted = Node::start(2, &[5, 6], moved.affiliation.poll_unstored());
    for node in [&mut moved, &mut restarted] {
        assert_eq!(Node::member(1, &[1, 2], 100).insist(node), Err(Objection::Moved));
    }
}

#[test]
fn a_node_that_has_returned_to_its_earlier_cluster_does_not_follow_its_new_seeds() {
    let mut stray = Node { now: MUCH_LATER, ..Node::restarted(4, &[5, 6], 100, &[1, 2]) };
    assert_eq!(stray.dial(&mut Node::member(1, &[1, 2], 100)), Ok(()));
    stray.affiliation.handle_joined();
    assert_eq!(stray.insist(&mut Node::member(5, &[5, 6], 200)), Err(Objection::Stray));
    assert_eq!(stray.affiliation.poll_unstored(), None, "its next process has to find its seeds new too");
    stray.dial(&mut Node::member(6, &[1, 2], 100)).unwrap();
    assert_eq!(stray.standing(), Standing::Member(cluster(100)));
}

#[test]
fn joiners_continue_the_cluster_of_one_that_was_not_moved() {
    let mut moved = Node::restarted(4, &[5, 6], 100, &[1, 2]);
    moved.dial(&mut Node::restarted(5, &[5, 6], 200, &[6])).unwrap();
    moved.affiliation.handle_joined();
    assert_eq!(moved.standing(), Standing::Member(cluster(200)));
}

#[test]
fn different_labels_refuse_each_other_whatever_the_seeds_say() {
    let mut original = Node::member(1, &[1, 2, 3], 100).labelled("production");
    let mut copy = Node::member(2, &[1, 2, 3], 100).labelled("staging");
    let objection = copy.insist(&mut original).unwrap_err();
    assert_eq!(objection.to_string().split(", ").next(), Some("the other end has the label production"));
    assert_eq!(copy.affiliation.refusals(NOW), [Refused { address: address(1), objection: objection.clone() }]);
    assert_eq!(original.affiliation.refusals(NOW), [Refused { address: address(2), objection: objection.mirrored() }]);
    assert_eq!(original.affiliation.refusals(MUCH_LATER + Duration::from_secs(120)), []);
}

#[test]
fn a_node_without_a_label_accepts_one_but_not_two() {
    let mut unlabelled = Node::member(1, &[1, 2, 3], 100);
    assert_eq!(unlabelled.dial(&mut Node::member(2, &[1, 2, 3], 100).labelled("production")), Ok(()));
    let mut copy = Node::member(3, &[1, 2, 3], 100).labelled("staging");
    assert!(matches!(unlabelled.dial(&mut copy), Err(Objection::Label { .. })));
    unlabelled.affiliation.retain_connections(|_| false);
    assert_eq!(unlabelled.dial(&mut copy), Ok(()));
}

#[test]
fn a_copy_with_its_own_seeds_and_label_never_returns_to_an_original_without_one() {
    let mut copy = Node { now: MUCH_LATER, ..Node::restarted(5, &[5, 6], 100, &[1, 2]).labelled("staging") };
    assert_eq!(copy.dial(&mut Node::member(1, &[1, 2], 100)), Err(Objection::Stranger));
}

#[test]
fn upgraded_members_accept_each_other_before_they_share_an_identity() {
    let mut upgraded = Node::start(7, &[], None);
    assert_eq!(Node::member(1, &[2], 200).dial(&mut upgraded), Ok(()));
    let [mut one, mut other] =
        [(8, 100), (9, 200)].map(|(port, id)| Node { lists_peer: true, ..Node::member(port, &[], id) });
    assert_eq!(one.dial(&mut other), Ok(()));
}

#[test]
fn the_longest_hello_fits_and_an_earlier_release_reads_it() {
    let label = "x".repeat(63);
    let mut node = Node::member(1, &[1, 2], u64::MAX).labelled(&label);
    node.affiliation.standing = Standing::Member(ClusterId::new(Duration::MAX, u64::MAX));
    let appendix = Appendix::from(node.affiliation.introduction(&[]));
    let peer =
        swimring_membership::Peer { id: swimring_membership::NodeId::MAX, address: "[::1]:65535".parse().unwrap() };
    let hello = Hello {
        class: Class::Gossip,
        peer,
        process_id: u64::MAX,
        fingerprint: [1; 16],
        clock: u64::MAX,
        replaces_connection: true,
    };
    let mut bytes = Vec::new();
    HelloReply::Welcome(hello).encode_with(&appendix, &mut bytes);
    assert!(bytes.len() <= HELLO_BYTES_MAX);
    assert_eq!(HelloReply::decode(&bytes[2..]), Ok(HelloReply::Welcome(hello)));
    assert_eq!(HelloReply::decode_with_appendix(&bytes[2..]), Ok((HelloReply::Welcome(hello), appendix)));
}

#[test]
fn the_formats_of_this_release_never_change() {
    let node = Node::member(1, &[1, 2], 100).labelled("a");
    let mut bytes = Vec::new();
    swimring_membership::codec::encode(&Appendix::from(node.affiliation.introduction(&[])), &mut bytes);
    assert_eq!(bytes, [5, 100, 0, 1, 1, 1, 97, 1, 1, 253, 84, 102, 114, 183, 31, 9, 29, 206, 0, 0]);
    assert_eq!(Affiliated { id: cluster(100), has_values: true }.encode(), [69, 1, 3, 0, 100, 0, 1]);
    let stored = r#"{"id":{"founded_s":100,"founder":0},"has_values":true,"label":"a","seeds":["seed:2"],
        "left":{"founded_s":7,"founder":0}}"#;
    let memory = Memory { label: node.affiliation.label, left: Some(cluster(7)), ..memory_of(100, &[2]) };
    assert_eq!(serde_json::from_str::<Memory>(stored).unwrap(), memory);
}
