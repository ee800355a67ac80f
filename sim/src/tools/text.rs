//! Text input and output of the commands.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::OnceLock;

use swimring_runtime::options::text_file::decode;

/// The largest file that is read, in bytes.
const BYTES_MAX: u64 = 1 << 30;

/// The first error of standard output.
static UNPRINTED: OnceLock<io::Error> = OnceLock::new();

/// Prints a line. A closed pipe (`| head`) is no error; any other error is kept for [`unprinted`].
pub fn print(line: fmt::Arguments<'_>) {
    if let Err(error) = writeln!(io::stdout(), "{line}")
        && error.kind() != ErrorKind::BrokenPipe
    {
        _ = UNPRINTED.set(error);
    }
}

/// The first error of standard output, if there was one.
pub fn unprinted() -> Option<&'static io::Error> {
    UNPRINTED.get()
}

/// Reads the whole input as text. The size is limited, because a device may have no end.
///
/// # Errors
/// If the input cannot be read, is neither UTF-8 nor UTF-16, or has more than 1 GiB.
pub fn read(from: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    from.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(io::Error::other("more than 1 GiB"));
    }
    let text = decode(&bytes).ok_or_else(|| io::Error::other("neither UTF-8 nor UTF-16: save it again as UTF-8"))?;
    // Old programs end lines with a carriage return alone.
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_editors_save_them() {
        let text = "plan 1 # münchen\nworld nodes=3\n";
        let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &*wide(u16::to_le_bytes)].concat(),
            [b"\xfe\xff", &*wide(u16::to_be_bytes)].concat(),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
        ] {
            assert_eq!(read(&*bytes).expect("it is a text"), text);
        }
        assert!(read(&b"plan 1 # m\xfcnchen"[..]).is_err(), "Latin-1");
    }
}
