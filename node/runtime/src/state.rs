//! The state directory: what a node has to remember across restarts. Files are replaced atomically.
//!
//! A node survives a lost, damaged or copied directory. Its boot number starts again, and the cluster tells it a higher
//! one that it has used before. Two processes cannot use one boot number at the same time, because they cannot use one
//! name at the same time.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swimring_membership::{BaseLease, Instant, NodeId, Peer};
use swimring_proto::affiliation::Memory;
use swimring_proto::control::Control;
use swimring_proto::jobs;
use swimring_proto::majority::Remembered;
use tokio::sync::oneshot;

use self::writer::Writer;
use crate::lock::Lock;
use crate::os::system::{StateDirectory, System};
use crate::telemetry::event_log::EventLog;
use crate::telemetry::write_timer::WriteTimer;

mod checksum;
mod writer;

/// How far the stored fence is ahead of the current one. A larger value means fewer writes, and a larger jump at a
/// restart.
const FENCE_LEAD: u64 = 1_000;
/// Most contacts stored.
const CONTACTS_MAX: usize = 256;
/// The file in the directory.
pub(crate) const FILE: &str = "state.json";

/// The open state directory of a node.
pub(crate) struct State {
    stored: Stored,
    /// The fence that the last process stored.
    fence: u64,
    /// Whether this process has ever had a kept cordon. After a failed write, the file may still have it.
    has_kept_cordon: bool,
    writer: Writer,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Stored {
    /// The node's id, which covers the cluster and the name. Shows whether the directory belongs to another node.
    id: String,
    boot: u32,
    /// At least as high as every fence that this node has minted.
    #[serde(default)]
    fence: u64,
    contacts: Vec<(String, SocketAddr)>,
    /// How many of the first contacts were members at the end. `None`: 0.1.1 or earlier wrote this.
    #[serde(default)]
    members: Option<usize>,
    /// `None`: 0.1.6 or earlier wrote this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<Memory>,
    /// The secret from which the keys of the ports are derived. It stays the same when the certificate is renewed.
    #[serde(default)]
    ports: Secret,
    /// The voters of the majority rule, and this node's vote. `None`: no member obeys the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    votes: Option<Remembered>,
    /// How many processes have crashed in quick succession. A running process counts itself in advance.
    #[serde(default)]
    crashes: u32,
    /// What the record of the last process said.
    #[serde(default)]
    base_lease: BaseLease,
    /// Whether an operator has cordoned the node with `--keep`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    keeps_cordon: bool,
    /// The records of the cluster's jobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    jobs: Vec<jobs::Record>,
}

/// A secret that `Debug` does not show.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Secret([u8; 32]);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// What the directory contained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Found {
    /// The state of this node.
    Kept,
    /// No state.
    New,
    /// A state that cannot be read, or that of another node. It was renamed.
    Unusable(String),
}

