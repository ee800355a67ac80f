//! Nodes that join with nothing but a token and a seed.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use rustix::process::Signal;
use swimring::certs::Token;
use swimring::system::{OperatingSystem, System};
use swimring::{Builder, Name, Preset, Swimring};

use crate::harness::process::outcome;
use crate::harness::{Node, TIMEOUT, Testbed, run, swimring, text, wait_for_agreement, wait_until};
use crate::identities::utf16;
use crate::system::WrongClock;

/// What `swimring certs token` prints for the CA in this directory.
pub(crate) fn token_of(testbed: &Testbed, ca: &str) -> String {
    let output = run(&["certs", "token", "--ca", &testbed.path_to(ca)]);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).trim_end().to_owned()
}

/// `swimring certs token --ca CA > FILE`
fn write_token(testbed: &Testbed, ca: &str, file: &str) {
    let file = File::create(testbed.path_to(file)).expect("the file can be created");
    let status = swimring().args(["certs", "token", "--ca", &testbed.path_to(ca)]).stdout(file).status();
    assert!(status.expect("the command runs").success());
}

/// The command for a node without credentials, whose default directories are in the testbed.
pub(crate) fn node_command(testbed: &Testbed) -> Command {
    let mut command = swimring();
    command.args(["node", "--log-format", "json"]).stdin(Stdio::null());
    command.env("SWIMRING_LISTEN", "127.0.0.1:0").env("XDG_STATE_HOME", &testbed.path).env("TMPDIR", &testbed.path);
    command
}

pub(crate) fn start(testbed: &Testbed, name: &str, configure: impl FnOnce(&mut Command) -> &mut Command) -> Node {
    let mut command = node_command(testbed);
    configure(command.env("SWIMRING_NAME", name));
    testbed.spawn(name, command)
}

/// The token in lines of 76 characters.
fn wrapped(token: &str, line_end: &str) -> String {
    token.as_bytes().chunks(76).map(|line| text(line) + line_end).collect()
}

#[track_caller]
fn assert_has_no_part_of(token: &str, output: &str) {
    assert!(!output.is_empty());
    let mut parts = token.as_bytes().chunks_exact(24).map(text);
    assert!(!parts.any(|part| output.contains(&part)), "{output}");
}

/// Whether a node keeps its state in this directory or below it.
fn has_state(directory: &Path) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name() == "state.json" || has_state(&entry.path()))
}

fn write_private(testbed: &Testbed, file: &str, content: &[u8]) -> String {
    let path = testbed.write(file, content);
    testbed.set_mode(file, 0o600);
    path
}

#[test]
fn tokens_that_are_quoted_or_wrapped_join_a_cluster_of_identity_directories() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let first = testbed.start("first", &[]);
    let mut joined = Vec::new();
    for (name, form) in [
        ("plain", token.clone()),
        ("quoted", format!(" \"{token}\\n\"\r\n")),
        ("wrapped", format!("'{}'", wrapped(&token, "\r\n  "))),
    ] {
        joined.push(start(&testbed, name, |node| node.env("SWIMRING_TOKEN", form).args(["--seed", &first.gossip])));
    }
    let for_powershell = format!("SWIMRING_TOKEN={}", wrapped(&token, "\r\n"));
    let file = write_private(&testbed, "token", &utf16(&for_powershell));
    joined.push(start(&testbed, "file", |node| node.args(["--token-file", &file, "--seed", &first.gossip])));
    // A node with a token also admits one with a directory.
    joined.push(testbed.start("last", &[&joined[0]]));
    wait_for_agreement(&Vec::from_iter(joined.iter().chain([&first])), 6);
    assert_eq!(joined[1].put("greeting", "hello"), 204);
    assert_eq!(first.get("greeting").as_deref(), Some("hello"));
}

