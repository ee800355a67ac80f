//! The admin endpoint of a node inside an application, which the builder opens.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swimring_runtime::spawning::spawn;

use super::{Admin, AdminAddress, Render};
use crate::server::readiness::Departure;
use crate::{Builder, Swimring};

/// How long a node may take to leave if its endpoint cannot be opened. It has only just started.
const GRACE: Duration = Duration::from_secs(5);
/// What `/metrics` and `swimring bundle` show until the application provides its recorder.
const NO_METRICS: &str =
    "# This application does not pass its metrics to the admin endpoint: see `Builder::admin_metrics`.\n";

/// What the builder collects.
#[derive(Default)]
pub(crate) struct AdminSettings {
    is_wanted: bool,
    /// `None`: the default socket.
    address: Option<AdminAddress>,
    metrics: Option<Arc<Render>>,
    /// The expected number of members.
    pub(crate) expect: usize,
}

/// # The admin endpoint
impl Builder {
    /// Opens the admin endpoint, so that `swimring status`, `events`, `cordon`, `get --map` and the other commands work with this node.
    /// It is served until the node has ended.
    ///
    /// Unless [`admin_at`](Self::admin_at) or [`SWIMRING_ADMIN`](Self::from_env) names an address, it is a Unix socket that only this
    /// user may use, and that the commands find by themselves.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = swimring::Builder::from_env()?.admin().start().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn admin(mut self) -> Self {
        self.admin.is_wanted = true;
        self
    }

    /// Opens the [admin endpoint](Self::admin) at a Unix socket or at `127.0.0.1:PORT`.
    ///
    /// At a TCP port, browsers get the dashboard. Keys, values and changes then need the token that the node writes to `admin.token` in
    /// its [state directory](Self::state).
    pub fn admin_at(mut self, address: AdminAddress) -> Self {
        self.admin.address = Some(address);
        self.admin()
    }

    /// Opens the [admin endpoint](Self::admin), with the application's metrics at `/metrics` and in `swimring bundle`. `render` returns
    /// them in the Prometheus text format, as `PrometheusHandle::render` does. The node installs no recorder itself.
    pub fn admin_metrics(mut self, render: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.admin.metrics = Some(Arc::new(render));
        self.admin()
    }
}

impl AdminSettings {
    /// Opens the endpoint, if one is wanted. If that fails, the node leaves, because the application gets no handle to it.
    pub(crate) async fn open(self, node: &Swimring) -> io::Result<()> {
        if !self.is_wanted {
            return Ok(());
        }
        let address = self.address.clone().unwrap_or_else(|| AdminAddress::default_of(node));
        let Err(problem) = self.serve(node, &address).await else { return Ok(()) };
        node.leave(GRACE).await;
        let text = format!(
            "cannot open the admin endpoint at {address} (choose another address with SWIMRING_ADMIN or `Builder::admin_at`): {problem}"
        );
        Err(io::Error::new(problem.kind(), text))
    }

    async fn serve(self, node: &Swimring, address: &AdminAddress) -> io::Result<()> {
        let listener = address.bind().await?;
        let departure = Departure::default();
        let mut admin = Admin::new(node.clone(), self.expect, departure.clone());
        admin.obeys_leave = false;
        admin.store = node.values.store().cloned();
        admin.metrics = Some(self.metrics.unwrap_or_else(|| Arc::new(|| NO_METRICS.to_owned())));
        let token = node.state_directory().join("admin.token");
        let served = admin.serve(listener, &token);
        let address =
            served.map_err(|problem| io::Error::new(problem.kind(), format!("{}: {problem}", token.display())))?;
        match address {
            AdminAddress::Socket(_) => tracing::info!(%address, "the admin endpoint is open"),
            AdminAddress::Tcp(_) => tracing::info!(%address, token = %token.display(), "the admin endpoint is open"),
        }
        let node = node.clone();
        spawn(async move {
            node.ended().await;
            departure.over.cancel();
        });
        Ok(())
    }
}

/// Answers `swimring data export` and `data import`, which would otherwise take the node for an earlier release.
#[cfg(not(feature = "runtime"))]
pub(super) fn without_transfers() -> axum::Router {
    let text = "export and import need nodes that were built with the feature `runtime`\n";
    let refuse = axum::routing::post(async move || (axum::http::StatusCode::NOT_IMPLEMENTED, text));
    axum::Router::new().route("/data/export", refuse.clone()).route("/data/import", refuse)
}
