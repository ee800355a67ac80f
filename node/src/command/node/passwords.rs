//! The passwords for Redis clients: that of `--redis-password`, or those in `--redis-password-file`, which is read again.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use swimring_redis::clients::Passwords;
use swimring_runtime::options::quoting::unquoted;
use swimring_runtime::options::table::NodeOptions;
use swimring_runtime::options::text_file;

/// A change takes two reads, and has to count within a second.
const READ_EVERY: Duration = Duration::from_millis(250);
/// The old and the new one. A file with more lines is probably the wrong file.
const PASSWORDS_MAX: usize = 2;

/// The texts with which clients may log in, or why the file cannot be used.
type Reading = Result<Vec<String>, String>;

/// The passwords that the options give. A thread keeps them up to date until the process ends.
pub(super) fn watch(options: &NodeOptions) -> anyhow::Result<Option<Passwords>> {
    let Some(path) = &options.redis_password_file else {
        return Ok(options.redis_password.clone().map(|password| Passwords::new(&[password])));
    };
    let file = PasswordFile::open(path.clone())?;
    let passwords = file.passwords.clone();
    if options.redis_password.as_ref().is_some_and(|password| !passwords.accepts(password.as_bytes())) {
        tracing::warn!("--redis-password has no effect: only the passwords in --redis-password-file count");
    }
    // A pipe can be read only once.
    if path.is_file() {
        let thread = std::thread::Builder::new().name("swimring-passwd".into());
        thread.spawn(move || file.follow()).context("cannot start a thread for --redis-password-file")?;
    }
    Ok(Some(passwords))
}

struct PasswordFile {
    path: PathBuf,
    passwords: Passwords,
    last_read: Reading,
    /// What was last applied, or reported as unusable.
    handled: Reading,
}

impl PasswordFile {
    fn open(path: PathBuf) -> anyhow::Result<Self> {
        // The error has no path, because an operator may have passed the password itself.
        let unusable = |problem| anyhow!("cannot use the file that --redis-password-file names: {problem}");
        let texts = text_file::read(&path).and_then(|text| parse(&text)).map_err(unusable)?;
        Ok(Self { path, passwords: Passwords::new(&texts), last_read: Ok(texts.clone()), handled: Ok(texts) })
    }

    fn follow(mut self) {
        loop {
            std::thread::sleep(READ_EVERY);
            self.read_again();
        }
    }

    /// A change counts once two reads agree, so that a file that is half written locks no client out.
    fn read_again(&mut self) {
        let read = text_file::read(&self.path).and_then(|text| parse(&text));
        let previous = std::mem::replace(&mut self.last_read, read.clone());
        if read != previous || read == self.handled {
            return;
        }
        let file = self.path.display();
        match &read {
            Ok(texts) => {
                self.passwords.replace(texts);
                tracing::info!(%file, "the Redis passwords were read again: new logins use them");
            }
            Err(problem) => {
                tracing::warn!(%file, %problem, "cannot use the changed password file; the node keeps its current Redis passwords");
            }
        }
        self.handled = read;
    }
}

fn parse(text: &str) -> Reading {
    let is_comment = |line: &str| line.split_whitespace().next() == Some("#");
    let lines = text.split(['\r', '\n']).map(|line| line.trim_start_matches('\u{feff}'));
    let lines = Vec::from_iter(lines.filter(|line| !unquoted(line).is_empty() && !is_comment(line)));
    if !(1..=PASSWORDS_MAX).contains(&lines.len()) {
        return Err(format!("it has {} passwords; write one or two, each on its own line", lines.len()));
    }
    // Quotes and spaces are probably a mistake. But clients that get the same secret send them, or even its whole text.
    let forms = lines.into_iter().flat_map(|line| [line, unquoted(line)]);
    Ok(forms.chain([text]).map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(passwords: &Passwords) -> Vec<&'static str> {
        ["old", "new", "ne", "", "# next"].into_iter().filter(|given| passwords.accepts(given.as_bytes())).collect()
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        for text in ["old\nnew", "old \r\n\r\nnew\r\n", "\"old\"\r'new'", "old\n# next\n\u{feff}new\n \n"] {
            let passwords = Passwords::new(&parse(text).unwrap());
            assert_eq!(accepted(&passwords), ["old", "new"], "{text:?}");
            assert!(passwords.accepts(text.as_bytes()), "as with the same secret in --redis-password");
        }
        assert!(Passwords::new(&parse("#a b \nnew").unwrap()).accepts(b"#a b "));
        for text in ["", " \n", "\"\"", "# next", "a\nb\nc"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_rotation_locks_no_client_out_even_if_the_file_is_empty_or_half_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        std::fs::write(&path, "old").unwrap();
        let mut file = PasswordFile::open(path.clone()).unwrap();
        let mut after_reads = |texts: &[&str]| {
            for text in texts {
                std::fs::write(&path, text).unwrap();
                file.read_again();
            }
            accepted(&file.passwords)
        };
        assert_eq!(after_reads(&["", "", "ne"]), ["old"]);
        assert_eq!(after_reads(&["new\nold"; 2]), ["old", "new"]);
        assert_eq!(after_reads(&["new"; 2]), ["new"]);
    }
}
