//! Requests for services, routers and the front door in majority mode, through faults that are about as long as a lease.

use super::Draft;
use crate::incident::script::words::time;

pub(super) fn draw(draft: &mut Draft) {
    let nodes = draft.pick(&[3, 3, 3, 4, 5]);
    draft.add(format!("nodes {nodes} ; options --majority --expect {nodes}"));
    draft.add("data rate=5 keys=12 kinds=registers deadline=2s");
    draft.add_routed_requests(12);
    if draft.percent(50) {
        draft.add("work queue shards=6");
    }
    if draft.percent(25) {
        draft.add_drift(nodes);
    }
    for _ in 0..2 {
        add_fault(draft, nodes);
        draft.add("then settle");
    }
}

fn add_fault(draft: &mut Draft, nodes: usize) {
    let order = draft.shuffled(&Vec::from_iter(1..=nodes));
    let [one, other] = [order[0], order[1]];
    let lasts = time(draft.seconds(1, 6));
    let fault = match draft.between(0, 9) {
        0..5 => format!("cut n{one} for {lasts} ; then cut n{other} for 6s"),
        5 => format!("cut n{one} for {lasts}"),
        6 => format!("oneway n{one} -> others for {lasts}"),
        7 => format!("pause n{one} for {lasts}"),
        8 => format!("crash n{one} for {lasts}"),
        _ => format!("leave n{one} for {lasts}"),
    };
    draft.add_after(1, 3, &fault);
}
