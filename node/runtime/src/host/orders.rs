//! What an operator can tell a member to do, at its own admin endpoint or through any other member.

use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{NodeId, Profile};
use swimring_proto::view::RESERVED_PREFIX;
use tokio_util::sync::CancellationToken;

use super::report::Answering;
use super::{CallRequest, Host};
use crate::log_event;
use crate::service::{self, Request, handler};

pub(super) const SERVICE: &str = "swimring.order";

/// Less than the command waits for the admin endpoint.
const ANSWERED_WITHIN: Duration = Duration::from_secs(8);

const LAST_OWNER: &str = "not cordoned: no other live member takes keys of the ring, or of one of this node's services, so calls \
    would fail; start another node first, or use --force";
const NO_SUCCESSOR: &str =
    "not changed: no other live member takes keys, so every call for a key would fail; start another node first";
const NOT_STORED: &str =
    "the change is in effect, but will not outlast a restart: the node cannot write to its state directory";

/// Each order can be repeated without harm. It travels as JSON, at the admin endpoint and between members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case")]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Order {
    Cordon {
        #[serde(default)]
        force: bool,
        /// Whether it outlasts restarts.
        #[serde(default)]
        keep: bool,
    },
    Uncordon,
    Weigh {
        weight: u16,
    },
    Leave,
    Log {
        level: String,
    },
    Tag {
        #[serde(default)]
        set: Vec<(String, String)>,
        #[serde(default)]
        delete: Vec<String>,
    },
}

/// Why an order was not carried out, or not in full.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum OrderError {
    /// The operator has made a mistake. Nothing has changed.
    #[error("{0}")]
    Invalid(String),
    /// The member will not or cannot do it now. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// It may have been carried out, or in part.
    #[error("{0}")]
    InDoubt(String),
}

impl OrderError {
    /// Why an embedded node refuses to leave.
    pub fn part_of_application() -> Self {
        let text =
            "this node is part of an application, and leaves when that stops: stop the application, or use `cordon`";
        Self::Refused(text.into())
    }
}

/// Changes what the node logs. The error says what is wrong with the level.
type ChangeLog = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// What only the program around a node can do. `None`: it does not let operators do that.
#[derive(Clone, Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct ProcessControls {
    /// Cancelled to make the node leave.
    pub leave: Option<CancellationToken>,
    pub log: Option<Arc<ChangeLog>>,
}

pub(super) fn service(node: Answering) -> service::Entry {
    let obey = move |request: Request| {
        let node = node.get().and_then(Weak::upgrade).map(Host);
        async move {
            let node = node.ok_or("this node has not started yet")?;
            let result = match serde_json::from_slice(&request.body) {
                Ok(order) => node.obey_member(request.caller.node, order).await,
                Err(_) => Err(OrderError::Refused("the member runs a release that does not know this command".into())),
            };
            Ok(serde_json::to_vec(&result).expect("texts can be encoded").into())
        }
    };
    service::Entry::new(handler(obey)).everywhere()
}

impl Host {
    pub fn set_process_controls(&self, controls: ProcessControls) {
        *self.0.process_controls.lock() = controls;
    }

    /// Has the member with this name carry out an order.
    pub async fn order(&self, name: &str, order: Order) -> Result<(), OrderError> {
        let view = self.view();
        let Some(member) = view.members().find(|member| member.record.profile().name.as_str() == name) else {
            return Err(OrderError::Invalid(format!("there is no member {name:?}; `swimring members` lists them")));
        };
        let id = member.record.id();
        if id == self.id() {
            return self.obey(order).await;
        }
        if !member.state.is_present() {
            return Err(OrderError::Refused(format!("{name} is down or has left; repeat the command once it is back")));
        }
        drop(view);
        let body = serde_json::to_vec(&order).expect("texts and numbers can be encoded");
        let request = CallRequest::new(SERVICE, "order", body).idempotent().timeout(ANSWERED_WITHIN);
        let in_doubt = |why: String| OrderError::InDoubt(format!("{name} may or may not have done it: {why}"));
        match self.call_member(id, request).await.outcome {
            Outcome::Ok(body) => {
                serde_json::from_slice(&body).unwrap_or_else(|problem| Err(in_doubt(problem.to_string())))
            }
            Outcome::NotExecuted(error) if error.why() == Why::Refused(Refusal::NoService) => {
                Err(OrderError::Refused(format!("{name} runs 0.1.6 or earlier; use its own admin endpoint")))
            }
            Outcome::NotExecuted(error) => Err(OrderError::Refused(format!("{name} cannot be reached: {error}"))),
            Outcome::Executed(error) => Err(in_doubt(String::from_utf8_lossy(&error).into_owned())),
            Outcome::Unknown(_) => Err(in_doubt("it has not answered".into())),
        }
    }

