//! What operators see of the proxy: its metrics, its part in the node's report, and the load of its keys.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use hyper::http::request::Parts;
use metrics::{Counter, counter, gauge};

use super::Shared;
use super::application::Health;
use super::routing::Affinity;
use crate::metrics::{APP_HEALTHY, FRONT_REQUESTS, FRONT_RETRIES, FRONT_ROUTED, FRONT_TURNED_AWAY};
use crate::proto::report::{FrontReport, Question, Report};
use crate::proxying::pages::Problem;

/// The requests with one outcome. A metric cannot be read back, so the report has a count of its own.
struct OutcomeCount {
    metric: Counter,
    total: AtomicU64,
}

impl OutcomeCount {
    fn new(outcome: &'static str) -> Self {
        Self { metric: counter!(FRONT_REQUESTS, "outcome" => outcome), total: AtomicU64::new(0) }
    }

    fn increment(&self) {
        self.metric.increment(1);
        self.total.fetch_add(1, Relaxed);
    }

    fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }
}

pub(super) struct Counts {
    answered: OutcomeCount,
    refused: OutcomeCount,
    not_executed: OutcomeCount,
    unknown: OutcomeCount,
    routed_far: Counter,
    routed_near: Counter,
    retries: Counter,
    turned_away: Counter,
}

impl Counts {
    pub(super) fn new() -> Self {
        Self {
            answered: OutcomeCount::new("answered"),
            refused: OutcomeCount::new("refused"),
            not_executed: OutcomeCount::new("not_executed"),
            unknown: OutcomeCount::new("unknown"),
            routed_far: counter!(FRONT_ROUTED, "route" => "far"),
            routed_near: counter!(FRONT_ROUTED, "route" => "near"),
            retries: counter!(FRONT_RETRIES),
            turned_away: counter!(FRONT_TURNED_AWAY),
        }
    }

    /// Counts a request. `None`: an instance has answered it.
    pub(super) fn note_outcome(&self, problem: Option<Problem>) {
        match problem {
            None => self.answered.increment(),
            Some(problem) if problem.is_client_fault() => self.refused.increment(),
            Some(problem) if problem.may_have_run() => self.unknown.increment(),
            Some(_) => self.not_executed.increment(),
        }
    }

    pub(super) fn note_route(&self, is_near: bool) {
        let routed = if is_near { &self.routed_near } else { &self.routed_far };
        routed.increment(1);
    }

    pub(super) fn note_retry(&self) {
        self.retries.increment(1);
    }

    pub(super) fn note_turned_away(&self) {
        self.turned_away.increment(1);
    }
}

pub(super) fn note_health(health: Health) {
    gauge!(APP_HEALTHY).set(u8::from(health == Health::Healthy));
}

impl Shared {
    /// Adds a request with a key to the load of the member whose instance is its first choice.
    pub(super) fn count_load(&self, head: &Parts, affinity: Affinity) {
        if matches!(affinity, Affinity::Key(_))
            && let Some(key) = self.settings.keys.iter().find_map(|rule| rule.find(&head.uri, &head.headers))
            && let Some((route, _)) = self.instances().choose(affinity, &[])
        {
            self.node.count_request(route.to, "front door", &key);
        }
    }

    pub(super) fn report(&self, question: &Question, report: &mut Report) {
        let front = report.front.insert(FrontReport::default());
        if let Some(application) = self.application.as_deref() {
            front.app = Some(application.health().reported_name().into());
            front.problem = application.problem();
            front.running = application.running();
            front.running_max = Some(application.running_max);
        }
        front.answered = self.counts.answered.total();
        front.refused = self.counts.refused.total();
        front.not_executed = self.counts.not_executed.total();
        front.unknown = self.counts.unknown.total();
        if let Some(key) = &question.key
            && let Some(about) = &mut report.key
        {
            about.front = self.explain(key);
        }
    }

    /// Where requests with this key or pin go.
    fn explain(&self, key: &str) -> Option<String> {
        let instances = self.instances();
        let pins = self.sessions.as_ref().map(|sessions| &sessions.pins);
        // The pin may follow the name of its cookie or header.
        if let Some((pinned, _)) = key.split(['=', ':', ' ']).find_map(|word| pins?.decode(word.as_bytes())) {
            let health = instances.routes.members.get(&pinned).map(|status| status.health);
            return Some(match instances.name_of(pinned) {
                Some(name) if matches!(health, Some(Health::Healthy | Health::Failing)) => {
                    format!("it is a pin: its requests go to the application at {name}")
                }
                Some(name) => format!(
                    "it is a pin for the application at {name}, which takes no requests: they go to another instance"
                ),
                None => "it is a pin for an instance that is gone: its requests go to another one".into(),
            });
        }
        if self.settings.keys.is_empty() {
            return None;
        }
        let hash = self.node.hash(key.as_bytes());
        let Some((route, _)) = instances.choose(Affinity::Key(hash), &[]) else {
            return Some("requests with this key get 503: no owner has a healthy application".into());
        };
        let why = if instances.view.ring().owner(hash) == Ok(route.to) {
            ""
        } else {
            ", because the owner has no healthy one"
        };
        Some(format!("requests with this key go to the application at {}{why}", instances.name_of(route.to)?))
    }
}
