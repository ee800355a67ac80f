//! The `swimring` command.

mod command;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    #[cfg(any(debug_assertions, feature = "sabotage"))]
    swimring_runtime::sabotage::activate_from_env();
    command::main()
}
