//! Carries out what follows from the node's cluster: stores it, and tells the other layers whether their past still counts.

use swimring_proto::affiliation::Past;

use super::Driver;
use crate::log_event;

impl Driver {
    pub(super) fn follow_affiliation(&mut self) {
        if self.control.poll_lookup() {
            self.lookup_wanted.notify_one();
        }
        self.follow_past();
        if let Some(memory) = self.control.poll_unstored_cluster() {
            self.state.store_cluster(memory);
        }
    }

    pub(super) fn follow_past(&mut self) {
        let past = self.control.past();
        let has_changed = self.publish_past.send_if_modified(|published| std::mem::replace(published, past) != past);
        if has_changed && past == Past::Abandoned {
            self.state.store_jobs(Vec::new());
            log_event!(
                self.log,
                INFO,
                event = "moved",
                "the new seeds of this node have led to another cluster: it takes no votes, job records or values along"
            );
        }
    }
}
