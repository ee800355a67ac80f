//! Connection handshakes: QUIC and TLS packets, the hello of the dialler, and its answer. The code that ships writes
//! and checks the hellos.

use std::net::SocketAddr;

use swimring::proto::hello::{Class, Hello, Refusal};
use swimring::proto::peers::{ConnId, DialId};
use swimring_membership::{Instant, NodeId, Preset};

use super::WorldEvent;
use super::{HANDSHAKE_RETRY, World};
use crate::checks::Property;
use crate::network::connections::{Conn, Process};
use crate::world::calls::CallInput;
use crate::world::draws::For;
use crate::world::host::{Input, peers_config};

/// Packet sizes of each stage: the padded first packet, the certificates in both directions, and the answer to the
/// hello.
const FLIGHTS: [&[usize]; 4] = [&[1_228], &[1_228, 928], &[1_228, 328], &[258]];
/// Limit on the dials of one process to one address within a minute. An address may be dialled both as a seed and as a
/// peer, about 17 times each once the retry delays have grown. The limit is doubled for the `local` preset, which
/// retries seeds every second.
const DIALS_PER_MIN_MAX: usize = 45;
/// The same limit for the address of a load balancer. The node that answered there is remembered for a while, so fewer
/// dials are necessary. It does not apply to a process without connections.
const BALANCER_DIALS_PER_MIN_MAX: usize = 24;
/// Limit on the successful dials of one process to one address within a second. More than one can be necessary when
/// another process has taken over the address.
const SUCCESSES_PER_S_MAX: usize = 3;

/// A handshake in progress.
#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    dialler: Process,
    dial: DialId,
    /// The host that answers at the address, and the node that is expected there.
    there: usize,
    expect: Option<NodeId>,
    class: Class,
    /// The flag of the same name in the hello.
    replaces_connection: bool,
    asked: Instant,
    stage: u8,
    tries: u32,
    conn: Option<u64>,
}

impl World {
    pub(crate) fn dial(
        &mut self,
        dialler: Process,
        class: Class,
        dial: DialId,
        address: SocketAddr,
        expect: Option<NodeId>,
    ) {
        let machine = &self.hosts[dialler.host];
        let closed = machine.closed;
        let own = machine.address;
        self.check(dialler.host, Property::P2, !closed && address != own, || {
            format!("dialled {address}, which is itself, or although it goes away")
        });
        self.say(|| format!("n{:<4} dials {address} for {class:?}", dialler.host + 1));
        let waits = self.dials.waits(self.now, dialler, class, address, expect);
        self.check(dialler.host, Property::H2, !waits, || format!("dialled {address} again without the wait"));
        let count = self.dials.note(self.now, dialler, class, address);
        let alone = self.hosts[dialler.host].peers(class).is_none_or(|peers| peers.is_empty());
        let alone = self.dials.was_alone(self.now, dialler, alone);
        let most = if address == balancer() && !alone { BALANCER_DIALS_PER_MIN_MAX } else { DIALS_PER_MIN_MAX };
        let pace = if self.plan.world.preset == Preset::Local { 2 } else { 1 };
        self.check(dialler.host, Property::H1, count <= most * pace, || {
            format!("dialled {address} for {class:?} {count} times within a minute")
        });
        let under_way = self.dials.begin(dialler, class, dial);
        self.check(
            dialler.host,
            Property::B3,
            under_way <= peers_config(class, self.plan.world.limits).dials_max,
            || format!("{under_way} dials under way"),
        );
        let asked = self.hosts[dialler.host].local(self.now);
        self.network.traffic[dialler.host].handshakes += 1;
        if let Some(there) = self.host_at(class, address) {
            self.send_handshake(Handshake {
                dialler,
                dial,
                there,
                expect,
                class,
                replaces_connection: self.hosts[dialler.host]
                    .peers(class)
                    .is_some_and(|peers| peers.replaces_connection(dial)),
                asked,
                stage: 0,
                tries: 0,
                conn: None,
            });
        }
    }

