//! A disk that is really full: a small file system in memory, which only root can mount.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::geteuid;

use crate::harness::process::outcome;
use crate::harness::redis::{REDIS, talk, wait_for_answer};
use crate::harness::{Node, Testbed, free_udp_address, wait_until};

/// Unmounted at the end of the test.
struct SmallDisk {
    mount_point: PathBuf,
}

impl SmallDisk {
    fn mount(mount_point: PathBuf) -> Self {
        fs::create_dir(&mount_point).expect("the directory can be created");
        let options = format!("size=20m,mode=700,uid={}", geteuid().as_raw());
        let (code, output) = outcome(as_root("mount").args(["-t", "tmpfs", "-o", &options, "small"]).arg(&mount_point));
        assert_eq!(code, Some(0), "{output}");
        Self { mount_point }
    }

    /// Takes all space that is free.
    fn fill(&self) {
        let filler = File::options().create(true).append(true).open(self.mount_point.join("filler"));
        let copied = io::copy(&mut io::repeat(0), &mut filler.expect("the disk is writable"));
        assert_eq!(copied.map_err(|problem| problem.kind()), Err(io::ErrorKind::StorageFull));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let (code, output) = outcome(as_root("umount").arg("--lazy").arg(&self.mount_point));
        assert!(code == Some(0) || std::thread::panicking(), "{output}");
    }
}

fn as_root(program: &str) -> Command {
    if geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("sudo");
    command.args(["--non-interactive", program]);
    command
}

/// Starts a node with both of its directories in `NAME.disk`.
fn start_voter(testbed: &Testbed, name: &str, address: &str, seeds: &[String]) -> Node {
    let state = testbed.path_to(&format!("{name}.disk/state"));
    let values = testbed.path_to(&format!("{name}.disk/values"));
    let mut options = vec!["--majority", "--expect", "3", "--state", &state, "--save", &values, "--save-sync"];
    options.extend(["--preset", "lan", "--listen", address]);
    options.extend(REDIS);
    testbed.start_with(name, name, seeds, &options).expect("the node starts")
}

#[test]
#[ignore = "it needs root or sudo"]
fn a_voter_whose_disk_is_full_votes_on_a_failover_and_remembers_that_after_its_own_crash() {
    let testbed = Testbed::new();
    let disk = SmallDisk::mount(testbed.path.join("b.disk"));
    let addresses = [(); 3].map(|()| free_udp_address().to_string());
    let healthy = start_voter(&testbed, "a", &addresses[0], &addresses);
    let mut full = start_voter(&testbed, "b", &addresses[1], &addresses);
    let mut crashing = start_voter(&testbed, "c", &addresses[2], &addresses);
    let (code, output) = healthy.ask(&["check", "--wait", "60"]);
    assert_eq!(code, Some(0), "{output}");
    let key = healthy.key_of("c");
    wait_for_answer(&healthy, &format!("SET {key} 1"), "+OK");

    let large_write = format!("SET {} {}", healthy.key_of("b"), "x".repeat(10_000));
    wait_until("b cannot save its values", || {
        disk.fill();
        talk(&healthy, &large_write);
        full.log().contains("cannot save values")
    });
    disk.fill();
    crashing.kill();
    wait_for_answer(&healthy, &format!("GET {key}"), "$1 1");
    wait_for_answer(&healthy, &format!("SET {key} 2"), "+OK");
    assert!(!full.log().contains("state_not_stored"), "{}", full.log());

    full.kill();
    disk.fill();
    let restarted = start_voter(&testbed, "b", &addresses[1], &addresses);
    healthy.wait_for_state("b", "alive");
    wait_for_answer(&restarted, &format!("SET {key} 3"), "+OK");
}
