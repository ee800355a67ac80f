//! Which connections are dialled, kept, replaced and closed.

use super::*;

fn peer(number: u128) -> Peer {
    Peer { id: NodeId::from_u128(number), address: SocketAddr::from(([127, 0, 0, 1], number as u16)) }
}

fn peers(number: u128) -> Peers {
    Peers::new(Class::Gossip, peer(number), number as u64, PeersConfig::default(), Rng::new(1))
}

fn hello(number: u128, process_id: u64) -> Hello {
    Hello {
        class: Class::Gossip,
        peer: peer(number),
        process_id,
        fingerprint: [0; 16],
        clock: 0,
        replaces_connection: false,
    }
}

fn target(number: u128) -> Target {
    Target::Peer(peer(number), peer(number).address)
}

fn dialled(peers: &mut Peers) -> DialId {
    match peers.poll_command() {
        Some(Command::Dial { dial, .. }) => dial,
        other => panic!("expected a dial, got {other:?}"),
    }
}

/// Handles each timeout on time.
fn run_until(peers: &mut Peers, end: Instant) {
    while let Some(due) = peers.poll_timeout().filter(|due| *due <= end) {
        peers.handle_timeout(due);
    }
}

#[test]
fn two_ends_that_dial_at_once_keep_the_same_connection() {
    let now = Instant::ORIGIN;
    // The lower id has dialled connection 1, the higher id connection 2. Both ends see both connections.
    for order in [[1, 2], [2, 1]] {
        let mut low = peers(1);
        let mut high = peers(2);
        assert_eq!(low.route(now, target(2)), Route::Dialling);
        assert_eq!(high.route(now, target(1)), Route::Dialling);
        let low_dial = dialled(&mut low);
        let high_dial = dialled(&mut high);
        for conn in order {
            if conn == 1 {
                low.handle_dialled(now, low_dial, ConnId(1), &hello(2, 2));
                high.handle_accepted(now, ConnId(1), &hello(1, 1));
            } else {
                high.handle_dialled(now, high_dial, ConnId(2), &hello(1, 1));
                low.handle_accepted(now, ConnId(2), &hello(2, 2));
            }
        }
        assert_eq!(low.connection(peer(2)), Some(ConnId(1)));
        assert_eq!(high.connection(peer(1)), Some(ConnId(1)));
        // The loser stays open for what is in flight on it, then the end that dialled it closes it.
        high.handle_timeout(now + PeersConfig::default().linger);
        low.handle_timeout(now + PeersConfig::default().linger);
        assert_eq!(high.poll_command(), Some(Command::Close { conn: ConnId(2), why: Goodbye::Duplicate }));
        assert_eq!(low.poll_command(), None);
    }
}

#[test]
fn a_restarted_process_replaces_the_connection_of_its_predecessor() {
    let now = Instant::ORIGIN;
    let mut low = peers(1);
    low.handle_accepted(now, ConnId(1), &hello(2, 20));
    low.handle_accepted(now, ConnId(2), &hello(2, 21));
    assert_eq!(low.connection(peer(2)), Some(ConnId(2)));
    assert_eq!(low.poll_command(), Some(Command::Close { conn: ConnId(1), why: Goodbye::Gone }));
}

#[test]
fn a_call_for_a_restarted_process_dials_although_its_predecessor_is_connected() {
    let now = Instant::ORIGIN;
    let mut low = peers(1);
    low.handle_accepted(now, ConnId(1), &hello(2, 20));
    low.connect(now, peer(2), peer(2).address, Instance { node: peer(2).id, life: 21 });
    let dial = dialled(&mut low);
    low.handle_dialled(now, dial, ConnId(2), &hello(2, 21));
    assert_eq!(low.connection(peer(2)), Some(ConnId(2)));
    assert_eq!(low.poll_unreached(), None);
}

