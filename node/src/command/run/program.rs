//! Refuses a program that cannot run at the start of `swimring run`, and not only when its first run is due.

use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::command::{Failure, WRONG_USAGE};

/// How much of a script's first line Linux reads.
const FIRST_LINE_MAX: u64 = 256;

pub(super) fn check(program: &Path) -> Result<(), Failure> {
    let problem = match find(program) {
        Ok(file) => file.and_then(|file| script_problem(&file)),
        Err(missing) => Some(format!("{missing}; for a line of shell code, use `-- sh -c '…'`")),
    };
    problem.map_or(Ok(()), |problem| Err(Failure(WRONG_USAGE, format!("cannot run {program:?}: {problem}"))))
}

/// `None` without `PATH`, for which the system has a default.
fn find(program: &Path) -> Result<Option<PathBuf>, &'static str> {
    if program.as_os_str().as_bytes().contains(&b'/') {
        return if is_executable(program) { Ok(Some(program.into())) } else { Err("it is not an executable file") };
    }
    let Some(directories) = std::env::var_os("PATH") else { return Ok(None) };
    let mut candidates = std::env::split_paths(&directories).map(|directory| directory.join(program));
    candidates.find(|file| is_executable(file)).map(Some).ok_or("no directory of PATH has it")
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// A file that cannot be read may still be executable.
fn script_problem(file: &Path) -> Option<String> {
    let mut head = Vec::new();
    File::open(file).ok()?.take(FIRST_LINE_MAX).read_to_end(&mut head).ok()?;
    if ["\u{feff}".as_bytes(), b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| head.starts_with(mark)) {
        return Some("it begins with a byte-order mark; save it as UTF-8 without one".into());
    }
    let first_line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let mut words = str::from_utf8(first_line).ok()?.split([' ', '\t']).filter(|word| !word.is_empty());
    let interpreter = words.next()?;
    let name = if interpreter.ends_with("/env") { words.next()? } else { interpreter };
    if name.contains('\r') {
        return Some("its lines end with CR or CRLF; save it with LF".into());
    }
    (!is_executable(Path::new(interpreter)))
        .then(|| format!("its interpreter {interpreter:?} is not an executable file"))
}
