//! Settings as templates and files of variables deliver them, and `swimring config check` beside a real start.

use std::fs;
use std::process::Command;

use crate::harness::process::{assert_fails, outcome};
use crate::harness::{Node, Testbed, run, swimring, wait_for_agreement};

/// A node in the working directory `cwd`, with `SWIMRING_SAVE`.
fn saving_node(testbed: &Testbed, save: &str) -> Node {
    let directory = testbed.path.join("cwd");
    fs::create_dir_all(&directory).expect("the directory can be created");
    let mut command = testbed.node_command("a", "a", &[], &[]);
    command.current_dir(directory).env("HOME", &testbed.path).env("SWIMRING_SAVE", save);
    let node = testbed.spawn("a", command);
    wait_for_agreement(&[&node], 1);
    node
}

#[test]
fn values_are_saved_where_the_setting_means() {
    let testbed = Testbed::new();
    let mut node = saving_node(&testbed, &format!("\"{}\"\r", testbed.path_to("volume")));
    assert_eq!(node.put("key", "value"), 204);
    node.stop();
    assert_eq!(saving_node(&testbed, "~/volume").get("key").as_deref(), Some("value"));
    assert_eq!(saving_node(&testbed, "false").get("key"), None);
    assert_eq!(fs::read_dir(testbed.path.join("cwd")).unwrap().count(), 0);

    // What an operator leaves behind who moves `*.values` to the right place.
    fs::create_dir_all(testbed.path.join("cwd/~/volume")).unwrap();
    testbed.write("cwd/~/volume/values.lock", "");
    assert_eq!(saving_node(&testbed, "~/volume").get("key").as_deref(), Some("value"));
}

#[test]
fn a_directory_that_was_filled_under_a_mistaken_name_opens_with_a_warning() {
    for mistaken in ["true", "false", "\"/volume\"", "\"\""] {
        let testbed = Testbed::new();
        let mut node = saving_node(&testbed, &format!("./{mistaken}/"));
        assert_eq!(node.put("key", "value"), 204);
        node.stop();
        let node = saving_node(&testbed, mistaken);
        assert_eq!(node.get("key").as_deref(), Some("value"), "{mistaken}");
        node.wait_for_log("SWIMRING_SAVE is taken literally");
    }
}

#[test]
fn the_variables_of_other_commands_may_have_quotes_too() {
    let testbed = Testbed::new();
    let [node] = testbed.cluster(&[]);
    let admin = format!("'{}'", node.admin.display());
    let cordon = |force| outcome(swimring().arg("cordon").env("SWIMRING_ADMIN", &admin).env("SWIMRING_FORCE", force)).0;
    assert_eq!(["\"false\"", "perhaps", "\"true\""].map(cordon), [3, 2, 0].map(Some));
}

#[test]
fn the_check_of_a_file_ends_as_the_node_does() {
    let testbed = Testbed::new();
    let identity = testbed.identity("a");
    let in_testbed = |command: &mut Command| {
        command.current_dir(&testbed.path).env("SWIMRING_DEFAULT_LISTEN", "127.0.0.1:0");
        outcome(command.env("SWIMRING_IDENTITY", &identity))
    };
    for (content, code) in [
        ("", 0),
        ("save = false\nmajority = 'no'", 0),
        ("save = 'values'\nmajority = true\nsave-sync = true", 0),
        ("state = 'new'\nadmin = 'new/a.sock'", 0),
        ("save = true", 2),
        ("save-sync = true", 2),
        ("zone = ''", 2),
        ("tag = ['a=1', 'a=2']", 2),
        ("name = 'b'", 2),
        ("listen = '0.0.0.0:0'", 2),
        ("listen = '127.0.0.1:65535'", 2),
        ("advertise = '127.0.0.1:0'", 2),
        ("advertise-calls = 7", 2),
        ("redis = '0.0.0.0:0'", 2),
        ("redis-tls = '127.0.0.1:0'", 2),
        ("session-cookie = 'id'", 2),
        ("redis-tls = '127.0.0.1:0'\ntls-cert = 'absent'\ntls-key = 'absent'", 3),
        ("http = '127.0.0.1:19090'\nmetrics = '127.0.0.1:19090'", 3),
        ("save = 'node.toml'", 3),
        ("state = 'node.toml/state'", 3),
        ("admin = 'absent/a.sock'", 3),
    ] {
        let file = testbed.write("node.toml", content);
        for arguments in [&["config", "check"][..], &["node", "--until-stdin-closes", "--config"]] {
            let (ended_with, output) = in_testbed(swimring().args(arguments).arg(&file));
            assert_eq!(ended_with, Some(code), "{arguments:?} with {content:?}: {output}");
        }
    }
}

#[test]
fn an_endless_file_is_refused() {
    for (arguments, code) in [
        (&["config", "check"][..], 2),
        (&["certs", "show"], 3),
        (&["members", "--admin", "127.0.0.1:1", "--admin-token"], 2),
    ] {
        assert_fails(&run(&[arguments, &["/dev/zero"]].concat()), code, "at most 1048576 bytes");
    }
}
