use super::*;

struct Members {
    is_overloaded: bool,
    has_room: bool,
}

impl Cluster for Members {
    fn lease(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn is_overloaded(&self) -> bool {
        self.is_overloaded
    }

    fn can_do_without_me(&self) -> bool {
        self.has_room
    }
}

struct Node {
    now: Instant,
    members: Members,
    ejection: Ejection,
    probation: Probation,
}

impl Node {
    fn new() -> Self {
        let members = Members { is_overloaded: false, has_room: true };
        let mut node =
            Self { now: Instant::ORIGIN, members, ejection: Ejection::default(), probation: Probation::default() };
        node.beat(0, 1);
        node
    }

    fn miss_beat(&mut self) {
        self.now = self.now + HEARTBEAT_EVERY;
        self.ejection.handle_timeout(self.now, &self.members, &mut self.probation);
    }

    fn beat_without_gossip(&mut self, silent: u128, answering: u128) {
        self.miss_beat();
        let answering = (silent..silent + answering).map(NodeId::from_u128).collect();
        let silent = (0..silent).map(NodeId::from_u128).collect();
        self.ejection.handle_heartbeat(self.now, &self.members, &mut self.probation, Heartbeat { silent, answering });
    }

    fn beat(&mut self, silent: u128, answering: u128) {
        self.beat_without_gossip(silent, answering);
        while let Some((witness, Message::Ask { round })) = self.ejection.poll_transmit() {
            self.ejection.handle_message(
                self.now,
                &self.members,
                &mut self.probation,
                witness,
                Message::Accuse { round },
            );
        }
    }

    fn is_ejected(&self) -> bool {
        self.ejection.impairment().is_some_and(|impairment| impairment.is_ejected)
    }

    /// After how many seconds it is ejected or returns, if it does within half a minute.
    fn changes_after(&mut self, second: impl Fn(&mut Self)) -> Option<u32> {
        let was_ejected = self.is_ejected();
        (1..=30).find(|_| {
            second(self);
            self.is_ejected() != was_ejected
        })
    }
}

#[test]
fn a_node_yields_only_to_more_accusers_than_its_own_side_has() {
    let is_ejected_by = |silent, answering| Node::new().changes_after(|node| node.beat(silent, answering)).is_some();
    assert!(is_ejected_by(2, 0) && is_ejected_by(3, 1));
    assert!(!is_ejected_by(1, 0) && !is_ejected_by(2, 1));
}

#[test]
fn a_partition_is_left_to_membership() {
    assert_eq!(Node::new().changes_after(|node| node.beat_without_gossip(4, 0)), None);
}

#[test]
fn a_runtime_that_is_only_slow_stays_in_service() {
    let crawl = |node: &mut Node| {
        node.miss_beat();
        node.ejection.note_progress();
    };
    assert_eq!(Node::new().changes_after(crawl), None);

    let mut node = Node::new();
    node.members.is_overloaded = true;
    assert_eq!(node.changes_after(|node| node.beat(4, 0)), None);
}

#[test]
fn a_node_that_fails_again_stays_out_longer_until_it_is_forgiven() {
    let fail_and_return = |node: &mut Node| {
        assert!(node.changes_after(Node::miss_beat).is_some());
        node.changes_after(|node| node.beat(0, 2)).unwrap()
    };
    let mut node = Node::new();
    let [first, second, third] = [(); 3].map(|()| fail_and_return(&mut node));
    assert!(first < second && second < third, "{first}, {second}, {third}");
    node.now = node.now + Duration::from_secs(600);
    assert_eq!(fail_and_return(&mut node), first);
}

#[test]
fn an_ejected_node_returns_when_too_few_others_remain() {
    let mut node = Node::new();
    node.changes_after(Node::miss_beat);
    node.members.has_room = false;
    assert_eq!(node.changes_after(Node::miss_beat), Some(1));
    assert_eq!(node.ejection.impairment(), Some(Impairment::new(Fault::StuckRuntime, false)));
}

#[test]
fn the_messages_keep_their_bytes() {
    for (message, bytes) in
        [(Message::Ask { round: 7 }, [68, 1, 2, 0, 0, 7]), (Message::Accuse { round: 7 }, [68, 1, 2, 0, 1, 7])]
    {
        assert_eq!(message.encode(), bytes);
        assert_eq!(Message::decode(&bytes), Some(Ok(message)));
    }
}
