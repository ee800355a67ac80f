//! What differs in the container image, which a process recognises by the wildcard address in `SWIMRING_DEFAULT_LISTEN`.

use std::net::SocketAddr;
use std::path::Path;

use swimring_runtime::options::given::{Given, Source};

use super::addresses::default_listen;

/// The image names this identity directory whether or not one is mounted.
const IDENTITY: &str = "/identity";
/// Published ports do not reach the container's loopback addresses.
const FIRST_REDIS: &str = "0.0.0.0:6379";
const FIRST_DASHBOARD: &str = "0.0.0.0:9090";

pub(super) const NO_CREDENTIALS: &str = "a node needs SWIMRING_TOKEN, or an identity directory mounted at /identity

To try Swimring, start a development cluster instead:
  docker run --rm -p 127.0.0.1:6379:6379 -p 127.0.0.1:9090:9090 -e SWIMRING_REDIS_PASSWORD=secret IMAGE dev";

pub(in crate::command) fn is_image() -> bool {
    let address = default_listen().and_then(|text| text.parse::<SocketAddr>().ok());
    address.is_some_and(|address| address.ip().is_unspecified())
}

fn has_unmounted_identity(given: &Given) -> bool {
    let identity = given.setting("identity");
    is_image() && identity.source == Source::Variable && identity.texts == [IDENTITY] && !Path::new(IDENTITY).exists()
}

fn has_any(given: &Given, options: &[&str]) -> bool {
    options.iter().any(|id| given.setting(id).is_given())
}

pub(super) fn lacks_credentials(given: &Given) -> bool {
    has_unmounted_identity(given) && !has_any(given, &["token", "token_file", "dev"])
}

/// The development mode refuses an identity. This one should stop only a forgotten `SWIMRING_DEV`, and not the flag.
pub(super) fn forget_unmounted_identity(given: &mut Given) {
    if given.setting("dev").source == Source::CommandLine && has_unmounted_identity(given) {
        given.clear("identity");
    }
}

/// Lets the host of the container reach the dashboards of `swimring dev`, and its Redis ports if they have a password.
pub(in crate::command) fn prepare_development(given: &mut Given) {
    forget_unmounted_identity(given);
    if is_image() && !has_any(given, &["metrics"]) {
        given.set("metrics", Source::CommandLine, [FIRST_DASHBOARD]);
    }
    if is_image() && !has_any(given, &["redis"]) && has_any(given, &["redis_password", "redis_password_file"]) {
        given.set("redis", Source::CommandLine, [FIRST_REDIS]);
    }
}
