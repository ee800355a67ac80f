//! Runs the `swimring-sim` command as a user does, and checks its output and exit codes.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use swimring_sim::tools::incidents;

fn sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_swimring-sim")).args(arguments).output().expect("the command runs")
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no JSON: {output:?}"))
}

fn file(name: &str, text: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, text).expect("the test directory is writable");
    path
}

const SMALL: &str = "plan 1\nworld nodes=4 arcs=2^8\nload rate=5\nat 20s cut half for 20s\nquiet at 50s core=70%\n";

#[test]
fn a_plan_comes_from_a_file_or_from_standard_input() {
    let path = file("small.plan", SMALL);
    let from_file = sim(&["--json", "run", path.to_str().unwrap(), "--seed", "5"]);
    assert_eq!(from_file.status.code(), Some(0));
    let mut piped = Command::new(env!("CARGO_BIN_EXE_swimring-sim"))
        .args(["--json", "run", "-", "--seed", "5"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    piped.stdin.take().unwrap().write_all(SMALL.as_bytes()).unwrap();
    let piped = piped.wait_with_output().unwrap();
    assert_eq!(json(&from_file), json(&piped));
    let other = sim(&["--json", "run", path.to_str().unwrap(), "--seed", "6"]);
    assert_ne!(json(&from_file)["hash"], json(&other)["hash"]);
}

#[test]
#[ignore = "slow"]
fn runs_are_equal_in_two_processes_and_a_flipped_bit_changes_the_hash() {
    let output = sim(&["--json", "determinism", "--seeds", "11..13"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let answer = json(&output);
    assert_eq!(answer["seeds"], 2);
    assert_eq!(answer["mismatches"], 0);
    assert_eq!(answer["flips"], 2);
    assert_eq!(answer["unseen_flips"], 0);
}

#[test]
fn a_hash_that_differs_from_the_expected_one_is_a_mismatch() {
    // This seed draws three nodes and few calls.
    let expect = file("hashes", "28 00000000000000000000000000000000\n");
    let output = sim(&["--json", "determinism", "--seeds", "28..29", "--expect", expect.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(json(&output)["mismatches"], 1);
    let torn = file("torn", "11\n");
    let output = sim(&["determinism", "--seeds", "11..12", "--expect", torn.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("line 1 is not a seed and a hash"), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn a_sweep_continues_from_its_progress_file() {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("progress");
    _ = std::fs::remove_file(&path);
    let sweep = |seeds: &str, progress: bool| {
        let kept = ["--progress", path.to_str().unwrap()];
        let mut arguments = vec!["--json", "sweep", "--profile", "pr", "--seeds", seeds];
        arguments.extend(if progress { &kept[..] } else { &[] });
        json(&sim(&arguments))
    };
    sweep("1..2", true);
    let mut resumed = sweep("1..3", true);
    let mut whole = sweep("1..3", false);
    assert_eq!(resumed["plans"], 2);
    for answer in [&mut resumed, &mut whole] {
        answer["wall_s"] = 0.into();
    }
    assert_eq!(resumed, whole);
    let output = sim(&["sweep", "--profile", "forward", "--seeds", "1..2", "--progress", path.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("holds the progress of a sweep of pr"), "{output:?}");
}

#[test]
fn a_shrunk_plan_is_smaller_and_still_fails() {
    let text = "plan 1\nworld nodes=9 zones=2 seeds=2 arcs=2^8\nload rate=5\nat 10s cut half for 20s\n\
                at 20s pause n3 for 5s\nat 40s loss 20% for 5s\nquiet at 60s core=70%\nexpect converged<=0s\n";
    let path = file("failing.plan", text);
    let small = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("small-failing.plan");
    let path = path.to_str().unwrap();
    let out = small.to_str().unwrap();
    let output = sim(&["--json", "shrink", path, "--seed", "1", "--out", out]);
    let answer = json(&output);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(answer["oracle"], "L4");
    assert_eq!(answer["faults_before"], 3);
    assert_eq!(answer["faults_after"], 0);
    assert!(answer["nodes_after"].as_u64() < answer["nodes_before"].as_u64(), "{answer}");
    assert_eq!(sim(&["run", out, "--seed", "1"]).status.code(), Some(3), "the shrunk plan does not converge either");
}

#[test]
fn a_report_is_the_same_from_the_run_and_from_its_trace() {
    let path = file("shown.plan", SMALL);
    let within = |name: &str| PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    let trace = within("trace");
    let now = within("now.html");
    let later = within("later.html");
    let [path, trace, now, later] = [&path, &trace, &now, &later].map(|path| path.to_str().unwrap());
    let plain = sim(&["--json", "run", path, "--seed", "5"]);
    let output = sim(&["--json", "run", path, "--seed", "5", "--trace", trace, "--report", now]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(json(&output), json(&plain), "recording does not change the run");
    assert_eq!(sim(&["report", trace, "--out", later]).status.code(), Some(0));
    let now = std::fs::read_to_string(now).expect("the page was written");
    let later = std::fs::read_to_string(later).expect("the page was written");
    assert!(now == later && now.contains(json(&plain)["hash"].as_str().unwrap()));
    let output = sim(&["--json", "run", path, "--seed", "5", "--report", "no/such/directory"]);
    assert_eq!(output.status.code(), Some(4));
    assert_eq!(json(&output), json(&plain), "the verdict is printed even if the report cannot be written");
    let output = sim(&["report", path, "--out", "never.html"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("shown.plan: line 1"), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn an_experiment_reports_published_and_measured_results() {
    let answer = json(&sim(&["--json", "experiment", "swim"]));
    let rows = answer["rows"].as_array().expect("rows");
    let mean = |row: usize| rows[row]["measured"]["means"][0].as_f64().expect("a mean");
    // Each member sends one ping and one answer per period, whatever the cluster's size, and no member is removed at 10 % loss.
    assert!((1.9..2.1).contains(&mean(1)), "{answer}");
    assert_eq!(mean(3), 17.0, "{answer}");
}

#[test]
fn wrong_arguments_are_explained_and_exit_with_2() {
    let good = file("good.plan", SMALL);
    let bad = file("bad.plan", "plan 1\nworld nodes=0\n");
    let good = good.to_str().unwrap();
    for (arguments, message) in [
        (vec!["shrink", good, "--seed", "5"], "there is nothing to shrink"),
        (vec!["run", bad.to_str().unwrap()], "line 2"),
        (vec!["run", "no-such-file"], "no-such-file"),
        (vec!["sweep", "--profile", "pr", "--seeds", "9..3"], "A below B"),
        (vec!["shrink", good, "--seed", "5", "--budget", "soon"], "is not a time"),
        (vec!["run", "/dev/zero"], "at most 16 MiB"),
        (vec!["replay", good, "--seed", "5", "--until=-1"], "--until"),
        (vec!["experiment", "lifeguard", "--only", "nobody"], "there is no row nobody; the rows are swim, "),
        (vec!["experiment", "swim", "--only", "swim"], "supports neither --only nor --progress"),
        (vec!["experiment", "swim", "--repetitions", "0"], "0 is not in 1.."),
    ] {
        let output = sim(&arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{arguments:?}: {output:?}");
    }
}

#[test]
fn plans_of_both_versions_tell_their_impact_also_on_a_page_from_their_trace() {
    let old = "plan 1\nworld nodes=1 arcs=2^8\ndata rate=5 keys=8\nat 15s crash n1 ; restart after=2s\nquiet at 20s";
    let new = "\u{feff}plan 2\r\nnodes 1\r\ndata rate=5 keys=8\r\nat 1s crash n1 for 2s";
    for text in [old, new] {
        let paths = [file("impact.plan", text), file("impact.trace", ""), file("impact.html", "")];
        let [plan, trace, page] = paths.each_ref().map(|path| path.to_str().unwrap());
        let answer = json(&sim(&["--json", "run", plan, "--trace", trace]));
        assert_eq!(answer["verdict"], "clean");
        for measure in ["operations", "failed", "lost_writes", "unavailable_ms"] {
            assert!(answer["impact"][measure].as_u64() > Some(0), "{measure}: {answer}");
        }
        assert!(sim(&["report", trace, "--out", page]).status.success());
        assert!(std::fs::read_to_string(page).unwrap().contains("<td>lost write</td>"));
    }
}

#[test]
fn a_violation_says_if_the_clocks_drift_more_than_the_guarantees_assume() {
    let blames_clocks = |drift: &str| {
        let plan = format!("plan 2\nnodes 1 ; data keys=2 ; at 0s clock n1 drift={drift} ; expect operations>=9999");
        let output = sim(&["run", file("drift.plan", &plan).to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8_lossy(&output.stdout).contains("drifts by a tenth")
    };
    assert!(blames_clocks("-50%"));
    assert!(!blames_clocks("9%"));
}

#[test]
fn the_readme_has_the_figures_that_its_incident_prints() {
    let read = |path: &str| std::fs::read_to_string(path).expect("the file exists");
    let readme = read("../README.md").replace(',', "");
    let plan = read("plans/incidents/github-2018.plan");
    let steps: Vec<&str> = plan.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(read("../docs/incidents.md").contains(&steps.join("\n")), "the manual shows another plan");

    for (mode, options) in [("Default", ""), ("Majority", "options --majority --expect 6\n")] {
        let path = file(&format!("readme-{mode}.plan"), &format!("{plan}{options}"));
        let impact = &json(&sim(&["--json", "run", path.to_str().unwrap()]))["impact"];
        let callers = &impact["faults"][0]["groups"];
        assert_eq!(callers[0]["callers"], "callers in east");
        let figures = [
            &impact["operations"],
            &callers[0]["failed"],
            &callers[1]["failed"],
            &impact["stale_reads"],
            &impact["lost_writes"],
        ];
        let row = format!("| {mode} | {} |", figures.map(Value::to_string).join(" | "));
        assert!(readme.contains(&row), "README.md should have the row {row}");
    }
}

#[test]
#[ignore = "slow"]
fn the_demo_tells_what_each_side_saw_and_writes_one_page_with_both_modes() {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("demo");
    _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir(&directory).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_swimring-sim")).arg("demo").current_dir(&directory).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    let text = String::from_utf8(output.stdout).unwrap();
    let plan = text.split("\n\n").find(|paragraph| paragraph.starts_with("plan 2")).expect("it prints the plan");
    let manual = std::fs::read_to_string("../docs/incidents.md").unwrap();
    assert!(manual.contains(&format!("```text\n{plan}\n```")), "the manual shows another plan");
    let (default, majority) = text.split_once("Majority mode").expect("it runs both modes");
    let split_brain = "100 % of the keys at once";
    assert!(default.contains(split_brain) && !default.contains("no majority"), "{default}");
    assert!(majority.contains("no majority") && !majority.contains(split_brain), "{majority}");

    let page = std::fs::read_to_string(directory.join("partition.html")).expect("the page was written");
    assert_eq!(page.matches("What each side saw").count(), 2);
    assert!(!page.contains("<script"));
}

#[test]
#[ignore = "slow"]
fn the_demo_prints_its_results_even_if_the_report_cannot_be_written() {
    let output = sim(&["--json", "demo", "--seed", "1", "--report", "no/such/directory"]);
    assert_eq!(output.status.code(), Some(4));
    let answer = json(&output);
    assert_eq!(answer["seed"], 1);
    let [default, majority] = &answer["runs"].as_array().unwrap()[..] else { panic!("two runs are expected") };
    assert!(default["impact"]["lost_writes"].as_u64() > Some(0), "{default}");
    assert_eq!(majority["impact"]["lost_writes"], 0);
    assert_eq!(majority["explanation"]["sides"][0]["name"], "east (n1 and n2)");
}

#[test]
fn the_help_has_an_example_plan_that_can_be_copied() {
    for arguments in [&["--help"][..], &["run", "--help"]] {
        let help = String::from_utf8(sim(arguments).stdout).unwrap();
        let example = help.split("\n\n").find(|paragraph| paragraph.trim_start().starts_with("plan 2"));
        incidents::parse(example.expect("the help has a plan")).unwrap();
    }
}

#[test]
fn the_help_says_what_each_profile_draws() {
    for command in ["sweep", "determinism", "mutants", "plan"] {
        let help = String::from_utf8(sim(&[command, "--help"]).stdout).unwrap();
        for profile in incidents::PROFILES.iter().chain(&["pr"]) {
            assert!(help.contains(&format!("- {profile}: ")), "{command} --help does not describe {profile}");
        }
    }
}
