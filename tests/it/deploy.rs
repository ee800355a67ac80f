//! Checks that the files for deployments name only metrics, options and variables that exist, and that they fit
//! each other and this release.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use swimring_runtime::options::table::ROWS;

use crate::root;

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|problem| panic!("{}: {problem}", path.display()))
}

/// All files in a folder and its subfolders.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).expect("the folder can be read").flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn deployment_files() -> Vec<PathBuf> {
    let mut files = files(&root().join("docs/deploy"));
    let guides = ["deploying.md", "installing.md", "kubernetes.md", "production.md", "systemd.md"];
    files.extend(guides.map(|guide| root().join("docs").join(guide)));
    files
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
    let exists = |name: &str| swimring_runtime::telemetry::metrics::METRICS.iter().any(|metric| metric.name == name);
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
    let is_of_node = |variable: &str| ROWS.iter().any(|row| row.variable == Some(variable));
    let exists = |variable: &str| is_of_node(variable) || sources.contains(&format!("env = \"{variable}\""));
    // One that acts once, such as `--forget`, is only a field below its attribute.
    let has_no_variable = |option: &str| {
        sources.lines().zip(sources.lines().skip(1)).any(|(attribute, field)| {
            attribute.contains("#[arg(long") && field.trim().starts_with(&format!("{option}:"))
        })
    };
    let mut variables_seen = 0;
    let mut options_seen = 0;
    for file in deployment_files() {
        let text = read(&file);
        for variable in names(&text, "SWIMRING_") {
            assert!(exists(variable), "{} uses {variable}, which does not exist", file.display());
            variables_seen += 1;
        }
        // Most options have a variable: `--listen-calls` is `SWIMRING_LISTEN_CALLS`.
        for option in options(&text) {
            let variable = format!("SWIMRING_{}", option.replace('-', "_").to_uppercase());
            assert!(
                exists(&variable) || has_no_variable(option),
                "{} uses --{option}, which does not exist",
                file.display()
            );
            options_seen += 1;
        }
    }
    assert!(variables_seen > 20 && options_seen > 5, "{variables_seen} variables and {options_seen} options");
}

#[test]
fn images_and_archives_are_those_of_this_release() {
    let mut seen = 0;
    for file in deployment_files() {
        let text = read(&file);
        let after_name = text.split("swimring").filter_map(|rest| rest.strip_prefix([':', '-']));
        let numbers =
            after_name.filter_map(|rest| rest.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next());
        for version in numbers.filter(|number| number.split('.').count() == 3) {
            assert_eq!(version, env!("CARGO_PKG_VERSION"), "in {}", file.display());
            seen += 1;
        }
    }
    assert!(seen > 5, "{seen} versions");
}

/// The arguments of each instruction of this kind in the Containerfile.
fn instructions(kind: &str) -> Vec<Vec<String>> {
    let text = read(&root().join("docs/deploy/Containerfile"));
    let lines = text.lines().filter_map(|line| line.strip_prefix(kind));
    lines.map(|line| line.split_whitespace().map(String::from).collect()).collect()
}

#[test]
fn the_image_listens_on_the_ports_that_it_exposes() {
    let variables = instructions("ENV").concat();
    let listen = variables.iter().find_map(|variable| variable.strip_prefix("SWIMRING_DEFAULT_LISTEN="));
    let listen: SocketAddr = listen.expect("the image sets an address").parse().unwrap();
    assert!(listen.ip().is_unspecified());
    let ports = [listen.port(), listen.port() + 1];
    assert_eq!(instructions("EXPOSE").concat(), ports.map(|port| format!("{port}/udp")));
}

#[test]
fn the_context_of_the_image_has_only_what_the_build_copies() {
    let ignored = read(&root().join(".dockerignore"));
    assert_eq!(ignored.lines().find(|line| !line.starts_with('#')), Some("*"));
    let admitted: BTreeSet<&str> = ignored.lines().filter_map(|line| line.strip_prefix('!')).collect();
    let copies = instructions("COPY");
    let from_context = copies.iter().filter(|arguments| !arguments[0].starts_with("--from"));
    let sources = from_context.flat_map(|arguments| &arguments[..arguments.len() - 1]);
    assert_eq!(admitted, sources.map(String::as_str).collect());
    for path in admitted {
        assert!(root().join(path).exists(), "{path} does not exist");
    }
}

#[test]
fn the_image_is_built_with_the_compiler_of_the_release() {
    let workflow = read(&root().join(".github/workflows/release.yml"));
    let pinned = workflow.lines().find_map(|line| line.trim().strip_prefix("RUSTUP_TOOLCHAIN: "));
    let pinned = pinned.expect("the workflow pins a compiler");
    let stages = instructions("FROM");
    assert!(stages[0][0].contains(&format!("rust:{pinned}-")), "{stages:?}");
}

#[test]
fn the_kustomization_lists_every_manifest_of_its_folder() {
    let folder = root().join("docs/deploy/kubernetes");
    let kustomization = folder.join("Kustomization");
    let text = read(&kustomization);
    let resources = text.lines().filter_map(|line| line.strip_prefix("  - "));
    let listed: BTreeSet<PathBuf> = resources.map(|name| folder.join(name)).collect();
    let present: BTreeSet<PathBuf> = files(&folder).into_iter().filter(|path| *path != kustomization).collect();
    assert_eq!(listed, present);
}

#[test]
fn pods_need_no_secret_of_their_own() {
    for manifest in ["kubernetes/statefulset.yaml", "kubernetes-deployment.yaml", "front/kubernetes.yaml"] {
        let text = read(&root().join("docs/deploy").join(manifest));
        let variables = names(&text, "SWIMRING_");
        assert!(variables.contains("SWIMRING_TOKEN_FILE") && !variables.contains("SWIMRING_IDENTITY"), "{manifest}");
    }
}

#[test]
fn the_unit_lets_scripts_lower_their_priority() {
    let unit = read(&root().join("docs/deploy/swimring.service"));
    // The last line that covers a system call decides.
    let mut filters = unit.lines().filter_map(|line| line.strip_prefix("SystemCallFilter="));
    let deciding = filters.rfind(|filter| filter.contains("@resources") || filter.contains("setpriority"));
    assert!(deciding.is_none_or(|filter| !filter.starts_with('~')), "{deciding:?}");
}
