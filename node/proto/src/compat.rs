//! The names and types of earlier releases, kept so that existing programs compile.

use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};

use swimring_membership::{Instant, NodeId};

use crate::link::Link;
use crate::member_report::MemberReport;
use crate::peers::{ConnId, DialId, Peers};
use crate::report::{Question, Report};
use crate::view::View;

// The released bounds. Because of a `BTreeMap`, the automatic ones would also require `T: RefUnwindSafe`.
impl<T: UnwindSafe, B: UnwindSafe + RefUnwindSafe> UnwindSafe for Link<T, B> {}

#[doc(hidden)]
impl<T, B: AsRef<[u8]> + Clone> Link<T, B> {
    pub fn keep_clock(&mut self, now: Instant) {
        self.ask_again(now);
    }

    pub fn is_idle(&self) -> bool {
        self.is_obsolete(false)
    }

    pub fn is_choked(&self) -> bool {
        self.is_over_soft_limit()
    }

    pub fn is_deaf(&self) -> bool {
        self.is_over_hard_limit()
    }

    pub fn open_count(&self) -> usize {
        self.in_flight_count()
    }

    pub fn has_returns_on(&self, conn: ConnId) -> bool {
        self.has_replies_on(conn)
    }

    pub fn returns_on(&self) -> Option<ConnId> {
        self.connection_with_replies()
    }
}

#[doc(hidden)]
impl Peers {
    pub fn keep_room(&mut self, now: Instant, in_use: impl IntoIterator<Item = ConnId>) {
        self.close_unneeded(now, in_use);
    }

    pub fn make_way(&mut self, node: NodeId, dial: Option<DialId>, is_member: impl Fn(NodeId) -> bool) {
        self.evict_for(node, dial, is_member);
    }

    pub fn is_anew(&self, dial: DialId) -> bool {
        self.replaces_connection(dial)
    }
}

impl Report {
    pub fn add(&mut self, view: &View, question: &Question, answers: BTreeMap<NodeId, Option<Self>>) {
        let mut report = MemberReport::from(Some(std::mem::take(self)));
        report.add(view, question, answers.into_iter().map(|(id, basics)| (id, basics.into())).collect());
        *self = Option::from(report).expect("it has its basics");
    }
}
