//! The calls of a plan on whole nodes, checked by what callers and handlers see.

use std::sync::mpsc::Sender;
use std::time::Duration;

use swimring::{Builder, CallRequest, CallResponse, Outcome, Request, handler};

use super::serving::{call_of, kind_of};
use crate::checks::Property;
use crate::network::draw;
use crate::world::World;
use crate::world::host::Input;
use crate::world::recording::Event;
use crate::world::whole::Report;

const SERVICE: &str = "sim";

/// Adds the service of the load. A body begins with the number of its call and the microseconds that the handler takes.
pub(crate) fn with_service(builder: Builder, reporter: Sender<Report>) -> Builder {
    let echo = move |request: Request| {
        _ = reporter.send(Report::Ran(call_of(&request.body)));
        async move {
            let micros = request.body[size_of::<u64>()..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
            tokio::time::sleep(Duration::from_micros(micros)).await;
            Ok(request.body)
        }
    };
    builder.service(SERVICE, handler(echo))
}

impl World {
    pub(super) fn begin_whole_call(&mut self, index: usize, call: u64, key: Vec<u8>) {
        let Some(whole) = &self.hosts[index].whole else { return };
        let Some(entry) = self.ledger.get(call) else { return };
        let load = if entry.is_short { None } else { self.plan.load.as_ref() };
        let takes = load.map_or(Duration::ZERO, |load| draw(&mut self.load_rng, load.handler));
        let mut body = [call, takes.as_micros() as u64].map(u64::to_le_bytes).concat();
        body.resize(body.len() + load.map_or(0, |load| load.body), 0);
        let request = CallRequest::new(SERVICE, key, body).timeout(entry.deadline.since(self.now));
        let request = if entry.idempotent { request.idempotent() } else { request };
        whole.ask(|node| async move { Report::Called(call, node.call(request).await) });
        self.deliver(self.hosts[index].process(), Input::Wake);
    }

    pub(crate) fn on_whole_run(&mut self, index: usize, call: u64) {
        let Some(entry) = self.ledger.get_mut(call) else { return };
        entry.executed += 1;
        let may_run = entry.idempotent || entry.executed == 1;
        let was_denied = entry.outcome == Some("not_executed");
        self.note(|| Event::Run { call, node: index });
        self.check(index, Property::F2, may_run, || format!("runs call {call} again"));
        self.check(index, Property::F3, !was_denied, || format!("runs call {call}, which ended as not executed"));
    }

    pub(crate) fn on_whole_outcome(&mut self, index: usize, call: u64, response: &CallResponse) {
        let Some(entry) = self.ledger.get_mut(call) else { return };
        let outcome = &response.outcome;
        let hops = response.hops;
        let kind = kind_of(&response.outcome);
        entry.outcome = Some(kind);
        // The deadline of the load may be too short for its handlers.
        let executed = entry.executed;
        let must_be_answered = entry.must_be_answered && entry.is_short;
        *self.ledger.outcomes.entry(kind).or_insert(0) += 1;
        self.ledger.hops_max = self.ledger.hops_max.max(hops);
        self.trace.note(self.now, index, 5, kind.as_bytes());
        self.say(|| format!("n{:<4} call {call}: {kind}", index + 1));
        self.write_outcome(call, outcome);
        self.note(|| Event::Outcome { call, outcome: kind.into(), hops });
        self.check(index, Property::F3, kind != "not_executed" || executed == 0, || {
            format!("call {call} ran {executed} times, and its caller was told that it did not")
        });
        self.check(index, Property::L5, !must_be_answered || matches!(outcome, Outcome::Ok(_)), || {
            format!("call {call} ended {outcome:?}, long after the cluster had agreed")
        });
        if let Outcome::Ok(body) = outcome {
            self.check(index, Property::F8, call_of(body) == call, || format!("call {call} got another one's answer"));
        }
    }
}
