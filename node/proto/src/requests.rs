//! The recent failures and delays of one Redis command, service or kind of actor at one node.

#![expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use them")]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

/// A request is slow if its reply takes so long.
pub const SLOW_FROM: Duration = Duration::from_millis(100);
/// A report covers the periods that have begun within two of these.
const PERIOD: Duration = Duration::from_secs(30);

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RequestKind {
    Redis,
    Actor,
    #[default]
    #[serde(other)]
    Service,
}

impl RequestKind {
    pub fn label(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Actor => "actor",
            Self::Service => "service",
        }
    }
}

/// What a slow request has mostly waited for. Owners send it to the nodes of their clients, so new variants come at the end.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// Its own code, or an earlier request for its key.
    #[default]
    Handler,
    /// The owner of its key, or a replica.
    Peer,
    /// The disk of the owner.
    Disk,
    /// Its key was moving to another owner.
    Move,
}

impl Cause {
    pub fn label(self) -> &'static str {
        match self {
            Self::Handler => "handler",
            Self::Peer => "peer",
            Self::Disk => "disk",
            Self::Move => "move",
        }
    }

    /// Continues "it has waited for".
    pub fn words(self) -> &'static str {
        match self {
            Self::Handler => "its handler",
            Self::Peer => "a peer",
            Self::Disk => "a disk",
            Self::Move => "a move",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowRequest {
    pub took_ms: u64,
    pub waited_for: Cause,
    /// Escaped and cut for display. It may be a secret. `None`: the request has none, or it is hidden from this reader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// Some requests with one name have failed, or were slow, in about the last minute.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestTrouble {
    pub kind: RequestKind,
    pub name: String,
    /// All that were answered since the first of those.
    pub requests: u64,
    pub failed: u64,
    /// The kind of the last error, such as `CROSSSLOT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub slow: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowest: Option<SlowRequest>,
    /// Seconds since the last one has failed or was slow.
    pub ago_s: u64,
}

/// What the clients of one node experience.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestsReport {
    /// The errors that Redis clients have got since the start.
    pub redis_errors: u64,
    /// Of a sample of the Redis commands, and of the calls to services and actors here, in this minute and the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub troubles: Vec<RequestTrouble>,
}

#[derive(Debug)]
struct Period {
    began: Instant,
    requests_before: u64,
    failed: u64,
    slow: u64,
    slowest: Option<SlowRequest>,
}

/// A period begins with a failure or a delay, so the requests that succeed in time need not come here.
#[derive(Debug, Default)]
pub struct Troubles {
    periods: Vec<Period>,
    last_error: String,
    last_at: Instant,
}

impl Troubles {
    /// `requests_before`: how many were answered before this one.
    fn period(&mut self, now: Instant, requests_before: u64) -> &mut Period {
        self.last_at = now;
        if self.periods.last().is_none_or(|last| now >= last.began + PERIOD) {
            self.periods.retain(|period| now < period.began + 2 * PERIOD);
            self.periods.push(Period { began: now, requests_before, failed: 0, slow: 0, slowest: None });
        }
        self.periods.last_mut().expect("there is one now")
    }

    pub fn note_failure(&mut self, now: Instant, requests_before: u64, error: &str) {
        self.period(now, requests_before).failed += 1;
        error.clone_into(&mut self.last_error);
    }

    pub fn note_slow(&mut self, now: Instant, requests_before: u64, request: SlowRequest) {
        let period = self.period(now, requests_before);
        period.slow += 1;
        if period.slowest.as_ref().is_none_or(|slowest| slowest.took_ms < request.took_ms) {
            period.slowest = Some(request);
        }
    }

    /// `requests`: how many were answered so far.
    pub fn report(&self, now: Instant, kind: RequestKind, name: &str, requests: u64) -> Option<RequestTrouble> {
        let recent = self.periods.iter().filter(|period| now < period.began + 2 * PERIOD);
        let first = recent.clone().next()?;
        let failed: u64 = recent.clone().map(|period| period.failed).sum();
        let slow: u64 = recent.clone().map(|period| period.slow).sum();
        let slowest = recent.filter_map(|period| period.slowest.as_ref()).max_by_key(|request| request.took_ms);
        Some(RequestTrouble {
            kind,
            name: name.into(),
            requests: requests.saturating_sub(first.requests_before).max(failed).max(slow),
            failed,
            error: (failed > 0).then(|| self.last_error.clone()),
            slow,
            slowest: slowest.cloned(),
            ago_s: now.since(self.last_at).as_secs(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_the_troubles_of_the_last_minute_among_the_requests_since_the_first() {
        let at = |second: u64| Instant::from_millis(1_000 * second);
        let report = |troubles: &Troubles, second| troubles.report(at(second), RequestKind::Redis, "GET", 1_100);
        let mut troubles = Troubles::default();
        troubles.note_failure(at(0), 1_000, "WRONGTYPE");
        troubles.note_failure(at(40), 1_050, "OOM");
        troubles.note_slow(at(41), 1_051, SlowRequest { took_ms: 900, ..SlowRequest::default() });
        troubles.note_slow(at(42), 1_052, SlowRequest { took_ms: 200, ..SlowRequest::default() });

        let early = report(&troubles, 45).unwrap();
        assert_eq!([early.requests, early.failed, early.slow, early.ago_s], [100, 2, 2, 3]);
        assert_eq!(early.error.as_deref(), Some("OOM"));
        assert_eq!(early.slowest.unwrap().took_ms, 900);
        let late = report(&troubles, 70).unwrap();
        assert_eq!([late.requests, late.failed], [50, 1]);
        assert_eq!(report(&troubles, 100), None);
    }
}
