//! The updates that a member still has to spread: one per subject, the least sent first.

use super::Update;

#[derive(Debug, Default)]
pub(super) struct Broadcasts {
    /// Each update, how often it was sent, and its position in the order of arrival.
    queue: Vec<(Update, u32, u64)>,
    turn: u64,
}

impl Broadcasts {
    /// Adds an update. It replaces an older one about the same member.
    pub(super) fn push(&mut self, update: Update) {
        if let Some(place) = self.queue.iter().position(|(held, ..)| held.about == update.about) {
            self.queue.remove(place);
        }
        self.turn += 1;
        self.queue.push((update, 0, self.turn));
    }

    /// Takes as many updates as fit into `room` bytes. An update is dropped once it was taken `limit` times.
    pub(super) fn take(&mut self, room: usize, limit: u32, size: impl Fn(&Update) -> usize) -> Vec<Update> {
        if self.queue.is_empty() {
            return Vec::new();
        }
        self.queue.sort_by_key(|(_, sent, turn)| (*sent, std::cmp::Reverse(*turn)));
        let mut left = room;
        let mut taken = Vec::new();
        for (update, sent, _) in &mut self.queue {
            let bytes = size(update);
            if bytes <= left {
                left -= bytes;
                *sent += 1;
                taken.push(*update);
            }
        }
        self.queue.retain(|(_, sent, _)| *sent < limit);
        taken
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}