    /// Tells the dialler how its dial has ended.
    fn dialled(&mut self, handshake: &Handshake, outcome: Result<(ConnId, Hello), Refusal>) {
        let dial = handshake.dial;
        let process = handshake.dialler;
        self.say(|| {
            let there = match &outcome {
                Ok((_, hello)) => format!("reached, life {:x}", hello.process_id),
                Err(why) => why.to_string(),
            };
            format!("n{:<4} dialled n{} for {:?}: {there}", process.host + 1, handshake.there + 1, handshake.class)
        });
        let is_awaited = self.dials.end(process, handshake.class, dial);
        if is_awaited && outcome.is_ok() && handshake.class == Class::Calls {
            let there = self.hosts[handshake.there].address;
            let count = self.dials.reach(self.now, process, handshake.class, there);
            self.check(process.host, Property::H1, count <= SUCCESSES_PER_S_MAX, || {
                format!("reached {there} {count} times within a second")
            });
        }
        let input = match (handshake.class, outcome) {
            (Class::Gossip, Ok((conn, hello))) => Input::Dialled(dial, conn, Box::new(hello)),
            (Class::Gossip, Err(Refusal::Oneself)) => Input::Oneself(dial),
            (Class::Gossip, Err(why)) => Input::DialFailed(dial, why.to_string()),
            (Class::Calls, Ok((conn, hello))) => {
                Input::Call(Box::new(CallInput::Dialled(dial, conn, hello, handshake.asked)))
            }
            (Class::Calls, Err(why)) => Input::Call(Box::new(CallInput::DialFailed(dial, why.to_string()))),
        };
        self.deliver(process, input);
    }

    /// Lets a host check a hello. `certified` is the node in the peer's certificate. `dial` is set if the host has
    /// dialled the peer.
    pub(crate) fn judge(
        &mut self,
        host: usize,
        class: Class,
        hello: &Hello,
        certified: NodeId,
        dial: Option<DialId>,
    ) -> Result<(), Refusal> {
        let gone = Err(Refusal::Leaving);
        let machine = &mut self.hosts[host];
        let now = machine.local(self.now);
        match class {
            Class::Gossip => {
                machine.control.as_mut().map_or(gone, |control| control.judge(now, hello, certified, dial))
            }
            Class::Calls => {
                let fingerprint = machine.home.fingerprint();
                machine.app.as_mut().map_or(gone, |app| app.judge(now, hello, certified, dial, &fingerprint))
            }
        }
    }

    /// The host that answers at an address. Calls use the next port. For the load balancer it is a random running seed.
    fn host_at(&mut self, class: Class, address: SocketAddr) -> Option<usize> {
        if address == balancer() {
            let seeds: Vec<usize> = (0..self.plan.world.seeds).filter(|seed| self.hosts[*seed].is_up()).collect();
            return (!seeds.is_empty()).then(|| seeds[self.draws(For::Seed, 0).index(seeds.len())]);
        }
        let port = address.port() - u16::from(class == Class::Calls);
        self.by_address.get(&SocketAddr::new(address.ip(), port)).copied()
    }

    fn send_handshake(&mut self, handshake: Handshake) {
        let here = handshake.dialler.host;
        let there = handshake.there;
        let (from, to) = if handshake.stage.is_multiple_of(2) { (here, there) } else { (there, here) };
        let flight = self.flight(handshake.class, from, to, FLIGHTS[usize::from(handshake.stage)]);
        match flight {
            Some(after) if self.network.lets_in(there, handshake.class) => {
                let at = self.now + after;
                self.schedule(
                    at,
                    WorldEvent::Handshake(Box::new(Handshake { stage: handshake.stage + 1, tries: 0, ..handshake })),
                );
            }
            _ if handshake.tries < 6 => {
                let wait = HANDSHAKE_RETRY * (1 << handshake.tries);
                self.schedule(
                    self.now + wait,
                    WorldEvent::Handshake(Box::new(Handshake { tries: handshake.tries + 1, ..handshake })),
                );
            }
            // The answer never arrives. The dialler gives up and closes the connection that the other end has accepted.
            _ => {
                if let Some(conn) = handshake.conn {
                    self.close(conn, handshake.dialler);
                }
            }
        }
    }

