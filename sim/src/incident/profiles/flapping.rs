//! A link that keeps failing: that of one node, of two nodes, or the whole network.

use super::{Draft, Mode};
use crate::incident::script::words::time;

pub(super) fn draw(draft: &mut Draft, mode: Mode) {
    let count = draft.pick(&[3, 4, 4, 5, 5, 6]);
    draft.add(format!("nodes {count}"));
    let rule = if mode == Mode::Majority { "--majority" } else { "" };
    draft.add(format!("options --expect {count} {rule}"));
    let latency = draft.pick(&["1ms..3ms", "1ms..3ms", "5ms..20ms"]);
    draft.add(format!("link latency={latency}"));
    draft.add("data rate=10 keys=24 kinds=registers,lists");
    let order = draft.shuffled(&Vec::from_iter(1..=count));
    match draft.between(0, 5) {
        0 => add_outages_of_all(draft, count),
        1 => {
            for node in &order[..2] {
                let rounds = rounds(draft);
                let at = time(draft.seconds(1, 10));
                draft.add(format!("at {at} cut n{node} {rounds}"));
            }
        }
        _ => {
            let rounds = rounds(draft);
            draft.add(format!("at 2s cut n{} {rounds}", order[0]));
        }
    }
}

fn add_outages_of_all(draft: &mut Draft, count: usize) {
    let rounds = rounds(draft);
    for node in 1..count {
        draft.add(format!("at 2s cut n{node} {rounds}"));
    }
}

fn rounds(draft: &mut Draft) -> String {
    let down = draft.seconds(3, 8);
    let up = draft.seconds(3, 12);
    format!("for {} every {} times {}", time(down), time(down + up), draft.between(5, 7))
}