#[test]
fn a_dial_for_want_of_a_connection_replaces_older_ones_unless_the_two_may_have_crossed() {
    let mut low = peers(1);
    low.route(Instant::ORIGIN, target(2));
    let dial = dialled(&mut low);
    assert!(low.replaces_connection(dial));
    low.handle_dialled(Instant::ORIGIN, dial, ConnId(1), &hello(2, 2));
    let new = Hello { replaces_connection: true, ..hello(2, 2) };
    let crossed = Instant::ORIGIN + PeersConfig::default().dial_timeout * 2;
    low.handle_accepted(crossed, ConnId(2), &new);
    assert_eq!(low.connection(peer(2)), Some(ConnId(1)), "the connection that the lower id has dialled is kept");
    low.handle_closed(ConnId(2));

    let later = crossed + Duration::from_millis(1);
    low.handle_accepted(later, ConnId(3), &hello(2, 2));
    assert_eq!(low.connection(peer(2)), Some(ConnId(1)), "the other end has that one too");
    low.handle_accepted(later, ConnId(4), &new);
    assert_eq!(low.connection(peer(2)), Some(ConnId(4)));
    assert_eq!(low.poll_command(), Some(Command::Close { conn: ConnId(1), why: Goodbye::Gone }));
}

#[test]
fn a_full_node_accepts_a_dial_that_replaces_a_connection() {
    let config = PeersConfig { connections_max: 1, ..PeersConfig::default() };
    let mut low = Peers::new(Class::Gossip, peer(1), 1, config.clone(), Rng::new(1));
    low.handle_accepted(Instant::ORIGIN, ConnId(1), &hello(2, 2));
    let later = Instant::ORIGIN + config.dial_timeout * 3;
    let other = hello(3, 3);
    let new = Hello { replaces_connection: true, ..hello(2, 2) };
    assert_eq!(low.judge(later, &other, other.peer.id, &[0; 16]), Err(Refusal::Full));
    assert_eq!(
        low.judge(Instant::ORIGIN, &new, new.peer.id, &[0; 16]),
        Err(Refusal::Full),
        "the two dials may have crossed"
    );
    assert_eq!(low.judge(later, &new, new.peer.id, &[0; 16]), Ok(()));
    low.handle_accepted(later, ConnId(2), &new);
    assert_eq!(low.connection(peer(2)), Some(ConnId(2)));
}

#[test]
fn non_members_are_evicted_for_members_the_longest_unused_first() {
    let config = PeersConfig { connections_max: 3, ..PeersConfig::default() };
    let mut low = Peers::new(Class::Gossip, peer(1), 1, config, Rng::new(1));
    for number in 2..=4 {
        low.handle_accepted(Instant::ORIGIN, ConnId(number), &hello(u128::from(number), number));
    }
    low.note_use(Instant::ORIGIN + Duration::from_secs(1), ConnId(3));
    let is_member = |node: NodeId| node != peer(3).id && node != peer(4).id;
    let held = |low: &Peers| low.connections().map(|(conn, ..)| conn.0).collect::<Vec<_>>();
    low.evict_for(peer(3).id, None, is_member);
    assert_eq!(held(&low), [2, 3, 4], "no connection is evicted for a non-member");
    low.evict_for(peer(5).id, None, is_member);
    assert_eq!(held(&low), [2, 3]);
    low.evict_for(peer(5).id, None, is_member);
    assert_eq!(held(&low), [2, 3], "there is room");
    low.handle_accepted(Instant::ORIGIN, ConnId(4), &hello(6, 6));
    low.evict_for(peer(4).id, Some(DialId(1)), is_member);
    assert_eq!(held(&low), [2, 4], "but one is for a non-member that this process has dialled");
}

#[test]
fn with_many_connections_the_unused_ones_are_closed() {
    let config = PeersConfig { connections_max: 4, ..PeersConfig::calls() };
    let mut low = Peers::new(Class::Gossip, peer(1), 1, config, Rng::new(1));
    let later = Instant::ORIGIN + Duration::from_secs(60);
    for number in 2..=4 {
        low.close_unneeded(later, []);
        assert_eq!(low.len(), number as usize - 2, "a few unused ones may stay");
        low.handle_accepted(Instant::ORIGIN, ConnId(number), &hello(u128::from(number), number));
    }
    low.close_unneeded(later, [ConnId(3)]);
    assert_eq!(low.connections().map(|(conn, ..)| conn).collect::<Vec<_>>(), [ConnId(3)]);
}

