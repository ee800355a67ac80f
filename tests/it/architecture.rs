//! Checks the rules that ARCHITECTURE.md states.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::dependencies::{cargo, tree};
use crate::root;

/// The names of `package` and of all its normal dependencies, direct and indirect.
fn dependencies(package: &str, more: &[&str]) -> BTreeSet<String> {
    let lines = tree(&[&["--package", package, "--edges", "normal"], more].concat());
    lines.iter().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

/// The manifests of the workspace. Unlike a tree with all features, they need no download.
fn manifests() -> Vec<Value> {
    let metadata = cargo(&["metadata", "--no-deps", "--format-version", "1"]);
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo prints JSON");
    metadata["packages"].as_array().expect("it lists packages").clone()
}

/// The direct dependencies of a package, with any features and for any system.
fn declared_dependencies<'a>(manifests: &'a [Value], package: &str) -> BTreeSet<&'a str> {
    let manifest = manifests.iter().find(|manifest| manifest["name"] == package).expect("it is in the workspace");
    let declared = manifest["dependencies"].as_array().expect("it lists dependencies");
    declared.iter().filter_map(|dependency| dependency["name"].as_str()).collect()
}

#[test]
fn protocol_crates_do_not_depend_on_tokio_or_quinn() {
    for package in ["swimring-membership", "swimring-ring", "swimring-forwarder", "swimring-proto"] {
        let dependencies = dependencies(package, &[]);
        for banned in ["tokio", "quinn", "quinn-proto", "rustls", "getrandom"] {
            assert!(!dependencies.contains(banned), "{package} depends on {banned}");
        }
    }
    assert!(!dependencies("swimring", &["--no-default-features"]).contains("tokio"));
}

#[test]
fn the_core_needs_no_add_on_and_values_need_no_work() {
    let manifests = manifests();
    for package in ["membership", "ring", "forwarder", "proto", "runtime", "values"] {
        let declared = declared_dependencies(&manifests, &format!("swimring-{package}"));
        for add_on in ["swimring-work", "swimring-values", "swimring-redis", "swimring"] {
            assert!(!declared.contains(add_on), "{package} depends on {add_on}");
        }
    }
}

#[test]
fn the_library_builds_no_http_server_and_the_router_no_lua() {
    let library = dependencies("swimring", &["--no-default-features", "--features", "library"]);
    assert!(!library.contains("axum") && !library.contains("hyper") && !library.contains("mlua"));
    let router = dependencies("swimring", &["--no-default-features", "--features", "router"]);
    assert!(router.contains("axum") && !router.contains("mlua"));
    let admin = dependencies("swimring", &["--no-default-features", "--features", "admin"]);
    assert!(!admin.contains("mlua") && !admin.contains("clap"));
}

/// What protocol code must not contain. It gets time and randomness as arguments, does no I/O, and iterates in a fixed order.
const FORBIDDEN: [&str; 9] =
    ["Instant::now", "SystemTime", "thread::", "env::var", "getrandom", "HashMap", "HashSet", "tokio::", "quinn::"];
/// Where the decisions of a node are.
const DECISIONS: [&str; 6] = [
    "node/proto/src/",
    "node/src/status",
    "node/work/src/handover",
    "node/values/src/replica",
    "node/redis/src/commands",
    "node/redis/src/rdb",
];

#[test]
fn protocol_code_uses_no_clock_randomness_or_socket() {
    let is_decision = |path: &PathBuf| DECISIONS.iter().any(|folder| path.to_string_lossy().contains(folder));
    let decisions: Vec<PathBuf> = sources().into_iter().filter(is_decision).collect();
    assert!(!decisions.is_empty());
    for path in decisions {
        let text = std::fs::read_to_string(&path).expect("sources can be read");
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let found_use =
            code.flat_map(|line| FORBIDDEN.iter().filter(move |forbidden| line.contains(**forbidden))).next();
        assert_eq!(found_use, None, "{}", path.display());
    }
}

