//! What a simulated node gets in place of the operating system.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use swimring_membership::{Instant, Name, Rng};
use swimring_runtime::credentials::identity::{Identity, IdentityError};
use swimring_runtime::credentials::simulated_identity::identity_of;
use swimring_runtime::lock::Lock;
use swimring_runtime::os::system::{InterfaceAddress, Resolving, SaveDirectory, Socket, StateDirectory, System};
use tokio::runtime::Handle;

use super::addresses::{OUTER_INTERFACE, VPN_INTERFACE, outer_address_of};
use super::disk::Disk;
use super::host::{Clock, shifted};
use super::network::Network;

/// What a node's clock shows when the simulation begins. It is never zero in production either.
const CLOCK_BEGINS_AT: Duration = Duration::from_secs(1_000);
/// The time of day when the simulation begins: the first of January 2040.
const DAY_BEGINS_AT: Duration = Duration::from_secs(2_208_988_800);

pub(super) struct SimulatedSystem {
    pub(super) cluster: Name,
    pub(super) name: Name,
    pub(super) address: IpAddr,
    /// The number of the machine, if `address` is that of a VPN.
    pub(super) behind_vpn: Option<usize>,
    pub(super) network: Network,
    pub(super) clock: Clock,
    pub(super) quic_runtime: Arc<dyn quinn::Runtime>,
    pub(super) gossip_runtime: Option<Handle>,
    pub(super) random: Lock<Rng>,
    pub(super) disk: Disk,
    /// How many milliseconds the time of day is ahead of the right one.
    pub(super) ahead_ms: Arc<AtomicI64>,
}

impl SimulatedSystem {
    /// The address on the default route, if the VPN is down.
    fn address_without_vpn(&self) -> Option<IpAddr> {
        let is_down = |number: &usize| !self.network.addresses(|addresses| addresses.is_vpn_up(*number));
        self.behind_vpn.filter(is_down).map(outer_address_of)
    }
}

impl System for SimulatedSystem {
    fn bind(&self, address: SocketAddr) -> io::Result<Socket> {
        let socket = self.network.bind(self.address, address, self.clock.clone())?;
        // Only a machine with a VPN has a choice of addresses.
        let local = if self.behind_vpn.is_some() { address.ip() } else { self.address };
        Ok(Socket::new(SocketAddr::new(local, socket.address().port()), move |_| Ok(Arc::new(socket))))
    }

    fn runtime(&self) -> Arc<dyn quinn::Runtime> {
        Arc::clone(&self.quic_runtime)
    }

    fn now(&self) -> Instant {
        Instant::from_nanos((CLOCK_BEGINS_AT + self.clock.now()).as_nanos() as u64)
    }

    fn seed(&self) -> u64 {
        self.random.lock().next_u64()
    }

    fn time_of_day(&self) -> Duration {
        shifted(DAY_BEGINS_AT + self.clock.now(), self.ahead_ms.load(Ordering::Relaxed))
    }

    fn random(&self, bytes: &mut [u8]) {
        let mut random = self.random.lock();
        for part in bytes.chunks_mut(8) {
            part.copy_from_slice(&random.next_u64().to_le_bytes()[..part.len()]);
        }
    }

    fn has_threads(&self) -> bool {
        false
    }

    fn gossip_runtime(&self) -> Option<Handle> {
        self.gossip_runtime.clone()
    }

    fn simulated_sync_time(&self) -> Duration {
        self.disk.sync_time()
    }

    fn simulated_write_time(&self, bytes: usize) -> Duration {
        self.disk.write_time(bytes)
    }

    fn identity(&self, _: &Path) -> Result<Identity, IdentityError> {
        Ok(identity_of(&self.cluster, &self.name))
    }

    fn host_name(&self) -> String {
        self.name.to_string()
    }

    fn state_home(&self) -> io::Result<PathBuf> {
        Ok("state".into())
    }

    fn state(&self, directory: &Path) -> io::Result<Box<dyn StateDirectory>> {
        Ok(Box::new(self.disk.open(directory)?))
    }

    fn saved(&self, directory: &Path) -> io::Result<Box<dyn SaveDirectory>> {
        Ok(Box::new(self.disk.open_saved(directory)?))
    }

    fn list_files(&self, directory: &Path) -> io::Result<Vec<String>> {
        Ok(self.disk.list(directory))
    }

    fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path)
    }

    fn memory_limit(&self) -> Option<u64> {
        None
    }

    fn resident_memory(&self) -> Option<u64> {
        None
    }

    fn cpu_time(&self) -> Option<Duration> {
        None
    }

    fn resolve(&self, seed: &str) -> Resolving {
        let named = seed.strip_prefix('n').and_then(|rest| rest.split_once(':'));
        let named =
            named.and_then(|(number, port)| Some((self.network.address(number.parse().ok()?), port.parse().ok()?)));
        let found = named.map(SocketAddr::from).or_else(|| seed.parse().ok());
        let problem = || io::Error::new(io::ErrorKind::NotFound, "simulated nodes are called n0, n1 and so on");
        Box::pin(std::future::ready(found.map(|address| vec![address]).ok_or_else(problem)))
    }

    fn has_address(&self, address: IpAddr) -> bool {
        let is_inner = address == self.address && self.address_without_vpn().is_none();
        is_inner || self.behind_vpn.map(outer_address_of) == Some(address)
    }

    fn address_towards(&self, _: SocketAddr) -> Option<IpAddr> {
        Some(self.address_without_vpn().unwrap_or(self.address))
    }

    fn interfaces(&self) -> io::Result<Vec<InterfaceAddress>> {
        let all = match self.behind_vpn {
            Some(number) => vec![(OUTER_INTERFACE, outer_address_of(number)), (VPN_INTERFACE, self.address)],
            None => vec![(OUTER_INTERFACE, self.address)],
        };
        let up = all.into_iter().filter(|(_, address)| self.has_address(*address));
        Ok(up.map(|(name, address)| InterfaceAddress::new(name.into(), address)).collect())
    }
}

impl crate::Builder {
    /// Runs the node on a simulated system. It keeps no journal, because that reads the machine's clock, and would change reports between runs.
    pub(super) fn simulated(self, system: Arc<dyn System>) -> Self {
        self.system(system).journal(crate::Journal::default())
    }
}
