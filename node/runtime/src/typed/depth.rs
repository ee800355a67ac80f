//! serde recurses for each level of a value, so a deep one gets a stack of its own.

use std::cell::Cell;

use corosensei::stack::DefaultStack;

/// The most levels of a value that is encoded. Each struct, variant and collection counts.
pub(super) const ENCODED_MAX: u32 = 16_384;
/// A decoder that skips or buffers a variant with fields counts it twice.
pub(super) const DECODED_MAX: u32 = 2 * ENCODED_MAX + 1;
/// The stack of any thread has room for so many levels, even in a debug build.
const SHALLOW: u32 = 48;
/// The levels and the bytes of the further stacks. Only the pages in use take memory.
const STACKS: [(u32, usize); 2] = [(512, 64 << 20), (DECODED_MAX, 1 << 30)];

/// How many levels fit on the present stack.
pub(super) struct DepthLimit {
    levels: u32,
    is_exceeded: Cell<bool>,
}

impl DepthLimit {
    fn new(levels: u32) -> Self {
        Self { levels, is_exceeded: Cell::new(false) }
    }

    #[inline]
    pub(super) fn check(&self, depth: u32) -> Result<(), &'static str> {
        if depth <= self.levels {
            return Ok(());
        }
        self.is_exceeded.set(true);
        Err("it is nested more than 16,384 levels deep")
    }
}

/// Runs `attempt`, and again on a larger stack whenever it has exceeded its limit.
pub(super) fn with_room(
    levels_max: u32,
    attempt: &mut dyn FnMut(&DepthLimit) -> Result<(), String>,
) -> Result<(), String> {
    let mut limit = DepthLimit::new(SHALLOW);
    let mut result = attempt(&limit);
    for (levels, bytes) in STACKS {
        if !limit.is_exceeded.get() {
            break;
        }
        let stack =
            DefaultStack::new(bytes).map_err(|error| format!("its deep nesting needs a larger stack: {error}"))?;
        limit = DepthLimit::new(levels.min(levels_max));
        result = corosensei::on_stack(stack, || attempt(&limit));
    }
    result
}