#[test]
fn the_wait_after_failed_dials_grows_until_one_succeeds() {
    let mut now = Instant::ORIGIN;
    let mut low = peers(1);
    let mut waits = Vec::new();
    for _ in 0..4 {
        assert_eq!(low.route(now, target(2)), Route::Dialling);
        let dial = dialled(&mut low);
        low.handle_dial_failed(now, dial, "refused".into());
        assert_eq!(low.route(now, target(2)), Route::Unreachable);
        let retry = low.poll_timeout().unwrap();
        waits.push(retry.since(now));
        now = retry;
        low.handle_timeout(now);
    }
    assert!(waits.windows(2).all(|pair| pair[0] < pair[1]), "{waits:?}");
    assert_eq!(low.route(now, target(2)), Route::Dialling);
    let dial = dialled(&mut low);
    low.handle_dialled(now, dial, ConnId(1), &hello(2, 2));
    assert_eq!(low.route(now, target(2)), Route::Connected(ConnId(1)));
}

#[test]
fn a_seed_that_is_needed_during_its_retry_wait_is_dialled_afterwards() {
    let mut now = Instant::ORIGIN;
    let mut low = peers(1);
    let seed = Target::Seed(peer(2).address);
    let fails = |low: &mut Peers, now| {
        assert_eq!(low.route(now, seed), Route::Dialling);
        let dial = dialled(low);
        low.handle_dial_failed(now, dial, "refused".into());
        assert!(matches!(low.poll_event(), Some(PeersEvent::Failed { target, .. }) if target == seed));
        low.poll_timeout().expect("it waits")
    };
    now = fails(&mut low, now);
    low.handle_timeout(now);
    assert_eq!(low.poll_command(), None, "the seed was not needed");
    now = fails(&mut low, now);
    assert_eq!(low.route(now, seed), Route::Dialling);
    assert_eq!(low.poll_command(), None);
    low.handle_timeout(low.poll_timeout().expect("it waits"));
    let dial = dialled(&mut low);
    low.handle_dialled(now, dial, ConnId(1), &hello(2, 2));
    assert!(matches!(low.poll_event(), Some(PeersEvent::Up { dialled, .. }) if dialled == Some(seed)));
    // The next time, the node connects by itself while the seed waits for its retry.
    low.handle_closed(ConnId(1));
    assert_eq!(low.poll_event(), Some(PeersEvent::Down { peer: peer(2) }));
    let later = fails(&mut low, now);
    assert_eq!(low.route(now, seed), Route::Dialling);
    low.handle_accepted(now, ConnId(2), &hello(2, 2));
    assert!(matches!(low.poll_event(), Some(PeersEvent::Up { dialled: None, .. })));
    low.handle_timeout(later);
    let up = PeersEvent::Up { peer: peer(2), conn: ConnId(2), dialled: Some(seed) };
    assert_eq!(low.poll_event(), Some(up), "messages for the seed use that connection");
    assert_eq!(low.poll_command(), None);
}

#[test]
fn a_dial_that_takes_too_long_is_given_up() {
    let now = Instant::ORIGIN;
    let mut low = peers(1);
    assert_eq!(low.route(now, target(2)), Route::Dialling);
    let dial = dialled(&mut low);
    run_until(&mut low, now + PeersConfig::default().dial_timeout);
    assert_eq!(low.poll_command(), Some(Command::Abort { dial }));
    // If it still succeeds, its connection is closed.
    low.handle_dialled(now, dial, ConnId(1), &hello(2, 2));
    assert_eq!(low.poll_command(), Some(Command::Close { conn: ConnId(1), why: Goodbye::Late }));
}