    pub(super) fn on_handshake(&mut self, mut handshake: Handshake) {
        let here = handshake.dialler;
        let there = handshake.there;
        if handshake.tries > 0 {
            return self.send_handshake(handshake);
        }
        let answering = matches!(handshake.stage, 1 | 3);
        let alive = if answering {
            self.hosts[there].is_up() && !self.hosts[there].is_stalled()
        } else {
            self.hosts[here.host].process() == here && !self.hosts[here.host].blocked
        };
        if !alive {
            return;
        }
        match handshake.stage {
            // The certificate belongs to another node.
            2 if handshake.expect.is_some_and(|id| id != self.hosts[there].id) => {
                self.dialled(&handshake, Err(Refusal::Identity));
            }
            2 => {
                handshake.asked = self.hosts[here.host].local(self.now);
                self.send_handshake(handshake);
            }
            3 => self.on_hello(there, handshake),
            4 => {
                let Some(hello) = self.hello(there, handshake.class) else { return };
                let Some(conn) = handshake.conn else { return };
                if self.open_end(conn, here).is_none() {
                    // The other end has closed the connection, and that news has overtaken the answer.
                    return self.dialled(&handshake, Err(Refusal::Leaving));
                }
                let hello = self.read_hello(there, &hello);
                let certified = self.hosts[there].id;
                let judged = hello.and_then(|hello| {
                    self.judge(here.host, handshake.class, &hello, certified, Some(handshake.dial)).map(|()| hello)
                });
                if judged.is_err() {
                    self.close(conn, here);
                }
                self.dialled(&handshake, judged.map(|hello| (ConnId(conn), hello)));
                let of = self.hosts[there].id;
                self.check_connections(here.host, handshake.class, of);
            }
            _ => self.send_handshake(handshake),
        }
    }

    fn on_hello(&mut self, there: usize, mut handshake: Handshake) {
        let here = handshake.dialler;
        let class = handshake.class;
        let Some(hello) = self.hello(here.host, class) else {
            return;
        };
        let hello = Hello { replaces_connection: handshake.replaces_connection, ..hello };
        let acceptor = self.hosts[there].process();
        let id = self.hosts[here.host].id;
        let judged = self.read_hello(here.host, &hello).and_then(|hello| self.judge(there, class, &hello, id, None));
        self.check(there, Property::W1, judged != Err(Refusal::Version), || {
            format!("refused the version of n{}", here.host + 1)
        });
        if let Err(refusal) = judged {
            return self.dialled(&handshake, Err(refusal));
        }
        let open = here != acceptor && !self.hosts[there].closed;
        self.check(there, Property::P2, open, || {
            format!("let {} in: itself, or although it goes away", hello.peer.address)
        });
        let conn = self.network.conns.connect(Conn::new(class, here, acceptor, self.now));
        handshake.conn = Some(conn);
        for process in [here, acceptor] {
            self.watch_idle(conn, class, process, self.now);
        }
        let input = match class {
            Class::Gossip => Input::Accepted(ConnId(conn), Box::new(hello)),
            Class::Calls => Input::Call(Box::new(CallInput::Accepted(ConnId(conn), hello))),
        };
        self.deliver(acceptor, input);
        self.check_connections(there, class, id);
        self.send_handshake(handshake);
    }

    fn hello(&self, index: usize, class: Class) -> Option<Hello> {
        let host = &self.hosts[index];
        let now = host.local(self.now);
        match class {
            Class::Gossip => host.control.as_ref().map(|control| control.hello(now)),
            Class::Calls => host.app.as_ref().map(|app| app.hello(now)),
        }
    }
}

/// The address of the load balancer in front of all seeds, for plans that use one.
pub(super) fn balancer() -> SocketAddr {
    SocketAddr::from(([10, 255, 255, 254], 7_946))
}
