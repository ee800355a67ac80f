//! Turns the message and the fields of a log entry into sentences, for `swimring events` and the dashboard.

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use swimring_proto::member_report::EntryParts;

use super::ClusterEvent;

/// An event as `/events` serves it: the fields of [`ClusterEvent`], and a sentence for people.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct DescribedEvent {
    #[serde(flatten)]
    pub event: ClusterEvent,
    /// Unless the event is a problem, this starts with the member that it is about. The dashboard relies on that.
    /// Empty if an earlier release has served it without one.
    #[serde(default)]
    pub sentence: String,
}

impl From<ClusterEvent> for DescribedEvent {
    fn from(event: ClusterEvent) -> Self {
        Self::of(event, &EntryParts::default())
    }
}

impl DescribedEvent {
    pub(super) fn of(event: ClusterEvent, parts: &EntryParts) -> Self {
        let action = ACTIONS.iter().find(|(kind, hint, _)| event.kind == *kind && event.text.contains(hint));
        let sentence = match (&event.about, action) {
            (Some(member), Some((_, _, action))) => format!("{member} {action}"),
            // Members of 0.1.5 and earlier send only the whole line.
            _ if parts.message.is_empty() => event.text.clone(),
            _ => describe_problem(parts),
        };
        Self { event, sentence }
    }
}

/// The kind of an event, a part of its log line, and what the member did. The first match counts.
/// Each action has to fit several members too, because the dashboard groups them.
const ACTIONS: &[(&str, &str, &str)] = &[
    ("joined", "with a new process", "restarted"),
    ("joined", "", "joined"),
    ("ready", "takes keys again", "resumed taking keys"),
    ("ready", "back in service", "returned to service"),
    ("ready", "", "became ready for keys"),
    ("draining", "is cordoned", "got cordoned"),
    ("draining", "application", "gave up keys for an application that is not ready"),
    ("draining", "", "began to hand over keys"),
    ("left", "", "left gracefully"),
    ("down", "ended without leaving", "exited without leaving the cluster"),
    ("down", "", "stopped answering"),
];

/// Fields that belong inside a message: the field, a phrase of the message, and that phrase with the value.
const PHRASES: &[(&str, &str, &str)] = &[
    ("address", "cannot connect;", "cannot connect to {};"),
    ("address", "refused a handshake", "refused a handshake with {}"),
    ("address", "refused a connection", "refused a connection with {}"),
    ("address", "closed a connection", "closed a connection with {}"),
    ("client", "a Redis client", "the Redis client at {}"),
    ("effect", "an effect", "the effect {}"),
    ("job", "a job", "the job {}"),
    ("member", "a member", "{}"),
    ("members", "only these members had", "only {} had"),
    ("shard", "a shard", "shard {}"),
    ("stall_ms", "was paused", "was paused for {} ms"),
    ("voters", "no majority", "no majority of the {} voters"),
];

/// The known fields, each with the sentence that follows the message if none of [`PHRASES`] fits.
const DETAILS: &[(&str, &str)] = &[
    ("address", "The address is {}"),
    ("advertise", "The node advertises {}"),
    ("advertised", "The node advertised {}"),
    ("boot", "The boot number is {}"),
    ("by", "The newer process is {}"),
    ("bytes", "This affects {} bytes"),
    ("calls", "The address for calls is {}"),
    ("class", "The endpoint is for {}"),
    ("client", "The client is {}"),
    ("connections", "Open connections: {}"),
    ("count", "The count is {}"),
    ("deletions", "Deletions affected: {}"),
    ("directory", "The directory is {}"),
    ("effect", "The effect is {}"),
    ("evictions", "Evictions affected: {}"),
    ("file", "The file is {}"),
    ("fill_percent", "The store would be {} % full"),
    ("files", "Files affected: {}"),
    ("from", "The sender is {}"),
    ("gossip", "The address for gossip is {}"),
    ("holder", "That process is at {}"),
    ("id", "Its ID is {}"),
    ("job", "The job is {}"),
    ("key_hash", "The key hash is {}"),
    ("lacking", "Nodes affected: {}"),
    ("left", "Values affected: {}"),
    ("limit", "The limit is {}"),
    ("listen", "The node listens on {}"),
    ("live", "The actor is {}"),
    ("map", "The map is {}"),
    ("max_entries", "--max-entries is {}"),
    ("max_memory", "--max-memory is {}"),
    ("member", "The member is {}"),
    ("members", "Members: {}"),
    ("memory", "--memory is {}"),
    ("node", "The other node is {}"),
    ("share_percent", "It would hold {} % of the values"),
    ("of_others", "Calls of other nodes: {}"),
    ("own", "Calls of this node: {}"),
    ("path", "The path is {}"),
    ("peak", "The node can take {}"),
    ("place", "The setting is {}"),
    ("port", "The port is the one for {}"),
    ("problem", "Cause: {}"),
    ("refusal", "Cause: {}"),
    ("running", "Requests still running: {}"),
    ("seed", "The seed is {}"),
    ("seeds", "Seeds tried: {}"),
    ("service", "The service is {}"),
    ("services", "It has {} services"),
    ("shard", "The shard is {}"),
    ("stall_ms", "The pause took {} ms"),
    ("starts_again", "Restarting: {}"),
    ("tasks", "Tasks affected: {}"),
    ("valid_from", "Its validity starts at {}"),
    ("valid_until", "Its validity ends at {}"),
    ("values", "Values affected: {}"),
    ("voters", "Voters: {}"),
    ("wait_s", "The node waits up to {} s"),
    ("why", "Cause: {}"),
    ("work", "The work is {}"),
];

