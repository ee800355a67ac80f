//! What a failed test leaves: the smallest plan with which it fails in the same way, and the report of that run.

use std::io;
use std::path::PathBuf;

use super::incident::history::History;
use super::incident::page::{Heading, page};
use super::incident::script::Script;
use super::incident::shrink::shrink;
use super::seeds::Ending;

/// How often a failed test may run again. 0 turns shrinking off.
const RUNS: &str = "SWIMRING_TEST_SHRINK";
const RUNS_DEFAULT: usize = 40;

/// `run` repeats the test with another script. Returns the message for the user.
pub(super) fn shrink_and_save(
    seed: u64,
    script: Script,
    mut failed: Ending,
    run: impl Fn(&Script) -> Ending,
) -> String {
    let mut runs_left = std::env::var(RUNS).ok().and_then(|runs| runs.trim().parse().ok()).unwrap_or(RUNS_DEFAULT);
    let whole = script.clone();
    let shrunk = shrink(script, |smaller| {
        // The test sets up its nodes and its load itself.
        if *smaller != (Script { steps: smaller.steps.clone(), links: smaller.links.clone(), ..whole.clone() }) {
            return Some(false);
        }
        runs_left = runs_left.checked_sub(1)?;
        let ending = run(smaller);
        let is_same = ending.fails_like(&failed);
        if is_same {
            failed = ending;
        }
        Some(is_same)
    });
    let plan = shrunk.script.to_string();
    let violations = Vec::from_iter(failed.panic);
    let heading =
        Heading { verdict: "the test has failed", promises: None, seed, plan: &plan, violations, rules: Vec::new() };
    let files = match save(&heading, &failed.history) {
        Ok(path) => format!("the plan: {0}.plan\nits report: {0}.html", path.display()),
        Err(error) => format!("the plan and its report cannot be saved: {error}"),
    };
    let more = if shrunk.is_minimal { String::new() } else { format!(" ({RUNS}=200 searches for longer)") };
    format!(
        "it fails with {} of its {} steps{more}:\n\n{plan}\n{files}\n",
        shrunk.script.steps.len(),
        whole.steps.len()
    )
}

/// Saves both beside the test's program. Returns their path without an extension.
fn save(heading: &Heading<'_>, history: &History) -> io::Result<PathBuf> {
    let directory = std::env::current_exe()?.with_file_name("swimring-failures");
    let test = std::thread::current().name().unwrap_or("test").replace(|letter: char| !letter.is_alphanumeric(), "_");
    let path = directory.join(format!("{test}-{}", heading.seed));
    std::fs::create_dir_all(directory)?;
    std::fs::write(path.with_extension("plan"), heading.plan)?;
    std::fs::write(path.with_extension("html"), page(heading, history))?;
    Ok(path)
}
