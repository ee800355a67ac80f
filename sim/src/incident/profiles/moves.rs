//! A planned change that has to move data through slow links and disks. Most plans add faults in the middle of it.

use super::{Draft, Mode};

/// When the change begins.
const BEGINS_MS: usize = 500;
/// The bandwidth in a second from which the promises about waits hold.
const FAST_KIB: usize = 10_240;

pub(super) fn draw(draft: &mut Draft, mode: Mode) {
    let nodes = draft.pick(&[3, 3, 4, 4, 5]);
    draft.add(format!("nodes {nodes} ; options --expect {nodes}"));
    let saves = mode == Mode::Synced || draft.percent(75);
    if saves {
        draft.add("options --save /values");
    }
    if mode == Mode::Synced {
        draft.add("options --majority --save-sync");
    }
    draft.add("data rate=40 keys=14 deadline=3s kinds=registers,bookings,lists,counters,transfers,locks,sessions");
    let move_ms = add_sizes(draft, nodes);
    let moving = add_change(draft, nodes);
    for _ in 0..draft.pick(&[0, 1, 1, 2]) {
        let victim = if draft.percent(40) { moving } else { draft.between(1, nodes) };
        let at = BEGINS_MS + draft.between(0, 2 * move_ms);
        let fault = draw_fault(draft, victim, moving);
        // Unnoticed, around the time of detection, and beyond it.
        let longest = draft.pick(&[1_000, 4_000, 8_000]);
        let lasts = draft.between(longest / 2, longest);
        draft.add(format!("at {at}ms {fault} for {lasts}ms"));
    }
    if draft.percent(30) {
        draft.add("options --copies 2");
    }
}

/// Returns about how many milliseconds the data of one node takes to move.
fn add_sizes(draft: &mut Draft, nodes: usize) -> usize {
    // Only with the fastest links and disks must no operation time out.
    let link_kib = draft.pick(&[384, 512, 1_024, FAST_KIB, FAST_KIB]);
    let slow_disk_kib = draft.pick(&[384, 1_024, 4_096]);
    let disk_kib = if link_kib == FAST_KIB { FAST_KIB } else { slow_disk_kib };
    draft.add(format!("bandwidth link={link_kib}KiB/s disk={disk_kib}KiB/s"));
    let (value_kib, values) = draft.pick(&[(2, 400), (6, 250), (6, 250), (20, 120)]);
    let stored_kib = value_kib * values;
    let tagged_kib = stored_kib * draft.pick(&[0, 0, 20, 50]) / 100;
    draft.add(format!("stored {stored_kib}KiB value={value_kib}KiB tagged={tagged_kib}KiB"));
    let held_kib = 2 * stored_kib / nodes;
    1_000 * held_kib / usize::min(link_kib, disk_kib)
}

/// Returns the node that joins or stops.
fn add_change(draft: &mut Draft, nodes: usize) -> usize {
    let node = draft.between(1, nodes);
    let spare = nodes + 1;
    let away = draft.pick(&["0s", "500ms", "2s"]);
    let (moving, steps) = match draft.between(0, 9) {
        0..3 => (spare, format!("start n{spare}")),
        3 => (spare, format!("start n{spare} ; then settle ; then leave n{node}")),
        4..6 if nodes > 3 => (node, format!("leave n{node}")),
        _ => (node, format!("leave n{node} for {away}")),
    };
    if moving == spare {
        draft.add("nodes 1 spare");
    }
    draft.add(format!("at {BEGINS_MS}ms {steps}"));
    moving
}

fn draw_fault(draft: &mut Draft, victim: usize, moving: usize) -> String {
    match draft.between(0, 9) {
        0..3 => format!("crash n{victim}"),
        3..5 => format!("power-cut n{victim}"),
        5 => format!("pause n{victim}"),
        6 if victim != moving => format!("cut n{victim} from n{moving}"),
        _ => format!("cut n{victim}"),
    }
}
