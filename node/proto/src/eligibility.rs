//! Whether a node owns keys and may run work, and the reason if not.
//!
//! The detectors in `control/detectors.rs` find the [`Reason`]s that hold. [`Eligibility`] derives all else from them: the
//! phase in the node's record, its liveness lease, and what operators are told.

use swimring_membership::Phase;

pub(crate) use self::gate::Gate;
pub(crate) use self::probation::{Cause, Probation};
use self::reasons::Effect;
pub use self::reasons::Reason;
pub(crate) use self::reasons::Reasons;
pub use self::reasons::{Diagnosis, Wording};

pub(crate) mod crash_loop;
mod gate;
mod probation;
mod reasons;
pub(crate) mod removals;

/// What this node may do.
#[derive(Debug)]
pub struct Eligibility {
    reasons: Reasons,
    phase: Phase,
    tasks: KeyTasks,
}

/// Whether tasks for keys may exist at this node.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum KeyTasks {
    /// The application has no such tasks.
    Never,
    Absent,
    /// The node has owned keys since they were last known to be absent.
    Possible,
}

impl Eligibility {
    /// That of a process that has just started.
    pub(crate) fn new() -> Self {
        Self { reasons: Reasons::from_iter([Reason::SeedsSilent]), phase: Phase::Joining, tasks: KeyTasks::Never }
    }

    /// Takes the reasons that hold now.
    pub(crate) fn follow(&mut self, reasons: Reasons) {
        if reasons == self.reasons {
            return;
        }
        self.reasons = reasons;
        self.phase = if self.has(Effect::Drains) {
            Phase::Draining
        } else if self.has(Effect::WithholdsKeys) {
            Phase::Joining
        } else {
            Phase::Ready
        };
        if self.phase == Phase::Ready && self.tasks == KeyTasks::Absent {
            self.tasks = KeyTasks::Possible;
        }
        debug_assert!(self.reason().is_some() || self.phase == Phase::Ready && self.may_renew_lease());
    }

    /// The application runs tasks for keys.
    pub(crate) fn expect_tasks(&mut self) {
        debug_assert_eq!(self.phase, Phase::Joining, "the node has not started yet");
        self.tasks = KeyTasks::Absent;
    }

    pub(crate) fn handle_tasks_ended(&mut self) {
        if self.stops_tasks() {
            self.tasks = KeyTasks::Absent;
        }
    }

    fn has(&self, effect: Effect) -> bool {
        self.reasons.iter().any(|reason| reason.effect() == effect)
    }

    /// Why the node is not ready. Of several reasons, this is the one that causes the others.
    pub fn reason(&self) -> Option<Reason> {
        self.reasons.iter().next()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether the next owners have to ask this node for its tasks, although it has the phase of a new process.
    pub(crate) fn stops_tasks(&self) -> bool {
        self.phase == Phase::Joining && self.tasks == KeyTasks::Possible
    }

    pub(crate) fn may_renew_lease(&self) -> bool {
        !self.has(Effect::RevokesLease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(steps: &[&[Reason]]) -> Eligibility {
        let mut eligibility = Eligibility::new();
        eligibility.expect_tasks();
        for reasons in steps {
            eligibility.follow(reasons.iter().copied().collect());
        }
        eligibility
    }

    #[test]
    fn only_a_node_that_has_owned_keys_is_asked_for_its_tasks() {
        assert!(!after(&[&[Reason::DiskFails]]).stops_tasks());
        assert!(after(&[&[], &[Reason::DiskFails]]).stops_tasks());
        assert!(after(&[&[], &[Reason::Cordoned, Reason::DiskFails], &[Reason::DiskFails]]).stops_tasks());
    }

    #[test]
    fn the_end_of_the_tasks_counts_only_while_the_node_has_no_keys() {
        let mut eligibility = after(&[&[]]);
        eligibility.handle_tasks_ended();
        eligibility.follow(Reasons::from_iter([Reason::SilentStore]));
        assert!(eligibility.stops_tasks());
        eligibility.handle_tasks_ended();
        assert!(!eligibility.stops_tasks());
    }

    #[test]
    fn the_design_has_each_reason_in_order_and_with_its_effect() {
        let mut design = include_str!("../DESIGN.md").lines();
        for reason in Reason::ALL {
            let row = format!("| `{}` | `{:?}` |", reason.code(), reason.effect());
            assert!(design.any(|line| line.starts_with(&row)), "DESIGN.md lacks {row}");
        }
    }
}
