//! Notices panics in simulated processes. tokio catches those of tasks, and a node those of handlers, so only a panic
//! hook sees them.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic::{self, PanicHookInfo};
use std::path::Path;
use std::sync::Once;

thread_local! {
    /// The panics on this thread that its [`PanicWatch`] has not returned yet. `None` while there is no watch.
    static PANICS: RefCell<Option<Vec<Panic>>> = const { RefCell::new(None) };
    /// Whether the watch keeps them from being printed.
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Which panics fail a run.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Fatal {
    /// Those in Swimring's own code. The application may panic on purpose.
    Swimring,
    All,
}

#[derive(Debug)]
pub(super) struct Panic {
    pub(super) message: String,
    file: String,
    line: u32,
}

pub(super) fn message_of(payload: &dyn Any) -> String {
    let literal = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    literal.or_else(|| payload.downcast_ref().cloned()).unwrap_or_default()
}

impl Panic {
    fn new(info: &PanicHookInfo<'_>) -> Self {
        Self {
            message: message_of(info.payload()),
            file: info.location().map_or("", |location| location.file()).to_owned(),
            line: info.location().map_or(0, |location| location.line()),
        }
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "panicked at {}:{}: {}", self.file, self.line, self.message)
    }
}

/// Records the panics on this thread until it is dropped.
pub(super) struct PanicWatch {
    fatal: Fatal,
}

impl PanicWatch {
    pub(super) fn begin(fatal: Fatal) -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(install_hook);
        PANICS.set(Some(Vec::new()));
        Self { fatal }
    }

    pub(super) fn silence(&self) {
        IS_QUIET.set(true);
    }

    /// The file and line of the last panic, unless [`take_fatal`](Self::take_fatal) has seen it.
    pub(super) fn last_place(&self) -> Option<String> {
        PANICS.with_borrow(|panics| panics.as_ref()?.last().map(|panic| format!("{}:{}", panic.file, panic.line)))
    }

    /// The first fatal panic since the last call. Later ones often follow from it.
    pub(super) fn take_fatal(&self) -> Option<Panic> {
        let panics = PANICS.replace(Some(Vec::new()))?;
        panics.into_iter().find(|panic| self.fatal == Fatal::All || is_node_source(&panic.file, file!()))
    }
}

impl Drop for PanicWatch {
    fn drop(&mut self) {
        PANICS.set(None);
        IS_QUIET.set(false);
    }
}

fn install_hook() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        // This fails only while the thread ends, when it has no watch any more.
        _ = PANICS.try_with(|panics| {
            if let Some(panics) = &mut *panics.borrow_mut() {
                panics.push(Panic::new(info));
            }
        });
        if !IS_QUIET.get() {
            print(info);
        }
    }));
}

/// Whether `file` has code of a node. Swimring's packages lie side by side, so `this_file` shows where they are.
fn is_node_source(file: &str, this_file: &str) -> bool {
    const IN_REPOSITORY: [&str; 8] =
        ["membership", "ring", "forwarder", "node", "node/proto", "node/runtime", "node/values", "node/redis"];
    let package = Path::new(this_file.trim_end_matches("src/test_kit/panics.rs"));
    let Ok(relative) = Path::new(file).strip_prefix(package.parent().unwrap_or(package)) else { return false };
    let relative = relative.to_string_lossy();
    let Some((folder, module)) = relative.split_once("/src/") else { return false };
    let is_ours =
        if package.ends_with("node") { IN_REPOSITORY.contains(&folder) } else { folder.starts_with("swimring") };
    // The kit panics to report mistakes of the test.
    is_ours && !module.starts_with("test_kit/")
}

#[cfg(test)]
mod tests {
    use super::is_node_source;

    #[test]
    fn the_code_of_a_node_is_recognised_in_a_clone() {
        for root in ["", "/src/swimring/"] {
            let this_file = format!("{root}node/src/test_kit/panics.rs");
            for file in ["ring/src/ring.rs", "node/src/node.rs", "node/values/src/replica/invariants.rs"] {
                assert!(is_node_source(&format!("{root}{file}"), &this_file), "{root}{file}");
            }
            for file in ["node/tests/kit/main.rs", "node/examples/seats.rs", "node/src/test_kit/sim.rs"] {
                assert!(!is_node_source(&format!("{root}{file}"), &this_file), "{root}{file}");
            }
        }
        assert!(!is_node_source("node/src/main.rs", "/src/swimring/node/src/test_kit/panics.rs"));
    }

    #[test]
    fn the_code_of_a_node_is_recognised_among_downloaded_packages() {
        let this_file = "/registry/src/swimring-0.1.4/src/test_kit/panics.rs";
        assert!(is_node_source("/registry/src/swimring-values-0.1.4/src/replica.rs", this_file));
        assert!(!is_node_source("/registry/src/axum-0.8.9/src/lib.rs", this_file));
        assert!(!is_node_source("swimring-app/src/main.rs", this_file));
    }
}