#[test]
fn a_seed_that_is_this_process_is_not_dialled_again() {
    let now = Instant::ORIGIN;
    let mut low = peers(1);
    let seed = SocketAddr::from(([127, 0, 0, 1], 99));
    assert_eq!(low.route(now, Target::Seed(seed)), Route::Dialling);
    let dial = dialled(&mut low);
    low.handle_oneself(now, dial);
    assert_eq!(low.poll_event(), Some(PeersEvent::Oneself { address: seed }));
    assert_eq!(low.route(now, Target::Seed(seed)), Route::Refused);
    assert_eq!(low.route(now, Target::Seed(peer(1).address)), Route::Refused);
}

#[test]
fn a_peer_whose_address_is_this_process_is_tried_again_after_a_while() {
    let now = Instant::ORIGIN;
    let mut low = peers(1);
    assert_eq!(low.route(now, target(2)), Route::Dialling);
    let dial = dialled(&mut low);
    low.handle_oneself(now, dial);
    assert!(matches!(low.poll_event(), Some(PeersEvent::Failed { target: at, .. }) if at == target(2)));
    assert_eq!(low.route(now, target(2)), Route::Unreachable);
}

#[test]
fn a_peer_whose_address_now_is_this_nodes_is_not_dialled() {
    let mut low = peers(1);
    let before = Peer { id: NodeId::from_u128(9), address: peer(1).address };
    assert_eq!(low.route(Instant::ORIGIN, Target::Peer(before, before.address)), Route::Unreachable);
    assert_eq!(low.poll_command(), None);
}

#[test]
fn a_hello_is_refused_for_each_reason() {
    let low = peers(1);
    let certified = NodeId::from_u128(2);
    let judge = |hello: Hello, certified| low.judge(Instant::ORIGIN, &hello, certified, &[0; 16]);
    assert_eq!(judge(hello(2, 2), certified), Ok(()));
    assert_eq!(judge(hello(2, 2), NodeId::from_u128(3)), Err(Refusal::Identity));
    assert_eq!(judge(hello(2, 1), certified), Err(Refusal::Oneself));
    assert_eq!(judge(Hello { class: Class::Calls, ..hello(2, 2) }, certified), Err(Refusal::Class));
    assert_eq!(judge(Hello { fingerprint: [1; 16], ..hello(2, 2) }, certified), Err(Refusal::Cluster));
}

#[test]
fn an_old_connection_is_replaced_by_a_new_one_before_it_is_closed() {
    let mut low = peers(1);
    let mut high = peers(2);
    let begun = Instant::ORIGIN;
    let config = PeersConfig::default();
    let target = target(2);
    low.route(begun, target);
    let dial = dialled(&mut low);
    low.handle_dialled(begun, dial, ConnId(1), &hello(2, 2));
    high.handle_accepted(begun, ConnId(1), &hello(1, 1));
    let old = low.poll_timeout().expect("it grows old");
    assert!(old >= begun + config.age_max / 2);
    low.handle_timeout(old);
    let again = dialled(&mut low);
    assert_eq!(low.connection(peer(2)), Some(ConnId(1)), "the old one is used until the new one is open");
    low.handle_dialled(old, again, ConnId(2), &hello(2, 2));
    high.handle_accepted(old, ConnId(2), &hello(1, 1));
    assert_eq!(low.connection(peer(2)), Some(ConnId(2)));
    assert_eq!(high.connection(peer(1)), Some(ConnId(2)));
    low.handle_timeout(old + config.linger);
    assert_eq!(low.poll_command(), Some(Command::Close { conn: ConnId(1), why: Goodbye::Duplicate }));
}

