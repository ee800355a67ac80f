//! Options for the TCP connections of clients: how a node notices that a client's machine has vanished, and how it closes a
//! connection.

use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// The silence after which TCP sends keep-alive probes. A live machine answers them without waking its application.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 6;
/// How long a client may leave an answer unacknowledged before its connection ends. Without a limit, Linux tries for 15 to 30 minutes.
/// Linux applies it to keep-alive probes as well (tcp(7)), so it is their sum.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(45);
/// The kernel takes no more output while so much waits for the client. It would otherwise keep 4 MiB for each client that does not
/// read, and cgroup v2 charges that to the node. Unlike a smaller buffer, this does not limit the bytes in flight.
pub const UNSENT_BYTES_MAX: usize = 128 << 10;

/// Prepares a connection that was just accepted: short answers leave at once, and it ends if the client's machine vanishes.
pub fn prepare(stream: &TcpStream) {
    let set = || -> std::io::Result<()> {
        sockopt::set_tcp_nodelay(stream, true)?;
        #[cfg(target_os = "linux")]
        sockopt::set_tcp_user_timeout(stream, UNACKNOWLEDGED_MAX.as_millis() as u32)?;
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX as u32)?;
        sockopt::set_socket_keepalive(stream, true)?;
        sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
        sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
        Ok(sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?)
    };
    if let Err(problem) = set() {
        // The client has gone already.
        tracing::debug!(%problem, "cannot prepare a connection");
    }
}

/// Lets the last answer wait for the end of the connection, so that both arrive in one packet. A client that looks at its
/// connection before it sends the next command then always sees that it is closed.
pub fn send_with_end(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    if let Err(problem) = sockopt::set_tcp_cork(stream, true) {
        tracing::debug!(%problem, "the end of a connection may arrive after the last answer");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = stream;
}