#[test]
fn a_token_that_cannot_be_used_is_refused_with_the_cause() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let other_letter = if &token[400..401] == "A" { "B" } else { "A" };
    for (given, cause) in [
        (token[..512].to_owned(), &*format!("is cut off: it has 512 of its {} characters", token.len())),
        (token[5..].to_owned(), "its beginning is cut off"),
        ([&token[..400], other_letter, &token[401..]].concat(), "is damaged"),
        (format!("{token}\n{token}"), "is followed by other text"),
        (token.replacen("_v1_", "_v2_", 1), "from a later release"),
        ("c3dpbXJpbmdfdG9rZW5fdjFfQUFK".into(), "base64 -d"),
        ("/run/secrets/token".into(), "--token-file"),
        ("\"\"".into(), "is empty"),
        ("abcdef.0123456789abcdef".into(), "is not a Swimring token"),
    ] {
        let file = write_private(&testbed, "token", given.as_bytes());
        for (variable, value) in [("SWIMRING_TOKEN", &given), ("SWIMRING_TOKEN_FILE", &file)] {
            let (code, output) = outcome(node_command(&testbed).env(variable, value));
            assert!(code == Some(3) && output.contains(cause), "{cause}: {code:?} {output}");
            assert_has_no_part_of(&token, &output);
        }
    }
    let open = write_private(&testbed, "open", token.as_bytes());
    testbed.set_mode("open", 0o644);
    for (file, cause) in [
        (&*open, "chmod 600"),
        (&*testbed.path_to("none"), "cannot read the token file"),
        (&*token, "in place of a path"),
    ] {
        let (code, output) = outcome(node_command(&testbed).args(["--token-file", file]));
        assert!(code == Some(3) && output.contains(cause), "{cause}: {code:?} {output}");
    }
}

