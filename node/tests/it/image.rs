//! A node with the variables that the container image sets.

use std::path::Path;
use std::process::Command;

use crate::harness::{Testbed, swimring, text, wait_for_agreement};
use crate::tokens::{start, token_of};

const CONTAINERFILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/deploy/Containerfile");

/// `volume` replaces `/state`, because tests share the root directory of this machine.
pub(crate) fn in_image<'a>(command: &'a mut Command, volume: &Path) -> &'a mut Command {
    let file = std::fs::read_to_string(CONTAINERFILE).expect("the file exists");
    let settings = file.lines().filter_map(|line| line.strip_prefix("ENV ")).flat_map(str::split_whitespace);
    for setting in settings {
        let (variable, value) = setting.split_once('=').expect("a variable has a value");
        command.env(variable, if value == "/state" { volume } else { Path::new(value) });
    }
    command.env_remove("SWIMRING_LISTEN")
}

/// The address that a node with this environment would listen on.
fn listen_address(command: &mut Command) -> String {
    let shown = text(&command.args(["config", "show"]).output().expect("the command runs").stdout);
    let line = shown.lines().find_map(|line| line.strip_prefix("listen ")).expect("the option is shown");
    line.split_whitespace().next().expect("the option has a value").into()
}

#[test]
fn the_image_listens_on_all_addresses_unless_the_user_chooses_one() {
    let testbed = Testbed::new();
    let file = testbed.path_to("node.toml");
    assert_eq!(listen_address(&mut swimring()), "127.0.0.1:7946");
    assert_eq!(listen_address(in_image(&mut swimring(), &testbed.path)), "0.0.0.0:7946");
    assert_eq!(
        listen_address(in_image(&mut swimring(), &testbed.path).env("SWIMRING_LISTEN", "127.0.0.1:1")),
        "127.0.0.1:1"
    );
    for (setting, expected) in [("expect = 3", "0.0.0.0:7946"), ("listen = '127.0.0.1:2'", "127.0.0.1:2")] {
        std::fs::write(&file, setting).unwrap();
        assert_eq!(listen_address(in_image(&mut swimring(), &testbed.path).env("SWIMRING_CONFIG", &file)), expected);
    }
}

#[test]
fn the_first_node_in_the_image_needs_no_seed_and_no_address() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let start_in_image = |name: &str, more: &[&str]| {
        start(&testbed, name, |node| {
            // Tests share the ports of this machine.
            in_image(node, &testbed.path.join(name)).env("SWIMRING_DEFAULT_LISTEN", "0.0.0.0:0");
            node.env("SWIMRING_TOKEN", &token).args(more)
        })
    };
    let a = start_in_image("a", &[]);
    let b = start_in_image("b", &["--seed", &a.gossip]);
    wait_for_agreement(&[&a, &b], 2);
    assert!(!a.log().contains("has no effect"), "{}", a.log());
}
