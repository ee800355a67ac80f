//! The Redis port. Clients can ask any node; the owner of each key runs the command.

use swimring_redis::clients::Passwords;
#[doc(inline)]
pub use swimring_redis::clients::{RedisListener, RedisSettings, needs_password};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::Swimring;

/// Serves clients until `ending` is cancelled. Then each connection is closed right after a reply, and idle connections last. The
/// node needs a [store](crate::Builder::store).
pub async fn serve(listener: TcpListener, node: Swimring, settings: RedisSettings, ending: CancellationToken) {
    serve_all(vec![RedisListener::plain(listener)], node, settings, ending).await;
}

/// Like [`serve`], for several listeners. They share one list of clients and one limit.
pub async fn serve_all(
    listeners: Vec<RedisListener>,
    node: Swimring,
    settings: RedisSettings,
    ending: CancellationToken,
) {
    let passwords = settings.password.map(|password| Passwords::new(&[password]));
    serve_with_passwords(listeners, node, passwords, ending).await;
}

/// Like [`serve_all`], for the command, whose passwords can change.
#[doc(hidden)]
pub async fn serve_with_passwords(
    listeners: Vec<RedisListener>,
    node: Swimring,
    passwords: Option<Passwords>,
    ending: CancellationToken,
) {
    swimring_redis::clients::serve_all(listeners, node.redis, passwords, ending).await;
}
