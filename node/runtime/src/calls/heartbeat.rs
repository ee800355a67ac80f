//! Shows the gossip thread that the data plane runs, and pings the witnesses of the port for calls.

use std::sync::Arc;

use swimring_membership::Instance;
use swimring_proto::ejection::{HEARTBEAT_EVERY, Heartbeat, Witnesses};

use super::Calls;

pub(super) async fn run_heartbeat(calls: Arc<Calls>) {
    let mut witnesses = Witnesses::default();
    loop {
        tokio::time::sleep(HEARTBEAT_EVERY).await;
        // A node that leaves opens no connections, so it cannot test its port.
        let heartbeat = if calls.is_leaving() { Heartbeat::default() } else { test_port(&calls, &mut witnesses) };
        calls.control.report_heartbeat(heartbeat).await;
    }
}

fn test_port(calls: &Arc<Calls>, witnesses: &mut Witnesses) -> Heartbeat {
    let now = calls.clock.now();
    let watched = calls.deadlines.watched().into_iter().filter_map(|process| calls.links.find(process));
    let overdue = watched.filter(|link| link.lock().lacks_contact(now)).count();
    let has_answered = |witness| calls.links.find(witness).is_some_and(|link| link.lock().take_answered());
    let (heartbeat, to_ping) = witnesses.beat(&calls.view(), overdue, has_answered);
    for witness in to_ping {
        calls.ping(witness);
    }
    heartbeat
}

impl Calls {
    /// Asks a process for a sign of life. If none comes, the link looks for another way, or replaces its connection.
    pub(crate) fn ping(self: &Arc<Self>, process: Instance) {
        let Some(link) = self.links.find(process).filter(|link| link.lock().is_connected()) else {
            return self.connect(process);
        };
        let now = self.clock.now();
        link.queue(|link| link.ping(now));
        let next_check = link.lock().next_check(now);
        if let Some(next_check) = next_check {
            self.deadlines.check_by(next_check, process, &link);
        }
    }
}
