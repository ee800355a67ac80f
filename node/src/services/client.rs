//! Calls a service from any node, with the types of the application.

use std::fmt::{self, Debug, Formatter};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CallError, CallRequest, CallResponse, NotExecuted, ServiceOf, Why};
use crate::{NodeId, Swimring};

/// Calls one [`ServiceOf`]. It is cheap to make and to clone.
#[must_use]
pub struct ServiceClient<A, R> {
    pub(crate) node: Swimring,
    pub(crate) service: ServiceOf<A, R>,
}

impl<A: Serialize, R: DeserializeOwned> ServiceClient<A, R> {
    /// Runs the handler at the owner of `key`, which may be this node, and returns its reply.
    ///
    /// # Errors
    /// [`CallError::Executed`] has the text of the handler's error. The other errors say whether the call may have run.
    pub async fn call(&self, key: impl AsRef<[u8]>, argument: &A) -> Result<R, CallError> {
        self.service.reply_in(self.node.call(self.service.request(key, argument)?).await)
    }

    /// Runs the handler at each member that has the service, and returns a result for each. It leaves out the members that are
    /// cordoned, not ready or leaving. The service has to be declared with [`everywhere`](ServiceOf::everywhere).
    ///
    /// A node that is still joining waits for that first. If no call can be sent, the only result is an error under this node's id.
    pub async fn call_members(&self, argument: &A) -> Vec<(NodeId, Result<R, CallError>)> {
        match self.request_for_members(argument) {
            Ok(request) => self.replies_in(self.node.call_members(request).await),
            Err(error) => vec![(self.node.id(), Err(error))],
        }
    }

    /// Like [`call_members`](Self::call_members), and also calls the members that are cordoned, not ready or leaving.
    pub async fn call_all_members(&self, argument: &A) -> Vec<(NodeId, Result<R, CallError>)> {
        match self.request_for_members(argument) {
            Ok(request) => self.replies_in(self.node.call_all_members(request).await),
            Err(error) => vec![(self.node.id(), Err(error))],
        }
    }

    fn replies_in(&self, responses: Vec<(NodeId, CallResponse)>) -> Vec<(NodeId, Result<R, CallError>)> {
        responses.into_iter().map(|(member, response)| (member, self.service.reply_in(response))).collect()
    }

    fn request_for_members(&self, argument: &A) -> Result<CallRequest, CallError> {
        if !self.service.runs_everywhere {
            return Err(NotExecuted::because(Why::Invalid("declare the service with `ServiceOf::everywhere`")).into());
        }
        self.service.request(self.service.name(), argument)
    }
}

impl<A, R> Clone for ServiceClient<A, R> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), service: self.service }
    }
}

impl<A, R> Debug for ServiceClient<A, R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceClient({})", self.service.name())
    }
}