#[test]
fn an_old_connection_that_is_needed_again_is_replaced_later() {
    let config = PeersConfig { linger: Duration::from_secs(24 * 3_600), ..PeersConfig::default() };
    let mut low = Peers::new(Class::Gossip, peer(1), 1, config, Rng::new(1));
    let next = |low: &mut Peers| {
        let at = low.poll_timeout().expect("it grows old");
        low.handle_timeout(at);
        at
    };
    low.route(Instant::ORIGIN, target(2));
    let dial = dialled(&mut low);
    low.handle_dialled(Instant::ORIGIN, dial, ConnId(1), &hello(2, 2));
    let old = next(&mut low);
    let again = dialled(&mut low);
    low.handle_dialled(old, again, ConnId(2), &hello(2, 2));
    // The old connection comes up for replacement while the new one is open; then the new one ends.
    assert!(next(&mut low) > old && low.poll_command().is_none());
    low.handle_closed(ConnId(2));
    assert_eq!(low.connection(peer(2)), Some(ConnId(1)));
    next(&mut low);
    dialled(&mut low);
}

/// The dials that have begun, and the numbers of their targets.
fn begun(peers: &mut Peers) -> Vec<(DialId, u128)> {
    let dial_of = |command| match command {
        Command::Dial { dial, expect: Some(node), .. } => Some((dial, node.to_u128())),
        _ => None,
    };
    std::iter::from_fn(|| peers.poll_command()).filter_map(dial_of).collect()
}

/// A node that needs connections to the members 2 to 40 at once, and its first dials.
fn dialling_many() -> (Peers, Vec<(DialId, u128)>) {
    let mut peers = peers(1);
    for number in 2..=40 {
        assert_eq!(peers.route(Instant::ORIGIN, target(number)), Route::Dialling);
    }
    let first = begun(&mut peers);
    assert_eq!(first.len(), 12);
    (peers, first)
}

#[test]
fn the_member_that_was_needed_last_is_dialled_next_unless_it_has_connected() {
    let (mut peers, first) = dialling_many();
    let now = Instant::from_millis(2);
    peers.route(now, target(20));
    peers.route(now, target(30));
    peers.handle_accepted(now, ConnId(30), &hello(30, 30));
    assert!(peers.is_dial_pending(target(20)));
    peers.handle_dialled(now, first[0].0, ConnId(2), &hello(2, 2));
    let next = begun(&mut peers);
    assert_eq!(next[0].1, 20);
    assert_eq!(next.len(), 39 - 12 - 1, "handshakes are quick, so all others begin");
}

#[test]
fn dead_members_do_not_hold_up_other_dials() {
    let (mut peers, _) = dialling_many();
    peers.handle_timeout(Instant::from_millis(30));
    assert_eq!(begun(&mut peers).len(), 12);
    assert!(!peers.is_dial_pending(target(2)), "its silence counts now");
}

#[test]
fn a_node_whose_handshakes_are_slow_makes_one_at_a_time() {
    let now = Instant::from_millis(900);
    let mut peers = after_slow_dials(now, 12);
    for number in 2..12 {
        peers.route(now, target(number));
    }
    assert_eq!(begun(&mut peers).len(), 1);
    peers.handle_timeout(now + Duration::from_secs(1));
    assert_eq!(begun(&mut peers), []);
}

fn after_slow_dials(now: Instant, count: u8) -> Peers {
    let mut peers = peers(1);
    for number in 0..count {
        peers.route(Instant::ORIGIN, target((100 + number).into()));
    }
    for (dial, number) in begun(&mut peers) {
        peers.handle_dialled(now, dial, ConnId(number as u64), &hello(number, number as u64));
    }
    peers
}

#[test]
fn a_few_slow_members_do_not_delay_the_dials_of_others() {
    let now = Instant::from_millis(900);
    let mut peers = after_slow_dials(now, 3);
    for number in 2..12 {
        peers.route(now, target(number));
    }
    assert_eq!(begun(&mut peers).len(), 10);
}

#[test]
fn a_call_does_not_wait_for_the_dial_of_a_distant_member() {
    let now = Instant::from_millis(900);
    let mut peers = after_slow_dials(now, 4);
    let mut call = |number| {
        let to = peer(number);
        peers.connect(now, to, to.address, Instance { node: to.id, life: 1 });
        begun(&mut peers).len()
    };
    assert_eq!([3, 4, 5, 6, 7, 8].map(&mut call), [1, 1, 1, 1, 0, 0]);
}

