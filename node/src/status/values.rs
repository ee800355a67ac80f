//! What is wrong with the values of a cluster: those that died with members, copies that are missing, disks, and full stores.

use swimring_proto::capacity::fill;
use swimring_proto::report::{Report, SavingReport};

use super::{Assessment, NEARLY_FULL, Problem, Severity, duration, kinds, names, problem};

impl Assessment {
    pub(super) fn saving(&self) -> impl Iterator<Item = (&str, &SavingReport)> {
        self.basics().filter_map(|(name, report)| Some((name, report.data.as_ref()?.saving.as_ref()?)))
    }

    /// A cluster that starts from saved values, and lacks some.
    pub(super) fn awaited_nodes(&self) -> Vec<Problem> {
        let Some((_, waiting)) =
            self.saving().find(|(_, saving)| !saving.awaited.is_empty() || saving.awaited_members > 0)
        else {
            return Vec::new();
        };
        let (text, advice) = match &*waiting.awaited {
            [] if self.has_lost_majority() || self.has_values() => return Vec::new(),
            [] => (
                format!(
                    "no values are served yet: no node has saved values, and --expect asks for {} more",
                    waiting.awaited_members
                ),
                "start the other nodes, or begin without them with `swimring data resume`",
            ),
            nodes if self.has_lost_majority() => (
                format!("no values are served yet: the cluster waits for the saved values of {}", names(nodes)),
                "start these nodes on their volumes; the cluster needs its majority first",
            ),
            nodes => (
                format!("no values are served yet: the cluster waits for the saved values of {}", names(nodes)),
                "start these nodes on their volumes: if they run already, their directories are empty or old. Or copy their files into the \
                 --save directory of another node, and restart that. To continue without them, run `swimring data resume`; values that \
                 only they have are missing then",
            ),
        };
        vec![problem(Severity::Error, kinds::AWAITING_NODES, &waiting.awaited, text, advice)]
    }

    /// Disks that fail, files that were damaged, and nodes that save nothing while others do.
    pub(super) fn unsaved_values(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        for (name, saving) in self.saving() {
            let behind = duration(saving.unsaved_for_s);
            if let Some(why) = &saving.problem {
                let syncs = self
                    .reports()
                    .any(|(other, report)| other == name && report.epochs.is_some_and(|epochs| epochs.syncs));
                let meanwhile = if syncs { "has given up its keys" } else { "serves them from memory" };
                let text = format!("{name} has not saved its values for {behind}, and {meanwhile} ({why})");
                let advice = "free space, or repair the disk or its rights; the node tries again by itself. Until then, do not stop all nodes";
                found.push(problem(Severity::Error, kinds::NOT_SAVED, [name], text, advice));
            }
            if saving.damaged_bytes > 0 {
                let text = format!(
                    "{} bytes of the saved values of {name} were damaged when it started",
                    saving.damaged_bytes
                );
                found.push(problem(
                    Severity::Note,
                    kinds::DAMAGED_FILES,
                    [name],
                    text,
                    "check its disk; the copies at other nodes replace what was lost",
                ));
            }
        }
        let is_unsaved = |(_, report): &(&str, &Report)| {
            report.data.as_ref().is_some_and(|data| data.saving.is_none() && data.entries > 0)
        };
        let unsaved: Vec<&str> = self.basics().filter(is_unsaved).map(|(name, _)| name).collect();
        if !unsaved.is_empty() && self.saving().next().is_some() {
            let text = format!("some nodes save their values, but not {}", names(&unsaved));
            found.push(problem(
                Severity::Warning,
                kinds::SAVED_IN_PART,
                &unsaved,
                text,
                "give --save to all nodes, or a stop of all may lose values",
            ));
        }
        found
    }

    pub(super) fn full_stores(&self) -> Vec<Problem> {
        let found = self.reports().filter_map(|(name, report)| {
            let has_nothing_to_evict = report.memory_use.is_some_and(|memory| memory.has_nothing_to_evict);
            let data = report.basics.as_ref()?.data.as_ref().filter(|data| !data.evicts || has_nothing_to_evict)?;
            let budget_percent = report.memory_use.and_then(|memory| memory.fill_percent);
            let full = fill(data).max(f64::from(budget_percent.unwrap_or(0)) / 100.0);
            let why = if data.evicts { ", and --eviction covers none of its values" } else { "" };
            let text = format!("the store of {name} is {:.0} % full{why}", full * 100.0);
            let advice = match budget_percent {
                Some(_) => "add members, or raise --memory, and --max-entries and --max-memory if you have set them; a full store refuses new values. `swimring data` there names the largest keys",
                None => "add members, or raise --max-entries and --max-memory; a full store refuses new values. `swimring data` there names the largest keys",
            };
            (full >= NEARLY_FULL).then(|| problem(Severity::Warning, kinds::STORE_FULL, [name], text, advice))
        });
        found.collect()
    }
}
