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
const TOO_DEEP: &str = "it is nested more than 16,384 levels deep";

type Attempt<'a> = &'a mut dyn FnMut(&DepthLimit) -> Result<(), String>;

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
        Err(TOO_DEEP)
    }
}

/// Runs `attempt`, and again on a larger stack whenever it has exceeded its limit.
#[inline]
pub(super) fn with_room(levels_max: u32, attempt: Attempt<'_>) -> Result<(), String> {
    let limit = DepthLimit::new(SHALLOW);
    let result = attempt(&limit);
    if limit.is_exceeded.get() { on_own_stack(levels_max, attempt) } else { result }
}

#[cold]
fn on_own_stack(levels_max: u32, attempt: Attempt<'_>) -> Result<(), String> {
    for (levels, bytes) in STACKS {
        let stack =
            DefaultStack::new(bytes).map_err(|error| format!("its deep nesting needs a larger stack: {error}"))?;
        let limit = DepthLimit::new(levels.min(levels_max));
        let result = corosensei::on_stack(stack, || attempt(&limit));
        if !limit.is_exceeded.get() {
            return result;
        }
    }
    Err(TOO_DEEP.into())
}
