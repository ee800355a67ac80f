//! The application beside this node: its health checks, its limit of requests, and draining it.

use std::io::ErrorKind;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::Request;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_io_timeout::TimeoutStream;

use super::counts;
use super::settings::{AppAddress, FrontSettings, HealthPath};
use crate::Swimring;
use crate::byte_stream::ByteStream;
use crate::proxying::early_answers::ReadToEnd;
use crate::proxying::lasting_share;

/// The tag with which a member tells the others of its application. Its value is the [name](Health::name) of the health.
pub(super) const TAG: &str = "swimring.app";
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How soon a failed check is repeated.
const RECHECK_AFTER: Duration = Duration::from_millis(200);
/// How long a check or a connection may take.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Failed checks in a row after which an application is no longer healthy. A single one may be a pause of its garbage collector.
const FAILURES_MAX: u32 = 2;
/// How long an application that fails its checks keeps its keys and sessions, if it accepts connections. Other instances lack their state.
const GRACE: Duration = Duration::from_secs(30);
/// How often a leaving node checks whether the application has finished.
const DRAIN_POLL_EVERY: Duration = Duration::from_millis(20);

/// Whether an instance takes requests.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Health {
    Healthy,
    /// It fails its checks but accepts connections. It keeps its keys and sessions, and takes other requests if no instance is healthy.
    Failing,
    Unhealthy,
    Leaving,
}

impl Health {
    pub(super) fn keeps_keys(self) -> bool {
        matches!(self, Self::Healthy | Self::Failing)
    }

    /// The value of the tag. Other releases read it, so the spelling stays.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Healthy => "well",
            Self::Failing => "failing",
            Self::Unhealthy => "ill",
            Self::Leaving => "leaving",
        }
    }

    /// The name in reports, where a failing application counts as unhealthy.
    pub(super) fn reported_name(self) -> &'static str {
        if self == Self::Failing { Self::Unhealthy.name() } else { self.name() }
    }

    /// Parses a [name](Self::name). An unknown one, from a later release, counts as unhealthy.
    pub(super) fn of(name: &str) -> Self {
        [Self::Healthy, Self::Failing, Self::Leaving]
            .into_iter()
            .find(|health| health.name() == name)
            .unwrap_or(Self::Unhealthy)
    }
}

/// Why a request cannot be given to an instance. It has not run there.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Unavailable {
    /// It is unhealthy or leaving, so its keys and sessions go elsewhere.
    Refuses,
    /// It is full, or cannot be reached just now. It keeps its keys and sessions.
    Busy,
}

/// Why a check has failed.
enum Failure {
    /// The application takes no connections.
    Unreachable(String),
    /// It answers late, or with an error.
    BadResponse(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Condition {
    health: Health,
    /// Why the application is not healthy. `None` also before its first check has ended.
    problem: Option<String>,
}

impl Condition {
    const UNCHECKED: Self = Self { health: Health::Unhealthy, problem: None };
}

#[derive(Debug)]
pub(super) struct Application {
    pub(super) address: AppAddress,
    path: Option<HealthPath>,
    condition: watch::Sender<Condition>,
    /// The requests of this node's clients, and the connections of other nodes.
    running: AtomicUsize,
    pub(super) running_max: usize,
    /// When it last passed a check, or was the last resort.
    grace_began: Mutex<Option<Instant>>,
    /// Whether no instance of the cluster is healthy.
    is_last_resort: AtomicBool,
    /// How long a write to the application may make no progress.
    write_timeout: Duration,
    /// Takes the place of `address` in a simulation.
    #[cfg(feature = "test-kit")]
    pub(super) in_memory: std::sync::OnceLock<super::in_memory::Server>,
}

/// Counts as running until it is dropped.
#[derive(Debug)]
pub(super) struct Admitted(Arc<Application>);

impl Drop for Admitted {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Relaxed);
    }
}

impl Application {
    pub(super) fn new(address: AppAddress, settings: &FrontSettings) -> Self {
        Self {
            address,
            path: settings.health.clone(),
            condition: watch::Sender::new(Condition::UNCHECKED),
            running: AtomicUsize::new(0),
            running_max: settings.requests_max,
            grace_began: Mutex::default(),
            is_last_resort: AtomicBool::new(false),
            write_timeout: settings.answer_timeout,
            #[cfg(feature = "test-kit")]
            in_memory: std::sync::OnceLock::new(),
        }
    }

    pub(super) fn health(&self) -> Health {
        self.condition.borrow().health
    }

    /// Why the application is not healthy.
    pub(super) fn problem(&self) -> Option<String> {
        self.condition.borrow().problem.clone()
    }

    pub(super) fn running(&self) -> usize {
        self.running.load(Relaxed)
    }

