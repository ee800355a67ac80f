//! Incidents from plans, against the application of a test.

use std::sync::Arc;

use super::Sim;
use crate::test_kit::incident::history::{Operation, Outcome};
use crate::test_kit::incident::impact::Impact;
use crate::test_kit::incident::player::Stage;
use crate::test_kit::incident::script::{Machine, Script, Verb};
use crate::test_kit::world::App;
use crate::{Builder, StartError, Swimring};

fn parse(plan: &str) -> Script {
    Script::parse(plan).unwrap_or_else(|error| panic!("the plan is wrong: {error}"))
}

impl Sim {
    /// Like [`start_with`](Self::start_with), with the nodes, zones and options of a plan. `docs/incidents.md` describes
    /// plans. Their `n1` is the node 0, unless they begin with `plan 2 first=n0`.
    ///
    /// # Panics
    /// If the plan is wrong, if nodes have started before, or if a node does not start.
    pub async fn start_for<F>(&self, plan: &str, app: impl Fn(Builder) -> F + Send + Sync + 'static) -> Vec<Swimring>
    where
        F: Future<Output = Result<Swimring, StartError>> + Send + 'static,
    {
        let script = parse(plan);
        assert!(!script.nodes.is_empty(), "the plan has no nodes to start: add a line such as `nodes 3`");
        let app: App = Arc::new(move |builder| Box::pin(app(builder)));
        self.stage().start_apps(&script, |_| Arc::clone(&app)).await
    }

    /// Carries out the steps of a plan, waits until the nodes have [settled](Self::settled), and prints the impact.
    ///
    /// The plan's own workload does not run. Run yours beside it with `tokio::join!`, and send it through
    /// [`request`](Self::request). If the test fails, it runs again with ever smaller plans. It then names the files
    /// with the smallest one and its report.
    ///
    /// # Panics
    /// If the plan is wrong or does not fit the nodes, if one of its `expect` statements does not hold, or if the
    /// cluster does not settle.
    pub async fn play(&self, plan: &str) {
        let script = self.fit(parse(plan));
        let script = self.replacement().unwrap_or(script);
        self.play_script(&script).await;
        let history = self.0.history.lock().clone();
        if !self.0.lock().is_quiet {
            println!("seed {}: {}", self.seed(), Impact::of(&history));
        }
        if let Some(missed) = script.limits.iter().find_map(|limit| limit.missed_in(&history)) {
            panic!("{}", missed.message);
        }
    }

    /// Like [`on_any_node`](Self::on_any_node), and counts the request in the impact of a [plan](Self::play). Returns
    /// `None` also if no node runs. That and an `Err` count as failures.
    ///
    /// # Panics
    /// If the request panics.
    pub async fn request<T, E, F>(&self, request: impl FnOnce(Swimring) -> F) -> Option<Result<T, E>>
    where
        T: Send + 'static,
        E: Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let stage = self.stage();
        let began = stage.now();
        let number = (!self.available().is_empty()).then(|| self.any_node());
        let result = match number {
            Some(number) => self.on_node(number, request).await,
            None => None,
        };
        let outcome = if matches!(result, Some(Ok(_))) { Outcome::Done } else { Outcome::Unknown };
        let operation =
            Operation { outcome, ..Operation::new(number.unwrap_or(0), None, Verb::Update, began..stage.now()) };
        if stage.has_begun() {
            let operations = &mut stage.history().operations;
            operations.insert(operations.partition_point(|earlier| earlier.time.start <= began), operation);
        }
        result
    }

    pub(super) fn stage(&self) -> Stage {
        Stage { sim: self.clone() }
    }

    /// The smaller script that has to run in place of the next one, while a failure is shrunk.
    pub(super) fn replacement(&self) -> Option<Script> {
        let mut state = self.0.lock();
        let next = state.played.len();
        state.replacement.take_if(|(index, _)| *index == next).map(|(_, script)| script)
    }

    pub(super) async fn play_script(&self, script: &Script) {
        self.0.lock().played.push(script.clone());
        self.stage().play(&Script { nodes: self.machines(), ..script.clone() }).await;
        self.settled().await;
        self.stage().end_metering();
    }

    /// The nodes of the test, as a plan would describe them.
    fn machines(&self) -> Vec<Machine> {
        let state = self.0.lock();
        let planned = state.started_for.as_ref().map_or(&[][..], |script| &script.nodes);
        let of_running = |number: usize| {
            let node = &state.slots[number].running.as_ref()?.node;
            Some(Machine { zone: node.view().member(node.id())?.record.profile().zone.clone(), ..Machine::default() })
        };
        (0..state.slots.len())
            .map(|number| planned.get(number).cloned().or_else(|| of_running(number)).unwrap_or_default())
            .collect()
    }

    /// Checks that a script can run on the nodes of the test.
    fn fit(&self, script: Script) -> Script {
        // The test has its own data, so the bandwidth is not scaled.
        let script = Script { stored: None, ..script };
        let machines = self.machines();
        let started = self.0.lock().started_for.clone().unwrap_or_default();
        let fits = (script.nodes.is_empty() || script.nodes == machines)
            && (script.options.is_empty() || script.options == started.options)
            && (script.vpn.is_none() || script.vpn == started.vpn)
            && (!script.has_stuck_runtimes() || started.has_stuck_runtimes());
        assert!(
            fits,
            "this plan has its own nodes, options, `vpn` or `stuck`: start the nodes with `sim.start_for(plan, …)`"
        );
        let whole = Script { nodes: machines, ..script.clone() };
        for step in &script.steps {
            if let Err(problem) = whole.validate_selections(step.action.clone()) {
                panic!("the plan is wrong: `{step}`: {problem}");
            }
        }
        script
    }
}
