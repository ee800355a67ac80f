//! How the gossip thread reacts to events: it logs them for the operator, stores what must survive a restart, and
//! informs the application.

use std::net::SocketAddr;

use swimring_membership::wire::Belief;
use swimring_membership::{Event, Founding, NodeId, Phase, State};
use swimring_proto::hello::Class;
use swimring_proto::peers::Target;
use swimring_proto::reach::ReachEvent;

use super::Driver;
use super::name_lost::NameLost;
use crate::log_event;
use crate::telemetry::metrics;

/// Most targets whose dial failures are logged, and most different reasons for each. Metrics count all failures.
const WARNED_MAX: usize = 1_024;
const REASONS_MAX: usize = 4;
/// Most addresses in one line of the log.
const LISTED_MAX: usize = 8;

/// The first few addresses, for the log.
pub(crate) fn address_list(addresses: &[SocketAddr]) -> String {
    let shown: Vec<String> = addresses.iter().take(LISTED_MAX).map(SocketAddr::to_string).collect();
    shown.join(", ") + if addresses.len() > LISTED_MAX { ", …" } else { "" }
}

impl Driver {
    pub(super) fn on_membership_event(&mut self, event: &Event) {
        match event {
            Event::Changed { id, before, state, .. } => {
                self.log_state_change(*id, *before, *state);
            }
            Event::Rebooted { boot } => {
                metrics::finding("boot_raised");
                if self.port.should_log_about(&"this node", &"boot") {
                    log_event!(
                        self.log,
                        WARN,
                        boot,
                        "the cluster knows a higher boot number of this node than the state directory: the boot was raised"
                    );
                }
                self.state.store_boot(*boot);
            }
            Event::JoinRetrying { attempts, wait } => {
                let why = self.last_seed_failure().map_or("no answer yet", String::as_str);
                let seeds = address_list(&self.seeds);
                log_event!(
                    self.log,
                    WARN,
                    event = "join_failed",
                    attempts,
                    wait_ms = wait.as_millis() as u64,
                    why,
                    seeds,
                    "no seed has let this node in; trying again"
                );
                self.warn_of_refusing_seeds();
            }
            Event::Stalled { stall } if self.outlasts(*stall) => {
                tracing::info!(stall_ms = stall.as_millis() as u64, "this process was paused, and continues")
            }
            Event::Stalled { stall } => {
                self.is_view_outdated = true;
                log_event!(
                    self.log,
                    WARN,
                    event = "paused",
                    stall_ms = stall.as_millis() as u64,
                    "this process was paused; it runs no calls of other nodes until a peer confirms it"
                );
            }
            Event::Confirmed => tracing::info!("a peer has confirmed this process"),
            Event::NameTaken { holder } => {
                log_event!(self.log, ERROR, holder = %holder.address, "another live process has this name");
                self.lose_name.send_replace(Some(NameLost::Taken(holder.address)));
            }
            Event::Superseded { by } => {
                log_event!(self.log, ERROR, %by, "a newer process has taken over this name; giving up the keys");
                self.lose_name.send_replace(Some(NameLost::TakenOver(*by)));
            }
            Event::Joined => {
                match self.control.membership().roster().present_count() {
                    0 | 1 if !self.seeds.is_empty() => {
                        tracing::info!("this node continues alone, and keeps trying its seeds")
                    }
                    0 | 1 => {
                        tracing::info!("began a new cluster, because this node has no seed and found no other member")
                    }
                    members => {
                        log_event!(self.log, INFO, event = "join_succeeded", members, "this node is in its cluster")
                    }
                }
                if let Founding::Without(seeds) = self.control.membership().founding() {
                    let seeds = address_list(&Vec::from_iter(seeds));
                    log_event!(
                        self.log,
                        WARN,
                        seeds,
                        "began a new cluster without these silent seeds, which may have one already"
                    );
                }
            }
            other => tracing::debug!(event = ?other),
        }
    }

    fn warn_of_refusing_seeds(&self) {
        let seeds = address_list(&self.control.membership().refusing_seeds());
        if !seeds.is_empty() && self.port.should_log_about(&"this node", &"refusing seeds") {
            log_event!(
                self.log,
                ERROR,
                event = "seed_refuses",
                seeds,
                "these seeds refuse this node, and it begins no second cluster beside them: give it their token or CA, label and ring \
                 settings, or remove them from its seeds if they belong to another cluster"
            );
        }
    }

