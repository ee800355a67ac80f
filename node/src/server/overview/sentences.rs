//! Turns log lines into sentences, for `swimring events` and the dashboard.
//!
//! Members of all releases send a line as one text, `message (field value, field value)`, so it is taken apart here. A
//! line with an unknown message or field still keeps all its information.

use std::fmt::Write;

use serde::Serialize;

use super::ClusterEvent;

/// An event as `/events` serves it: the fields of [`ClusterEvent`], and a sentence for people.
#[derive(Clone, Debug, Serialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct DescribedEvent {
    #[serde(flatten)]
    pub event: ClusterEvent,
    /// Unless the event is a problem, this starts with the member that it is about. The dashboard relies on that.
    pub sentence: String,
}

impl From<ClusterEvent> for DescribedEvent {
    fn from(event: ClusterEvent) -> Self {
        let action = ACTIONS.iter().find(|(kind, hint, _)| event.kind == *kind && event.text.contains(hint));
        let sentence = match (&event.about, action) {
            (Some(member), Some((_, _, action))) => format!("{member} {action}"),
            _ => describe_problem(&event.text),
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

/// Fields with free text, such as an application's error, which may contain what looks like another field.
const CAUSES: [&str; 3] = ["problem", "refusal", "why"];
/// The only fields that are logged after a cause.
const AFTER_CAUSE: [&str; 3] = ["node", "seeds", "starts_again"];

struct Field {
    name: &'static str,
    /// Its sentence in [`DETAILS`].
    detail: &'static str,
    value: String,
}

impl Field {
    /// `None` unless the text starts with the name of a known field.
    fn parse(text: &str) -> Option<Self> {
        let (word, value) = text.split_once(' ')?;
        let &(name, detail) = DETAILS.iter().find(|(name, _)| *name == word)?;
        Some(Self { name, detail, value: value.into() })
    }
}

fn describe_problem(line: &str) -> String {
    let (message, fields) = split_line(line);
    let mut message = message.to_owned();
    let mut details = String::new();
    for Field { name, detail, value } in fields.into_iter().filter(|field| !field.value.is_empty()) {
        match PHRASES.iter().find(|(field, phrase, _)| *field == name && message.contains(phrase)) {
            Some((_, phrase, with_value)) => message = message.replacen(phrase, &with_value.replace("{}", &value), 1),
            None => _ = write!(details, ". {}", detail.replace("{}", &value)),
        }
    }
    message + &details
}

/// Splits a line into its message and its fields.
fn split_line(line: &str) -> (&str, Vec<Field>) {
    let mut splits = line.match_indices(" (").map(|(at, opening)| (&line[..at], &line[at + opening.len()..]));
    let Some((message, list)) = splits.find(|(_, list)| Field::parse(list).is_some()) else {
        return (line, Vec::new());
    };
    // The journal truncates a long line, which then lacks the closing parenthesis.
    let list = list.strip_suffix(')').unwrap_or(list);
    let mut fields: Vec<Field> = Vec::new();
    for part in list.split(", ") {
        let is_in_cause = fields.last().is_some_and(|last| CAUSES.contains(&last.name));
        if let Some(field) = Field::parse(part).filter(|field| !is_in_cause || AFTER_CAUSE.contains(&field.name)) {
            fields.push(field);
        } else if let Some(last) = fields.last_mut() {
            _ = write!(last.value, ", {part}");
        }
    }
    (message, fields)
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

    #[test]
    fn the_fields_of_a_problem_become_prose() {
        for (line, sentence) in [
            ("this process was paused (stall_ms 6692)", "this process was paused for 6692 ms"),
            (
                "no seed has let this node in; trying again (why no answer yet, seeds a:1, b:1)",
                "no seed has let this node in; trying again. Cause: no answer yet. Seeds tried: a:1, b:1",
            ),
            (
                "refused a handshake (address g:1, problem not accepted (UnknownCA))",
                "refused a handshake with g:1. Cause: not accepted (UnknownCA)",
            ),
            (
                "a member cannot dial this node (UDP) (member b, address a:1)",
                "b cannot dial this node (UDP). The address is a:1",
            ),
        ] {
            assert_eq!(describe_problem(line), sentence);
        }
    }

    #[test]
    fn errors_of_applications_truncated_lines_and_unknown_fields_lose_nothing() {
        assert_eq!(
            describe_problem("a run of a job has failed (job mail, problem got {}, file ä is miss"),
            "a run of the job mail has failed. Cause: got {}, file ä is miss"
        );
        assert_eq!(describe_problem("failed (map m, colour red)"), "failed. The map is m, colour red");
        for line in ["", " (", "no fields", "failed (colour red)"] {
            assert_eq!(describe_problem(line), line);
        }
    }
}
