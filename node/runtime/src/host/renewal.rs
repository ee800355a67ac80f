//! Follows the identity directory while a node runs. New connections use a renewed certificate and an updated
//! `ca.pem`.
//!
//! The node's name, the cluster's name and secret, and the keys of the ports stay as they were at the start.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quinn::Connection;
use tokio::sync::{Mutex, oneshot};

use super::Host;
use crate::gossip::ControlRequest;
use crate::telemetry::metrics;
use crate::transport::identity::{Identity, IdentityError, Validity, content_error};
use crate::transport::system::{Clock, spawn_blocking};
use crate::transport::tls::{Tls, format_days};

/// How often the directory is read.
const READ_EVERY: Duration = Duration::from_secs(60);
/// The log warns of the expiry during the last tenth of the certificate's validity.
const WARNING_FRACTION: u64 = 10;

/// The identity that is in use, and the directory to read a newer one from.
pub(crate) struct Renewal {
    directory: PathBuf,
    held: Mutex<Identity>,
    /// When the certificate expires, in seconds of Unix time.
    valid_until: AtomicU64,
    /// The number of days left when the expiry was last logged.
    days_logged: AtomicU64,
    tls: Tls,
    clock: Clock,
}

/// What a report says about the certificate in use.
pub(super) struct CertificateSummary {
    pub(super) validity: Validity,
    /// The fingerprint of its CA.
    pub(super) signed_by: String,
    /// The fingerprints of all CAs that the node accepts.
    pub(super) trusted_cas: Vec<String>,
}

impl Renewal {
    pub(crate) fn new(directory: PathBuf, identity: Identity, tls: Tls, clock: Clock) -> Self {
        let valid_until = AtomicU64::new(identity.validity().until);
        Self { directory, held: Mutex::new(identity), valid_until, days_logged: AtomicU64::new(u64::MAX), tls, clock }
    }

    /// Exports the expiry as a metric, and logs once a day that the certificate is about to expire.
    fn watch_validity(&self, held: &Identity) {
        let validity = held.validity();
        metrics::observe_certificate(validity.until);
        let left = self.left();
        let days = left.div_ceil(86_400);
        if left >= validity.seconds() / WARNING_FRACTION || self.days_logged.swap(days, Ordering::Relaxed) == days {
            return;
        }
        match left {
            0 => tracing::error!(
                "the certificate has expired, and other nodes refuse new connections: run `swimring certs renew`"
            ),
            _ => tracing::warn!("the certificate expires in {}: run `swimring certs renew`", format_days(left)),
        }
    }

    /// The remaining validity of the certificate, in seconds.
    fn left(&self) -> u64 {
        self.valid_until.load(Ordering::Relaxed).saturating_sub(self.clock.time_of_day().as_secs())
    }

    /// Whether the certificate has expired, so that no other node accepts it.
    pub(crate) fn is_expired(&self) -> bool {
        self.left() == 0
    }

    pub(super) async fn summary(&self) -> CertificateSummary {
        let held = self.held.lock().await;
        CertificateSummary {
            validity: held.validity(),
            signed_by: held.signing_ca_fingerprint(),
            trusted_cas: held.ca_fingerprints(),
        }
    }

    /// Refuses changes that cannot take effect while the node runs.
    fn check(&self, held: &Identity, new: &Identity) -> Result<(), IdentityError> {
        if new.cluster != held.cluster || new.name != held.name {
            let problem = format!(
                "is for node {} of cluster {}, but this node is {} of {}",
                new.name, new.cluster, held.name, held.cluster
            );
            return Err(content_error(&self.directory.join("node.pem"), problem));
        }
        if new.secret != held.secret {
            let problem = "differs from the secret that this node started with";
            return Err(content_error(&self.directory.join("cluster.key"), problem));
        }
        Ok(())
    }
}

impl Host {
    pub async fn renew_identity(&self) -> Result<bool, IdentityError> {
        let renewal = &self.0.renewal;
        let mut held = renewal.held.lock().await;
        let renewed = self.replace_identity(&mut held).await;
        match &renewed {
            Ok(true) => renewal.days_logged.store(u64::MAX, Ordering::Relaxed),
            Ok(false) => {}
            Err(_) => metrics::finding("identity_unusable"),
        }
        renewal.watch_validity(&held);
        renewed
    }

    async fn replace_identity(&self, held: &mut Identity) -> Result<bool, IdentityError> {
        let renewal = &self.0.renewal;
        let directory = renewal.directory.clone();
        let system = Arc::clone(self.0.calls.clock.system());
        let has_threads = system.has_threads();
        let reading = spawn_blocking(has_threads, self.0.calls.runtime(), move || system.identity(&directory));
        // The task is cancelled only when the runtime shuts down.
        let Ok(read) = reading.await else { return Ok(false) };
        let new = read?;
        renewal.check(held, &new)?;
        let cas_changed = new.cas != held.cas;
        if !cas_changed && new.chain == held.chain && new.key == held.key {
            return Ok(false);
        }
        renewal
            .tls
            .renew(&new)
            .map_err(|problem| content_error(&renewal.directory.join("node.key"), problem.to_string()))?;
        if cas_changed {
            self.close_distrusted().await;
        }
        // Update `held` last: if this future is dropped before, the next call repeats all steps.
        renewal.valid_until.store(new.validity().until, Ordering::Relaxed);
        *held = new;
        Ok(true)
    }

    /// Closes the connections to peers whose certificate is no longer accepted.
    async fn close_distrusted(&self) {
        let (reply, connections) = oneshot::channel();
        self.ask(ControlRequest::Connections(reply)).await;
        let of_gossip: Vec<Connection> = connections.await.unwrap_or_default();
        let all = of_gossip.into_iter().chain(self.0.calls.connections().all());
        for connection in all {
            self.0.renewal.tls.close_distrusted(&connection);
        }
    }
}

/// Reads the identity directory every minute for as long as the node runs.
pub(crate) async fn keep_identity(node: Host) {
    let renewal = &node.0.renewal;
    renewal.watch_validity(&*renewal.held.lock().await);
    let mut logged_problem = None;
    loop {
        // Wake up when the certificate expires, to log that at once.
        let wait = match renewal.left() {
            0 => READ_EVERY,
            left => READ_EVERY.min(Duration::from_secs(left)),
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep(wait) => {}
            () = node.ended() => return,
        }
        let problem = match node.renew_identity().await {
            Ok(is_new) => {
                if is_new {
                    tracing::info!("the identity directory has changed: new connections use the new identity");
                }
                None
            }
            Err(problem) => Some(problem.to_string()),
        };
        if problem != logged_problem
            && let Some(problem) = &problem
        {
            tracing::warn!(
                event = "identity_unusable",
                problem,
                "cannot use the identity directory; the node keeps its current identity"
            );
        }
        if problem.is_none() && logged_problem.is_some() {
            tracing::info!(event = "identity_usable", "the identity directory can be used again");
        }
        logged_problem = problem;
    }
}
