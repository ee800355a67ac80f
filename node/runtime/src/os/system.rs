//! What a node gets from the operating system: sockets, time, timers, tasks, threads, randomness and files.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use quinn::{AsyncUdpSocket, Runtime};
use rustix::time::{ClockId, clock_gettime};
use swimring_membership::Instant;
use swimring_proto::hello::Class;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::cgroup;
pub use super::save_directory::SaveDirectory;
use super::save_directory::{SavedFiles, list_files};
pub use super::state_directory::StateDirectory;
use super::state_directory::{Files, state_home};
use crate::credentials::certs::random;
use crate::credentials::identity::{Identity, IdentityError};
use crate::credentials::token::Token;
use crate::transport::udp_socket::UdpSocket;

/// Creates the transport's socket, within the runtime that will drive it.
type Open = Box<dyn FnOnce(&dyn Runtime, Class) -> io::Result<Arc<dyn AsyncUdpSocket>> + Send>;

/// A bound UDP socket that is not yet driven by a runtime.
pub struct Socket {
    local: SocketAddr,
    open: Open,
}

impl Socket {
    /// A socket that is bound to `local`. `open` is called once, within the runtime that will drive the socket.
    pub fn new(
        local: SocketAddr,
        open: impl FnOnce(&dyn Runtime) -> io::Result<Arc<dyn AsyncUdpSocket>> + Send + 'static,
    ) -> Self {
        Self { local, open: Box::new(|runtime, _| open(runtime)) }
    }

    /// The address that the socket is bound to.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Hands the socket to a runtime.
    ///
    /// # Errors
    /// If the runtime cannot drive it.
    pub fn open(self, runtime: &dyn Runtime) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        self.open_for(Class::Calls, runtime)
    }

    pub(crate) fn open_for(self, class: Class, runtime: &dyn Runtime) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        (self.open)(runtime, class)
    }
}

/// The addresses of a seed, once they are known.
pub type Resolving = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// One address of a network interface.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct InterfaceAddress {
    pub interface: String,
    pub address: IpAddr,
}

impl InterfaceAddress {
    pub fn new(interface: String, address: IpAddr) -> Self {
        Self { interface, address }
    }
}

/// The source of everything that a node gets from outside the process, and of its threads. The methods with a default
/// use the operating system.
pub trait System: Send + Sync + 'static {
    /// Binds a UDP socket to `address`. With port 0, the system chooses a free port.
    ///
    /// # Errors
    /// If the address cannot be used.
    fn bind(&self, address: SocketAddr) -> io::Result<Socket>;

    /// The runtime for the timers and tasks of the transport.
    fn runtime(&self) -> Arc<dyn Runtime>;

    /// The current time. The clock never goes back, and also counts the time for which the machine was suspended, if
    /// the system supports that.
    fn now(&self) -> Instant;

    /// An unpredictable random number.
    fn seed(&self) -> u64;

    /// The time of day, as the time since the beginning of 1970. It may be wrong, and jump.
    fn time_of_day(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// Fills `bytes` with unpredictable random numbers.
    fn random(&self, bytes: &mut [u8]) {
        random(bytes);
    }

    /// Whether the node may use threads. They keep its probes going while the application blocks its workers. Without
    /// them, all of the node runs in tasks of the runtime that starts it.
    fn has_threads(&self) -> bool {
        true
    }

    /// Without threads: a runtime that stands in for those of gossip and views.
    #[doc(hidden)]
    fn gossip_runtime(&self) -> Option<Handle> {
        None
    }

    /// Without threads: how long each sync of the disk takes. A simulated directory cannot block, so its writer waits instead.
    #[doc(hidden)]
    fn simulated_sync_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Without threads: how long it takes to write and sync so many bytes.
    #[doc(hidden)]
    fn simulated_write_time(&self, _bytes: usize) -> Duration {
        self.simulated_sync_time()
    }

    /// Reads the identity in `directory`. The node does so when it starts, and every minute.
    ///
    /// # Errors
    /// See [`Identity::load`].
    fn identity(&self, directory: &Path) -> Result<Identity, IdentityError> {
        Identity::load(directory)
    }

    /// Reads a token file. A node that has one does so when it starts, and every minute.
    ///
    /// # Errors
    /// See [`Token::read`].
    fn token(&self, path: &Path) -> Result<Token, IdentityError> {
        Token::read(path)
    }

    /// The name of this machine, from which a node with a token derives its own.
    fn host_name(&self) -> String {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    }

    /// The directory below which nodes with a token have their state directories by default.
    ///
    /// # Errors
    /// If there is none that this process can write to.
    fn state_home(&self) -> io::Result<PathBuf> {
        state_home()
    }

    /// Opens the state directory for this process alone, or creates it.
    ///
    /// # Errors
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) if another process has it open, or why it cannot be used.
    fn state(&self, directory: &Path) -> io::Result<Box<dyn StateDirectory>> {
        Ok(Box::new(Files::open(directory)?))
    }

    /// Opens the directory for saved values for this process alone. It need not exist yet.
    ///
    /// # Errors
    /// [`WouldBlock`](io::ErrorKind::WouldBlock) if another process has it open, or why it can never be used.
    fn saved(&self, directory: &Path) -> io::Result<Box<dyn SaveDirectory>> {
        Ok(Box::new(SavedFiles::open(directory)?))
    }

    /// The names of the files in a directory, which is neither created nor locked. A missing one has none.
    ///
    /// # Errors
    /// If it cannot be read.
    #[doc(hidden)]
    fn list_files(&self, directory: &Path) -> io::Result<Vec<String>> {
        list_files(directory)
    }

    /// Reads one of [these files](Self::list_files).
    ///
    /// # Errors
    /// If it cannot be read.
    #[doc(hidden)]
    fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    /// The most bytes of memory that the process may take, by its cgroup at the first call. `None`: it has no limit.
    fn memory_limit(&self) -> Option<u64> {
        cgroup::memory_limit()
    }

    /// The bytes of memory that the process has in RAM. `None`: the system does not tell.
    fn resident_memory(&self) -> Option<u64> {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let kibibytes: u64 = size.strip_suffix("kB")?.trim().parse().ok()?;
        Some(kibibytes << 10)
    }

    /// The CPU time that the process has used, in all its threads. `None`: the system does not tell.
    fn cpu_time(&self) -> Option<Duration> {
        #[cfg(any(target_os = "linux", target_os = "macos", target_os = "freebsd"))]
        return clock_gettime(ClockId::ProcessCPUTime).try_into().ok();
        #[cfg(not(any(target_os = "linux", target_os = "macos", target_os = "freebsd")))]
        None
    }

    /// Looks up the addresses of a seed, which is given as `HOST:PORT`.
    fn resolve(&self, seed: &str) -> Resolving {
        let seed = seed.to_owned();
        Box::pin(async move { Ok(tokio::net::lookup_host(seed).await?.collect()) })
    }

    /// Whether this machine has the address. True if the system cannot tell.
    fn has_address(&self, address: IpAddr) -> bool {
        let bound = std::net::UdpSocket::bind((address, 0));
        !bound.is_err_and(|problem| problem.kind() == io::ErrorKind::AddrNotAvailable)
    }

    /// The local address from which packets to `peer` leave. Sends nothing.
    fn address_towards(&self, peer: SocketAddr) -> Option<IpAddr> {
        let any: SocketAddr = if peer.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
        let socket = std::net::UdpSocket::bind(any).ok()?;
        socket.connect(peer).ok()?;
        socket.local_addr().ok().map(|local| local.ip())
    }

    /// The IP addresses of this machine's interfaces.
    ///
    /// # Errors
    /// If the system does not tell.
    #[doc(hidden)]
    fn interfaces(&self) -> io::Result<Vec<InterfaceAddress>> {
        let with_ip = |entry: nix::ifaddrs::InterfaceAddress| {
            let address = entry.address?;
            let ipv4 = address.as_sockaddr_in().map(|address| address.ip().into());
            let ip = ipv4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))?;
            Some(InterfaceAddress::new(entry.interface_name, ip))
        };
        Ok(nix::ifaddrs::getifaddrs()?.filter_map(with_ip).collect())
    }
}

