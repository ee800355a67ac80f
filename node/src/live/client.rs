//! Sends commands to actors from any node, with the types of the application.

use std::fmt::{self, Debug, Formatter};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_proto::member_report::TroubleKind;
use swimring_runtime::typed::CallError;
use swimring_runtime::typed::format::Format;
use swimring_runtime::work::shards::Wanted;

use super::routing::{Encode, Replied, Route, TIMEOUT};
use super::{Live, LiveError, Subscription, Watcher, alarms};
use crate::{CALL_TIMEOUT_MAX, Swimring};

/// Sends commands to the actors of one [`Live`]. It is cheap to make and to clone.
#[must_use]
pub struct LiveClient<C, R, E = R> {
    pub(super) node: Swimring,
    live: Live<C, R, E>,
    timeout: Duration,
}

/// # Virtual actors
impl Swimring {
    /// The actors of [`Builder::actors`](crate::Builder::actors). This node need not have registered them.
    pub fn actors<C, R, E>(&self, live: Live<C, R, E>) -> LiveClient<C, R, E> {
        LiveClient { node: self.clone(), live, timeout: TIMEOUT }
    }

    /// The earlier form of [`actors`](Self::actors), for those whose events have the type of their replies.
    pub fn live<C, R>(&self, live: Live<C, R>) -> LiveClient<C, R> {
        self.actors(live)
    }

    /// Shows a trouble in `status`.
    pub(super) fn note_trouble(&self, name: &'static str, kind: TroubleKind, why: &str) {
        self.host.work().troubles.note(self.host.clock().now(), name, kind, why);
    }
}

impl<C: Serialize, R: DeserializeOwned, E> LiveClient<C, R, E> {
    /// How long a command may take, including a handover and a load. At most 5 min. Default: 15 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(CALL_TIMEOUT_MAX), ..self }
    }

    /// Sends a command to the actor of a key, or of the key's shard, and waits for the reply. The command runs at most once.
    ///
    /// # Errors
    /// Why there is no reply, and whether the command may have run.
    pub async fn call(&self, key: impl AsRef<[u8]>, command: &C) -> Result<R, LiveError> {
        self.decode(&self.route(Wanted::OfKey(key.as_ref())).call(encoder(command)).await?)
    }

    /// Like [`call`](Self::call), for the shard with this number.
    ///
    /// # Errors
    /// Also if [`Live::shards`] has declared no such shard.
    pub async fn call_shard(&self, number: u32, command: &C) -> Result<R, LiveError> {
        if self.live.declared.shards.is_none_or(|count| number >= count) {
            return Err(LiveError::Invalid(format!("{} has no shard {number}", self.live.declared.name)));
        }
        self.decode(&self.route(Wanted::Number(number)).call(encoder(command)).await?)
    }

    /// Like [`call`](Self::call), and also returns all that the task [publishes](crate::Activation::publish) from this command on,
    /// until it ends. A task with subscribers is not idle. [`watch`](Self::watch) also follows the key to its next task.
    ///
    /// # Errors
    /// Why there is no reply, and whether the command may have run.
    pub async fn subscribe(&self, key: impl AsRef<[u8]>, command: &C) -> Result<(R, Subscription<E>), LiveError> {
        let (replied, stream) = self.route(Wanted::OfKey(key.as_ref())).subscribe(encoder(command)).await?;
        let events = Subscription::new(self.node.clone(), self.live.declared.name, replied.format, stream);
        Ok((self.decode(&replied)?, events))
    }

    /// Follows a key from task to task. The stream has the reply to `read` as a snapshot, and then each event of the actor without
    /// a gap. After a handover or a failure, it has a new snapshot. `read` is sent again each time, so it must change nothing.
    pub fn watch(&self, key: impl Into<Vec<u8>>, read: C) -> Watcher<R, E>
    where
        C: Send + Sync + 'static,
        R: Send + 'static,
        E: DeserializeOwned + Send + 'static,
    {
        Watcher::new(self.clone(), key.into(), read)
    }

    /// Like [`Activation::set_alarm`](crate::Activation::set_alarm), for any key and from any node. It does not start the actor now.
    ///
    /// # Errors
    /// If the `Live` has no [alarms](Live::alarms), or the store has not confirmed this one.
    pub async fn set_alarm(&self, key: impl AsRef<[u8]>, due: SystemTime, command: &C) -> Result<(), LiveError> {
        alarms::set(&self.node, &self.live.declared, key.as_ref(), due, command).await
    }

    /// Like [`Activation::cancel_alarm`](crate::Activation::cancel_alarm), for any key and from any node.
    ///
    /// # Errors
    /// If the `Live` has no [alarms](Live::alarms), or the store has not confirmed the removal.
    pub async fn cancel_alarm(&self, key: impl AsRef<[u8]>) -> Result<(), LiveError> {
        alarms::cancel(&self.node, &self.live.declared, key.as_ref()).await
    }

    fn route<'a>(&'a self, wanted: Wanted<'a>) -> Route<'a> {
        let declared = &self.live.declared;
        let route = Route::new(&self.node, declared.name, declared.shards.is_some(), wanted);
        Route { format: declared.format, timeout: self.timeout, ..route }
    }

    fn decode(&self, replied: &Replied) -> Result<R, LiveError> {
        replied.format.decode(&replied.body).map_err(|why| {
            self.node.note_trouble(self.live.declared.name, TroubleKind::Undecodable, &format!("a reply: {why}"));
            match replied.format {
                Format::Named => LiveError::UndecodableReply(why),
                Format::Positional => CallError::Undecodable.into(),
            }
        })
    }
}

fn encoder(command: &impl Serialize) -> impl Encode {
    |format: Format| format.encode(command).map_err(LiveError::unencodable)
}

impl<C, R, E> Clone for LiveClient<C, R, E> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), ..*self }
    }
}

impl<C, R, E> Debug for LiveClient<C, R, E> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "LiveClient({})", self.live.declared.name)
    }
}