#[test]
fn no_import_runs_upwards_between_the_parts_of_the_replica() {
    let parts: [(&str, &[&str]); 6] = [
        ("stored", &[]),
        ("outages", &["stored"]),
        ("transfer", &["stored"]),
        ("epochs", &["stored", "transfer"]),
        ("saving", &["stored", "outages"]),
        ("moving", &["stored", "transfer", "outages"]),
    ];
    for (part, below) in parts {
        let folder = root().join("node/values/src/replica").join(part);
        let is_in_part = |path: &PathBuf| path.with_extension("").starts_with(&folder) && !path.ends_with("golden.rs");
        let files: Vec<PathBuf> = sources().into_iter().filter(is_in_part).collect();
        assert!(!files.is_empty());
        for path in files {
            let text = std::fs::read_to_string(&path).expect("sources can be read");
            let code = text.split("mod tests {").next().unwrap_or_default();
            let depth = path.components().count() - folder.components().count();
            let code = code.replace(&"super::".repeat(depth + 1), "crate::replica::");
            for used in code.split("crate::replica::").skip(1) {
                let is_allowed = below.iter().chain([&part]).any(|allowed| used.starts_with(allowed));
                assert!(is_allowed, "{} uses {}", path.display(), used.lines().next().unwrap_or_default());
            }
        }
    }
}

/// If the front door needs something of the library, others need it too.
#[test]
fn the_front_door_uses_only_what_the_library_exports() {
    let folders = ["node/src/front", "node/src/proxying"].map(|folder| root().join(folder));
    let private = [
        "swimring_proto",
        "swimring_runtime",
        "swimring_work",
        "swimring_values",
        "swimring_redis",
        "node.host",
        "node.work",
        "node.values",
    ];
    let files: Vec<PathBuf> =
        sources().into_iter().filter(|path| folders.iter().any(|folder| path.starts_with(folder))).collect();
    assert!(!files.is_empty());
    for path in files {
        let text = std::fs::read_to_string(&path).expect("sources can be read");
        assert_eq!(private.iter().find(|name| text.contains(**name)), None, "{}", path.display());
    }
}

/// What a node must get from `Builder::system`, so that a simulation decides about it.
const OUTSIDE: [&str; 12] = [
    "thread::spawn",
    "thread::Builder",
    ".spawn_blocking(",
    "task::spawn_blocking",
    "SystemTime",
    "now_utc",
    "UnixTime::now",
    "getrandom",
    "RandomState::new",
    "lookup_host",
    "fs::",
    "UdpSocket::bind",
];

/// Files of the node that may use the operating system, and why.
const MAY_USE_IT: [(&str, &str); 21] = [
    ("development/registry.rs", "how real processes on one machine find each other"),
    ("options/advertise.rs", "an option of a real process"),
    ("options/seed_file.rs", "an option of a real process"),
    ("options/text_file.rs", "an option of a real process"),
    ("os/system.rs", "`OperatingSystem`"),
    ("os/state_directory.rs", "`OperatingSystem`"),
    ("os/save_directory.rs", "`OperatingSystem`"),
    ("os/atomic_file.rs", "`OperatingSystem`"),
    ("os/reserve.rs", "`OperatingSystem`"),
    ("os/cgroup.rs", "`OperatingSystem`"),
    ("credentials/identity.rs", "`OperatingSystem`"),
    ("credentials/identity_text.rs", "`OperatingSystem`"),
    ("credentials/ca_replacement.rs", "replaces a CA, outside a node"),
    ("credentials/certs.rs", "creates identities, outside a node"),
    ("os/socket_directory.rs", "for the admin endpoint and the commands, outside a node"),
    ("transport/tls.rs", "checks an identity when the operating system reads it"),
    ("client_sockets/server_certificate.rs", "for the TCP listeners of clients, outside a node"),
    ("client_sockets/client_tls.rs", "for the TCP listeners of clients, outside a node"),
    ("map/turn.rs", "only names the type of a time of day that `System` has read"),
    ("lua/meter.rs", "measures the CPU time of scripts"),
    ("owner/background.rs", "the threads of long scripts"),
];

