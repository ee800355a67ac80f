//! Follows the HTTP/1 requests of a connection, and finds those that servers disagree about. Such a request could smuggle another one
//! past a proxy in front of this one.
//!
//! hyper parses the requests. It accepts some of these, and does not show their bytes afterwards.

/// The longest request head, in bytes.
pub const HEAD_BYTES_MAX: usize = 64 << 10;
/// How much of a line is kept. The lines that say where a body ends are shorter.
const KEPT_BYTES: usize = 64;

/// What is wrong with a request.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Flaw {
    /// Its head has more than [`HEAD_BYTES_MAX`].
    LongHead,
    /// A line ends without a carriage return.
    BareLineFeed,
    /// Its headers do not say in exactly one way where its body ends.
    UnclearLength,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
enum Part {
    #[default]
    RequestLine,
    Headers,
    /// So many bytes of the body are left.
    Body(u64),
    ChunkSize,
    /// So many bytes of a chunk are left, with its line end.
    Chunk(u64),
    Trailers,
}

/// Where a connection is in its requests.
#[derive(Debug, Default)]
pub struct Framing {
    part: Part,
    /// The first [`KEPT_BYTES`] of the current line.
    line: Vec<u8>,
    /// The full length of the current line.
    line_bytes: usize,
    last_byte: u8,
    head_bytes: usize,
    /// How the body begins, according to the headers so far.
    body: Option<Part>,
    /// How many requests have ended.
    requests: u64,
    flaw: Option<Flaw>,
}

impl Framing {
    /// The first request with a flaw, counted from 0. Nothing after it can be trusted.
    pub fn flaw(&self) -> Option<(u64, Flaw)> {
        self.flaw.map(|flaw| (self.requests, flaw))
    }

    /// Whether a request head has arrived in part.
    pub fn is_within_head(&self) -> bool {
        self.flaw.is_none() && self.head_bytes > 0 && matches!(self.part, Part::RequestLine | Part::Headers)
    }

    /// Follows the next bytes of the connection.
    pub fn follow(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.flaw.is_none() {
            let taken = match self.part {
                Part::Body(left) | Part::Chunk(left) => self.skip(left, bytes.len()),
                _ => self.read_line(bytes),
            };
            bytes = &bytes[taken..];
        }
    }

    fn skip(&mut self, left: u64, arrived: usize) -> usize {
        let taken = left.min(arrived as u64);
        match (self.part, left - taken) {
            (Part::Body(_), 0) => self.end_request(),
            (Part::Body(_), left) => self.part = Part::Body(left),
            (_, 0) => self.part = Part::ChunkSize,
            (_, left) => self.part = Part::Chunk(left),
        }
        taken as usize
    }

    fn read_line(&mut self, bytes: &[u8]) -> usize {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (text, taken) = end.map_or((bytes, bytes.len()), |end| (&bytes[..end], end + 1));
        self.line.extend_from_slice(&text[..text.len().min(KEPT_BYTES - self.line.len())]);
        self.line_bytes += text.len();
        self.last_byte = text.last().copied().unwrap_or(self.last_byte);
        if matches!(self.part, Part::RequestLine | Part::Headers) {
            self.head_bytes += taken;
        }
        if self.head_bytes > HEAD_BYTES_MAX {
            self.flaw = Some(Flaw::LongHead);
        } else if end.is_some() {
            self.flaw = self.end_line().err();
            self.line.clear();
            self.line_bytes = 0;
            self.last_byte = 0;
        }
        taken
    }

