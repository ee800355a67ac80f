//! What a crash costs the clients of three nodes, and those of Redis with a replica and three Sentinels.
//!
//! `.ci/long sentinel` runs this test, and its log has the figures.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::harness::{TIMEOUT, Testbed, eventually, wait_for_agreement};
use crate::redis::start;

/// Clients that write at the same time.
const WRITERS: usize = 16;
const CRASHES: usize = 5;

/// Sends one command as a line, and returns the first line of the answer, or the content of a bulk string.
fn ask(stream: &mut BufReader<TcpStream>, command: &str) -> Option<String> {
    stream.get_mut().write_all(format!("{command}\r\n").as_bytes()).ok()?;
    let mut line = String::new();
    stream.read_line(&mut line).ok().filter(|count| *count > 0)?;
    if line.starts_with('$') && !line.starts_with("$-") {
        line.clear();
        stream.read_line(&mut line).ok()?;
    }
    Some(line.trim_end().into())
}

fn connect(address: &str) -> Option<BufReader<TcpStream>> {
    let stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    stream.set_nodelay(true).ok()?;
    Some(BufReader::new(stream))
}

/// An acknowledged `SET key number`.
struct Acknowledged {
    at: Instant,
    key: String,
    number: u32,
}

/// What the clients have seen of one crash.
struct CrashCost {
    acknowledged: usize,
    /// How many of the acknowledged writes are gone.
    lost: usize,
    /// The longest time without an acknowledgement.
    gap: Duration,
}

impl CrashCost {
    fn print(&self, name: &str) {
        let Self { acknowledged, lost, gap } = self;
        println!(
            "{name}: {acknowledged} writes acknowledged, {lost} of them lost, {:.1} s without any",
            gap.as_secs_f64()
        );
    }
}

/// Writes through the server that `find` names, while `crash` kills one.
fn write_through(find: impl Fn() -> Option<String> + Sync, crash: impl FnOnce()) -> CrashCost {
    let written = Mutex::new(Vec::new());
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let find = &find;
            let written = &written;
            let is_over = &is_over;
            scope.spawn(move || {
                let mut connection = None;
                for number in 0.. {
                    if is_over.load(Ordering::Relaxed) {
                        return;
                    }
                    let key = format!("{writer}:{number}");
                    let answer = match &mut connection {
                        Some(connection) => ask(connection, &format!("SET {key} {number}")),
                        None => None,
                    };
                    match answer.as_deref() {
                        Some("+OK") => written.lock().expect("no writer panics").push(Acknowledged {
                            at: Instant::now(),
                            key,
                            number,
                        }),
                        // It has moved or is gone.
                        _ => {
                            connection = find().and_then(|address| connect(&address));
                            std::thread::sleep(Duration::from_millis(10));
                        }
                    }
                }
            });
        }
        let is_busy = || (written.lock().expect("no writer panics").len() > 5_000).then_some(());
        eventually("many writes have succeeded", TIMEOUT, is_busy);
        let crashed = Instant::now();
        let before = written.lock().expect("no writer panics").len();
        crash();
        eventually("writes succeed again", TIMEOUT * 2, || {
            let is_later = |write: &&Acknowledged| write.at.duration_since(crashed) > Duration::from_millis(500);
            let written = written.lock().expect("no writer panics");
            (written.len() > before && written.iter().rev().take_while(is_later).count() > 1_000).then_some(())
        });
        is_over.store(true, Ordering::Relaxed);
    });
    let mut written = written.into_inner().expect("no writer panics");
    written.sort_by_key(|write| write.at);
    let gap = written.windows(2).map(|pair| pair[1].at - pair[0].at).max().unwrap_or_default();
    let mut connection = find().and_then(|address| connect(&address)).expect("a server is there");
    let is_lost = |Acknowledged { key, number, .. }: &&Acknowledged| {
        ask(&mut connection, &format!("GET {key}")).as_deref() != Some(&*number.to_string())
    };
    CrashCost { acknowledged: written.len(), lost: written.iter().filter(is_lost).count(), gap }
}

/// Programs that end with the test.
struct Programs(Vec<Child>);

impl Drop for Programs {
    fn drop(&mut self) {
        for program in &mut self.0 {
            _ = program.kill().and_then(|()| program.wait());
        }
    }
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port is free").port()
}

/// Redis with a replica, and three Sentinels that watch them as long as Swimring watches a silent member.
fn crash_of_redis(testbed: &Testbed, round: usize) -> CrashCost {
    let mut programs = Programs(Vec::new());
    let mut run = |arguments: &[String]| {
        let program =
            Command::new("redis-server").args(arguments).current_dir(&testbed.path).stdout(Stdio::null()).spawn();
        programs.0.push(program.expect("redis-server is installed"));
    };
    let primary = free_port();
    let replica = free_port();
    for port in [primary, replica] {
        let of = if port == primary { String::new() } else { format!(" --replicaof 127.0.0.1 {primary}") };
        let words = format!("--port {port} --save  --appendonly no --repl-diskless-sync-delay 0{of}");
        run(&words.split(' ').map(str::to_owned).collect::<Vec<_>>());
    }
    let replicates = || ask(&mut connect(&format!("127.0.0.1:{primary}"))?, "WAIT 1 100").filter(|count| count == ":1");
    eventually("the replica follows", TIMEOUT, replicates);
    let sentinels = [free_port(), free_port(), free_port()];
    for port in sentinels {
        let file = testbed.path.join(format!("sentinel-{round}-{port}"));
        let text = format!(
            "port {port}\nsentinel monitor it 127.0.0.1 {primary} 2\nsentinel down-after-milliseconds it 3000\nsentinel failover-timeout it 10000\n"
        );
        std::fs::write(&file, text).expect("it can be written");
        run(&[file.display().to_string(), "--sentinel".into()]);
    }
    let knows_all = || {
        let mut at = connect(&format!("127.0.0.1:{}", sentinels[0]))?;
        ask(&mut at, "SENTINEL ckquorum it").filter(|answer| answer.starts_with("+OK 3 usable"))
    };
    eventually("the Sentinels know each other", TIMEOUT, knows_all);
    let find = || {
        let mut at = connect(&format!("127.0.0.1:{}", sentinels[0]))?;
        at.get_mut().write_all(b"SENTINEL get-master-addr-by-name it\r\n").ok()?;
        let lines: Vec<String> = at.lines().take(5).map_while(Result::ok).collect();
        Some(format!("{}:{}", lines.get(2)?, lines.get(4)?))
    };
    let mut killed = programs.0.remove(0);
    write_through(find, || killed.kill().and_then(|()| killed.wait()).map(|_| ()).expect("it can be killed"))
}

fn crash_of_swimring(testbed: &Testbed, round: usize) -> CrashCost {
    let name = |letter: &str| format!("{letter}{round}");
    let a = start(testbed, &name("a"), &[]);
    let b = start(testbed, &name("b"), &[&a]);
    let c = start(testbed, &name("c"), &[&a]);
    wait_for_agreement(&[&a, &b, &c], 3);
    write_through(|| b.redis.clone(), || c.signal(Signal::KILL))
}

#[test]
#[ignore = "needs redis-server"]
fn a_crash_loses_no_acknowledged_write() {
    let testbed = Testbed::new();
    let mut lost = 0;
    for round in 0..CRASHES {
        let ours = crash_of_swimring(&testbed, round);
        ours.print("Swimring");
        lost += ours.lost;
        crash_of_redis(&testbed, round).print("Redis with Sentinel");
    }
    assert_eq!(lost, 0);
}