#[test]
fn a_node_with_the_token_of_another_cluster_is_not_let_in_and_says_why() {
    let testbed = Testbed::new();
    testbed.create_ca("other", "test");
    // The cluster's secret alone is not enough.
    testbed.write("other/cluster.key", testbed.read("ca/cluster.key"));
    let member = start(&testbed, "member", |node| node.env("SWIMRING_TOKEN", token_of(&testbed, "ca")));
    let foreign = token_of(&testbed, "other");
    let stranger =
        start(&testbed, "stranger", |node| node.env("SWIMRING_TOKEN", &foreign).args(["--seed", &member.gossip]));
    wait_until("status names the cause", || stranger.ask(&["status"]).1.contains("another token"));
    assert_eq!(member.status_of("stranger"), None);
    assert_has_no_part_of(&foreign, &stranger.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_and_its_seed_both_name_the_clock() -> Result<(), Box<dyn std::error::Error>> {
    const ADVICE: &str = "compare the clocks";
    for days_ahead in [2, -2, 100] {
        let testbed = Testbed::new();
        let token = token_of(&testbed, "ca");
        let seed = start(&testbed, "seed", |node| node.args(["--token", &token, "--preset", "local"]));
        let admin = testbed.path_to("wrong.sock");
        let node = Builder::from_token(token.parse()?)
            .name(Name::new("wrong")?)
            .state(testbed.path.join("wrong"))
            .preset(Preset::Local)
            .listen("127.0.0.1:0".parse()?)
            .seed(&seed.gossip)
            .admin_at(admin.parse()?)
            .system(Arc::new(WrongClock { days_ahead }))
            .start()
            .await?;
        wait_until(&format!("status names a clock that is {days_ahead} days ahead"), || {
            text(&run(&["status", "--admin", &admin]).stdout).contains(ADVICE)
        });
        seed.wait_for_log(ADVICE);
        node.close().await;
    }
    Ok(())
}

#[test]
fn no_output_has_the_token() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let config = write_private(&testbed, "node.toml", format!("token = \"{token}\"").as_bytes());
    let file = write_private(&testbed, "token", token.as_bytes());
    let a = start(&testbed, "a", |node| node.env("SWIMRING_TOKEN", &token).args(["--log", "trace"]));
    // The token file is also given in place of the seed file.
    let mistaken = ["--config", &config, "--seed-file", &file, "--seed", &a.gossip, "--log", "trace"];
    let b = start(&testbed, "b", |node| node.args(mistaken));
    wait_for_agreement(&[&a, &b], 2);
    b.wait_for_log("line 1 has an entry that is not HOST:PORT");
    for node in [&a, &b] {
        let (code, bundle) = node.ask(&["bundle"]);
        assert_eq!(code, Some(0), "{bundle}");
        assert_has_no_part_of(&token, &bundle);
        assert_has_no_part_of(&token, &node.log());
    }

    let misplaced = write_private(&testbed, "misplaced.toml", format!("listen = \"{token}\"").as_bytes());
    let as_path = write_private(&testbed, "path.toml", format!("token-file = \"{token}\"").as_bytes());
    for config in [&config, &misplaced, &as_path, &file] {
        for arguments in [&["node", "--help", "--config"][..], &["config", "show", "--config"], &["config", "check"]] {
            assert_has_no_part_of(&token, &outcome(swimring().args(arguments).arg(config)).1);
        }
    }
    for form in [token.clone(), wrapped(&token, "\n")] {
        for arguments in [["node", "--help"], ["config", "show"]] {
            let (_, output) = outcome(swimring().args(arguments).env("SWIMRING_TOKEN", &form));
            assert!(output.contains("SWIMRING_TOKEN"), "{output}");
            assert_has_no_part_of(&token, &output);
        }
        for option in ["--identity", "--token-file", "--seed-file", "--seed", "--name", "--config", "--state", "--"] {
            let (code, output) = outcome(node_command(&testbed).env("SWIMRING_TOKEN", &token).args([option, &form]));
            assert_ne!(code, Some(0), "{option}");
            assert_has_no_part_of(&token, &output);
        }
    }
    for builder in [Builder::from_token(token.parse().expect("it is valid")), Builder::from_token_file(&token)] {
        assert_has_no_part_of(&token, &format!("{builder:?}"));
    }
}

#[test]
fn a_node_is_named_after_its_host_and_keeps_its_state_by_that_name() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let unnamed = || {
        let mut command = node_command(&testbed);
        command.env("SWIMRING_TOKEN", &token);
        command
    };
    let start_unnamed = || testbed.spawn("host", unnamed());
    let mut node = start_unnamed();
    let name =
        node.admin_get("/members").expect("the node answers")["self"].as_str().expect("it has a name").to_owned();
    let letters = |text: &str| text.chars().filter(char::is_ascii_alphanumeric).take(16).collect::<String>();
    assert_eq!(letters(&name), letters(&OperatingSystem.host_name().to_lowercase()));
    assert!(has_state(&testbed.path.join("swimring")), "{}", node.log());

    let (code, output) = outcome(&mut unnamed());
    assert!(code == Some(3) && output.contains("its own name") && output.contains("`--name`"), "{code:?} {output}");
    node.kill();
    let boot = start_unnamed().incarnation_of(&name).expect("the node lists itself");
    assert!(boot.starts_with("2."), "{boot}");
}

#[test]
fn a_node_that_cannot_write_to_its_home_keeps_its_state_in_a_temporary_directory() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let home = testbed.path_to("ca/ca.pem");
    let node = start(&testbed, "a", |node| node.env("SWIMRING_TOKEN", &token).env("XDG_STATE_HOME", home));
    let temporary = testbed.path.join(format!("swimring-{}", rustix::process::geteuid().as_raw()));
    assert!(has_state(&temporary), "{}", node.log());
}

#[test]
fn the_command_line_overrides_a_token_and_a_token_overrides_the_identity_of_an_image() {
    let testbed = Testbed::new();
    let identity = testbed.identity("a");
    start(&testbed, "a", |node| node.env("SWIMRING_TOKEN", "unused").args(["--identity", &identity]));
    start(&testbed, "b", |node| {
        node.env("SWIMRING_TOKEN", token_of(&testbed, "ca")).env("SWIMRING_IDENTITY", &identity)
    });
    let (code, output) = outcome(&mut node_command(&testbed));
    assert!(code == Some(2) && output.contains("SWIMRING_TOKEN"), "{code:?} {output}");
}