#[test]
fn a_node_gets_everything_from_outside_through_its_system() {
    let packages = ["runtime", "work", "values", "redis"].map(|package| root().join("node").join(package).join("src"));
    let mut checked = 0;
    let mut wrong = Vec::new();
    for path in sources() {
        let Some(name) = packages.iter().find_map(|folder| path.strip_prefix(folder).ok()) else { continue };
        let is_exempt = MAY_USE_IT.iter().any(|(file, _)| name == Path::new(file)) || name.ends_with("tests.rs");
        if is_exempt || name.starts_with("telemetry") {
            continue;
        }
        checked += 1;
        let text = std::fs::read_to_string(&path).expect("sources can be read");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines: Vec<&str> = code.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
        let imports_clock = |line: &&str| line.starts_with("use std::time::") && line.contains("Instant");
        if code.contains("Instant::now()") && lines.iter().any(imports_clock) {
            wrong.push(format!("{}: the clock of `std`", name.display()));
        }
        // A file that asks whether there can be threads may start one.
        let may_start_threads = code.contains("has_threads");
        for (number, line) in lines.iter().enumerate() {
            let is_outside =
                |outside: &&&str| line.contains(**outside) && !(may_start_threads && outside.contains("thread::"));
            let is_unfair = line.ends_with("select! {") && lines.get(number + 1) != Some(&"biased;");
            if OUTSIDE.iter().find(is_outside).is_some() || is_unfair {
                wrong.push(format!("{}: {line}", name.display()));
            }
        }
    }
    assert!(checked > 40, "only {checked} files were found");
    assert!(wrong.is_empty(), "use `System` (os/system.rs), and `biased;` in `select!`:\n{}", wrong.join("\n"));
}

/// The journal of an embedded node gets nothing from `tracing`.
#[test]
fn a_node_logs_its_events_with_log_event() {
    let folders = ["runtime/src", "work/src", "values/src", "src/work"].map(|folder| root().join("node").join(folder));
    for path in sources().iter().filter(|path| folders.iter().any(|folder| path.starts_with(folder))) {
        let text = std::fs::read_to_string(path).expect("sources can be read");
        let code: String = text.split_whitespace().collect();
        for level in ["info", "warn", "error"] {
            assert!(!code.contains(&format!("tracing::{level}!(event=")), "use `log_event!` in {}", path.display());
        }
    }
}

#[test]
fn the_owners_of_redis_keys_know_nothing_of_clients() {
    let folder = root().join("node/redis/src");
    let is_below_clients = |path: &&PathBuf| ["owner", "wire"].iter().any(|side| path.starts_with(folder.join(side)));
    for path in sources().iter().filter(is_below_clients) {
        let text = std::fs::read_to_string(path).expect("sources can be read");
        assert!(!text.contains("crate::clients") && !text.contains("crate::node"), "{}", path.display());
    }
}

#[test]
fn crates_depend_only_on_lower_crates() {
    let order = [
        "swimring-membership",
        "swimring-ring",
        "swimring-forwarder",
        "swimring-proto",
        "swimring-runtime",
        "swimring-work",
        "swimring-values",
        "swimring-redis",
        "swimring",
        "swimring-sim",
        "swimring-tests",
    ];
    let manifests = manifests();
    for (index, package) in order.iter().enumerate() {
        let dependencies = declared_dependencies(&manifests, package);
        for later in &order[index + 1..] {
            assert!(!dependencies.contains(*later), "{package} depends on {later}");
        }
    }
}

/// All Rust files of the workspace, in order.
fn sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> =
        ["membership", "ring", "forwarder", "node", "sim", "tests"].iter().map(|folder| root().join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for path in std::fs::read_dir(&folder).expect("folders can be read").flatten().map(|file| file.path()) {
            if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

#[test]
fn every_file_begins_with_a_module_comment() {
    for path in sources() {
        let text = std::fs::read_to_string(&path).expect("sources can be read");
        let tests = path.ends_with("tests.rs");
        assert!(tests || text.starts_with("//!"), "{} does not begin with a `//!` comment", path.display());
    }
}
