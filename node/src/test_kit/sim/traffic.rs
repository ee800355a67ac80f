//! Limits and counts the bytes that nodes send and write.

use super::Sim;

impl Sim {
    /// Limits the link of a node to so many bytes a second in each direction, or lifts the limit. Packets wait in a queue of 10 ms, or of
    /// 32 KiB if that is more, and are lost if it is full. The limit outlasts restarts, and may be set before the node starts.
    ///
    /// # Panics
    /// If the limit is zero.
    pub fn limit_link(&self, number: usize, bytes_per_s: Option<u64>) {
        assert_ne!(bytes_per_s, Some(0), "a link without bandwidth is a cut: use `partition`");
        self.note(format!("the link of n{number} is limited to {bytes_per_s:?} bytes a second"));
        self.0.network.set_bandwidth(number, bytes_per_s);
    }

    /// Lets a node [save values](crate::Store::saved_in) at so many bytes a second, or lifts the limit. The limit outlasts restarts.
    ///
    /// # Panics
    /// If the limit is zero, or the node has never started.
    pub fn limit_disk(&self, number: usize, bytes_per_s: Option<u64>) {
        assert_ne!(bytes_per_s, Some(0), "a disk without bandwidth has failed: use `fail_disk`");
        self.note(format!("the disk of n{number} is limited to {bytes_per_s:?} bytes a second"));
        self.disk(number).set_bandwidth(bytes_per_s);
    }

    /// The bytes that all processes of a node have sent, with the headers of IP and UDP, and with lost packets.
    pub fn sent_bytes(&self, number: usize) -> u64 {
        self.0.network.sent_bytes(number)
    }

    /// The bytes that all processes of a node have written to files with saved values.
    ///
    /// # Panics
    /// If the node has never started.
    pub fn written_bytes(&self, number: usize) -> u64 {
        self.disk(number).written_bytes()
    }
}