    /// Admits one more request, or connection of another node. `is_lasting` is set for a WebSocket or an event stream.
    pub(super) fn admit(self: &Arc<Self>, has_session: bool, is_lasting: bool) -> Result<Admitted, Unavailable> {
        let running_max = if is_lasting { lasting_share(self.running_max) } else { self.running_max };
        // Counted first, so that a drain that begins now waits for it.
        let before = self.running.fetch_add(1, Relaxed);
        let admitted = Admitted(Arc::clone(self));
        let accepts = {
            let condition = self.condition.borrow();
            match condition.health {
                Health::Healthy => true,
                Health::Failing => has_session || self.is_last_resort.load(Relaxed),
                // The first check has not ended, and the instance may still have its sessions.
                Health::Unhealthy if *condition == Condition::UNCHECKED => return Err(Unavailable::Busy),
                // The application may have restarted, with its sessions on disk.
                Health::Unhealthy => has_session && self.has_grace(),
                Health::Leaving => false,
            }
        };
        if !accepts {
            return Err(Unavailable::Refuses);
        }
        if before >= running_max {
            return Err(Unavailable::Busy);
        }
        Ok(admitted)
    }

    fn has_grace(&self) -> bool {
        self.grace_began.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < GRACE)
    }

    pub(super) fn set_last_resort(&self, is_last_resort: bool) {
        self.is_last_resort.store(is_last_resort, Relaxed);
    }

    /// Opens a connection. If it is refused, the application is unhealthy at once.
    pub(super) async fn connect(&self) -> Result<ReadToEnd<Pin<Box<TimeoutStream<Box<dyn ByteStream>>>>>, Unavailable> {
        match self.open().await {
            Ok(stream) => {
                let mut stream = TimeoutStream::new(stream);
                stream.set_write_timeout(Some(self.write_timeout));
                Ok(ReadToEnd::new(Box::pin(stream)))
            }
            Err(problem) if problem.kind() == ErrorKind::ConnectionRefused => {
                self.note(Err(self.refused()));
                Err(Unavailable::Refuses)
            }
            Err(_) => Err(Unavailable::Busy),
        }
    }

    async fn open(&self) -> std::io::Result<Box<dyn ByteStream>> {
        #[cfg(feature = "test-kit")]
        if let Some(server) = self.in_memory.get() {
            return Ok(Box::new(server.connect()?));
        }
        let stream = timeout(TIMEOUT, TcpStream::connect(self.address.0.as_str())).await??;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    /// Updates the health after a check.
    fn note(&self, checked: Result<(), Failure>) {
        let is_last_resort = matches!(checked, Err(Failure::BadResponse(_))) && self.is_last_resort.load(Relaxed);
        if checked.is_ok() || is_last_resort {
            *self.grace_began.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        // While another instance is healthy, keys that have moved away come back only once this one is healthy too.
        let keeps_keys = is_last_resort || self.health() != Health::Unhealthy && self.has_grace();
        let new = match checked {
            Ok(()) => Condition { health: Health::Healthy, problem: None },
            Err(Failure::BadResponse(problem)) if keeps_keys => {
                Condition { health: Health::Failing, problem: Some(problem) }
            }
            Err(Failure::BadResponse(problem) | Failure::Unreachable(problem)) => {
                Condition { health: Health::Unhealthy, problem: Some(problem) }
            }
        };
        self.condition.send_if_modified(|held| {
            let changes = held.health != Health::Leaving && *held != new;
            if changes {
                *held = new;
            }
            changes
        });
    }

    /// Checks the application, and tells the other members of each change, until the node ends.
    pub(super) async fn watch(self: Arc<Self>, node: Swimring) {
        let checking = async {
            let mut failures = 0;
            loop {
                let checked = timeout(TIMEOUT, self.check()).await;
                let checked = checked.unwrap_or_else(|_| Err(self.too_slow()));
                failures = if checked.is_ok() { 0 } else { failures + 1 };
                if checked.is_ok() || failures >= FAILURES_MAX || self.health() == Health::Unhealthy {
                    self.note(checked);
                }
                sleep(if failures == 0 { CHECK_EVERY } else { RECHECK_AFTER }).await;
            }
        };
        tokio::select! {
            () = node.ended() => {}
            () = self.publish(&node) => {}
            () = checking => {}
        }
    }

    async fn publish(&self, node: &Swimring) {
        let mut changes = self.condition.subscribe();
        let mut logged = None;
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let condition = changes.borrow_and_update().clone();
            let health = condition.health;
            counts::note_health(health);
            if condition != Condition::UNCHECKED && logged != Some(health) {
                logged = Some(health);
                self.log(&condition);
            }
            let set = node.update_profile(move |profile| {
                for (_, value) in profile.tags.iter_mut().filter(|(key, _)| key == TAG) {
                    *value = health.name().into();
                }
            });
            if let Err(problem) = set.await {
                tracing::warn!(%problem, "cannot tell the other members of the application's health");
            }
        }
    }

    fn log(&self, condition: &Condition) {
        let problem = condition.problem.as_deref();
        match condition.health {
            Health::Healthy => {
                tracing::info!(event = "app_well", app = %self.address, "the application takes requests")
            }
            Health::Failing => tracing::info!(
                event = "app_ill",
                problem,
                "the application fails its checks: it keeps its keys and sessions for now, and gets other requests only if no instance is healthy"
            ),
            Health::Unhealthy => tracing::info!(
                event = "app_ill",
                problem,
                "the application is unhealthy: requests go to other instances"
            ),
            Health::Leaving => tracing::info!(event = "app_leaving", "the application gets no more requests"),
        }
    }

    fn refused(&self) -> Failure {
        Failure::Unreachable(format!("{} refuses connections", self.address))
    }

    fn too_slow(&self) -> Failure {
        Failure::BadResponse(format!("{} does not answer within {TIMEOUT:?}", self.address))
    }

    async fn check(&self) -> Result<(), Failure> {
        let stream = self.open().await.map_err(|problem| match problem.kind() {
            ErrorKind::ConnectionRefused => {
                self.note(Err(self.refused()));
                self.refused()
            }
            // The queue of a busy application's socket may be full.
            ErrorKind::TimedOut => self.too_slow(),
            _ => Failure::Unreachable(format!("cannot connect to {}: {problem}", self.address)),
        })?;
        let Some(HealthPath(path)) = &self.path else { return Ok(()) };
        let failed = |problem: &dyn std::fmt::Display| {
            Failure::BadResponse(format!("GET {} at {} fails: {problem}", path.path(), self.address))
        };
        let request = Request::get(path.as_str())
            .header(HOST, self.address.0.as_str())
            .header(USER_AGENT, "swimring")
            .header(CONNECTION, "close");
        let request = request.body(Empty::<Bytes>::new()).map_err(|problem| failed(&problem))?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(|problem| failed(&problem))?;
        let asking = async move { sender.send_request(request).await.map(|response| response.status()) };
        let (status, _) = tokio::join!(asking, connection);
        match status.map_err(|problem| failed(&problem))? {
            status if status.is_success() || status.is_redirection() => Ok(()),
            status => Err(failed(&status)),
        }
    }

    /// Takes no more requests, and waits until those that run have ended. Returns how many have not.
    pub(super) async fn drain(&self, patience: Duration) -> usize {
        self.condition.send_replace(Condition { health: Health::Leaving, problem: None });
        let end = Instant::now() + patience;
        while self.running() > 0 && Instant::now() < end {
            sleep(DRAIN_POLL_EVERY).await;
        }
        self.running()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy_application(settings: FrontSettings) -> Arc<Application> {
        let application = Application::new("app.test:1".parse().unwrap(), &settings.bounded());
        application.note(Ok(()));
        Arc::new(application)
    }

    async fn fail_after(application: &Application, time: Duration) -> Health {
        tokio::time::advance(time).await;
        application.note(Err(application.too_slow()));
        application.health()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_application_keeps_its_keys_and_sessions_until_its_grace_ends() {
        let application = healthy_application(FrontSettings::default());
        assert_eq!(fail_after(&application, GRACE / 2).await, Health::Failing);
        assert!(application.admit(true, false).is_ok());
        assert!(application.admit(false, false).is_err());
        assert_eq!(fail_after(&application, GRACE / 2).await, Health::Unhealthy);
        assert_eq!(application.admit(true, false).err(), Some(Unavailable::Refuses));
    }

    #[tokio::test(start_paused = true)]
    async fn an_application_that_has_refused_a_connection_gets_its_keys_back_only_when_it_is_healthy() {
        let application = healthy_application(FrontSettings::default());
        application.note(Err(Failure::Unreachable("refused".into())));
        assert_eq!(fail_after(&application, Duration::ZERO).await, Health::Unhealthy);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_resort_takes_all_requests_and_its_grace_begins_when_another_instance_is_healthy() {
        let application = healthy_application(FrontSettings::default());
        application.set_last_resort(true);
        assert_eq!(fail_after(&application, 10 * GRACE).await, Health::Failing);
        assert!(application.admit(false, false).is_ok());
        application.set_last_resort(false);
        assert_eq!(fail_after(&application, GRACE / 2).await, Health::Failing);
        assert_eq!(fail_after(&application, GRACE / 2).await, Health::Unhealthy);
    }
}