impl State {
    /// Opens the directory, or creates it, and raises the boot number for this process. If another process has it open,
    /// the error is [`WouldBlock`](io::ErrorKind::WouldBlock).
    pub(crate) fn open(system: &Arc<dyn System>, path: &Path, id: NodeId, log: EventLog) -> io::Result<(Self, Found)> {
        let directory = system.state(path)?;
        let (mut stored, found) = match directory.read(FILE) {
            Ok(bytes) if checksum::is_wrong(&bytes) => {
                (Stored::default(), Found::Unusable("its checksum is wrong".into()))
            }
            Ok(bytes) => match serde_json::from_slice::<Stored>(&bytes) {
                Ok(stored) if stored.id == id.to_string() => (stored, Found::Kept),
                Ok(_) => (Stored::default(), Found::Unusable("it belongs to another node".into())),
                Err(problem) => (Stored::default(), Found::Unusable(problem.to_string())),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => (Stored::default(), Found::New),
            Err(error) => return Err(error),
        };
        if matches!(found, Found::Unusable(_)) {
            directory.rename(FILE, "state.json.unusable")?;
        }
        if found != Found::Kept {
            stored.cluster = Some(Memory::default());
        }
        stored.id = id.to_string();
        if stored.ports.0 == [0; 32] {
            system.random(&mut stored.ports.0);
        }
        stored.boot = stored.boot.saturating_add(1);
        let fence = stored.fence;
        stored.fence = fence.saturating_add(FENCE_LEAD);
        write(directory.as_ref(), &stored)?;
        let writer = Writer::start(Arc::clone(system), directory, path.into(), log)?;
        Ok((Self { has_kept_cordon: stored.keeps_cordon, stored, fence, writer }, found))
    }

    /// Returns the boot number of this process.
    pub(crate) fn boot(&self) -> u32 {
        self.stored.boot
    }

    /// Returns a secret that stays the same across restarts.
    pub(crate) fn secret(&self) -> [u8; 32] {
        self.stored.ports.0
    }

    /// Returns a fence that no earlier process of this node has exceeded.
    pub(crate) fn fence(&self) -> u64 {
        self.fence
    }

    /// Notes the current fence. Writes only if the stored value is no longer far ahead.
    pub(crate) fn store_fence(&mut self, fence: u64) {
        let needs_write = fence.saturating_add(FENCE_LEAD / 2) > self.stored.fence;
        if needs_write {
            self.stored.fence = fence.saturating_add(FENCE_LEAD);
            self.submit(true);
        }
    }

    /// Returns the members that the last process knew.
    pub(crate) fn contacts(&self) -> Vec<Peer> {
        let peer = |(id, address): &(String, SocketAddr)| {
            let id = u128::from_str_radix(id, 16).ok().map(NodeId::from_u128)?;
            Some(Peer { id, address: *address })
        };
        self.stored.contacts.iter().filter_map(peer).collect()
    }

    /// Returns the addresses of the other members of the cluster in which the last process was, without those that it had lost.
    pub(crate) fn members(&self) -> Vec<SocketAddr> {
        let members = self.stored.members.unwrap_or(self.stored.contacts.len());
        self.stored.contacts.iter().take(members).map(|(_, address)| *address).collect()
    }

    /// Whether there are other members.
    pub(crate) fn has_members(&self) -> bool {
        self.stored.members.is_none_or(|members| members > 0) && !self.stored.contacts.is_empty()
    }

    /// Stores a boot number that was raised at run time.
    pub(crate) fn store_boot(&mut self, boot: u32) {
        self.stored.boot = boot;
        self.submit(true);
    }

    /// Stores the nodes that this process knows, of which the first ones are `members`.
    pub(crate) fn store_contacts(&mut self, contacts: impl Iterator<Item = Peer>, members: usize) {
        let contacts: Vec<_> = contacts.take(CONTACTS_MAX).map(|peer| (peer.id.to_string(), peer.address)).collect();
        let is_new = contacts != self.stored.contacts || self.stored.members != Some(members);
        self.stored.contacts = contacts;
        self.stored.members = Some(members);
        self.submit(is_new);
    }

    /// Tells the control plane what the last process knew.
    pub(crate) fn remind(&self, now: Instant, control: &mut Control) {
        control.remember_crashes(self.stored.crashes);
        control.remember_lease(now, self.stored.base_lease);
        control.command(now, |membership| {
            membership.remember_contacts(self.contacts());
            membership.remember_fence(self.fence());
        });
        if let Some(votes) = self.stored.votes.clone() {
            control.remember_votes(now, votes);
        }
    }

    /// What the last process knew of its cluster. `None`: its release had no identities.
    pub(crate) fn cluster(&self) -> Option<Memory> {
        self.stored.cluster.clone()
    }

    pub(crate) fn store_cluster(&mut self, memory: Memory) {
        self.stored.cluster = Some(memory);
        self.submit(true);
    }

    /// Does what a release without identities does when it writes the file.
    pub(crate) fn forget_cluster(&mut self) {
        self.stored.cluster = None;
        self.submit(true);
    }

    pub(crate) fn store_lease(&mut self, base: BaseLease) {
        if std::mem::replace(&mut self.stored.base_lease, base) != base {
            self.submit(true);
        }
    }

    pub(crate) fn store_crashes(&mut self, crashes: u32) {
        if std::mem::replace(&mut self.stored.crashes, crashes) != crashes {
            self.submit(true);
        }
    }

    pub(crate) fn keeps_cordon(&self) -> bool {
        self.stored.keeps_cordon
    }

    /// `stored` learns whether that has reached the disk.
    pub(crate) fn store_cordon(&mut self, is_kept: bool, stored: oneshot::Sender<bool>) {
        self.has_kept_cordon |= is_kept;
        self.stored.keeps_cordon = is_kept;
        if self.has_kept_cordon {
            self.writer.submit(self.stored.clone(), Some(stored));
        } else {
            _ = stored.send(true);
        }
    }

    pub(crate) fn jobs(&self) -> Vec<jobs::Record> {
        self.stored.jobs.clone()
    }

    pub(crate) fn store_jobs(&mut self, jobs: Vec<jobs::Record>) {
        self.stored.jobs = jobs;
        self.submit(true);
    }

    pub(crate) fn store_votes(&mut self, votes: Remembered) {
        self.stored.votes = Some(votes);
        self.submit(true);
    }

    /// Returns the votes that have reached the disk since the last call. Later ones may still be on their way.
    pub(crate) fn poll_stored_votes(&mut self) -> Option<Remembered> {
        self.writer.poll_stored_votes()
    }

    pub(crate) fn write_timer(&self) -> &Arc<Lock<WriteTimer>> {
        self.writer.timer()
    }

    /// Notes that the node ends gracefully.
    pub(crate) fn close(&mut self) {
        self.store_crashes(0);
        self.writer.close();
    }

    /// Passes the state to the writer if it is new, or to find out whether a failed or slow disk has recovered.
    fn submit(&mut self, is_new: bool) {
        if is_new || self.writer.has_failed() || self.write_timer().lock().was_last_slow() {
            self.writer.submit(self.stored.clone(), None);
        }
    }
}

/// Whether this is the intact state file of another node.
pub(crate) fn is_of_other_node(file: &[u8], id: NodeId) -> bool {
    !checksum::is_wrong(file) && serde_json::from_slice::<Stored>(file).is_ok_and(|stored| stored.id != id.to_string())
}

fn write(directory: &dyn StateDirectory, stored: &Stored) -> io::Result<()> {
    let object = serde_json::to_vec(stored).map_err(io::Error::other)?;
    let file = checksum::add(&object);
    // A failover may need the vote of a node whose values have filled its disk.
    if stored.votes.is_some() { directory.replace_with_reserve(FILE, &file) } else { directory.replace(FILE, &file) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;
    use crate::credentials::certs::random;
    use crate::os::atomic_file::replace;
    use crate::os::system::OperatingSystem;

    fn directory(name: &str) -> PathBuf {
        let mut tag = [0; 8];
        random(&mut tag);
        std::env::temp_dir().join(format!("swimring-state-{name}-{:016x}", u64::from_le_bytes(tag)))
    }

    fn open(directory: &Path, id: NodeId) -> io::Result<(State, Found)> {
        let system: Arc<dyn System> = Arc::new(OperatingSystem);
        State::open(&system, directory, id, EventLog::default())
    }

    const ID: NodeId = NodeId::from_u128(7);

    #[test]
    fn every_restart_raises_the_boot_number_and_keeps_the_contacts() {
        let directory = directory("kept");
        let peer = Peer { id: NodeId::from_u128(9), address: SocketAddr::from(([127, 0, 0, 1], 7_946)) };
        let (mut state, found) = open(&directory, ID).unwrap();
        assert_eq!(state.boot(), 1);
        assert_eq!(found, Found::New);
        state.store_contacts([peer].into_iter(), 1);
        drop(state);
        let (mut state, found) = open(&directory, ID).unwrap();
        assert_eq!(state.boot(), 2);
        assert_eq!(found, Found::Kept);
        assert_eq!(state.contacts(), vec![peer]);
        assert_eq!(state.members(), [peer.address]);
        state.store_contacts([peer].into_iter(), 0);
        assert!(state.contacts() == [peer] && state.members().is_empty(), "a lost member is no member");
        drop(state);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_restarted_node_begins_above_every_earlier_fence_although_few_are_written() {
        let directory = directory("fence");
        let (mut state, _) = open(&directory, ID).unwrap();
        fs::remove_file(directory.join("state.json")).unwrap();
        for fence in 1..=FENCE_LEAD / 2 {
            state.store_fence(fence);
        }
        drop(state);
        assert!(!directory.join("state.json").exists(), "a fence far below the stored one must not be written");
        let (mut state, _) = open(&directory, ID).unwrap();
        state.store_fence(5_000);
        drop(state);
        let (state, _) = open(&directory, ID).unwrap();
        assert!(state.fence() >= 5_000);
        fs::remove_dir_all(directory).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn a_symbolic_link_in_place_of_the_temporary_file_is_not_followed() {
        let directory = directory("link");
        fs::create_dir(&directory).unwrap();
        let path = directory.join("node.pem");
        let beside = directory.join("node.pem.new");
        let other = directory.join("other");
        fs::write(&path, "old").unwrap();
        fs::write(&other, "another's").unwrap();
        std::os::unix::fs::symlink(&other, &beside).unwrap();
        replace(&path, b"new", false).unwrap();
        assert_eq!([&path, &other].map(|path| fs::read_to_string(path).unwrap()), ["new", "another's"]);
        fs::remove_dir_all(directory).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn a_state_file_that_others_can_read_becomes_private_at_the_next_start() {
        use std::os::unix::fs::PermissionsExt;
        let directory = directory("mode");
        drop(open(&directory, ID).unwrap());
        let path = directory.join("state.json");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        drop(open(&directory, ID).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_an_error() {
        let file = directory("file");
        fs::write(&file, "no directory").unwrap();
        let problem = open(&file.join("state"), ID).err().unwrap();
        assert_eq!(problem.kind(), io::ErrorKind::NotADirectory);
        fs::remove_file(file).unwrap();
    }

    #[test]
    fn only_one_process_at_a_time_can_open_a_directory() {
        let directory = directory("held");
        let (state, _) = open(&directory, ID).unwrap();
        let held = open(&directory, NodeId::from_u128(8)).err().unwrap();
        assert_eq!(held.kind(), io::ErrorKind::WouldBlock);
        drop(state);
        assert_eq!(open(&directory, ID).unwrap().0.boot(), 2);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_failed_write_is_repeated_with_the_next_one() {
        let directory = directory("full");
        let (mut state, _) = open(&directory, ID).unwrap();
        // A directory in the file's place makes the write fail.
        let path = directory.join("state.json");
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        state.store_boot(7);
        while !state.writer.has_failed() {
            std::thread::yield_now();
        }
        fs::remove_dir(&path).unwrap();
        state.store_contacts(std::iter::empty(), 0);
        drop(state);
        assert_eq!(open(&directory, ID).unwrap().0.boot(), 8);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn the_end_of_a_kept_cordon_counts_as_stored_only_once_it_is() {
        let store_cordon = |state: &mut State, is_kept| {
            let (done, is_stored) = oneshot::channel();
            state.store_cordon(is_kept, done);
            is_stored.blocking_recv().unwrap()
        };
        let directory = directory("cordon");
        let (mut state, _) = open(&directory, ID).unwrap();
        let path = directory.join("state.json");
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(store_cordon(&mut state, false), "there is nothing to store");
        assert_eq!([true, false, false].map(|is_kept| store_cordon(&mut state, is_kept)), [false; 3]);
        fs::remove_dir(&path).unwrap();
        assert!(store_cordon(&mut state, false));
        drop(state);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_file_with_a_wrong_digit_counts_as_lost() {
        let directory = directory("flipped");
        drop(open(&directory, ID).unwrap());
        let path = directory.join("state.json");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(r#""boot":1"#, r#""boot":3"#)).unwrap();
        let (state, found) = open(&directory, ID).unwrap();
        assert!(matches!(found, Found::Unusable(_)) && state.boot() == 1);
        drop(state);
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn a_damaged_file_and_another_nodes_file_are_renamed() {
        let directory = directory("torn");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("state.json"), b"{\"id\":\"00").unwrap();
        let (state, found) = open(&directory, ID).unwrap();
        assert!(matches!(found, Found::Unusable(_)) && state.boot() == 1);
        drop(state);
        let (_, found) = open(&directory, NodeId::from_u128(8)).unwrap();
        assert!(matches!(found, Found::Unusable(_)));
        assert!(directory.join("state.json.unusable").exists());
        fs::remove_dir_all(directory).unwrap();
    }
}
