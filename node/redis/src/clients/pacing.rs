//! Lets long commands take turns, so that short ones find a free CPU, a free store, and few copies ahead of their own.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};

use crate::commands::split::Command;

/// Work of a greater [`weight`] is long. This much takes a few milliseconds.
pub(super) const SHORT_WEIGHT_MAX: usize = 4_096;
/// This many bytes cost about as much as one argument.
const BYTES_PER_ARGUMENT: usize = 1_024;
/// How long a step keeps its turn, by its weight and at most. A step that takes longer waits for a distant or dead member.
const TURN_PER_WEIGHT: Duration = Duration::from_micros(20);
const TURN_MAX: Duration = Duration::from_millis(500);
/// After a step that took longer, the next one waits this long. The store's lock is not fair, so short commands need the gap.
const GAP: Duration = Duration::from_millis(20);

/// Each long command takes a thread.
static THREADS: Semaphore = Semaphore::const_new(32);
/// Those threads use half of the CPUs at most.
static CPUS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, |all| (all.get() / 2).max(1))));
/// One step at a time, because each store has one lock.
static STEPS: Semaphore = Semaphore::const_new(1);

/// Estimates the work of commands, in arguments.
pub(super) fn weight<'a>(commands: impl IntoIterator<Item = &'a Command>) -> usize {
    let bytes = |argument: &Bytes| BYTES_PER_ARGUMENT + argument.len();
    commands.into_iter().flatten().map(bytes).fold(0, usize::saturating_add) / BYTES_PER_ARGUMENT
}

/// Runs long commands. The other tasks of this thread move to another thread meanwhile.
pub(super) async fn run_in_thread<T>(work: impl Future<Output = T>) -> T {
    let runtime = Handle::current();
    if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
        return work.await;
    }
    let _thread = THREADS.acquire().await;
    block_in_place(|| runtime.block_on(poll_with_permit(&CPUS, work)))
}

/// Holds a permit while `work` computes, but not while it waits.
async fn poll_with_permit<T>(permits: &Semaphore, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        let mut permit = Some(permits.acquire().await);
        let poll_once = poll_fn(|context| match permit.take() {
            Some(_permit) => work.as_mut().poll(context).map(Some),
            None => Poll::Ready(None),
        });
        if let Some(result) = poll_once.await {
            return result;
        }
    }
}

/// Runs one step of a long command at the owners of its keys, after the steps that already wait.
pub(super) async fn run_step<T>(weight: usize, step: impl Future<Output = T>) -> T {
    let turn = STEPS.acquire().await;
    let mut step = Box::pin(step);
    let started = Instant::now();
    let limit = TURN_PER_WEIGHT.saturating_mul(weight.try_into().unwrap_or(u32::MAX)).min(TURN_MAX);
    let Ok(result) = timeout(limit, &mut step).await else {
        drop(turn);
        return step.await;
    };
    if started.elapsed() > GAP {
        sleep(GAP).await;
    }
    result
}

// They need the paused clock of tokio.
#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_step_that_hangs_delays_long_commands_only_for_a_while() {
        let started = Instant::now();
        let others = async {
            assert_eq!(run_step(SHORT_WEIGHT_MAX + 1, async { started.elapsed() }).await, TURN_MAX);
        };
        tokio::select! {
            biased;
            () = run_step(usize::MAX, pending()) => unreachable!(),
            () = others => {}
        }
    }

    #[tokio::test]
    async fn a_command_that_waits_leaves_its_cpu_to_another() {
        let permits = Semaphore::new(1);
        let (sender, receiver) = oneshot::channel();
        let send = async { sender.send(permits.available_permits()) };
        let (free, _) = tokio::join!(poll_with_permit(&permits, receiver), poll_with_permit(&permits, send));
        assert_eq!(free, Ok(0));
    }
}
