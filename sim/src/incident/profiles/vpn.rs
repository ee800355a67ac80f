//! A cluster that runs over a VPN, whose interfaces vanish for some seconds.

use super::{Draft, who};
use crate::incident::script::words::time;
use crate::incident::script::{Advertised, Who};

pub(super) fn draw(draft: &mut Draft) {
    let count = draft.pick(&[3, 3, 4, 5]);
    let advertised = draft.pick(Advertised::ALL).word();
    draft.add(format!("nodes {count} ; vpn advertise={advertised}"));
    draft.add_any_mode(count);
    draft.add("data rate=10 keys=24 kinds=registers,locks,lists deadline=2s");
    for _ in 0..draft.between(1, 3) {
        let order = draft.shuffled(&Vec::from_iter(1..=count));
        let lasts = time(draft.seconds(1, 20));
        match draft.between(0, 3) {
            0 => draft.add_after(1, 3, &format!("vpn-down {} for {lasts}", Who::All)),
            1 => draft.add_after(1, 3, &format!("vpn-down {} for {lasts}", who(&order[..2]))),
            2 => draft.add_after(1, 3, &format!("vpn-down n{} for {lasts}", order[0])),
            _ => add_start_before_vpn(draft, order[0], &lasts),
        }
        draft.add("then settle");
    }
}

/// A start may wait for the VPN, so it must not hold up the step that ends the fault.
fn add_start_before_vpn(draft: &mut Draft, node: usize, lasts: &str) {
    let at = time(draft.seconds(1, 20));
    draft.add(format!("at {at} crash n{node} for 100ms ; at {at} vpn-down n{node} for {lasts}"));
}
