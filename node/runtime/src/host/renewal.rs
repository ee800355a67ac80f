//! Follows the identity directory or the token file while a node runs, and renews a certificate that the node has signed itself. New
//! connections use the new certificate and the new CAs.
//!
//! The node's name, the cluster's name and secret, and the keys of the ports stay as they were at the start.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quinn::Connection;
use tokio::sync::{Mutex, oneshot};

use super::Host;
use crate::credentials::identity::{Identity, IdentityError, Validity};
use crate::credentials::identity_source::{Credentials, IdentitySource};
use crate::credentials::token::{Token, is_due};
use crate::gossip::ControlRequest;
use crate::lock::Lock;
use crate::log_event;
use crate::os::system::{Clock, spawn_blocking};
use crate::telemetry::metrics;
use crate::transport::tls::{Tls, format_days};

/// How often the source is read.
const READ_EVERY: Duration = Duration::from_secs(60);
/// The log warns of the expiry during the last tenth of the certificate's validity.
const WARNING_FRACTION: u64 = 10;

/// The identity that is in use, and where a newer one comes from.
pub(crate) struct Renewal {
    source: IdentitySource,
    held: Mutex<Identity>,
    /// When the certificate expires, in seconds of Unix time.
    valid_until: AtomicU64,
    /// The number of days left when the expiry was last logged.
    days_logged: AtomicU64,
    /// Why the source could not be used when it was last read.
    problem: Lock<Option<String>>,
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
    pub(crate) fn new(source: IdentitySource, identity: Identity, tls: Tls, clock: Clock) -> Self {
        let valid_until = AtomicU64::new(identity.validity().until);
        Self {
            source,
            held: Mutex::new(identity),
            valid_until,
            days_logged: AtomicU64::new(u64::MAX),
            problem: Lock::default(),
            tls,
            clock,
        }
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

    /// Whether the node signs its own certificates.
    pub(super) fn has_token(&self) -> bool {
        !matches!(self.source, IdentitySource::Directory(_))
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
            return Err(self.source.error_in("node.pem", problem));
        }
        if new.secret != held.secret {
            let problem = "differs from the secret that this node started with";
            return Err(self.source.error_in("cluster.key", problem.into()));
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
        self.log_usability(renewed.as_ref().err().map(ToString::to_string));
        renewed
    }

    /// `status` and `check` go by these events, because a node with an unusable source would not start again.
    fn log_usability(&self, problem: Option<String>) {
        let source = self.0.renewal.source.noun();
        if std::mem::replace(&mut *self.0.renewal.problem.lock(), problem.clone()) == problem {
            return;
        }
        match problem {
            Some(problem) => log_event!(
                self.log(),
                WARN,
                event = "identity_unusable",
                problem,
                "cannot use the {source}; the node keeps its current identity"
            ),
            None => log_event!(self.log(), INFO, event = "identity_usable", "the {source} can be used again"),
        }
    }

    async fn replace_identity(&self, held: &mut Identity) -> Result<bool, IdentityError> {
        let has_changed = self.follow_source(held).await;
        // Also after an error: the certificate must not expire because the token file is gone.
        let is_renewed = match held.token.clone() {
            Some(token) if is_due(&held.validity(), self.clock().time_of_day()) => self.sign(&token, held).await?,
            _ => false,
        };
        Ok(has_changed? || is_renewed)
    }

    async fn follow_source(&self, held: &mut Identity) -> Result<bool, IdentityError> {
        let source = self.0.renewal.source.clone();
        let system = Arc::clone(self.clock().system());
        let has_threads = system.has_threads();
        let reading = spawn_blocking(has_threads, self.0.calls.runtime(), move || source.read(system.as_ref()));
        // The task is cancelled only when the runtime shuts down.
        let Ok(read) = reading.await else { return Ok(false) };
        match read? {
            Credentials::Issued(new) => self.adopt(*new, held).await,
            Credentials::Token(token) if held.token.as_ref() == Some(&token) => Ok(false),
            Credentials::Token(token) => self.sign(&token, held).await,
        }
    }

    async fn sign(&self, token: &Token, held: &mut Identity) -> Result<bool, IdentityError> {
        let new = token.sign(&held.name, self.clock().system().as_ref())?;
        let is_new = self.adopt(new, held).await?;
        tracing::info!("this node has signed a new certificate with its token: new connections use it");
        Ok(is_new)
    }

    /// Uses `new` for all new connections, unless it equals `held`.
    async fn adopt(&self, new: Identity, held: &mut Identity) -> Result<bool, IdentityError> {
        let renewal = &self.0.renewal;
        renewal.check(held, &new)?;
        let cas_changed = new.cas != held.cas;
        if !cas_changed && new.chain == held.chain && new.key == held.key {
            return Ok(false);
        }
        renewal.tls.renew(&new).map_err(|problem| renewal.source.error_in("node.key", problem.to_string()))?;
        *self.0.gossip.met_other_ca_at.lock() = None;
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

/// Renews the identity every minute for as long as the node runs.
pub(crate) async fn keep_identity(node: Host) {
    let renewal = &node.0.renewal;
    renewal.watch_validity(&*renewal.held.lock().await);
    let source = renewal.source.noun();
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
        // It logs its errors.
        if matches!(node.renew_identity().await, Ok(true)) && !renewal.has_token() {
            tracing::info!("the {source} has changed: new connections use the new identity");
        }
    }
}
