//! The errors and panics of an application's tasks, as text for its operator.

use std::any::Any;
use std::error::Error;

/// How much of an error callers and `status` get.
const CHARACTERS_MAX: usize = 500;
/// A chain of errors may be a cycle.
const CAUSES_MAX: usize = 16;

/// The error, followed by those of its causes that its text does not include.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()).take(CAUSES_MAX) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// The message of `panic!`.
pub fn panic_message(panic: &(dyn Any + Send)) -> Option<&str> {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref().copied())
}

/// Why a task has failed.
pub fn of_panic(panic: Box<dyn Any + Send>) -> String {
    panic_message(&*panic).map_or("it has panicked".into(), |message| format!("it has panicked: {message}"))
}

/// Why a spawned task has no result.
pub fn of_task(error: tokio::task::JoinError) -> String {
    error.try_into_panic().map_or("it was dropped".into(), of_panic)
}

/// One line of limited length, which is safe in a terminal.
pub fn shortened(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).map(|character| if character.is_control() { ' ' } else { character }).collect()
}
