//! Reads a small text file as editors save it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The longest file that is read, in bytes.
const BYTES_MAX: u64 = 1 << 20;

/// Fails with the reason, which does not name the file.
pub fn read(path: &Path) -> Result<String, String> {
    let bytes = read_bytes(path).map_err(|problem| problem.to_string())?;
    decode(&bytes).ok_or_else(|| "the file is neither UTF-8 nor UTF-16: save it again as UTF-8".into())
}

/// For a file in which only ASCII counts, so that its comments may have any encoding.
pub(super) fn read_lossy(path: &Path) -> Result<String, String> {
    let bytes = read_bytes(path).map_err(|problem| problem.to_string())?;
    Ok(decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes).into()))
}

/// Counts what it reads, because a device or a pipe has no size.
pub(crate) fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        let text = format!("the file may have at most {BYTES_MAX} bytes: check that it is the right one");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// Whether there is a file, or a directory with a file whose name has this ending.
pub(super) fn is_in_use(path: &Path, ending: &str) -> bool {
    match path.read_dir() {
        Ok(entries) => entries.flatten().any(|entry| entry.file_name().to_string_lossy().ends_with(ending)),
        Err(_) => path.exists(),
    }
}

/// The text of a file as editors save it: UTF-8, or UTF-16 with a byte-order mark.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let wide = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        if rest.is_empty() { String::from_utf16(&units).ok() } else { None }
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_in_the_encodings_of_editors() {
        let text = "zone = \"münchen\"\n";
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let little = wide(u16::to_le_bytes);
        let big = wide(u16::to_be_bytes);
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &*little].concat(),
            [b"\xfe\xff", &*big].concat(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Some(text));
        }
        assert_eq!(decode(b"zone = \"m\xfcnchen\""), None, "Latin-1");
    }
}
