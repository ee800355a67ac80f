//! Changes the address of this process.

use std::net::SocketAddr;

use swimring_membership::Instant;

use super::Peers;
use super::interface::Goodbye;

impl Peers {
    /// Changes the gossip address at which other nodes reach this process. They know its connections by the old address,
    /// so all of them are closed and dialled again.
    pub fn move_to(&mut self, now: Instant, address: SocketAddr) {
        if self.me.address == address || self.closing {
            return;
        }
        self.me.address = address;
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            self.close_one(conn, Goodbye::Gone);
        }
        for dial in self.dials.keys().copied().collect::<Vec<_>>() {
            self.restart_dial(now, dial);
        }
    }
}