#[test]
fn a_node_on_all_addresses_waits_for_its_seed_file_and_advertises_the_address_towards_the_seed() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let a = start(&testbed, "a", |node| node.env("SWIMRING_TOKEN", &token));
    let seeds = testbed.path_to("seeds");
    let arguments = ["--token", &token, "--listen", "0.0.0.0:0", "--seed-file", &seeds];
    let b = std::thread::scope(|scope| {
        let starting = scope.spawn(|| start(&testbed, "b", |node| node.args(arguments)));
        let log = || fs::read_to_string(testbed.path_to("b.log")).unwrap_or_default();
        wait_until("b misses the file", || log().contains("cannot discover seeds"));
        fs::write(&seeds, format!("\u{feff}# the seeds\r\n\r\n\"{}\" # a\r\n", a.gossip))
            .expect("the file is writable");
        starting.join().expect("b starts")
    });
    assert!(b.gossip.starts_with("127.0.0.1:"), "{}", b.gossip);
    wait_for_agreement(&[&a, &b], 2);
}

#[test]
fn a_dead_node_with_a_token_is_only_noted_unless_more_members_are_expected() {
    let testbed = Testbed::new();
    let token = token_of(&testbed, "ca");
    let common = ["--token", &token, "--preset", "local"];
    let a = start(&testbed, "a", |node| node.args(common));
    let b = start(&testbed, "b", |node| node.args(common).args(["--seed", &a.gossip, "--expect", "3"]));
    let mut c = start(&testbed, "c", |node| node.args(common).args(["--seed", &a.gossip]));
    wait_for_agreement(&[&a, &b, &c], 3);
    c.kill();
    wait_for_agreement(&[&a, &b], 2);
    assert_eq!(a.ask(&["check", "--wait", "20"]).0, Some(0));
    let (code, status) = a.ask(&["status"]);
    assert!(code == Some(0) && status.starts_with("all well") && status.contains("c is dead"), "{status}");
    let (code, status) = b.ask(&["status"]);
    assert!(code == Some(1) && status.starts_with("c is dead"), "{status}");
}

#[test]
fn the_ca_is_replaced_through_the_token_file_while_the_nodes_run() {
    let testbed = Testbed::new();
    write_token(&testbed, "ca", "token");
    let file = testbed.path_to("token");
    let a = start(&testbed, "a", |node| node.args(["--token-file", &file]));
    let roll_out = |ca: &str, trusted: &str| {
        fs::write(testbed.path.join(ca).join("ca.pem"), trusted).expect("the file is writable");
        write_token(&testbed, ca, "token");
        let renewals = || a.log().matches("has signed a new certificate").count();
        let before = renewals();
        a.signal(Signal::HUP);
        wait_until("the node reads the token file", || renewals() > before);
    };

    testbed.create_ca("next", "test");
    write_token(&testbed, "next", "token");
    a.signal(Signal::HUP);
    a.wait_for_log("its cluster.key differs");

    testbed.write("next/cluster.key", testbed.read("ca/cluster.key"));
    let old_token = token_of(&testbed, "ca");
    let new = testbed.read("next/ca.pem");
    let both = testbed.read("ca/ca.pem") + &new;
    roll_out("ca", &both);
    roll_out("next", &both);
    roll_out("next", &new);
    let b = start(&testbed, "b", |node| node.args(["--token-file", &file, "--seed", &a.gossip]));
    wait_for_agreement(&[&a, &b], 2);
    start(&testbed, "old", |node| node.args(["--token", &old_token, "--seed", &a.gossip]))
        .wait_for_log("another token");
}

