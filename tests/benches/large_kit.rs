//! What a join and a crash cost each node of a large cluster: whole nodes with stores, in the virtual time of the test kit.
//!
//! `cargo bench -p swimring-benches --features test-kit --bench large_kit -- [--nodes N]...`
//!
//! One cluster grows through all sizes. At each it is idle, takes a join, and takes a crash, after which all values are read.
//! All nodes run on one thread, so the time that passes is their CPU time. It includes the kit's own work.

use std::time::{Duration, Instant};

use clap::Parser;
use swimring::test_kit::{self, Sim};
use swimring::{Builder, Map, Store};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const VALUES: u64 = 2_000;
/// How much virtual time each measurement covers.
const SPAN: Duration = Duration::from_secs(15);

#[derive(Parser)]
struct Arguments {
    /// The sizes of the cluster, in rising order. 250 nodes take 5 GiB, and 1,000 take 13 GiB and half an hour.
    #[arg(long, default_values_t = [125, 250])]
    nodes: Vec<usize>,
    /// Set by `cargo bench`. Without it, as in `cargo test --benches`, a small cluster shows that the benchmark works.
    #[arg(long)]
    bench: bool,
}

fn main() {
    let arguments = Arguments::parse();
    let sizes = if arguments.bench { arguments.nodes } else { vec![5] };
    test_kit::seeds([1]).run(async |sim| {
        let nodes = sim.start(3, app).await;
        let values: Map<str, u64> = nodes[0].map("values");
        for number in 0..VALUES {
            values.put(&number.to_string(), &number).await.expect("the cluster is healthy");
        }
        println!("nodes   CPU ms of each in {SPAN:?}: idle     join    crash   MiB of each");
        for &size in &sizes {
            grow(&sim, size).await;
            measure(&sim, size).await;
            for number in 0..VALUES {
                assert_eq!(values.get(&number.to_string()).await, Ok(Some(number)), "no value is lost");
            }
        }
    });
}

fn app(builder: Builder) -> Builder {
    builder.store(Store::default())
}

/// Adds a fifth at a time, as an autoscaler might.
async fn grow(sim: &Sim, size: usize) {
    loop {
        let running = sim.numbers().len();
        if running >= size {
            return;
        }
        sim.start(running.div_ceil(5).min(size - running), app).await;
    }
}

async fn measure(sim: &Sim, size: usize) {
    let idle = cpu_time_of(sim, async {}).await;
    let join = cpu_time_of(sim, async { _ = sim.launch(1, |_, builder| app(builder)).await }).await;
    let victim = sim.numbers()[size / 2];
    let crash = cpu_time_of(sim, sim.kill(victim)).await;
    let [idle, join, crash] = [idle, join, crash].map(|time| time.as_secs_f64() * 1e3 / size as f64);
    let mib = resident_mib().map_or("?".into(), |mib| format!("{:.1}", mib / size as f64));
    println!("{size:5} {idle:29.1} {join:8.1} {crash:8.1} {mib:>13}");
}

/// The CPU time of all nodes for a change and the [`SPAN`] after it, or until they have settled.
async fn cpu_time_of(sim: &Sim, change: impl Future<Output = ()>) -> Duration {
    let began = Instant::now();
    change.await;
    tokio::time::sleep(SPAN).await;
    sim.settled().await;
    began.elapsed()
}

/// `None` outside Linux.
fn resident_mib() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1_024.0)
}
