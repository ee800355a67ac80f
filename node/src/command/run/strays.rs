//! Finds the processes of a run that have left its process group, as those of `timeout` and `setsid` do.
//!
//! They have inherited the run's mark in their environment. Only Linux shows that, so elsewhere none are found.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, getpgid};
use tokio::sync::Mutex;

/// The variable with the mark: that of the `swimring run`, a dot, and the number of the run.
pub(super) const MARK: &str = "SWIMRING_RUN";
/// Requests within this time share one search.
const SHARED_WITHIN: Duration = Duration::from_millis(20);

/// Process groups, by the number of their run.
pub(super) type Groups = BTreeMap<u64, BTreeSet<i32>>;

/// The processes of one `swimring run`.
#[derive(Clone)]
pub(super) struct Strays {
    pub(super) runner: Arc<str>,
    last_search: Arc<Mutex<Search>>,
}

struct Search {
    begun: Instant,
    groups: Groups,
}

impl Strays {
    pub(super) fn new() -> Self {
        let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            runner: format!("{}-{:x}", std::process::id(), since_1970.as_nanos()).into(),
            last_search: Arc::new(Mutex::new(Search { begun: Instant::now(), groups: Groups::new() })),
        }
    }

    pub(super) fn mark(&self, run: u64) -> String {
        format!("{}.{run}", self.runner)
    }

    /// The groups in which a run has processes now.
    pub(super) async fn groups_of(&self, run: u64) -> Vec<Pid> {
        let asked = Instant::now();
        let mut last = self.last_search.lock().await;
        if last.begun <= asked {
            tokio::time::sleep_until((last.begun + SHARED_WITHIN).into()).await;
            let begun = Instant::now();
            let runner = Arc::clone(&self.runner);
            let groups = tokio::task::spawn_blocking(move || search(&runner)).await.expect("a search does not panic");
            *last = Search { begun, groups };
        }
        last.groups.get(&run).into_iter().flatten().filter_map(|group| Pid::from_raw(*group)).collect()
    }
}

/// Looks at all processes that this account may read.
pub(super) fn search(runner: &str) -> Groups {
    let prefix = format!("{MARK}={runner}.");
    let mut groups = Groups::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(process) = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?)) else {
            continue;
        };
        // The process may have ended meanwhile.
        let environment = std::fs::read(entry.path().join("environ")).unwrap_or_default();
        let number = environment.split(|byte| *byte == 0).find_map(|variable| variable.strip_prefix(prefix.as_bytes()));
        if let Some(run) = number.and_then(|number| str::from_utf8(number).ok()?.parse().ok())
            && let Ok(group) = getpgid(Some(process))
            // To the system, the group 1 means all processes.
            && !group.is_init()
        {
            groups.entry(run).or_default().insert(group.as_raw_nonzero().get());
        }
    }
    groups
}