    async fn obey_member(&self, caller: NodeId, order: Order) -> Result<(), OrderError> {
        let through = self.view().member(caller).map(|member| member.record.profile().name.to_string());
        let through = through.unwrap_or_else(|| caller.to_string());
        let command = order.command();
        log_event!(self.log(), INFO, event = "ordered", command, through, "an operator has sent this node a command");
        self.obey(order).await
    }

    pub async fn obey(&self, order: Order) -> Result<(), OrderError> {
        let controls = self.0.process_controls.lock().clone();
        match order {
            Order::Cordon { force, keep } => self.obey_cordon(force, keep).await,
            Order::Uncordon => self.obey_uncordon().await,
            Order::Weigh { weight } => self.obey_weight(weight).await,
            Order::Tag { set, delete } => self.obey_tags(set, delete).await,
            Order::Leave => {
                controls.leave.ok_or_else(OrderError::part_of_application)?.cancel();
                Ok(())
            }
            Order::Log { level } => {
                let change =
                    controls.log.ok_or(OrderError::Refused("the log of this node cannot be changed".into()))?;
                change(&level).map_err(OrderError::Invalid)
            }
        }
    }

    async fn obey_cordon(&self, force: bool, keep: bool) -> Result<(), OrderError> {
        if force {
            self.cordon(true).await;
        } else if !self.cordon_unless_last().await {
            return Err(OrderError::Refused(LAST_OWNER.into()));
        }
        if keep && !self.keep_cordon(true).await { Err(OrderError::InDoubt(NOT_STORED.into())) } else { Ok(()) }
    }

    async fn obey_uncordon(&self) -> Result<(), OrderError> {
        let is_stored = self.keep_cordon(false).await;
        self.cordon(false).await;
        if is_stored { Ok(()) } else { Err(OrderError::InDoubt(NOT_STORED.into())) }
    }

    async fn obey_weight(&self, weight: u16) -> Result<(), OrderError> {
        if weight == 0 && !self.has_successor().await {
            return Err(OrderError::Refused(NO_SUCCESSOR.into()));
        }
        self.change_profile(move |profile| profile.weight = weight).await
    }

    async fn obey_tags(&self, set: Vec<(String, String)>, delete: Vec<String>) -> Result<(), OrderError> {
        let mut keys = set.iter().map(|(key, _)| key).chain(&delete);
        if let Some(key) = keys.find(|key| key.starts_with(RESERVED_PREFIX)) {
            return Err(OrderError::Invalid(format!("the tag {key:?} belongs to Swimring itself")));
        }
        let change = move |profile: &mut Profile| {
            profile.tags.retain(|(key, _)| !delete.contains(key));
            for (key, value) in set {
                profile.tags.retain(|(other, _)| *other != key);
                profile.tags.push((key, value));
            }
        };
        self.change_profile(change).await
    }

    async fn change_profile(&self, change: impl FnOnce(&mut Profile) + Send + 'static) -> Result<(), OrderError> {
        self.update_profile(change).await.map_err(|problem| OrderError::Invalid(problem.to_string()))?;
        self.newest_view().await;
        Ok(())
    }
}

impl Order {
    /// The name of its command.
    fn command(&self) -> &'static str {
        match self {
            Self::Cordon { .. } => "cordon",
            Self::Uncordon => "uncordon",
            Self::Weigh { .. } => "weigh",
            Self::Leave => "leave",
            Self::Log { .. } => "log",
            Self::Tag { .. } => "tag",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_and_their_results_keep_their_bytes() {
        for (order, text) in [
            (Order::Cordon { force: false, keep: true }, r#"{"order":"cordon","force":false,"keep":true}"#),
            (Order::Uncordon, r#"{"order":"uncordon"}"#),
            (Order::Weigh { weight: 2 }, r#"{"order":"weigh","weight":2}"#),
            (Order::Leave, r#"{"order":"leave"}"#),
            (Order::Log { level: "debug".into() }, r#"{"order":"log","level":"debug"}"#),
            (
                Order::Tag { set: vec![("a".into(), "b".into())], delete: vec!["c".into()] },
                r#"{"order":"tag","set":[["a","b"]],"delete":["c"]}"#,
            ),
        ] {
            assert_eq!(serde_json::to_string(&order).unwrap(), text);
            assert_eq!(serde_json::from_str::<Order>(text).unwrap(), order);
        }
        let results = [Ok(()), Err(OrderError::InDoubt("why".into()))];
        assert_eq!(serde_json::to_string(&results).unwrap(), r#"[{"Ok":null},{"Err":{"in_doubt":"why"}}]"#);
    }
}
