//! Sends commands to actors from any node, with the types of the application.

use std::fmt::{self, Debug, Formatter};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_proto::member_report::TroubleKind;
use swimring_runtime::typed::CallError;
use swimring_runtime::typed::format::Format;
use swimring_work::shards::Wanted;

use super::codec::Codec;
use super::routing::{Encode, Replied, Route, TIMEOUT};
use super::{Actor, ActorError, Subscription, Watcher, alarms};
use crate::{CALL_TIMEOUT_MAX, Swimring};

/// Sends commands to the actors of one [`Actor`]. It is cheap to make and to clone.
#[must_use]
pub struct ActorClient<C, R, E = R> {
    pub(super) node: Swimring,
    actor: Actor<C, R, E>,
    timeout: Duration,
    pub(super) waits_for_room: bool,
}

/// # Virtual actors
impl Swimring {
    /// The actors of [`Builder::actors`](crate::Builder::actors). This node need not have registered them.
    pub fn actors<C, R, E>(&self, actor: Actor<C, R, E>) -> ActorClient<C, R, E> {
        ActorClient { node: self.clone(), actor, timeout: TIMEOUT, waits_for_room: false }
    }

    /// The earlier form of [`actors`](Self::actors), for those whose events have the type of their replies.
    #[doc(hidden)]
    pub fn live<C, R>(&self, mut actor: Actor<C, R>) -> ActorClient<C, R> {
        actor.declared.has_api_of_0_1_4 = true;
        self.actors(actor)
    }

    /// Shows a trouble in `status`.
    pub(super) fn note_trouble(&self, name: &'static str, kind: TroubleKind, why: &str) {
        self.work.troubles.note(self.host.clock().now(), name, kind, why);
    }
}

impl<C: Serialize, R: DeserializeOwned, E> ActorClient<C, R, E> {
    /// How long a command may take, including a handover and a load. At most 5 min. Default: 15 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(CALL_TIMEOUT_MAX), ..self }
    }

    /// Sends a command to the actor of a key, or of the key's shard, and waits for the reply. The command runs at most once.
    ///
    /// # Errors
    /// Why there is no reply, and whether the command may have run.
    pub async fn call(&self, key: impl AsRef<[u8]>, command: &C) -> Result<R, ActorError> {
        self.decode(&self.route(Wanted::OfKey(key.as_ref())).call(self.encoder(command)).await?)
    }

    /// Like [`call`](Self::call), for the shard with this number.
    ///
    /// # Errors
    /// Also if [`Actor::shards`] has declared no such shard.
    pub async fn call_shard(&self, number: u32, command: &C) -> Result<R, ActorError> {
        if self.actor.declared.shards.is_none_or(|count| number >= count) {
            return Err(ActorError::Invalid(format!("{} has no shard {number}", self.actor.declared.name)));
        }
        self.decode(&self.route(Wanted::Number(number)).call(self.encoder(command)).await?)
    }

    /// Like [`call`](Self::call), and also returns all that the task [publishes](crate::Activation::publish) from this command on,
    /// until it ends. A task with subscribers is not idle. [`watch`](Self::watch) also follows the key to its next task.
    ///
    /// # Errors
    /// Why there is no reply, and whether the command may have run.
    pub async fn subscribe(&self, key: impl AsRef<[u8]>, command: &C) -> Result<(R, Subscription<E>), ActorError> {
        let (replied, stream) = self.route(Wanted::OfKey(key.as_ref())).subscribe(self.encoder(command)).await?;
        let events = Subscription::new(self.node.clone(), self.actor.declared.name, self.codec(replied.format), stream);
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
    /// If the `Actor` has no [alarms](Actor::alarms), or the store has not confirmed this one.
    pub async fn set_alarm(&self, key: impl AsRef<[u8]>, due: SystemTime, command: &C) -> Result<(), ActorError> {
        alarms::set(&self.node, &self.actor.declared, key.as_ref(), due, command).await
    }

    /// Like [`Activation::cancel_alarm`](crate::Activation::cancel_alarm), for any key and from any node.
    ///
    /// # Errors
    /// If the `Actor` has no [alarms](Actor::alarms), or the store has not confirmed the removal.
    pub async fn cancel_alarm(&self, key: impl AsRef<[u8]>) -> Result<(), ActorError> {
        alarms::cancel(&self.node, &self.actor.declared, key.as_ref()).await
    }

    fn route<'a>(&'a self, wanted: Wanted<'a>) -> Route<'a> {
        let declared = &self.actor.declared;
        let route = Route::new(&self.node, declared.name, declared.shards.is_some(), wanted);
        Route { format: declared.format, timeout: self.timeout, waits_for_room: self.waits_for_room, ..route }
    }

    fn codec(&self, format: Format) -> Codec {
        Codec::new(&self.node, &self.actor.declared, format)
    }

    fn encoder(&self, command: &C) -> impl Encode {
        let readers = &self.node.work.command_readers;
        move |format| self.codec(format).encode_for(readers, command).map_err(ActorError::unencodable)
    }

    fn decode(&self, replied: &Replied) -> Result<R, ActorError> {
        self.codec(replied.format).decode(&replied.body).map_err(|why| {
            self.node.note_trouble(self.actor.declared.name, TroubleKind::Undecodable, &format!("a reply: {why}"));
            match replied.format {
                Format::Named => ActorError::UndecodableReply(why),
                Format::Positional => CallError::Undecodable.into(),
            }
        })
    }
}

impl<C, R, E> Clone for ActorClient<C, R, E> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), ..*self }
    }
}

impl<C, R, E> Debug for ActorClient<C, R, E> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "LiveClient({})", self.actor.declared.name)
    }
}
