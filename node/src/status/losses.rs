//! What crashes and partitions have cost: values that may be missing, values that are lost, and writes that have lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use swimring_proto::report::SetAside;

use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

/// For how many seconds lost writes are a warning, and then a note.
const LOST_WRITES_WARN_S: u64 = 600;
const LOST_WRITES_NOTED_S: u64 = 86_400;

fn is_seed(gap_member: &str) -> bool {
    gap_member.parse::<SocketAddr>().is_ok()
}

/// Quotes a path if a shell would split or expand it.
fn shell_word(path: &str) -> String {
    let is_plain = path.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-".contains(letter));
    if is_plain { path.into() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

impl Assessment {
    /// Whether keys continue from saved files after a loss.
    pub(super) fn may_lose_only_writes(&self) -> bool {
        let owners = self.members.iter().filter(|member| member.share > 0.0);
        let mut stores = owners.filter_map(|owner| owner.report.basics.as_ref()?.data.as_ref());
        self.is_linearizable() && stores.all(|data| data.saving.is_some())
    }

    pub(super) fn files_set_aside(&self) -> Vec<Problem> {
        let sets = self.saving().flat_map(|(name, saving)| saving.set_aside.iter().map(move |set| (name, set)));
        let describe = |(name, SetAside { path, bytes, .. }): (&str, &SetAside)| {
            let text = format!(
                "{name} has set aside files ({bytes} bytes) that may have acknowledged writes: the cluster went on without them"
            );
            let suffix = path.rsplit('.').next().unwrap_or_default();
            let advice = format!(
                "at {name}, `swimring data export {name}-{suffix}.rdb --from {}` saves their values. \
                 `swimring data import {name}-{suffix}.rdb --replace` restores them, also over later writes; without --replace, \
                 it only adds absent keys. Then remove the files *.{suffix} in that directory; the node never does",
                shell_word(path)
            );
            problem(Severity::Warning, kinds::FILES_SET_ASIDE, [name], text, &advice)
        };
        sets.map(describe).collect()
    }

    /// Gaps that have ended without their values.
    pub(super) fn lost_values(&self) -> Option<Problem> {
        let losses = self.members.iter().filter_map(|member| member.report.lost_values.as_ref());
        let ago = duration(losses.clone().map(|lost| lost.ago_s).min()?);
        let members = Vec::from_iter(losses.flat_map(|lost| &lost.members).collect::<BTreeSet<_>>());
        let who = if members.is_empty() { "the dead members".into() } else { names(&members) };
        if self.may_lose_only_writes() {
            let text = format!("writes that only {who} had may be lost (noticed {ago} ago)");
            let advice = "a crash of all nodes with a key costs its last second, unless they run with --save-sync; lost files and \
                          `swimring data give-up` can cost all its writes";
            return Some(problem(Severity::Warning, kinds::VALUES_LOST, &members, text, advice));
        }
        let text = format!("the values that only {who} had are lost (noticed {ago} ago)");
        let advice = "store again what is absent, if you can; --save, --copies 2, and a --zone for each machine or rack make this less likely";
        // A cluster without any value has probably had none to lose.
        let severity = if self.has_values() { Severity::Warning } else { Severity::Note };
        Some(problem(severity, kinds::VALUES_LOST, &members, text, advice))
    }

    /// Absent members may be cut off, and their restart would then lose the missing values permanently.
    pub(super) fn absent_holders(&self) -> Option<String> {
        let is_absent = |name: &&String| !is_seed(name) && self.members.iter().all(|member| member.name != **name);
        let absent = Vec::from_iter(self.gap_members().into_iter().filter(is_absent));
        (!absent.is_empty()).then(|| format!("some values may be only at {}: see `swimring status`", names(&absent)))
    }

    pub(super) fn gaps(&self) -> Option<Problem> {
        let lost = self.gap_members();
        if lost.is_empty() {
            return None;
        }
        let lost = Vec::from_iter(lost);
        if lost.iter().all(|member| is_seed(member)) {
            let text = format!("values may be missing: the cluster began without its seeds at {}", names(&lost));
            let advice = "start these seeds, or open the network to them. If they are gone permanently, remove them from the seeds, \
                          and run `swimring data give-up`";
            return Some(problem(Severity::Warning, kinds::GAPS, &lost, text, advice));
        }
        let running =
            Vec::from_iter(self.saving().map(|(name, _)| name).filter(|name| lost.iter().any(|lost| lost == name)));
        if self.is_linearizable() && !running.is_empty() {
            let text = format!(
                "some keys are refused: they wait for the saved values of {}, and the files at {} are empty, old or damaged",
                names(&lost),
                names(&running)
            );
            let advice = "restart these nodes one at a time on their volumes. If they are back on these already, \
                          restart them on the directories that they used in between. \
                          Only if no better files exist, continue from the present ones with `swimring data resume`";
            return Some(problem(Severity::Warning, kinds::GAPS, &lost, text, advice));
        }
        let text = format!("the values of some keys may be missing: they were only at {}", names(&lost));
        let advice = "do not restart those that still run, and start the others, with their files if they save. Until then such keys read as absent, or are refused \
                      with --majority. If the members or their files are lost permanently, run `swimring data give-up`";
        Some(problem(Severity::Warning, kinds::GAPS, &lost, text, advice))
    }

    pub(super) fn lost_writes(&self) -> Option<Problem> {
        let losses = self.reports().filter_map(|(name, report)| Some((name, report.lost_writes?)));
        let losses = losses.filter(|(_, lost)| lost.ago_s < LOST_WRITES_NOTED_S);
        let ago_s = losses.clone().map(|(_, lost)| lost.ago_s).min()?;
        let count: u64 = losses.clone().map(|(_, lost)| lost.count).sum();
        let text = format!(
            "{count} {} lost one or more acknowledged writes when a partition healed {} ago",
            if count == 1 { "key" } else { "keys each" },
            duration(ago_s)
        );
        let advice = "the logs of the owners name the hashes of the keys. The count can include writes that timed out. \
                      To keep both sides from writing, start all nodes with --majority; \
                      to keep the writes of both, give the map a merge function";
        let severity = if ago_s < LOST_WRITES_WARN_S { Severity::Warning } else { Severity::Note };
        Some(problem(severity, kinds::LOST_WRITES, Vec::from_iter(losses.map(|(name, _)| name)), text, advice))
    }
}
