//! Finds out whether a node would start on this machine, for `swimring config check`. It creates no file, and takes
//! neither the ports nor the locks of the node, which may still be running with its old configuration.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use rustix::fs::Access;
use swimring::server::admin::AdminAddress;
use swimring::system::{OperatingSystem, System};
use swimring_runtime::options::table::NodeOptions;
use swimring_runtime::os::socket_directory;

use super::args::NodeArgs;
use super::passed_listeners::Service;
use super::{addresses, init, known_state_directory, listeners, passwords, start_failure, validation};
use crate::command::{Failure, REFUSED, WRONG_USAGE, client_runtime};

const PRIVILEGED_PORTS: Range<u16> = 1..1_024;

/// Fails with the exit code of the node. Only the credentials may be missing, because they seldom are in the file.
pub(in crate::command) fn dry_run(mut args: NodeArgs) -> Result<(), Failure> {
    validation::check(&args, &listeners::services(&args)).map_err(Failure::with(WRONG_USAGE))?;
    let mut state = args.options.state.clone();
    let has_credentials = args.identity.is_some();
    if let Some(host) = init::host_settings(&mut args)? {
        if has_credentials {
            host.check_identity().map_err(start_failure)?;
        }
        if host.requires_init {
            host.check_prepared(args.options.save.clone()).map_err(start_failure)?;
        }
        state = known_state_directory(&host);
    }
    client_runtime()?.block_on(addresses::check_advertised(&args.options)).map_err(Failure::with(REFUSED))?;
    check_machine(&args, state.as_deref()).map_err(Failure::with(REFUSED))
}

fn check_machine(args: &NodeArgs, state: Option<&Path>) -> anyhow::Result<()> {
    listeners::certificate(&args.options)?;
    passwords::watch(&args.options)?;
    check_addresses(&udp_services(&args.options))?;
    let mut tcp_services = listeners::services(args).to_vec();
    match &args.admin {
        Some(AdminAddress::Tcp(address)) => tcp_services.push(Service { name: "admin", address: Some(*address) }),
        Some(AdminAddress::Socket(path)) => {
            check_socket(path, state).with_context(|| format!("--admin: cannot listen at {}", path.display()))?;
        }
        None => {}
    }
    check_addresses(&tcp_services)?;
    if let Some(path) = state {
        check_directory(path).with_context(|| format!("--state: cannot use {}", path.display()))?;
    }
    // With a read-only disk, a node serves from memory.
    if let Some(path) = &args.options.save
        && let Err(problem) = check_directory(path)
        && problem.kind() != io::ErrorKind::ReadOnlyFilesystem
    {
        bail!("--save: cannot use {}: {problem}", path.display());
    }
    Ok(())
}

fn udp_services(options: &NodeOptions) -> [Service; 2] {
    [
        Service { name: "listen", address: Some(options.listen) },
        Service { name: "listen-calls", address: options.listen_calls },
    ]
}

fn check_addresses(services: &[Service]) -> anyhow::Result<()> {
    for (index, Service { name, address }) in services.iter().enumerate() {
        let Some(address) = *address else { continue };
        let is_here = address.ip().is_unspecified() || OperatingSystem.has_address(address.ip());
        ensure!(is_here, "--{name}: this machine does not have the address {}", address.ip());
        ensure!(!is_forbidden(address), "--{name}: this user may not listen on the port {}", address.port());
        let collides = |earlier: &&Service| earlier.address.is_some_and(|earlier| overlap(earlier, address));
        if let Some(earlier) = services[..index].iter().find(collides) {
            bail!("--{} and --{name} both have the port {}: change one", earlier.name, address.port());
        }
    }
    Ok(())
}

/// Only an attempt shows what capabilities and the system's settings allow. They are the same for UDP and TCP.
fn is_forbidden(address: SocketAddr) -> bool {
    let is_denied = |problem: io::Error| problem.kind() == io::ErrorKind::PermissionDenied;
    PRIVILEGED_PORTS.contains(&address.port()) && UdpSocket::bind(address).is_err_and(is_denied)
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let covers = |all: SocketAddr, some: SocketAddr| all.ip().is_unspecified() && (all.is_ipv6() || some.is_ipv4());
    let share_address = one.ip() == other.ip() || covers(one, other) || covers(other, one);
    one.port() != 0 && one.port() == other.port() && share_address
}

/// The node creates its `state` directory before the socket, and no other.
fn check_socket(path: &Path, state: Option<&Path>) -> anyhow::Result<()> {
    socket_directory::check_length(path)?;
    let is_other_file = path.symlink_metadata().is_ok_and(|file| !file.file_type().is_socket());
    ensure!(!is_other_file, "a file that is not a socket exists there");
    let path = std::path::absolute(path)?;
    let directory = path.parent().unwrap_or(&path);
    let state = state.map(std::path::absolute).transpose()?;
    ensure!(directory.exists() || state.is_some_and(|state| state.starts_with(directory)), "its directory is missing");
    Ok(check_directory(directory)?)
}

/// Whether this user can write to a directory, or create it.
fn check_directory(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let is_missing =
        |path: &Path| path.symlink_metadata().is_err_and(|problem| problem.kind() == io::ErrorKind::NotFound);
    let existing = path.ancestors().find(|ancestor| !is_missing(ancestor)).unwrap_or(&path);
    if !existing.metadata()?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    Ok(rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK)?)
}