    /// Logs whether other members can dial this node, and passes on their requests to be dialled.
    pub(super) fn on_reach_event(&mut self, event: ReachEvent) {
        let membership = self.control.membership();
        let name = |id| membership.member(id).map(|member| &member.record.profile().name);
        let own = membership.record().profile();
        match event {
            ReachEvent::Failed { by, class } => {
                let (port, address) = match class {
                    Class::Gossip => ("gossip", own.gossip),
                    Class::Calls => ("calls", own.calls),
                };
                // Just after a restart, that member may still wait because of a failed dial of the last process.
                let is_first = self.port.should_log_about(&by, &format_args!("first failure of {port}"));
                if let Some(member) = name(by).filter(|_| !is_first)
                    && self.port.should_log_about(&by, &port)
                {
                    log_event!(
                        self.log, WARN,
                        %member, %address, port,
                        "a member cannot dial this node where it is advertised: check --advertise, the port mapping and the firewall (UDP)"
                    );
                }
            }
            ReachEvent::Reached => {
                log_event!(self.log, INFO, event = "ready", "other members can dial this node, or there are no others")
            }
            ReachEvent::Lost => {
                metrics::finding("unreachable");
                log_event!(
                    self.log, ERROR,
                    event = "unreachable", gossip = %own.gossip, calls = %own.calls,
                    "most members could not dial this node for half a minute: it gives up its keys until they can"
                );
            }
            ReachEvent::DialForCalls { peer, address } => {
                // Dropped if too many wait; the member then asks another node.
                _ = self.dial_for_calls.try_send((peer, address));
            }
        }
    }

    /// Logs members that join, leave or go down: operators look for these first.
    fn log_state_change(&mut self, id: NodeId, before: Belief, state: State) {
        let membership = self.control.membership();
        let Some(member) = membership.member(id) else { return };
        let process = member.record.process_id();
        let earlier_process =
            if state.is_present() { self.processes.insert(id, process) } else { self.processes.remove(&id) };
        // A node that joins learns about all members at once, which is not worth logging.
        if !membership.is_joined() {
            return;
        }
        let name = &member.record.profile().name;
        let address = member.record.profile().gossip;
        let was_present = before.is_some_and(|(state, _)| state.is_present());
        let has_ended = earlier_process.is_some_and(|earlier| earlier != process);
        match state {
            // No member has noticed that its earlier process was gone.
            State::Alive if was_present && has_ended => {
                log_event!(self.log, INFO, event = "down", %name, %address, "the process of a member has ended without leaving");
                log_event!(self.log, INFO, event = "joined", %name, %address, "a member is alive again, with a new process");
            }
            // It has joined before this node, which has only now heard of it.
            State::Alive if before.is_none() && member.record.phase() != Phase::Joining => {
                log_event!(self.log, INFO, event = "joined", %name, %address, discovered = true, "a member is alive")
            }
            State::Alive if !was_present => {
                log_event!(self.log, INFO, event = "joined", %name, %address, "a member is alive")
            }
            State::Down => log_event!(self.log, WARN, event = "down", %name, %address, "a member is down"),
            State::Left if id == membership.id() => tracing::info!("this node has left its cluster"),
            State::Left => log_event!(self.log, INFO, event = "left", %name, %address, "a member has left"),
            State::Alive | State::Suspect => tracing::debug!(%name, ?state, "the state of a member has changed"),
        }
    }

    /// Returns the last reason why a seed could not be reached.
    fn last_seed_failure(&self) -> Option<&String> {
        let seeds = self.warned.iter().filter(|(target, _)| matches!(target, Target::Seed(_)));
        seeds.filter_map(|(_, reasons)| reasons.last()).next()
    }

    pub(super) fn warn_once(&mut self, target: Target, why: String) {
        let address = match target {
            Target::Peer(peer, _) => peer.address,
            Target::Seed(address) => address,
        };
        if self.warned.len() >= WARNED_MAX && !self.warned.contains_key(&target) {
            return;
        }
        // Limited, because the peer chooses some of the words.
        let reasons = self.warned.entry(target).or_default();
        if reasons.len() < REASONS_MAX && !reasons.contains(&why) {
            log_event!(self.log, WARN, %address, why, "cannot connect; trying again");
            reasons.push(why);
        }
    }
}
