//! Raises the limit of open files. Each connection takes one file, and a shell allows 1,024 on Linux and 256 on macOS.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// `OPEN_MAX` of macOS. Its older versions report no hard limit, but refuse a soft limit above this one.
const MACOS_FILES_MAX: u64 = 10_240;

/// Raises the soft limit of this process as far as the system allows, and returns it. `None`: there is no limit.
pub fn raise() -> Option<u64> {
    raise_with(getrlimit(Resource::Nofile), |limit| setrlimit(Resource::Nofile, limit))
}

fn raise_with(limit: Rlimit, set: impl Fn(Rlimit) -> rustix::io::Result<()>) -> Option<u64> {
    let current = limit.current?;
    for wanted in [limit.maximum, Some(current.max(MACOS_FILES_MAX))] {
        match set(Rlimit { current: wanted, ..limit }) {
            Ok(()) => return wanted,
            Err(problem) => tracing::debug!(%problem, wanted, "cannot raise the limit of open files"),
        }
    }
    Some(current)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    /// The new limit on a system that refuses more than `accepted` files.
    fn raised(current: u64, maximum: Option<u64>, accepted: u64) -> Option<u64> {
        raise_with(Rlimit { current: Some(current), maximum }, |limit| match limit.current {
            Some(files) if files <= accepted => Ok(()),
            _ => Err(Errno::INVAL),
        })
    }

    #[test]
    fn the_limit_rises_as_far_as_the_system_accepts_and_never_falls() {
        assert_eq!(raised(1_024, Some(500_000), 500_000), Some(500_000));
        assert_eq!(raised(256, None, 10_240), Some(10_240));
        assert_eq!(raised(20_000, None, 24_576), Some(20_000));
        assert_eq!(raised(256, None, 0), Some(256));
    }
}