fn describe_problem(EntryParts { message, fields }: &EntryParts) -> String {
    let mut message = message.clone();
    let mut details = String::new();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        let phrase = PHRASES.iter().find(|(field, phrase, _)| field == name && message.contains(phrase));
        let detail = DETAILS.iter().find(|(field, _)| field == name);
        match (phrase, detail) {
            (Some((_, phrase, with_value)), _) => {
                message = message.replacen(phrase, &with_value.replace("{}", value), 1)
            }
            (None, Some((_, detail))) => _ = write!(details, ". {}", detail.replace("{}", value)),
            (None, None) => _ = write!(details, ". {name}: {value}"),
        }
    }
    message + &details
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_about_a_member_starts_with_its_name_and_keeps_its_json_fields() {
        for (kind, text, sentence) in [
            ("down", "a member is down (name e, address e:7946)", "e stopped answering"),
            ("joined", "a member is alive again, with a new process (name e, address e:7946)", "e restarted"),
            ("joined", "this node is in its cluster (members 6)", "e joined"),
            ("left", "a member has left (name e, address e:7946)", "e left gracefully"),
        ] {
            let mut json = json!({ "at": "", "node": "a", "kind": kind, "about": "e", "text": text });
            let event: ClusterEvent = serde_json::from_value(json.clone()).unwrap();
            json["sentence"] = sentence.into();
            assert_eq!(json!(DescribedEvent::from(event)), json);
        }
    }

    fn sentence(message: &str, fields: &[(&str, &str)]) -> String {
        let fields = fields.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        describe_problem(&EntryParts { message: message.into(), fields })
    }

    #[test]
    fn the_fields_of_a_problem_become_prose() {
        assert_eq!(sentence("this process was paused", &[("stall_ms", "6692")]), "this process was paused for 6692 ms");
        assert_eq!(
            sentence("no seed has let this node in; trying again", &[("why", "no answer yet"), ("seeds", "a:1, b:1")]),
            "no seed has let this node in; trying again. Cause: no answer yet. Seeds tried: a:1, b:1"
        );
        assert_eq!(
            sentence("refused a handshake", &[("address", "g:1"), ("problem", "not accepted (UnknownCA)")]),
            "refused a handshake with g:1. Cause: not accepted (UnknownCA)"
        );
        assert_eq!(
            sentence("a member cannot dial this node (UDP)", &[("member", "b"), ("address", "a:1")]),
            "b cannot dial this node (UDP). The address is a:1"
        );
    }

    #[test]
    fn errors_of_applications_and_unknown_fields_lose_nothing() {
        assert_eq!(
            sentence("a run of a job has failed", &[("job", "mail"), ("problem", "got {}, node ä is missing")]),
            "a run of the job mail has failed. Cause: got {}, node ä is missing"
        );
        assert_eq!(sentence("failed", &[("map", "m"), ("colour", "red")]), "failed. The map is m. colour: red");
    }
}
