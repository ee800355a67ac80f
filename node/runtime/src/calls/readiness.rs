//! Why a node is not ready. Health checks, errors of calls and responses of the router all take their reason from here.

use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{NotExecuted, Outcome, Why};
use swimring_membership::Phase;
use swimring_proto::eligibility::Reason;
use swimring_proto::view::View;

use super::refusing::refused;
use super::{CallResponse, Calls};

impl Calls {
    pub(crate) fn has_majority(&self) -> bool {
        self.majority.as_ref().is_none_or(|majority| majority.has_lease(self.clock.now()))
    }

    /// Whether the published view gives this node keys, and its leases let it serve them.
    pub(crate) fn is_serving(&self) -> bool {
        let view = self.view();
        // A node that awaits rivals serves values, and names no owner for other keys.
        self.owns_keys(&view) && (self.has_key_lease(&view) || view.awaits_rivals())
    }

    /// Whether this node lacks only the support of the voters to serve.
    #[doc(hidden)]
    pub fn holds_requests(&self) -> bool {
        let view = self.view();
        self.owns_keys(&view) && !self.has_key_lease(&view)
    }

    fn owns_keys(&self, view: &View) -> bool {
        let own = view.member(view.me().node).expect("a node lists itself");
        self.is_confirmed_now(view) && own.record.phase() == Phase::Ready && own.state.is_present()
    }

    /// The reason that the gossip thread has published. The view may lag behind that thread, and a paused thread publishes nothing.
    pub fn why_not_ready(&self) -> Option<Reason> {
        let published = *self.reason.lock();
        published.or_else(|| (!self.is_serving()).then_some(Reason::Unconfirmed))
    }

    /// Why this node is not ready, if that explains why a call or a stream has reached no owner.
    pub fn cause_of(&self, why: Why) -> Option<Reason> {
        match why {
            Why::NoOwner => self.why_not_ready(),
            Why::Deadline | Why::Leaving | Why::Unsent(_) | Why::Refused(Refusal::NotOwner | Refusal::Unconfirmed) => {
                self.why_not_ready().filter(|cause| !cause.forwards_calls())
            }
            _ => None,
        }
    }

    /// Adds the [cause](Self::cause_of) to an error.
    pub fn explain(&self, error: NotExecuted) -> NotExecuted {
        self.cause_of(error.why()).map_or(error, |cause| error.caused_by(cause.text()))
    }

    /// The response to a call that was not made, with its [cause](Self::cause_of).
    pub(crate) fn not_executed(&self, why: Why) -> CallResponse {
        self.explained(refused(why))
    }

    pub(super) fn explained(&self, mut response: CallResponse) -> CallResponse {
        if let Outcome::NotExecuted(error) = &mut response.outcome {
            *error = self.explain(*error);
        }
        response
    }
}
