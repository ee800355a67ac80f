//! Bounds the number of series of a metric whose label comes from clients or applications.

use std::collections::BTreeSet;

use crate::lock::Lock;

/// Most different values of one label.
pub(super) const LABEL_VALUES_MAX: usize = 100;

/// The values that one label has had so far.
#[derive(Debug, Default)]
pub struct LabelValues(Lock<BTreeSet<String>>);

impl LabelValues {
    /// An empty set, for a `static`.
    pub const fn new() -> Self {
        Self(Lock::new(BTreeSet::new()))
    }

    /// Returns `name` if it is well-formed and among the first hundred, and otherwise `other`.
    pub fn admit(&self, name: &str) -> String {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b" -._".contains(&byte);
        let mut values = self.0.lock();
        let is_admitted = name.len() <= 32
            && name.bytes().all(is_allowed)
            && (values.contains(name) || values.len() < LABEL_VALUES_MAX && values.insert(name.into()));
        if is_admitted { name.to_owned() } else { "other".into() }
    }
}
