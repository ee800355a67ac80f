//! Checks that the files for deployments name only metrics, options and variables that exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the workspace").into()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|problem| panic!("{}: {problem}", path.display()))
}

/// All files in a folder and its subfolders.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).expect("the folder can be read").flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The names in a text that begin with `prefix`.
fn names<'a>(text: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with(prefix) && word.len() > prefix.len()).collect()
}

/// The options of `swimring` in a text: those in its command lines, and those that begin a piece of code in backticks.
fn options(text: &str) -> BTreeSet<&str> {
    let ends_command = |letter: char| "|;&'`)\n".contains(letter);
    let commands = text.split("swimring ").skip(1).filter_map(|rest| rest.split(ends_command).next());
    let words = commands.flat_map(str::split_whitespace).chain(text.split('`'));
    let given = words.filter_map(|word| word.strip_prefix("--"));
    let options =
        given.filter_map(|word| word.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-').next());
    options.filter(|option| !option.is_empty()).collect()
}

#[test]
fn alerts_and_the_dashboard_use_existing_metrics() {
    let source = ["node/runtime/src/telemetry/metrics.rs", "node/src/front/counts.rs"]
        .map(|file| read(&root().join(file)))
        .concat();
    let exists = |metric: &str| source.contains(&format!("\"{metric}\""));
    for file in ["docs/deploy/alerts.yml", "docs/deploy/grafana.json"] {
        let text = read(&root().join(file));
        let metrics = names(&text, "swimring_");
        assert!(metrics.len() > 10, "{file} uses only {metrics:?}");
        for metric in metrics {
            let histogram = ["_bucket", "_sum", "_count"].into_iter().find_map(|suffix| metric.strip_suffix(suffix));
            assert!(exists(metric) || histogram.is_some_and(exists), "{file} uses {metric}, which does not exist");
        }
    }
}

#[test]
fn deployments_use_existing_options_and_variables() {
    let sources: String = files(&root().join("node/src/command")).iter().map(|path| read(path)).collect();
    let exists = |variable: &str| sources.contains(&format!("env = \"{variable}\""));
    let mut files = files(&root().join("docs/deploy"));
    files.push(root().join("docs/deploying.md"));
    let mut variables_seen = 0;
    let mut options_seen = 0;
    for file in files {
        let text = read(&file);
        for variable in names(&text, "SWIMRING_") {
            assert!(exists(variable), "{} uses {variable}, which does not exist", file.display());
            variables_seen += 1;
        }
        // Each option has a variable: `--listen-calls` is `SWIMRING_LISTEN_CALLS`.
        for option in options(&text) {
            let variable = format!("SWIMRING_{}", option.replace('-', "_").to_uppercase());
            assert!(exists(&variable), "{} uses --{option}, which does not exist", file.display());
            options_seen += 1;
        }
    }
    assert!(variables_seen > 20 && options_seen > 5, "{variables_seen} variables and {options_seen} options");
}
