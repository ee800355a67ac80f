//! Runs one operation of the history at its node, and records what its client learns.

use swimring::test_kit::incident::player::Stage;
use tokio::time::Instant;

use super::Clients;
use crate::incident::client::{Answer, Request, StoredAccess};
use crate::incident::history::{Found, Key, Operation, Outcome};
use crate::incident::script::{Kind, Verb};

/// Notes until when a node has worked on an operation, if its process ends first.
struct InFlight<'a> {
    stage: &'a Stage,
    /// `None` once the client has its answer.
    number: Option<usize>,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            let now = self.stage.now();
            self.stage.history().operations[number].unanswered_until = Some(now);
        }
    }
}

impl Clients {
    /// `None` if the node was stalled until the client gave up.
    fn take_request(&self, number: usize, stored: Option<StoredAccess>) -> Option<Request> {
        let Operation { node, key, verb, time, .. } = self.stage.history().operations[number].clone();
        let Key { name, kind } = self.stage.history().keys[key?].clone();
        let deadline = Instant::now() + time.end.checked_sub(self.stage.now())?;
        self.stage.history().operations[number].outcome = Outcome::Unknown;
        Some(Request {
            node: self.stage.sim.node(node),
            port: self.application.redis_port(node),
            settings: self.settings,
            number,
            key: name,
            kind: kind.unwrap_or(Kind::Booking),
            verb,
            deadline,
            stored,
            has_lost_connection: false.into(),
        })
    }

    pub(super) async fn run_and_record(self, number: usize, stored: Option<StoredAccess>) {
        let Some(request) = self.take_request(number, stored) else { return };
        let stage = &self.stage;
        let mut gap_reports = stage.gap_reports(&request.node, &request.key);
        let mut in_flight = InFlight { stage, number: Some(number) };
        let mut answer = request.run().await;
        in_flight.number = None;
        if self.settings.has_small_stores && request.verb != Verb::Read {
            stage.note_full_stores();
        }
        gap_reports.extend(stage.gap_reports(&request.node, &request.key));

        let now = stage.now();
        let operation = &mut stage.history().operations[number];
        if request.is_unanswered() {
            operation.unanswered_until = Some(now);
            operation.time.end = operation.time.end.min(now);
            answer = answer.and(Err(Outcome::Unknown));
        } else {
            operation.time.end = now;
        }
        // Under the majority rule, a gap explains a refusal, and no answer.
        operation.is_in_gap = gap_reports.contains(&true) && (!self.settings.has_majority_rule || answer.is_err());
        operation.outcome = Outcome::Done;
        match answer {
            // In a gap, a deletion counts even if it finds nothing.
            Ok(_) if request.verb == Verb::Delete && operation.is_in_gap && !gap_reports.contains(&false) => {}
            Ok(Answer::Replaced) => {}
            Ok(Answer::Found(found)) => operation.found = Some(found),
            Ok(Answer::Unchanged(found)) => {
                operation.verb = Verb::Read;
                operation.found = Some(found);
            }
            Ok(Answer::Torn(refusal)) => {
                operation.outcome = refusal;
                operation.found = Some(Found::HalfOf(number));
            }
            Err(failure) => operation.outcome = failure,
        }
    }
}
