//! Spawns boxed tasks. For each type of future that tokio spawns, the compiler generates about a hundred functions.

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;

/// Like `tokio::spawn`, with one more allocation.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

fn spawn_boxed(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(task)
}
