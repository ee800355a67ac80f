//! What a node tells systemd, and how it reads its configuration file.

use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;

use crate::harness::process::assert_fails;
use crate::harness::{TIMEOUT, Testbed, eventually, run, swimring, text};

#[test]
fn systemd_hears_when_the_node_takes_keys_that_it_lives_and_that_it_leaves() {
    let testbed = Testbed::new();
    let path = testbed.path.join("notify.sock");
    let socket = UnixDatagram::bind(&path).expect("the socket can be bound");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout can be set");
    let mut command = testbed.node_command("a", "a", &[], &[]);
    command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "1000000");
    let node = testbed.spawn("a", command);
    let wait_for = |wanted: &str| {
        eventually(wanted, TIMEOUT, || {
            let mut bytes = [0; 1_024];
            let length = socket.recv(&mut bytes).expect("the node sends something");
            text(&bytes[..length]).lines().any(|line| line == wanted).then_some(())
        });
    };
    wait_for("READY=1");
    wait_for("WATCHDOG=1");
    wait_for("WATCHDOG=1");
    node.signal(Signal::TERM);
    wait_for("STOPPING=1");
}

#[test]
fn a_node_reads_its_configuration_file_under_variables_and_options() {
    let testbed = Testbed::new();
    let file = testbed.path_to("node.toml");
    let lines = ["weight = 7", "zone = \"file\"", "tag = { role = \"web\" }", "max_entries = 5"];
    std::fs::write(&file, lines.join("\r\n")).expect("the file can be written");
    let mut command = testbed.node_command("a", "a", &[], &["--config", &file, "--weight", "3"]);
    command.env("SWIMRING_ZONE", "variable");
    let node = testbed.spawn("a", command);
    let members = node.admin_get("/members").expect("the node answers");
    let own = &members["members"][0];
    assert_eq!(own["weight"], 3);
    assert_eq!(own["zone"], "variable");
    assert_eq!(own["tags"]["role"], "web");
    assert_eq!(node.admin_get("/data").expect("the node answers")["entries_max"], 5);

    let shown = swimring().args(["config", "show", "--config", &file]).env("SWIMRING_ZONE", "z").output();
    let shown = text(&shown.expect("the command runs").stdout);
    let line = |name: &str| shown.lines().find(|line| line.starts_with(name)).unwrap_or_default().to_owned();
    assert!(line("weight").ends_with("node.toml, line 1"), "{shown}");
    assert!(line("zone").ends_with("SWIMRING_ZONE") && line("listen ").ends_with("default"), "{shown}");
}

#[test]
fn mistakes_in_a_configuration_file_are_named_with_their_line() {
    let testbed = Testbed::new();
    let file = testbed.path_to("node.toml");
    for (content, expected) in [
        ("weight = 1\nwieght = 2\n", "line 2: there is no option \"wieght\"; did you mean \"weight\"?"),
        ("\nlisten = \"everywhere\"\n", "line 2: invalid value 'everywhere' for '--listen"),
        ("weight = 9999999\n", "line 1: invalid value '9999999' for '--weight"),
        ("seed = [\"a:1\", 5.5]\n", "line 1: \"seed\" takes a text"),
        ("majority = \"maybe\"\n", "line 1: \"majority\" takes true or false"),
        ("weight = \n", "line 1: "),
    ] {
        std::fs::write(&file, content).expect("the file can be written");
        for arguments in [&["config", "check", &file][..], &["node", "--identity", "x", "--config", &file]] {
            assert_fails(&run(arguments), 2, expected);
        }
    }
}