    fn end_line(&mut self) -> Result<(), Flaw> {
        if self.last_byte != b'\r' {
            return Err(Flaw::BareLineFeed);
        }
        let is_empty = self.line_bytes == 1;
        match self.part {
            // Some clients send an empty line after a body.
            Part::RequestLine if is_empty => self.head_bytes = 0,
            // The preface of HTTP/2. The rest of the connection is skipped like an endless body.
            Part::RequestLine if self.requests == 0 && self.line == b"PRI * HTTP/2.0\r" => {
                self.part = Part::Body(u64::MAX);
            }
            Part::RequestLine => self.part = Part::Headers,
            Part::Headers if is_empty => match self.body.take() {
                None | Some(Part::Body(0)) => self.end_request(),
                Some(body) => self.part = body,
            },
            Part::Headers => self.read_header()?,
            Part::ChunkSize => {
                let digits =
                    self.line.split(|byte| !byte.is_ascii_hexdigit()).next().filter(|digits| digits.len() < KEPT_BYTES);
                let size = digits.and_then(|digits| number(digits, 16)).ok_or(Flaw::UnclearLength)?;
                self.part = if size == 0 { Part::Trailers } else { Part::Chunk(size.saturating_add(2)) };
            }
            Part::Trailers if is_empty => self.end_request(),
            _ => {}
        }
        Ok(())
    }

    fn read_header(&mut self) -> Result<(), Flaw> {
        let value = |name: &[u8]| {
            let (held, value) = self.line.split_at_checked(name.len())?;
            held.eq_ignore_ascii_case(name).then(|| value.trim_ascii())
        };
        let body = if let Some(length) = value(b"content-length:") {
            number(length, 10).map(Part::Body)
        } else if let Some(coding) = value(b"transfer-encoding:") {
            coding.eq_ignore_ascii_case(b"chunked").then_some(Part::ChunkSize)
        } else {
            return Ok(());
        };
        let is_clear = body.is_some() && self.line_bytes <= KEPT_BYTES && self.body.is_none();
        self.body = body;
        if is_clear { Ok(()) } else { Err(Flaw::UnclearLength) }
    }

    fn end_request(&mut self) {
        self.part = Part::RequestLine;
        self.head_bytes = 0;
        self.requests += 1;
    }
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    let digits = std::str::from_utf8(digits).ok()?;
    // Rust accepts a sign, HTTP does not.
    if digits.starts_with('+') {
        return None;
    }
    u64::from_str_radix(digits, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three requests whose bodies look like flawed heads.
    const GOOD: &str = "POST / HTTP/1.1\r\nCONTENT-length:  5 \r\n\r\na\nb\n\n\r\nGET / HTTP/1.1\r\nx-content-length: x\r\n\r\n\
        PUT / HTTP/1.1\r\nTransfer-Encoding: Chunked\r\n\r\nA;a=b\r\n0\r\n\r\n\n\n\n\n\n\r\n0\r\nContent-Length: 1\r\n\r\n";

    #[test]
    fn a_flaw_is_found_in_its_request_however_the_bytes_arrive() {
        let long = format!("x: {}\r\n", "x".repeat(HEAD_BYTES_MAX));
        let padded = format!("Content-Length: {}5\r\n", "0".repeat(60));
        for (headers, flaw) in [
            ("Host: a\r\n", None),
            ("Host: a\n", Some(Flaw::BareLineFeed)),
            (&*long, Some(Flaw::LongHead)),
            (&*padded, Some(Flaw::UnclearLength)),
            ("Content-Length: 1\r\nTransfer-Encoding: chunked\r\n", Some(Flaw::UnclearLength)),
            ("Transfer-Encoding: chunked\r\nContent-Length: 0\r\n", Some(Flaw::UnclearLength)),
            ("Content-Length: 1\r\nContent-Length: 1\r\n", Some(Flaw::UnclearLength)),
            ("Content-Length: +1\r\n", Some(Flaw::UnclearLength)),
            ("Transfer-Encoding: gzip, chunked\r\n", Some(Flaw::UnclearLength)),
        ] {
            let all = format!("{GOOD}POST / HTTP/1.1\r\n{headers}\r\n");
            for size in [1, 2, 7, all.len()] {
                let mut framing = Framing::default();
                for bytes in all.as_bytes().chunks(size) {
                    framing.follow(bytes);
                }
                assert_eq!(framing.flaw(), flaw.map(|flaw| (3, flaw)), "{headers:.40}");
                assert!(!framing.is_within_head(), "{headers:.40}");
            }
        }
    }
}
