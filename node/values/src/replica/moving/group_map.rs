//! A map from groups to values. A joining node looks each group up once for each member, so it is a table and not a tree.

#[derive(Debug)]
pub(super) struct GroupMap<T> {
    /// By group. It has no memory while the map is empty.
    slots: Vec<Option<T>>,
    len: usize,
}

impl<T> Default for GroupMap<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), len: 0 }
    }
}

impl<T> GroupMap<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn get(&self, group: u16) -> Option<&T> {
        self.slots.get(usize::from(group))?.as_ref()
    }

    pub(super) fn get_mut(&mut self, group: u16) -> Option<&mut T> {
        self.slots.get_mut(usize::from(group))?.as_mut()
    }

    pub(super) fn get_or_insert_with(&mut self, group: u16, new: impl FnOnce() -> T) -> &mut T {
        let index = usize::from(group);
        if index >= self.slots.len() {
            self.slots.resize_with(index + 1, || None);
        }
        self.len += usize::from(self.slots[index].is_none());
        self.slots[index].get_or_insert_with(new)
    }

    pub(super) fn remove(&mut self, group: u16) -> Option<T> {
        let removed = self.slots.get_mut(usize::from(group))?.take()?;
        self.len -= 1;
        if self.is_empty() {
            self.slots = Vec::new();
        }
        Some(removed)
    }

    pub(super) fn groups(&self) -> Vec<u16> {
        self.slots.iter().zip(0..).filter(|(slot, _)| slot.is_some()).map(|(_, group)| group).collect()
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots.iter_mut().flatten()
    }
}
