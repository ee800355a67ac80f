//! Turns a node's seeds into addresses: asks the application's function for seeds, and resolves host names.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use swimring_membership::Instant;
use swimring_proto::affiliation::Lookup;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::is_seed;
use crate::log_event;
use crate::os::system::System;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::metrics;
use crate::transport::families::reachable;

/// How long to wait for the next answer before the addresses found so far are used.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(1);
/// How long the application's function may take.
const DISCOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Most seeds that are taken from its answer. Each may cost a DNS lookup in every round, and one live seed is enough.
const DISCOVERED_MAX: usize = 256;
/// What the log calls the function. No seed has this name, because it lacks a port.
const DISCOVERY: &str = "discovery";

/// The function of `Builder::discover`.
pub type Discover = Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<String>, String>> + Send + Sync>;

/// The seeds of a node and their addresses, as of the last lookups that succeeded.
pub(super) struct Seeds {
    system: Arc<dyn System>,
    /// The address of the gossip socket.
    local: SocketAddr,
    fixed: Vec<String>,
    discover: Option<Discover>,
    discovered: BTreeSet<String>,
    addresses: BTreeMap<String, Vec<SocketAddr>>,
    /// The error of each lookup that has failed last time, to log it only once.
    failures: BTreeMap<String, String>,
    has_logged_limit: bool,
    lookups: JoinSet<Answer>,
    /// Has the result of [`addresses`](Self::addresses).
    published: watch::Sender<Vec<SocketAddr>>,
    log: EventLog,
}

enum Answer {
    Discovered(Result<Vec<String>, String>),
    Resolved { seed: String, addresses: io::Result<Vec<SocketAddr>> },
}

impl Seeds {
    pub(super) fn new(
        system: Arc<dyn System>,
        local: SocketAddr,
        fixed: Vec<String>,
        discover: Option<Discover>,
        log: EventLog,
    ) -> Self {
        Self {
            system,
            local,
            fixed,
            discover,
            discovered: BTreeSet::new(),
            addresses: BTreeMap::new(),
            failures: BTreeMap::new(),
            has_logged_limit: false,
            lookups: JoinSet::new(),
            published: watch::Sender::default(),
            log,
        }
    }

    /// Whether the node has seeds, or a way to find some.
    pub(super) fn is_configured(&self) -> bool {
        !self.fixed.is_empty() || self.discover.is_some()
    }

    /// Whether the seeds come from a list of running machines: a function, a file, or a name with several addresses of one IP version.
    pub(super) fn are_listed(&self) -> bool {
        let names_several = |addresses: &Vec<SocketAddr>| {
            let ipv4 = addresses.iter().filter(|address| address.is_ipv4()).count();
            ipv4 > 1 || addresses.len() - ipv4 > 1
        };
        self.discover.is_some() || self.addresses.values().any(names_several)
    }

    pub(super) fn local(&self) -> SocketAddr {
        self.local
    }

