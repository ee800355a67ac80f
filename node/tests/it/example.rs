//! Runs the example of the documentation as a reader would: instances that share their sessions.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{PROGRAM, Response, TIMEOUT, Testbed, eventually, http_request, text};

struct Instance {
    process: Child,
    http: String,
    gossip: String,
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Instance {
    fn start(testbed: &Testbed, name: &str, seed: Option<&Self>) -> Self {
        testbed.issue("ca", name, name, "2");
        let mut command = Command::new(program("sessions"));
        command.args(["--identity", &testbed.path_to(name)]);
        if let Some(seed) = seed {
            command.args(["--seed", &seed.gossip]);
        }
        let mut process = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("the process starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("stdout is piped"))
            .read_line(&mut line)
            .expect("the process prints its addresses");
        let words: Vec<&str> = line.split_whitespace().collect();
        let http = words[0].strip_prefix("http://").expect("the address is valid").to_owned();
        Self { process, http, gossip: words[2].to_owned() }
    }

    /// Stops the instance gracefully.
    fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("the process runs");
        let ended = eventually("the instance ends", TIMEOUT, || self.process.try_wait().ok().flatten());
        assert!(ended.success());
    }

    fn request(&self, method: &str, path: &str, cookie: &str) -> Response {
        let stream = std::net::TcpStream::connect(&self.http).expect("the HTTP port accepts connections");
        http_request(stream, method, path, &[("cookie", cookie)], b"").expect("the instance answers")
    }
}

/// The Cargo profile with which these tests were built.
pub(crate) fn profile() -> &'static str {
    match PROGRAM.rsplit('/').nth(1).expect("programs are in target/PROFILE") {
        "debug" => "test",
        other => other,
    }
}

/// The path of an example's binary. Cargo builds examples together with all tests, but not for a single test target; then this
/// builds it.
pub(crate) fn program(name: &str) -> PathBuf {
    let directory = Path::new(PROGRAM).parent().expect("programs are in target/PROFILE");
    let program = directory.join("examples").join(name);
    if !program.exists() {
        let mut build = Command::new(env!("CARGO"));
        build.args(["build", "--locked", "--example", name, "--profile", profile()]);
        build.arg("--target-dir").arg(directory.join(".."));
        let built = build.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs");
        assert!(built.status.success(), "{}", text(&built.stderr));
    }
    program
}

#[test]
fn a_user_stays_logged_in_while_every_instance_is_restarted() {
    let testbed = Testbed::new();
    let a = Instance::start(&testbed, "a", None);
    let b = Instance::start(&testbed, "b", Some(&a));
    let login = a.request("POST", "/login/ada", "");
    let id = login.head.split("session=").nth(1).and_then(|rest| rest.split(';').next()).expect("there is a cookie");
    let cookie = format!("session={id}");
    assert_eq!(login.status, 200);
    let mut visits = 0;
    let mut visit = |instance: &Instance| {
        visits += 1;
        let page = instance.request("GET", "/", &cookie);
        assert_eq!(page.status, 200);
        assert_eq!(text(&page.body), format!("ada, this is visit {visits}\n"));
    };
    visit(&a);
    visit(&b);
    a.stop();
    visit(&b);
    let c = Instance::start(&testbed, "c", Some(&b));
    visit(&c);
    b.stop();
    visit(&c);
    assert_eq!(c.request("POST", "/logout", &cookie).status, 200);
    assert_eq!(c.request("GET", "/", &cookie).status, 401);
}
