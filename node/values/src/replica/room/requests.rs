//! The requests about room that are yet to be sent, or in flight.

use std::collections::{BTreeMap, VecDeque};

use swimring_membership::Instance;

use super::message::Request;
use crate::replica::Outgoing;

/// Tells their ids from those of the mode, and of transfers.
const OWN_REQUEST: u64 = 1 << 61;
const OF_ANY_PART: u64 = 0b111 << 61;

pub(crate) fn has_sent(request: u64) -> bool {
    request & OF_ANY_PART == OWN_REQUEST
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    unsent: VecDeque<Outgoing>,
    open: BTreeMap<u64, (Instance, Request)>,
    last_id: u64,
}

impl Requests {
    pub(super) fn send(&mut self, to: Instance, request: Request) {
        self.last_id += 1;
        let id = OWN_REQUEST | self.last_id;
        self.open.insert(id, (to, request));
        self.unsent.push_back(Outgoing { id, to, body: request.encode() });
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub(super) fn poll(&mut self) -> Option<Outgoing> {
        self.unsent.pop_front()
    }

    pub(super) fn end(&mut self, id: u64) -> Option<(Instance, Request)> {
        self.open.remove(&id)
    }

    /// The processes that have yet to answer a question for their horizon.
    pub(super) fn asked_for_horizon(&self) -> impl Iterator<Item = Instance> {
        self.open.values().filter(|(_, request)| matches!(request, Request::Horizon { .. })).map(|(to, _)| *to)
    }
}
