//! A cache beside a backlog that cannot be evicted. The backlog has one tag, so it fills some nodes and leaves others empty.

use super::{Draft, Mode};
use crate::incident::script::words::time;

pub(super) fn draw(draft: &mut Draft, mode: Mode) {
    let nodes = draft.pick(&[3, 3, 3, 4]);
    draft.add(format!("nodes {nodes} ; options --expect {nodes}"));
    if mode != Mode::AllSidesServe {
        draft.add("options --majority");
    }
    let policy = draft.pick(&["volatile-lru", "volatile-ttl"]);
    let budget_kib = draft.pick(&[256, 384]);
    draft.add(format!("options --memory {budget_kib}KiB --eviction {policy}"));
    let backlog_kib = budget_kib * draft.pick(&[55, 75, 75, 90]) / 100;
    let stored_kib = backlog_kib + budget_kib * draft.pick(&[0, 50, 100, 100]) / 100;
    draft.add(format!("stored {stored_kib}KiB value=4KiB tagged={backlog_kib}KiB"));
    let kinds = draft.pick(&["pages", "pages,pages,sessions", "pages,pages,transfers"]);
    let keys = draft.pick(&[40, 80]);
    draft.add(format!("data rate=80 keys={keys} kinds={kinds} deadline=2s"));

    let at = time(draft.seconds(4, 10));
    let action = draft.pick(&["crash", "crash", "leave"]);
    let node = draft.between(1, nodes);
    draft.add(format!("at {at} {action} n{node} for 6s"));
    // A cluster without room for its replicas does not settle, so the run continues for more than a minute.
    draft.add("then 3s load rate=10");
}