#[test]
fn a_dial_that_has_waited_for_the_end_of_a_partition_does_not_delay_the_next_detection() {
    let mut peers = peers(1);
    peers.route(Instant::ORIGIN, target(2));
    let across = dialled(&mut peers);
    peers.handle_accepted(Instant::from_millis(1_000), ConnId(1), &hello(2, 2));
    let now = Instant::from_millis(1_900);
    run_until(&mut peers, now);
    peers.handle_dialled(now, across, ConnId(2), &hello(2, 2));

    peers.route(now, target(3));
    run_until(&mut peers, now + Duration::from_millis(100));
    assert!(!peers.is_dial_pending(target(3)), "its silence counts");
}

#[test]
fn a_node_whose_timers_are_late_gives_its_dials_more_time() {
    let (mut peers, _) = dialling_many();
    for _ in 0..2 {
        let due = peers.poll_timeout().expect("dials are in progress");
        peers.handle_timeout(due + Duration::from_millis(500));
    }
    run_until(&mut peers, Instant::from_millis(5_000));
    assert_eq!(peers.poll_command(), None, "no dial is given up, and none is added");
}

#[test]
fn one_long_pause_does_not_delay_the_next_detection() {
    let mut peers = peers(1);
    peers.route(Instant::ORIGIN, target(2));
    let now = Instant::from_millis(20_000);
    peers.handle_timeout(now);
    for number in 3..6 {
        peers.route(now, target(number));
    }
    run_until(&mut peers, now + Duration::from_secs(1));
    assert!((3..6).all(|number| !peers.is_dial_pending(target(number))), "their silence counts");
}

#[test]
fn the_invariants_hold_after_a_dial_has_failed() {
    let mut low = peers(1);
    low.route(Instant::ORIGIN, target(2));
    let dial = dialled(&mut low);
    low.handle_dial_failed(Instant::ORIGIN, dial, "refused".into());
    while low.poll_event().is_some() {}
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "each dial ends")]
fn a_dial_without_a_timeout_breaks_an_invariant() {
    let mut low = peers(1);
    low.route(Instant::ORIGIN, target(2));
    let dial = dialled(&mut low);
    low.timers.cancel(Timer::Dial(dial));
    while low.poll_event().is_some() {}
}

#[test]
fn a_dial_that_may_send_nothing_more_does_not_count_as_a_new_one() {
    let mut low = peers(1);
    _ = low.route(Instant::ORIGIN, target(2));
    let dial = dialled(&mut low);
    assert_eq!(low.dial_anew(Instant::from_millis(500), target(2)), Route::Dialling);
    assert_eq!(low.poll_command(), None);
    assert_eq!(low.dial_anew(Instant::from_millis(1_000), target(2)), Route::Dialling);
    assert_eq!(low.poll_command(), Some(Command::Abort { dial }));
    dialled(&mut low);
}

#[test]
fn a_peer_that_is_back_is_dialled_without_the_wait_and_the_dial_from_its_absence() {
    let now = Instant::ORIGIN;
    for is_retrying in [false, true] {
        let mut low = peers(1);
        _ = low.route(now, target(2));
        let failed = dialled(&mut low);
        low.handle_dial_failed(now, failed, "no answer".into());
        let now = if is_retrying { now + PeersConfig::default().retry_max } else { now };
        low.handle_timeout(now);
        let retry = (low.route(now, target(2)) == Route::Dialling).then(|| dialled(&mut low));
        assert_eq!(retry.is_some(), is_retrying);
        low.handle_accepted(now, ConnId(1), &hello(2, 2));
        if let Some(dial) = retry {
            assert_eq!(low.poll_command(), Some(Command::Abort { dial }));
        }
        assert_eq!(low.dial_anew(now, target(2)), Route::Dialling);
        dialled(&mut low);
    }
}
