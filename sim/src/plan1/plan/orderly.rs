//! Recognises orderly plans, in which nodes only join, leave and restart gracefully. In such a run no call may fail.

use std::time::Duration;

use super::{Action, Plan, Select, Side};

/// How long a graceful restart may take.
const AWAY: Duration = Duration::from_secs(20);

impl Plan {
    /// Whether the plan has no packet loss and no failures, and more than half of the nodes are present at any time.
    pub fn is_orderly(&self) -> bool {
        let whole = self.links.iter().all(|link| link.loss == 0 && link.corrupt == 0);
        let kind = |action: &Action| {
            // Nodes keep their connections through routers alive, so calls must not notice these.
            let is_path = matches!(action, Action::Router(..));
            is_path
                || action.is_observation()
                || matches!(action, Action::Leave(_) | Action::Roll(_) | Action::Drain(_) | Action::Join(..))
        };
        whole && self.steps.iter().all(|step| kind(&step.action)) && self.most_away() * 2 < self.world.nodes
    }

    /// The highest number of nodes that are away at once.
    fn most_away(&self) -> usize {
        let goes = |at: Duration| {
            let so_far = self.steps.iter().filter(move |step| step.at <= at);
            so_far.map(move |step| match &step.action {
                Action::Leave(who) | Action::Drain(who) => self.count(who),
                Action::Roll(who) if at - step.at < AWAY => self.count(who),
                _ => 0,
            })
        };
        self.steps.iter().map(|step| goes(step.at).sum()).max().unwrap_or(0)
    }

    /// The highest number of nodes that `who` selects.
    fn count(&self, who: &Select) -> usize {
        match who {
            Select::Side(Side::Node(_)) | Select::Owner(_) => 1,
            Select::Side(Side::Zone(_)) => self.world.nodes.div_ceil(self.world.zones),
            Select::Nodes(nodes) => nodes.len(),
            Select::Random(count) => *count,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_orderly(steps: &str) -> bool {
        let text = format!("plan 1\nworld nodes=7\n{steps}\nquiet at 100s\n");
        Plan::parse(&text).expect("the plan is right").is_orderly()
    }

    #[test]
    fn a_rolling_restart_is_orderly_while_most_nodes_are_present() {
        assert!(is_orderly("at 10s roll random(3)\nat 30s roll random(3)\nat 50s join 2 over 1s"));
        assert!(!is_orderly("at 10s roll random(2)\nat 20s roll random(2)"));
        assert!(!is_orderly("at 10s leave n1\nat 30s leave n2\nat 50s drain n3\nat 90s leave n4"));
    }

    #[test]
    fn a_plan_with_a_crash_or_packet_loss_is_not_orderly() {
        assert!(!is_orderly("at 10s crash n1"));
        assert!(!is_orderly("link latency=const(1ms) loss=0.1%"));
    }
}
