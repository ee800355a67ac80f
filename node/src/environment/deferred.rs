//! What `Builder::from_env` leaves for later: it cannot wait for DNS, and the application may still change the builder.

use std::io;

use swimring_runtime::host::{Advertise, HostSettings};
use swimring_runtime::log_event;
use swimring_runtime::options::variables::UnusedVariable;
use swimring_runtime::options::{advertise, alone, secrets};
use swimring_runtime::telemetry::event_log::EventLog;

use crate::StartError;

pub(crate) struct Deferred {
    /// The text of `SWIMRING_ADVERTISE`.
    pub(super) advertise: Option<String>,
    pub(super) advertise_calls: Option<u16>,
    /// The variables of the store that are set.
    pub(super) store_variables: Vec<&'static str>,
    pub(super) expect: usize,
    pub(super) unused: Vec<UnusedVariable>,
}

impl Deferred {
    pub(crate) fn warn_of_replaced_store(&self, log: &EventLog) {
        for name in &self.store_variables {
            log_event!(
                log,
                WARN,
                "the variable {name} has no effect: the program has set its own store with `Builder::store`"
            );
        }
    }

    /// Resolves the address to advertise.
    pub(crate) async fn prepare(self, host: &mut HostSettings) -> Result<(), StartError> {
        if host.seeds.is_empty() && host.discover.is_none() && !host.has_empty_seed && !host.is_for_development() {
            alone::warn_if_unintended(&host.log, self.expect, &self.unused);
        }
        // `Builder::advertise` overrides the variables.
        if host.advertise != Advertise::Listening {
            return Ok(());
        }
        let resolved = match &self.advertise {
            Some(option) => advertise::resolve(option, host.listen).await.map_err(invalid)?,
            None => advertise::Resolved::default(),
        };
        advertise::apply(host, resolved, self.advertise_calls).map_err(invalid)
    }
}

fn invalid(problem: impl Into<String>) -> StartError {
    let text = format!("invalid value for SWIMRING_ADVERTISE: {}", secrets::redact(problem.into()));
    io::Error::new(io::ErrorKind::InvalidInput, text).into()
}