/// The operating system's UDP sockets, clock and randomness, driven by tokio.
#[derive(Copy, Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct OperatingSystem;

impl System for OperatingSystem {
    fn bind(&self, address: SocketAddr) -> io::Result<Socket> {
        let socket = std::net::UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        let local = socket.local_addr()?;
        Ok(Socket { local, open: Box::new(move |_, class| Ok(Arc::new(UdpSocket::new(socket, class)?))) })
    }

    fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::new(crate::transport::quic_runtime::QuicRuntime)
    }

    fn now(&self) -> Instant {
        #[cfg(target_os = "linux")]
        let clock = ClockId::Boottime;
        #[cfg(not(target_os = "linux"))]
        let clock = ClockId::Monotonic;
        let time = clock_gettime(clock);
        Instant::from_nanos(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
    }

    fn seed(&self) -> u64 {
        let mut bytes = [0; 8];
        random(&mut bytes);
        u64::from_le_bytes(bytes)
    }
}

/// Runs work that takes long or waits for a disk, where it does not hold up the tasks of `runtime`.
pub fn spawn_blocking<T: Send + 'static>(
    has_threads: bool,
    runtime: &Handle,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    // Boxed, so that tokio's code exists once for each type of result.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    if has_threads { runtime.spawn_blocking(work) } else { runtime.spawn(async { work() }.boxed()) }
}

/// How often a wait checks the clock.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The clock of a node.
#[derive(Clone)]
#[doc(hidden)]
pub struct Clock(Arc<dyn System>);

impl std::fmt::Debug for Clock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

impl Clock {
    /// The clock of this system.
    pub fn new(system: Arc<dyn System>) -> Self {
        Self(system)
    }

    /// The current time.
    pub fn now(&self) -> Instant {
        self.0.now()
    }

    /// See [`System::time_of_day`].
    pub fn time_of_day(&self) -> Duration {
        self.0.time_of_day()
    }

    /// Where the clock is from.
    pub fn system(&self) -> &Arc<dyn System> {
        &self.0
    }

    /// Waits until `at`. tokio's timers stop while the machine is suspended, but this clock does not, so check it
    /// regularly.
    pub async fn wait_until(&self, at: Instant) {
        loop {
            let left = at.since(self.now());
            tokio::time::sleep(left.min(CHECK_EVERY)).await;
            if left <= CHECK_EVERY {
                return;
            }
        }
    }

    /// Waits until `at`, or forever if there is none.
    pub async fn wait_for(&self, at: Option<Instant>) {
        match at {
            // tokio's timers round up to milliseconds. Do not use one for what is due now.
            Some(at) if at <= self.now() => tokio::task::yield_now().await,
            Some(at) => self.wait_until(at).await,
            None => std::future::pending().await,
        }
    }
}

/// How long connections and tasks may take to end before the node stops waiting for them.
pub(crate) const CLOSE_GRACE: Duration = Duration::from_secs(1);
