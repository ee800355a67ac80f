//! Takes a process out of the cluster by the shutdown steps that ship.

use std::time::Duration;

use swimring::proto::shutdown::{LOOK_EVERY, Shutdown, ShutdownStep};
use swimring_membership::Phase;

use crate::checks::Property;
use crate::network::connections::Process;
use crate::plan::Memory;
use crate::world::faults::DelayedPart;
use crate::world::{World, WorldEvent};

/// Time limit for the work in flight.
const GRACE: Duration = Duration::from_secs(7);
/// How long the process still exists after it has closed its connections.
const AFTERWARDS: Duration = Duration::from_millis(200);

/// The next event of a leaving process.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// Checks whether the next shutdown step can be taken.
    Poll(Box<Shutdown>),
    /// Ends the process.
    Exit,
}

impl World {
    /// Starts an orderly shutdown.
    pub(crate) fn leave(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let process = machine.process();
        if !std::mem::replace(&mut machine.leaving, true) {
            if let Some(whole) = &machine.whole {
                return whole.leave(GRACE);
            }
            let now = self.hosts[host].local(self.now);
            self.on_leaving(process, Stage::Poll(Box::new(Shutdown::new(now, GRACE))));
        }
    }

    /// Starts an orderly shutdown, after which the process starts again.
    pub(crate) fn roll(&mut self, host: usize) {
        let already = self.hosts[host].leaving;
        self.leave(host);
        self.hosts[host].restarts |= !already;
    }

    /// Says goodbye and ends at once, without waiting for work in flight.
    pub(crate) fn quit(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let now = machine.local(self.now);
        if machine.is_stalled() || machine.leaving {
            return;
        }
        if let Some(control) = &mut machine.control {
            control.command(now, |membership| membership.leave(now));
            self.pump(host);
            self.kill(host);
        } else if let Some(whole) = &machine.whole {
            machine.leaving = true;
            whole.leave(Duration::ZERO);
        }
    }

    /// Gives up the keys. The process keeps running.
    pub(crate) fn drain(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let now = machine.local(self.now);
        if machine.is_stalled() {
            return;
        }
        if let Some(control) = &mut machine.control {
            control.take_keys(now, false);
            self.pump(host);
        } else if let Some(whole) = &machine.whole {
            whole.spawn(|node| async move { node.cordon(true).await });
        }
    }

    /// Takes keys again, unless the process is leaving.
    pub(crate) fn undrain(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let now = machine.local(self.now);
        if machine.leaving {
            return;
        }
        if let Some(control) = &mut machine.control
            && control.membership().record().phase() == Phase::Draining
        {
            control.take_keys(now, true);
            self.pump(host);
        } else if let Some(whole) = &machine.whole {
            whole.spawn(|node| async move { node.cordon(false).await });
        }
    }

    /// Takes the next shutdown step.
    pub(crate) fn on_leaving(&mut self, process: Process, stage: Stage) {
        let index = process.host;
        let machine = &mut self.hosts[index];
        if machine.process() != process || !machine.is_up() {
            return;
        }
        if machine.is_stalled() {
            return self.schedule(self.now + LOOK_EVERY, WorldEvent::Leaving(process, stage));
        }
        let local = machine.local(self.now);
        let Some(control) = &mut machine.control else { return };
        let Some(app) = &mut machine.app else { return };
        let mut shutdown = match stage {
            Stage::Poll(shutdown) => shutdown,
            Stage::Exit => return self.exit(process),
        };
        let step = shutdown.next(local, app.unfinished(), app.peers.len());
        match step {
            ShutdownStep::GiveUpKeys => control.take_keys(local, false),
            ShutdownStep::StopAccepting => app.stop_accepting(),
            ShutdownStep::StopCalling => app.stopped_calling = true,
            ShutdownStep::Wait => {}
            ShutdownStep::SayGoodbye => {
                app.say_goodbye();
                control.command(local, |membership| membership.leave(local));
            }
            ShutdownStep::Close => {
                let held = control.peers().connections().chain(app.peers.connections());
                machine.closed_connections = held.map(|(conn, ..)| conn).collect();
                control.close();
                app.peers.close();
                machine.closed = true;
            }
        }
        if step != ShutdownStep::Wait {
            self.pump(index);
            self.pump_calls(index);
        }
        let (wait, stage) = match step {
            ShutdownStep::Close => (AFTERWARDS, Stage::Exit),
            _ => (LOOK_EVERY, Stage::Poll(shutdown)),
        };
        self.schedule(self.now + wait, WorldEvent::Leaving(process, stage));
    }

    /// Checks that a process that has left has closed its connections, and ends it.
    fn exit(&mut self, process: Process) {
        let index = process.host;
        let machine = &self.hosts[index];
        let held = machine.closed_connections.iter().filter_map(|conn| self.network.conns.get(conn.0));
        let left = held.filter(|conn| conn.is_open_at(process)).count();
        self.check(index, Property::P2, left == 0, || format!("ends with {left} connections that it has not closed"));
        self.end_after_leaving(index);
    }

    /// Ends a process that has left, and restarts it if the plan says so.
    pub(super) fn end_after_leaving(&mut self, index: usize) {
        let restarts = self.hosts[index].restarts;
        self.kill(index);
        if restarts {
            self.schedule(self.now, WorldEvent::Delayed(DelayedPart::Start(index, Memory::Kept)));
        }
    }
}
