//! Owned work in real processes: `swimring run` beside standalone nodes, and the example `workers`.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;

use crate::harness::example::program;
use crate::harness::node::stop_all;
use crate::harness::process::assert_fails;
use crate::harness::{Process, TIMEOUT, Testbed, eventually, run, swimring, text, wait_for_agreement, wait_until};

/// Logs its start and its end, and holds a lock on its shard meanwhile, as do the processes that it starts. The system
/// frees the lock however they end. macOS has no `flock` command, but it has Perl.
const WORKER: &str = r#"
    exec 9>"$0.$SWIMRING_SHARD"
    if command -v flock >/dev/null; then
        flock -n 9
    else
        perl -MFcntl=:flock -e 'exit !flock(STDIN, LOCK_EX | LOCK_NB)' <&9
    fi || echo "overlap $SWIMRING_SHARD" >>"$0"
    trap 'sleep 0.2; echo "stop $SWIMRING_SHARD" >>"$0"; exit' TERM
    echo "start $SWIMRING_SHARD $1 $SWIMRING_FENCE" >>"$0"
    sleep 1000 & wait"#;

/// Runs `script` beside the node `name`. It gets the path of the log, and that name.
fn start_runner(testbed: &Testbed, name: &str, options: &[&str], script: &str) -> Process {
    let mut command = swimring();
    command.args(["run", "--admin", &testbed.path_to(&format!("{name}.sock"))]).args(options);
    command.args(["--", "sh", "-c", script, &testbed.path_to("runs"), name]);
    Process::spawn(command.stdin(Stdio::null()).stderr(Stdio::null()))
}

