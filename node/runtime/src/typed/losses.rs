//! What a type can lose of a value that it still decodes. A process warns once for each type.

use std::sync::{PoisonError, RwLock};

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Loss {
    UnknownNames,
    NestedOptions,
    OtherValue,
}

static WARNED: RwLock<Vec<(Loss, &str)>> = RwLock::new(Vec::new());

impl Loss {
    pub(super) fn was_reported_for(self, type_name: &'static str) -> bool {
        WARNED.read().unwrap_or_else(PoisonError::into_inner).contains(&(self, type_name))
    }

    #[cold]
    pub(super) fn warn_once(self, type_name: &'static str) {
        if self.was_reported_for(type_name) {
            return;
        }
        WARNED.write().unwrap_or_else(PoisonError::into_inner).push((self, type_name));
        let what = match self {
            Self::OtherValue => "reads another value than it has written; check its serde attributes",
            Self::UnknownNames => {
                "drops a field or variant that it does not know; unless a deploy is changing it, check its serde attributes"
            }
            Self::NestedOptions => {
                "reads nested options as from JSON: `Some(None)` becomes `None`, except in fields with `deserialize_with`"
            }
        };
        tracing::warn!("the type {type_name} {what}");
    }
}