#[tokio::test]
async fn an_application_creates_a_token_and_starts_nodes_with_it() -> Result<(), Box<dyn std::error::Error>> {
    let testbed = Testbed::new();
    let token = Token::generate(&Name::new("rooms")?)?;
    let file = testbed.path.join("token");
    token.write(&file)?;
    assert_eq!(Token::read(&file)?, token);
    assert!(token.write(&file).is_err(), "a token file is not overwritten");
    let start = async |builder: Builder, name: &str| -> Result<Swimring, Box<dyn std::error::Error>> {
        let builder = builder.name(Name::new(name)?).state(testbed.path.join(name)).preset(Preset::Local);
        Ok(builder.listen("127.0.0.1:0".parse()?).start().await?)
    };
    let a = start(Builder::from_token(token.expose().parse()?), "a").await?;
    let seed = a.gossip_address();
    let b =
        start(Builder::from_token_file(&file).discover(move || async move { std::io::Result::Ok(vec![seed]) }), "b")
            .await?;
    tokio::time::timeout(TIMEOUT, b.ready()).await??;
    assert_eq!(b.cluster().as_str(), "rooms");
    assert_eq!(b.members().len(), 2);
    assert_eq!(b.state_directory(), testbed.path.join("b"));
    Ok(())
}

/// The command in the manual's section "Replacing a token".
fn make_next_step(testbed: &Testbed, more: &[&str]) -> String {
    let manual =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/deploying.md")).expect("the manual is there");
    let mut section = manual.lines().skip_while(|line| *line != "### Replacing a token");
    let command = section.find_map(|line| line.strip_prefix("swimring ")).expect("the section has a command");
    text(&swimring().args(command.split(' ')).args(more).current_dir(&testbed.path).output().expect("it runs").stderr)
}

#[test]
fn a_token_can_be_replaced_twice_and_no_step_admits_a_retired_one() {
    let testbed = Testbed::new();
    write_token(&testbed, "ca", "token");
    let file = testbed.path_to("token");
    let a = start(&testbed, "a", |node| node.args(["--token-file", &file]));
    let b = start(&testbed, "b", |node| node.args(["--token-file", &file, "--seed", &a.gossip]));
    wait_for_agreement(&[&a, &b], 2);
    let shown = || text(&run(&["certs", "show", &file]).stdout);
    let mut retired: Vec<String> = Vec::new();
    for round in ["first", "second"] {
        let stolen = token_of(&testbed, "ca");
        assert_has_no_part_of(&stolen, &shown());
        let fingerprint = shown().lines().last().unwrap().to_owned();
        for step in 1..=3 {
            assert!(make_next_step(&testbed, &[]).starts_with(&format!("step {step} of 3")));
            assert!(retired.iter().all(|old| !shown().contains(old)));
            for (node, differs) in [(&a, true), (&b, false)] {
                node.signal(Signal::HUP);
                wait_until("status tells whether all have the step", || {
                    a.ask(&["status"]).1.contains("the CAs of") == differs
                });
            }
        }
        retired.push(fingerprint);
        let thief = start(&testbed, round, |node| {
            node.env("SWIMRING_TOKEN", &stolen).args(["--majority", "--expect", "3", "--seed", &a.gossip])
        });
        wait_until("it is told", || thief.ask(&["status"]).1.starts_with("the token or certificate of"));
        assert!(!thief.ask(&["status"]).1.contains("majority reset"));
        wait_for_agreement(&[&a, &b], 2);
    }
}

#[test]
fn no_step_of_a_replacement_begins_during_another() {
    let testbed = Testbed::new();
    let before = token_of(&testbed, "ca");
    let _other = swimring_runtime::credentials::ca_replacement::lock(&testbed.path.join("ca")).unwrap();
    assert!(make_next_step(&testbed, &[]).contains("another `swimring certs replace`"));
    assert_eq!(token_of(&testbed, "ca"), before);
}

#[test]
fn a_replacement_can_go_back_one_step_and_refuses_a_directory_that_lacks_the_newest_key() {
    let testbed = Testbed::new();
    make_next_step(&testbed, &[]);
    let of_first_step = token_of(&testbed, "ca");
    make_next_step(&testbed, &[]);
    make_next_step(&testbed, &["--back"]);
    assert_eq!(token_of(&testbed, "ca"), of_first_step);
    fs::remove_file(testbed.path_to("ca/new.key")).unwrap();
    assert!(make_next_step(&testbed, &[]).contains("whose key it lacks"));
}
