//! The members with which a node tests its own port for calls: the next healthy ones in the order of ids.
//!
//! It pings the first one whenever that has answered nothing for a while, and all of them once there is a doubt.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Formats, Instance, NodeId};

use crate::view::View;

/// How often the driver calls [`Witnesses::beat`].
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
const WITNESSES_MAX: usize = 6;
/// After so many heartbeats without an answer, the first witness is pinged. No answer counts for longer.
const QUIET_BEATS_MAX: u32 = 2;

/// A sign of life of the data plane, with what it knows of its witnesses.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Heartbeat {
    /// They were pinged at an earlier heartbeat, and have answered nothing since.
    pub(super) silent: Vec<NodeId>,
    pub(super) answering: Vec<NodeId>,
}

impl Heartbeat {
    pub(crate) fn has_silent_witnesses(&self) -> bool {
        !self.silent.is_empty()
    }

    /// Whether the node's own port for calls works, by all signs.
    pub(crate) fn works(&self) -> bool {
        self.silent.len() <= self.answering.len()
    }
}

#[derive(Copy, Clone, Debug, Default)]
enum Contact {
    #[default]
    Unknown,
    Answered {
        beats_ago: u32,
    },
    Pinged,
}

/// The witnesses of one node.
#[derive(Debug, Default)]
pub struct Witnesses(BTreeMap<Instance, Contact>);

impl Witnesses {
    /// Returns the heartbeat, and the processes to ping. `has_answered` says whether a process has answered anything
    /// since it was last asked about. `overdue`: how many members leave calls unanswered.
    pub fn beat(
        &mut self,
        view: &View,
        overdue: usize,
        mut has_answered: impl FnMut(Instance) -> bool,
    ) -> (Heartbeat, Vec<Instance>) {
        let mut witnesses = choose(view);
        self.0.retain(|witness, _| witnesses.contains(witness));
        let mut heartbeat = Heartbeat::default();
        for witness in &witnesses {
            let contact = self.0.entry(*witness).or_default();
            *contact = contact.after_beat(has_answered(*witness));
            match contact {
                Contact::Answered { .. } => heartbeat.answering.push(witness.node),
                Contact::Pinged => heartbeat.silent.push(witness.node),
                Contact::Unknown => {}
            }
        }
        let is_impaired = view.member(view.me().node).is_some_and(|own| own.record.impairment().is_some());
        if witnesses.len() < super::ACCUSERS_MIN && !is_impaired {
            // So few cannot accuse this node.
            witnesses.clear();
        } else if heartbeat.silent.is_empty() && overdue < super::ACCUSERS_MIN && !is_impaired {
            witnesses.truncate(1);
            witnesses.retain(|first| !matches!(self.0[first], Contact::Answered { beats_ago: ..QUIET_BEATS_MAX }));
        }
        self.0.extend(witnesses.iter().map(|witness| (*witness, Contact::Pinged)));
        (heartbeat, witnesses)
    }
}

impl Contact {
    fn after_beat(self, has_answered: bool) -> Self {
        match self {
            _ if has_answered => Self::Answered { beats_ago: 0 },
            Self::Answered { beats_ago } if beats_ago < QUIET_BEATS_MAX => Self::Answered { beats_ago: beats_ago + 1 },
            Self::Answered { .. } | Self::Unknown => Self::Unknown,
            Self::Pinged => Self::Pinged,
        }
    }
}

fn choose(view: &View) -> Vec<Instance> {
    if !view.has_joined() {
        return Vec::new();
    }
    let me = view.me().node;
    let after = view.members().filter(|member| member.record.id() > me);
    let before = view.members().filter(|member| member.record.id() < me);
    let able =
        after.chain(before).filter(|member| member.is_healthy() && member.record.formats().contains(Formats::EJECTION));
    able.map(|member| member.record.instance()).take(WITNESSES_MAX).collect()
}
