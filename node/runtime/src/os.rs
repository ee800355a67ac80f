//! What a node gets from the operating system, behind a trait that the test kit replaces, and its directories and limits.

pub(crate) mod atomic_file;
pub mod cgroup;
#[doc(hidden)]
pub mod file_limit;
mod reserve;
mod save_directory;
#[doc(hidden)]
pub mod socket_directory;
pub mod state_directory;
pub mod system;
