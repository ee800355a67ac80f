//! The updates that a member still has to spread: one per subject, the least sent first.

use super::Update;

#[derive(Debug)]
struct Broadcast {
    update: Update,
    sends: u32,
    /// Its position in the order of arrival.
    turn: u64,
}

#[derive(Debug, Default)]
pub(super) struct Broadcasts {
    queue: Vec<Broadcast>,
    turn: u64,
}

impl Broadcasts {
    /// Adds an update. It replaces an older one about the same member.
    pub(super) fn push(&mut self, update: Update) {
        if let Some(position) = self.queue.iter().position(|held| held.update.about == update.about) {
            self.queue.remove(position);
        }
        self.turn += 1;
        self.queue.push(Broadcast { update, sends: 0, turn: self.turn });
    }

    /// Takes as many updates as fit into `room` bytes. An update is dropped once it was taken `limit` times.
    pub(super) fn take(&mut self, room: usize, limit: u32, size: impl Fn(&Update) -> usize) -> Vec<Update> {
        if self.queue.is_empty() {
            return Vec::new();
        }
        self.queue.sort_by_key(|held| (held.sends, std::cmp::Reverse(held.turn)));
        let mut left = room;
        let mut taken = Vec::new();
        for held in &mut self.queue {
            let bytes = size(&held.update);
            if bytes <= left {
                left -= bytes;
                held.sends += 1;
                taken.push(held.update);
            }
        }
        self.queue.retain(|held| held.sends < limit);
        taken
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}