fn lines(testbed: &Testbed) -> Vec<String> {
    std::fs::read_to_string(testbed.path_to("runs")).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Waits until the last starts of the shards are at these nodes, in any order. Checks all starts so far.
fn wait_for_owners(testbed: &Testbed, expected: &[&str]) {
    eventually(&format!("the shards run at {expected:?}"), TIMEOUT, || {
        let lines = lines(testbed);
        let mut owners = BTreeMap::new();
        let mut fences = BTreeMap::new();
        for line in &lines {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["start", shard, owner, fence] => {
                    let fence: u64 = fence.parse().expect("a fence is a number");
                    assert!(fences.insert(shard, fence) < Some(fence), "{lines:?}");
                    owners.insert(shard, owner);
                }
                ["stop", shard] => _ = owners.remove(shard),
                _ => panic!("{lines:?}"),
            }
        }
        let mut owners: Vec<&str> = owners.into_values().collect();
        owners.sort_unstable();
        (owners == expected).then_some(())
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_process_in_another_session_and_environment_ends_with_its_run() {
    let testbed = Testbed::new();
    let _a = testbed.start("a", &[]);
    let lock = testbed.path.join("lock");
    let script = format!("env -i setsid flock '{}' sleep 600; exit", lock.display());
    let is_locked = || !Command::new("flock").arg("-n").arg(&lock).arg("true").status().unwrap().success();
    for end in [|mut runner: Process| runner.stop(), drop] {
        let runner = start_runner(&testbed, "a", &["--work", "one"], &script);
        wait_until("the shard runs", is_locked);
        end(runner);
        wait_until("its processes have ended", || !is_locked());
    }
}

#[test]
fn each_shard_has_one_process_through_a_stop_and_a_kill_of_run() {
    let testbed = Testbed::new();
    let [a, _b, _c] = testbed.cluster(&[]);
    let start = |name| start_runner(&testbed, name, &["--work", "orders", "--shards", "3"], WORKER);
    let _at_a = start("a");
    let at_b = start("b");
    let mut at_c = start("c");
    wait_for_owners(&testbed, &["a", "b", "c"]);
    let status = a.stdout(&["status"]);
    assert!(status.contains("orders"), "{status}");

    at_c.stop();
    assert!(lines(&testbed).iter().any(|line| line.starts_with("stop")), "the process had time to end");
    drop(at_b);
    wait_for_owners(&testbed, &["a", "a", "a"]);
}

/// Stores ten keys through its node when it is told to stop, each shard at another time, and logs the status lines.
const SAVING_WORKER: &str = r#"
    request='exec 3<>"/dev/tcp/${0/://}"; printf "PUT /kv/$1 HTTP/1.0\r\nhost: $0\r\n\r\n" >&3; head -n 1 <&3'
    trap 'sleep $SWIMRING_SHARD; for key in 0 1 2 3 4 5 6 7 8 9; do bash -c "$request" $http $key >>"$0.$1"; done; exit' TERM
    echo "start $SWIMRING_SHARD $1 $SWIMRING_FENCE" >>"$0"
    sleep 1000 & wait"#;

#[test]
fn processes_can_store_their_positions_when_all_nodes_stop_together() {
    let testbed = Testbed::new();
    let mut nodes: [_; 3] = testbed.cluster(&["--majority", "--expect", "3"]);
    let names = ["a", "b", "c"];
    let _runners = Vec::from_iter(names.iter().zip(&nodes).map(|(name, node)| {
        let script = format!("http={}{SAVING_WORKER}", node.http.as_ref().unwrap());
        start_runner(&testbed, name, &["--work", "orders", "--shards", "3"], &script)
    }));
    wait_for_owners(&testbed, &names);
    stop_all(&mut nodes);
    for name in names {
        let responses = testbed.read(&format!("runs.{name}"));
        assert!(responses.lines().count() >= 10 && responses.lines().all(|line| line.contains(" 20")), "{responses}");
    }
}

#[test]
#[ignore = "it waits until dead nodes are noticed"]
fn processes_end_before_others_start_if_their_node_is_paused_or_killed() {
    let testbed = Testbed::new();
    let [mut a, b, mut c] = testbed.cluster(&[]);
    let runners =
        ["a", "b", "c"].map(|name| start_runner(&testbed, name, &["--work", "orders", "--shards", "6"], WORKER));
    wait_for_owners(&testbed, &["a", "a", "b", "b", "c", "c"]);
    b.signal(Signal::STOP);
    wait_for_owners(&testbed, &["a", "a", "a", "c", "c", "c"]);
    b.signal(Signal::CONT);
    wait_for_owners(&testbed, &["a", "a", "b", "b", "c", "c"]);
    // The locks are free only if their parents have killed the processes.
    runners[0].signal(Signal::STOP);
    a.kill();
    wait_for_owners(&testbed, &["b", "b", "b", "c", "c", "c"]);
    c.kill();
    wait_for_owners(&testbed, &["b"; 6]);
}

#[test]
#[ignore = "it watches a job for half a minute"]
fn a_job_runs_once_in_each_second_through_a_rolling_deploy() {
    let names = ["a", "b", "c"];
    let testbed = Testbed::new();
    let mut nodes = Vec::from(testbed.cluster::<3>(&[]));
    let job = r#"sleep 0.5; echo "$SWIMRING_DUE_MS" >>"$0""#;
    let start = |name| start_runner(&testbed, name, &["--work", "report", "--every", "1s"], job);
    let mut runners = Vec::from(names.map(start));
    let wait_for_runs = || {
        let count = lines(&testbed).len();
        wait_until("the job runs", || lines(&testbed).len() >= count + 3);
    };
    wait_for_runs();
    for name in names.into_iter().cycle().take(6) {
        let mut node = nodes.remove(0);
        node.signal(Signal::TERM);
        runners.remove(0).stop();
        assert_eq!(node.wait_for_exit(), Some(0));
        runners.push(start(name));
        nodes.push(testbed.start(name, &[&nodes[0]]));
        wait_for_agreement(&nodes.iter().collect::<Vec<_>>(), 3);
        wait_for_runs();
    }
    let due: Vec<u64> = lines(&testbed).iter().map(|line| line.parse().expect("it is a number")).collect();
    assert!(due.windows(2).all(|pair| pair[1] == pair[0] + 1_000), "{due:?}");
}

#[test]
#[ignore = "it watches a job for half a minute"]
fn the_job_of_a_rust_program_runs_once_in_each_second_through_a_rolling_deploy() {
    let testbed = Testbed::new();
    let token = text(&run(&["certs", "token", "--ca", &testbed.path_to("ca")]).stdout);
    let after = |prefix: &str| -> Vec<String> {
        lines(&testbed).iter().filter_map(|line| Some(line.strip_prefix(prefix)?.to_owned())).collect()
    };
    let start = |number: usize| {
        let output = File::options().create(true).append(true).open(testbed.path_to("runs"));
        let mut command = Command::new(program("workers"));
        command.env("SWIMRING_TOKEN", &token).env("XDG_STATE_HOME", &testbed.path);
        command.env("SWIMRING_NAME", format!("w{number}")).env("SWIMRING_LISTEN", "127.0.0.1:0");
        command.envs(after("127.0.0.1:").last().map(|port| ("SWIMRING_SEED", format!("127.0.0.1:{port}"))));
        let worker = Process::spawn(command.stdout(output.expect("the file opens")));
        wait_until("it listens", || after("127.0.0.1:").len() > number);
        let count = after("report ").len();
        wait_until("the job runs", || after("report ").len() >= count + 2);
        worker
    };
    let mut workers: Vec<Process> = (0..3).map(start).collect();
    for number in 3..12 {
        workers.remove(0).stop();
        workers.push(start(number));
    }
    let due: Vec<u64> = after("report ").iter().map(|second| second.parse().expect("it is a number")).collect();
    assert!(due.windows(2).all(|pair| pair[1] == pair[0] + 1), "{due:?}");
}

#[test]
fn mistakes_are_refused_at_once_with_their_cause() {
    let testbed = Testbed::new();
    let node = testbed.start("a", &[]);
    let admin = node.admin.to_string_lossy();
    for (arguments, cause) in [
        (&["--", "true"][..], "--work"),
        (&["--work", "a"], "COMMAND"),
        (&["--work", "a", "--shards", "0", "--", "true"], "from 1 to 4096"),
        (&["--every", "soon", "--", "true"], "such as 60"),
        (&["--cron", "0 25 * * *", "--", "true"], "wrong hour"),
        (&["--cron", "@daily", "--time-zone", "Berlin", "--", "true"], "not a time zone"),
        (&["--work", "a", "--timeout", "1", "--", "true"], "--every"),
        (&["--every", "1d", "--", "echo hello"], "sh -c"),
        (&["--every", "1d", "--", "cd /tmp && true"], "sh -c"),
        (&["--work", "my orders", "--", "true"], "is not a name for work"),
    ] {
        let output = run(&[&["run", "--admin", &admin], arguments].concat());
        assert_fails(&output, 2, cause);
    }
}

/// Another process writes the file. A child of this one could inherit it while it is open, and it would then be too busy to run.
fn write_script(testbed: &Testbed, text: &str) -> String {
    let path = testbed.path_to("script");
    let written = Command::new("sh").args(["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#, &path, text]).status();
    assert!(written.expect("the shell runs").success());
    path
}

#[test]
fn a_script_that_cannot_run_is_refused_at_once_with_its_cause() {
    let testbed = Testbed::new();
    for (text, cause) in [
        ("#!/bin/sh\r\ntrue\r\n", "CRLF"),
        ("#! /usr/bin/env sh\r\ntrue\r\n", "CRLF"),
        ("\u{feff}#!/bin/sh\ntrue\n", "byte-order mark"),
        ("#!/no/shell -e\ntrue\n", r#"its interpreter "/no/shell""#),
    ] {
        assert_fails(&run(&["run", "--every", "1d", "--", &write_script(&testbed, text)]), 2, cause);
    }
}

#[test]
fn a_script_without_an_interpreter_runs_and_fails_if_its_background_work_has_to_be_stopped() {
    let testbed = Testbed::new();
    let node = testbed.start("a", &[]);
    let script = write_script(&testbed, r#"sleep "$1" &"#);
    let mut command = swimring();
    command.args(["run", "--admin", &testbed.path_to("a.sock"), "--every", "1s", "--", &script, "600"]);
    let _runner = Process::spawn(command.stderr(Stdio::null()));
    wait_until("the run has failed", || node.ask(&["jobs"]).1.contains("its background processes were stopped"));
}

#[test]
fn status_tells_of_a_failed_job_until_it_succeeds_and_of_a_retired_one_until_it_is_forgotten() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(&[]);
    let hangs_at_first = r#"[ -e "$0" ] || { echo >>"$0"; sleep 600; }; (sleep 0.2; echo filtered >>"$0") &"#;
    let mut runner =
        start_runner(&testbed, "a", &["--work", "backup", "--cron", "0 3 29 2 *", "--timeout", "3"], hangs_at_first);
    let says = |command, text| b.ask(&[command]).1.contains(text);
    wait_until("the job is known", || says("jobs", "-02-29T03:00:00Z"));

    b.stdout(&["jobs", "--run", "backup"]);
    wait_until("the run has failed", || says("status", "the job backup failed at a") && says("jobs", "timeout of 3s"));
    b.stdout(&["jobs", "--run", "backup"]);
    wait_until("the next one has succeeded", || says("jobs", ": ok"));
    assert_eq!(lines(&testbed), ["", "filtered"]);
    wait_until("status no longer warns", || says("status", "all well"));

    assert_fails(&a.run(&["jobs", "--forget", "backup"]), 3, "still offer");
    runner.stop();
    wait_until("the job is missed", || says("status", "no member offers the job backup"));
    b.stdout(&["jobs", "--forget", "backup"]);
    wait_until("it is gone", || !says("status", "backup"));
}

#[test]
fn check_waits_for_a_job_and_a_run_that_a_shutdown_cuts_off_gets_sigterm_and_is_repeated() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(&[]);
    let script = r#"trap 'echo told >>"$0"; exit 0' TERM; echo "$SWIMRING_DUE_MS" >>"$0"; sleep 600 & wait"#;
    let start =
        |name| start_runner(&testbed, name, &["--work", "backup", "--every", "1s", "--stop-within", "0"], script);
    let mut first = start("a");
    wait_until("check refuses", || {
        a.ask(&["check"]).1.contains("the job backup has been running") && !lines(&testbed).is_empty()
    });
    first.signal(Signal::HUP);
    first.stop();
    let _second = start("b");
    wait_until("it runs again", || lines(&testbed).len() == 3);
    let lines = lines(&testbed);
    assert_eq!(lines[1..], ["told", &lines[0]]);
}

/// Starts `run` without a node. Returns what it has said when it begins to wait for one, or as an error when it refuses to start.
fn first_words(testbed: &Testbed, variables: &[(&str, &str)]) -> Result<String, String> {
    let log = testbed.path_to("run.log");
    let said = || std::fs::read_to_string(&log).expect("the log exists");
    let mut command = swimring();
    command.args(["run", "--admin", &testbed.path_to("a.sock"), "--work", "backup", "--", "true"]);
    command.env_remove("TZ").env_remove("CRON_TZ").envs(variables.iter().copied());
    let mut runner = Process::spawn(command.stderr(File::create(&log).expect("the file opens")));
    eventually("it waits or exits", TIMEOUT, || match runner.try_wait().expect("it is a child") {
        Some(status) => {
            assert_eq!(status.code(), Some(2), "{}", said());
            Some(Err(said()))
        }
        None => said().contains("trying again").then(|| Ok(said())),
    })
}

#[test]
fn work_with_an_empty_name_is_refused() {
    let output = swimring().args(["run", "--work", "", "--", "true"]).output().expect("it starts");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert!(said.contains("is not a name for work"), "{said}");
}

#[test]
fn a_job_whose_schedule_is_empty_or_misnamed_is_refused() {
    let testbed = Testbed::new();
    for (name, value) in [
        ("SWIMRING_CRON", ""),
        ("SWIMRING_EVERY", " \r"),
        ("SWIMRING_SCHEDULE", ""),
        ("SWIMRING_CRONTAB", "0 3 * * *"),
        ("SWIMRING_CORN", "nightly"),
        ("SWIMRING_BACKUP", "@daily"),
        ("SWIMRING_INTERVAL", "1d"),
        ("SWIMRING_JOB_PERIOD_SECONDS", "60"),
        ("SWIMRING_RUN_AT", "03:00"),
        ("SWIMRING_EVRY", "1d"),
        ("swimring_every", "1d"),
        ("SWIMRNG_EVERY", "1d"),
        ("SWIM_RING_CRON", "@daily"),
        ("SWIMRING_CRON ", "@daily"),
        ("SWIMRING_TZ", "UTC"),
        ("SWIMRING_TIME_ZONE", "UTC"),
        ("SWIMRING_TIMEOUT", "2h"),
    ] {
        let refusal = first_words(&testbed, &[(name, value)]).expect_err(name);
        assert!(refusal.contains(name) && refusal.contains("schedule"), "{refusal}");
    }
}

#[test]
fn work_without_a_schedule_says_so_and_starts_beside_variables_of_other_programs() {
    let variables = [
        ("SWIMRING_PROBE_INTERVAL", "1s"),
        ("SWIMRING_TIMEOUT", ""),
        ("SWIMRING_ZONE", "east"),
        ("SWIMRING_CRON_SERVICE_HOST", "127.0.0.1"),
        ("BACKUP_SCHEDULE", "@daily"),
    ];
    let said = first_words(&Testbed::new(), &variables).unwrap();
    assert!(said.contains("has no schedule") && said.contains("BACKUP_SCHEDULE"), "{said}");
}

#[test]
fn a_job_tells_its_schedule_its_zone_and_its_next_run() {
    let testbed = Testbed::new();
    let nightly = ("SWIMRING_CRON", "0 3 * * *");
    for (variables, parts) in [
        ([("SWIMRING_CRON", ""), ("SWIMRING_EVERY", "24h")], ["every 1d", "00:00:00 UTC"]),
        ([nightly, ("SWIMRING_EVERY", "")], ["0 3 * * * UTC", "03:00:00 UTC"]),
        ([nightly, ("SWIMRING_TIME_ZONE", "\"Asia/Tokyo\"\r")], ["0 3 * * * Asia/Tokyo", "03:00:00 Asia/Tokyo"]),
        ([nightly, ("CRON_TZ", "Asia/Tokyo")], ["ignores CRON_TZ", "03:00:00 UTC"]),
        ([nightly, ("TZ", "Asia/Tokyo")], ["ignores TZ", "03:00:00 UTC"]),
        ([("SWIMRING_CRON", "*/90 * * * *"), ("SWIMRING_TIMEOUT", "90")], ["--every 90m", "timeout 90s"]),
    ] {
        let said = first_words(&testbed, &variables).unwrap();
        assert!(parts.iter().all(|part| said.contains(part)), "{said}");
    }
}

#[test]
fn a_node_logs_a_misleading_schedule() {
    let testbed = Testbed::new();
    let node = testbed.start("a", &[]);
    let _runner = start_runner(&testbed, "a", &["--cron", "*/90 * * * *"], "true");
    node.wait_for_log("--every 90m");
}

/// Runs the shell code of the supplied unit with this environment file. It prints the arguments that `swimring` would get.
fn start_unit(testbed: &Testbed, file: &str, cron: &str) -> Output {
    let unit = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/deploy/swimring-run@.service"));
    let unit = unit.expect("the unit is there");
    let (_, rest) = unit.split_once("ExecStart=/bin/sh -c '").expect("it starts a shell");
    let (code, _) = rest.split_once("' sh %i").expect("the shell gets the name");
    let code = code.replace("\\\n", " ").replace(r"\'", "'").replace(r"\\", r"\").replace("$$", "$");
    let code = code.replace("/etc/swimring/work", ".").replace("/usr/local/bin/swimring", "printf '%s|'");
    std::fs::write(testbed.path_to("backup.env"), file).expect("the file is written");
    let mut shell = Command::new("sh");
    shell.args(["-c", &code, "sh", "backup"]).current_dir(&testbed.path);
    shell.env("COMMAND", r"echo \$A").env("SWIMRING_CRON", cron).output().expect("the shell runs")
}

#[test]
fn the_unit_passes_the_schedule_as_a_flag_and_reports_what_systemd_drops() {
    let testbed = Testbed::new();
    let arguments = |cron| text(&start_unit(&testbed, "", cron).stdout);
    assert_eq!(arguments(""), r"run|--work|backup|--|/bin/sh|-c|echo \$A|");
    assert_eq!(arguments("0 3 * * *"), r"run|--work|backup|--cron=0 3 * * *|--|/bin/sh|-c|echo \$A|");

    let warns = |file| text(&start_unit(&testbed, file, "").stderr).contains("backslashes");
    assert!(warns(r"COMMAND=find . -exec rm {} \;"));
    assert!(!warns(r"COMMAND=find . -exec rm {} \\;"));
    assert!(!warns(r"COMMAND='find . -exec rm {} \;'"));
    assert_fails(&start_unit(&testbed, "export SWIMRING_CRON=@daily", ""), 2, "export");
}
