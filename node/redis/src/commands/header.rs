//! The first line of a script, such as `#!lua flags=no-writes`.

use super::reply::Reply;

const FLAGS: [&[u8]; 5] = [b"no-writes", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys"];

/// What the line says, and the script without it. The line break stays, so that errors name the right line.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Header<'a> {
    /// Whether the script may not change anything.
    pub is_read_only: bool,
    /// The rest.
    pub script: &'a [u8],
}

/// Reads the line, if there is one.
///
/// # Errors
/// The answer, if it is not valid.
pub fn parse(script: &[u8]) -> Result<Header<'_>, Reply> {
    if !script.starts_with(b"#!") {
        return Ok(Header { is_read_only: false, script });
    }
    let end = script.iter().position(|byte| *byte == b'\n').ok_or_else(|| Reply::error("Invalid script shebang"))?;
    let (line, script) = script.split_at(end);
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let refuse = |why: &str, what: &[u8]| Reply::error(format_args!("{why}: {}", String::from_utf8_lossy(what)));
    match words.next() {
        Some(b"#!lua") => {}
        engine => return Err(refuse("Unexpected engine in script shebang", engine.unwrap_or_default())),
    }
    let mut is_read_only = false;
    for option in words {
        let flags = option.strip_prefix(b"flags=").ok_or_else(|| refuse("Unknown lua shebang option", option))?;
        for flag in flags.split(|byte| *byte == b',') {
            if !FLAGS.contains(&flag) {
                return Err(refuse("Unexpected flag in script shebang", flag));
            }
            is_read_only |= flag == FLAGS[0];
        }
    }
    Ok(Header { is_read_only, script })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_in_redis() {
        let read = |script| parse(script).map(|header| (header.is_read_only, header.script));
        assert_eq!(read(b"return 1"), Ok((false, &b"return 1"[..])));
        assert_eq!(read(b"#!lua\nreturn 1"), Ok((false, &b"\nreturn 1"[..])));
        assert_eq!(read(b"#!lua flags=allow-oom,no-writes\n"), Ok((true, &b"\n"[..])));
        for (script, why) in [
            ("#!lua", "Invalid script shebang"),
            ("#!lua6\n", "Unexpected engine in script shebang: #!lua6"),
            ("#!lua x=1\n", "Unknown lua shebang option: x=1"),
            ("#!lua flags=x\n", "Unexpected flag in script shebang: x"),
        ] {
            assert_eq!(read(script.as_bytes()), Err(Reply::error(why)));
        }
    }
}
