//! Connects the node's [`Affiliation`] to its connections, its membership and its votes.

use std::net::SocketAddr;

use swimring_membership::{Delivery, Instant, Member, State};

use super::Control;
use crate::affiliation::{
    Affiliated, Affiliation, Introduction, Lookup, Meeting, Memory, Objection, Past, Refused, Start,
};
use crate::eligibility::Reason;
use crate::hello::Hello;
use crate::peers::{ConnId, DialId, Target};

impl Control {
    /// Lets the node tell its own cluster from others with the same token. Otherwise it admits them all, as 0.1.6 does.
    #[doc(hidden)]
    pub fn affiliate(&mut self, now: Instant, start: Start) {
        self.affiliation = Some(Affiliation::new(now, start));
    }

    /// What this node says of its cluster to the process at this address.
    #[doc(hidden)]
    pub fn introduction(&mut self, address: SocketAddr) -> Introduction {
        self.current_affiliation().map(|own| own.introduction(&[address])).unwrap_or_default()
    }

    /// Decides about a process whose hello has passed [`judge`](Self::judge). `dial` is set if this process dialled.
    ///
    /// # Errors
    /// Why the two stay apart.
    #[doc(hidden)]
    pub fn admit(
        &mut self,
        now: Instant,
        conn: ConnId,
        hello: &Hello,
        introduction: Introduction,
        dial: Option<DialId>,
    ) -> Result<(), Objection> {
        let holder = self.membership.member(hello.peer.id);
        let is_other_process = |holder: &Member| holder.record.process_id() != hello.process_id;
        let runs_elsewhere = |holder: &Member| holder.state == State::Alive && holder.record.peer() != hello.peer;
        let meeting = Meeting {
            addresses: self.dialled_address(dial).into_iter().chain([hello.peer.address]).collect(),
            introduction,
            is_listed: holder.is_some_and(|holder| !is_other_process(holder)),
            has_namesake: holder.is_some_and(|holder| is_other_process(holder) && runs_elsewhere(holder)),
        };
        let Some(affiliation) = self.current_affiliation() else { return Ok(()) };
        let verdict = affiliation.judge(now, &meeting);
        match &verdict {
            Ok(()) => affiliation.handle_admitted(conn, meeting),
            Err(objection) => affiliation.handle_objection(now, &meeting.addresses, objection.clone()),
        }
        verdict
    }

    /// The other end has refused a dial. Returns its objection as this node sees it.
    #[doc(hidden)]
    pub fn handle_objection(&mut self, now: Instant, dial: DialId, theirs: Objection) -> Objection {
        let objection = theirs.mirrored();
        let address = self.dialled_address(Some(dial));
        if let Some(affiliation) = &mut self.affiliation {
            affiliation.handle_objection(now, address.as_slice(), objection.clone());
        }
        objection
    }

    /// Ends a dial to which one of the two ends has objected.
    #[doc(hidden)]
    pub fn handle_dial_objected(&mut self, now: Instant, dial: DialId, objection: &Objection) {
        let Objection::Label { .. } = objection else {
            return self.handle_dial_failed(now, dial, objection.to_string());
        };
        // Otherwise both clusters would report the refusal for ever.
        if let Some(Target::Peer(contact, _)) = self.peers.target_of(dial) {
            self.membership.forget_contacts(|lost| lost == contact);
        }
        self.handle_dial_refused(now, dial, objection.to_string());
    }

    /// The driver has looked the configured seeds up.
    #[doc(hidden)]
    pub fn handle_lookup(&mut self, now: Instant, lookup: Lookup) {
        let confirmed = self.current_affiliation().map(|own| own.handle_lookup(lookup)).unwrap_or_default();
        for seed in confirmed {
            self.membership.try_seed(seed);
        }
        self.process_events(now);
    }

    /// The node's store has a value.
    #[doc(hidden)]
    pub fn handle_stored_value(&mut self) {
        if let Some(affiliation) = self.current_affiliation() {
            affiliation.handle_stored_value();
        }
        self.follow_affiliation();
    }

    /// Whether the driver should look the seeds up now, because a stranger has answered at one.
    #[doc(hidden)]
    pub fn poll_lookup(&mut self) -> bool {
        self.affiliation.as_mut().is_some_and(Affiliation::poll_lookup)
    }

    /// What the next process has to know of the cluster, if that has changed.
    #[doc(hidden)]
    pub fn poll_unstored_cluster(&mut self) -> Option<Memory> {
        // If the process ends before the files of the earlier cluster are set aside, the next one has to notice the move too.
        let has_foreign_files = self.past() == Past::Abandoned && self.reported.contains(Reason::Loading);
        let may_store = self.membership.is_joined() && !has_foreign_files;
        self.affiliation.as_mut().filter(|_| may_store)?.poll_unstored()
    }

    #[doc(hidden)]
    pub fn past(&self) -> Past {
        self.affiliation.as_ref().map_or(Past::Kept, Affiliation::past)
    }

    /// The recent refusals between this node and other clusters that an operator has to resolve.
    #[doc(hidden)]
    pub fn refusals(&self, now: Instant) -> Vec<Refused> {
        self.affiliation.as_ref().map(|own| own.refusals(now)).unwrap_or_default()
    }

    pub(super) fn on_affiliated(&mut self, conn: ConnId, message: Affiliated) {
        if let Some(affiliation) = self.current_affiliation() {
            affiliation.handle_message(conn, message);
        }
    }

    pub(super) fn affiliate_on_joining(&mut self) {
        let Some(affiliation) = self.current_affiliation() else { return };
        affiliation.handle_joined();
        if affiliation.past() == Past::Abandoned {
            self.majority.forget_cluster();
        }
        self.follow_affiliation();
    }

    pub(super) fn follow_affiliation(&mut self) {
        let Some(affiliation) = &mut self.affiliation else { return };
        if affiliation.poll_obsolete_contacts() {
            self.membership.forget_contacts(|_| true);
        }
        while let Some((conn, message)) = affiliation.poll_transmit() {
            self.ready.push_back((conn, Delivery::Stream, message.encode()));
        }
    }

    /// Without the connections that have ended.
    fn current_affiliation(&mut self) -> Option<&mut Affiliation> {
        let affiliation = self.affiliation.as_mut()?;
        affiliation.retain_connections(|conn| self.peers.peer(conn).is_some());
        Some(affiliation)
    }

    fn dialled_address(&self, dial: Option<DialId>) -> Option<SocketAddr> {
        let (Target::Peer(_, address) | Target::Seed(address)) = self.peers.target_of(dial?)?;
        Some(address)
    }
}