    /// The addresses that are known: those of the fixed seeds in their order, and then those of the discovered ones.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        let seeds = self.fixed.iter().chain(&self.discovered);
        seeds.filter_map(|seed| self.addresses.get(seed)).flatten().copied().collect()
    }

    /// Follows the [addresses](Self::addresses).
    pub(super) fn watch(&self) -> watch::Receiver<Vec<SocketAddr>> {
        self.published.subscribe()
    }

    /// What the seeds stand for, for a node with the gossip address `own`. `began`: when the round began, if it is over.
    pub(super) fn lookup(&self, began: Option<Instant>, own: SocketAddr) -> Lookup {
        let addresses_of = |seed: &String| self.addresses.get(seed).into_iter().flatten().copied();
        let is_own = |seed: &&String| addresses_of(seed).eq([own]);
        let has_failed = |seed: &str| self.failures.contains_key(seed);
        let unlisted = self.discovered.iter().filter(|_| has_failed(DISCOVERY));
        Lookup {
            began,
            names: self.fixed.iter().chain(self.discovered.iter().filter(|seed| !is_own(seed))).cloned().collect(),
            addresses: self.addresses().into_iter().collect(),
            outdated: self.failures.keys().chain(unlisted).flat_map(addresses_of).collect(),
            own: Some(own),
        }
    }

    /// A seed that is neither `localhost` nor a loopback address, so that other machines may use it too.
    pub(super) fn first_not_written_as_local(&self) -> Option<&String> {
        let is_local = |seed: &str| {
            let is_loopback = seed.parse().is_ok_and(|seed: SocketAddr| seed.ip().is_loopback());
            is_loopback || seed.to_ascii_lowercase().starts_with("localhost:")
        };
        self.fixed.iter().chain(&self.discovered).find(|seed| !is_local(seed))
    }

    /// One of the lookups that have failed, and why.
    pub(super) fn failure(&self) -> Option<String> {
        self.failures.first_key_value().map(|(seed, problem)| format!("{seed}: {problem}"))
    }

    /// Starts all lookups at once, so that a slow one does not delay the others.
    pub(super) fn begin_round(&mut self) {
        for seed in self.fixed.clone() {
            self.resolve(seed);
        }
        if let Some(discover) = self.discover.clone() {
            self.lookups.spawn(async move { Answer::Discovered(ask(discover).await) });
        }
    }

    /// Waits until all lookups of the round have ended, and returns true. Returns false earlier if the rest of them are slow.
    pub(super) async fn advance_round(&mut self) -> bool {
        let is_over = self.collect_answers().await;
        self.published.send_replace(self.addresses());
        is_over
    }

    async fn collect_answers(&mut self) -> bool {
        loop {
            match tokio::time::timeout(LOOKUP_PATIENCE, self.lookups.join_next()).await {
                Ok(Some(Ok(Answer::Discovered(answer)))) => self.on_discovered(answer),
                Ok(Some(Ok(Answer::Resolved { seed, addresses }))) => self.on_resolved(seed, addresses),
                // The runtime shuts down.
                Ok(Some(Err(_))) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    fn resolve(&mut self, seed: String) {
        let resolving = self.system.resolve(&seed);
        self.lookups.spawn(async move { Answer::Resolved { seed, addresses: resolving.await } });
    }

    fn on_resolved(&mut self, seed: String, addresses: io::Result<Vec<SocketAddr>>) {
        match addresses {
            Ok(addresses) => {
                self.note_success(&seed, "the seed can be resolved again");
                self.addresses.insert(seed, reachable(self.local, addresses));
            }
            Err(problem) => self.note_failure(&seed, problem.to_string(), "cannot resolve the seed; trying again"),
        }
    }

    fn on_discovered(&mut self, answer: Result<Vec<String>, String>) {
        match answer {
            Ok(seeds) => {
                self.note_success(DISCOVERY, "seeds can be discovered again");
                self.replace_discovered(seeds);
            }
            Err(problem) => {
                self.note_failure(DISCOVERY, problem, "cannot discover seeds; keeping the last ones, and trying again");
            }
        }
        for seed in self.discovered.clone() {
            self.resolve(seed);
        }
    }

    fn replace_discovered(&mut self, mut seeds: Vec<String>) {
        let mut seen = BTreeSet::new();
        seeds.retain(|seed| seen.insert(seed.clone()));
        if seeds.len() > DISCOVERED_MAX && !self.has_logged_limit {
            self.has_logged_limit = true;
            tracing::info!(seeds = seeds.len(), "only the first {DISCOVERED_MAX} discovered seeds are used");
        }
        let before = std::mem::replace(&mut self.discovered, seeds.into_iter().take(DISCOVERED_MAX).collect());
        for seed in before {
            if !self.discovered.contains(&seed) && !self.fixed.contains(&seed) {
                self.addresses.remove(&seed);
                self.note_success(&seed, "the seed is no longer listed");
            }
        }
    }

    fn note_failure(&mut self, seed: &str, problem: String, message: &str) {
        metrics::finding("seed_unknown");
        if self.failures.get(seed) != Some(&problem) {
            log_event!(self.log, WARN, event = "seed_unknown", seed, problem, "{message}");
            self.failures.insert(seed.into(), problem);
        }
    }

    fn note_success(&mut self, seed: &str, message: &str) {
        if self.failures.remove(seed).is_some() {
            log_event!(self.log, INFO, event = "seed_known", seed, "{message}");
        }
    }
}

/// Asks the application's function. Only a list of one or more valid seeds counts as an answer.
async fn ask(discover: Discover) -> Result<Vec<String>, String> {
    let asking = AssertUnwindSafe(async move { discover().await }).catch_unwind();
    let seeds = match tokio::time::timeout(DISCOVER_TIMEOUT, asking).await {
        Ok(Ok(answer)) => answer?,
        Ok(Err(_)) => return Err("the function has panicked".into()),
        Err(_) => return Err(format!("no answer within {} s", DISCOVER_TIMEOUT.as_secs())),
    };
    if seeds.is_empty() {
        return Err("the list of seeds is empty".into());
    }
    // The entry itself is not shown: it may be a secret from the wrong source.
    match seeds.iter().position(|seed| !is_seed(seed)) {
        Some(index) => Err(format!("entry {} of the list is not HOST:PORT", index + 1)),
        None => Ok(seeds),
    }
}
