//! Where the admin socket of a node is, however long its directories and names are.

use swimring_runtime::os::socket_directory::SocketDirectory;

use crate::harness::{Node, Testbed, run, text};
use crate::tokens::{start, token_of};

/// A path of exactly this length in the testbed.
fn path_of_length(testbed: &Testbed, bytes: usize) -> String {
    format!("{:x<bytes$}", testbed.path_to("x"))
}

fn start_in(testbed: &Testbed, state: &str, name: &str) -> Node {
    start(testbed, name, |node| node.args(["--token", &token_of(testbed, "ca"), "--state", state]))
}

#[test]
fn the_default_socket_is_in_the_state_directory_whenever_it_fits_and_is_always_listed() {
    let testbed = Testbed::new();
    let private = SocketDirectory::below(std::slice::from_ref(&testbed.path));
    // With 80 bytes, the shortened name just fits on macOS.
    for (bytes, fits) in [(60, true), (80, true), (85, false), (200, false)] {
        let state = path_of_length(&testbed, bytes);
        let node = start_in(&testbed, &state, "a");
        assert_eq!(node.admin.starts_with(&state), fits, "{}", node.admin.display());
        assert_eq!(node.admin.ends_with("swimring-test-a.sock"), bytes == 60);
        assert!(private.list().contains(&node.admin));
        assert_eq!(node.ask(&["members"]).0, Some(0));
    }
}

#[test]
fn each_long_state_directory_has_its_own_socket_which_stays_the_same_after_a_crash() {
    let testbed = Testbed::new();
    let name = "n".repeat(63);
    let state = path_of_length(&testbed, 120);
    let mut node = start_in(&testbed, &state, &name);
    assert_ne!(start_in(&testbed, &path_of_length(&testbed, 121), &name).admin, node.admin);
    node.kill();
    assert_eq!(start_in(&testbed, &state, &name).admin, node.admin);
}

#[test]
fn a_given_path_that_is_too_long_is_refused_with_the_limit() {
    let testbed = Testbed::new();
    let path = path_of_length(&testbed, 108);
    let node = testbed.node_command("a", "a", &[], &["--admin", &path]).output().expect("the command runs");
    for output in [node, run(&["members", "--admin", &path])] {
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(3), "{said}");
        assert!(said.contains("108 bytes, and this system allows 10") && said.contains("shorter"), "{said}");
    }
}
