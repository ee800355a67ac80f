//! Two nodes that both own keys.

use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{Builder, Request, Swimring, handler};

/// The nodes `n0` and `n1`.
pub(crate) struct Pair {
    pub(crate) one: Swimring,
    pub(crate) two: Swimring,
}

impl Pair {
    pub(crate) async fn start(sim: &Sim, app: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Self {
        // Without reordering, which QUIC takes for loss while it sends long bodies.
        sim.latency(Duration::from_millis(1)..Duration::from_millis(1));
        sim.start(2, app).await;
        Self { one: sim.node(0), two: sim.node(1) }
    }

    pub(crate) fn key_owned_by(&self, owner: &Swimring) -> String {
        let is_own = |key: &String| self.one.owner(key.as_bytes()) == Ok(owner.view().me().node);
        (0..).map(|number| format!("k{number}")).find(is_own).expect("each node owns about half of the keys")
    }
}

/// Adds the service `echo`.
pub(crate) fn echoing(builder: Builder) -> Builder {
    builder.service("echo", handler(async |request: Request| Ok(request.body)))
}
