//! Reads the commands of Redis clients: arrays of byte strings, or lines of words.

use bytes::{Buf, Bytes, BytesMut};

/// The longest line, in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
/// How much memory an argument gets before any of it has arrived. Later it gets a multiple of what has: a buffer that grows is copied.
const AHEAD_BYTES_MAX: usize = 256 << 10;
const AHEAD_FACTOR: usize = 7;
/// Room for what follows an argument that is still arriving.
const BEHIND_BYTES: usize = 4 << 10;
/// Once this many arguments have arrived, there is room for all that were announced. Moving a long list would delay other clients.
const RESERVE_AFTER: usize = 16_384;

/// The command name that the parser gives an HTTP request. A web page can make a browser send one, with Redis commands in its
/// body. So the node closes the connection, as Redis does at a line that begins like this.
pub(crate) const HTTP: &[u8] = b"HOST:";

/// The limits of one command.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CommandLimits {
    /// Most arguments, the name included.
    pub arguments_max: usize,
    /// Most bytes of all arguments.
    pub bytes_max: usize,
}

/// What a client has sent is not a command. Nothing after it can be read.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Malformed {
    /// A line does not end.
    #[error("Protocol error: too big inline request")]
    Line,
    /// The number of arguments is not a number, or too high.
    #[error("Protocol error: invalid multibulk length")]
    Count,
    /// An argument does not begin with its length.
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    Kind(u8),
    /// The length of an argument is not a number, or the command is too long.
    #[error("Protocol error: invalid bulk length")]
    Length,
    /// A line has a quote that does not end.
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
}

/// The command that is being read.
#[derive(Debug, Default)]
pub struct Parser {
    arguments: Vec<Bytes>,
    /// How many arguments are still to come.
    left: usize,
    /// The length of the next argument, if it is known.
    length: Option<usize>,
    /// The bytes of all arguments so far.
    bytes: usize,
}

impl Parser {
    /// Whether a command has arrived in part.
    pub fn is_within_command(&self) -> bool {
        self.left > 0
    }

    /// The memory of the arguments that it has taken from the input.
    pub(crate) fn parsed_bytes(&self) -> usize {
        if self.is_within_command() { self.bytes + self.arguments.capacity() * size_of::<Bytes>() } else { 0 }
    }

    /// At least how much memory the command that has arrived in part will take.
    pub(crate) fn announced_bytes(&self) -> usize {
        self.parsed_bytes() + self.length.unwrap_or(0)
    }

    /// The next command, if all of it has arrived. It has at least one argument.
    ///
    /// # Errors
    /// If this is not a command, or breaks a limit. The connection has to be closed then.
    pub fn next(&mut self, input: &mut BytesMut, limits: CommandLimits) -> Result<Option<Vec<Bytes>>, Malformed> {
        loop {
            if self.left == 0 {
                if let Some(count) = take_number(input, b'*', limits.arguments_max) {
                    self.begin(count);
                    continue;
                }
                let Some(line) = line(input, limits)? else { return Ok(None) };
                let Some(count) = line.strip_prefix(b"*") else {
                    if is_http(&line) {
                        return Ok(Some(vec![Bytes::from_static(HTTP)]));
                    }
                    match words(&line).ok_or(Malformed::Quotes)? {
                        words if words.is_empty() => continue,
                        words => return Ok(Some(words)),
                    }
                };
                let count = number(count).filter(|count| *count <= limits.arguments_max as i64);
                self.begin(count.ok_or(Malformed::Count)?.max(0) as usize);
                continue;
            }
            self.length = self.length.or_else(|| take_number(input, b'$', limits.bytes_max - self.bytes));
            let length = match self.length {
                Some(length) => length,
                None => {
                    let Some(line) = line(input, limits)? else { return Ok(None) };
                    let length = line.strip_prefix(b"$").ok_or(Malformed::Kind(line.first().copied().unwrap_or(0)))?;
                    let length = number(length).and_then(|length| usize::try_from(length).ok());
                    let length = length.filter(|length| *length <= limits.bytes_max - self.bytes);
                    *self.length.insert(length.ok_or(Malformed::Length)?)
                }
            };
            if input.len() < length + 2 {
                if input.capacity() < length + 2 && input.capacity() - input.len() < BEHIND_BYTES {
                    let allowed = AHEAD_BYTES_MAX.max(AHEAD_FACTOR * input.len());
                    input.reserve((length + 2 - input.len()).min(allowed) + BEHIND_BYTES);
                }
                return Ok(None);
            }
            if self.arguments.len() == RESERVE_AFTER {
                self.arguments.reserve_exact(self.left);
            }
            self.arguments.push(input.split_to(length).freeze());
            input.advance(2);
            self.bytes += length;
            self.length = None;
            self.left -= 1;
            if self.left == 0 {
                return Ok(Some(std::mem::take(&mut self.arguments)));
            }
        }
    }

    fn begin(&mut self, arguments: usize) {
        self.left = arguments;
        self.bytes = 0;
    }
}

/// Takes a line with a `mark` and a small number up to `max`, as nearly all lines are. Leaves any other line to [`line()`], which costs more.
fn take_number(input: &mut BytesMut, mark: u8, max: usize) -> Option<usize> {
    let [first, digits @ ..] = &input[..] else { return None };
    let count = digits.iter().take(6).take_while(|byte| byte.is_ascii_digit()).count();
    let is_whole = *first == mark && digits[count..].starts_with(b"\r\n");
    let number = number(&digits[..count]).map(|number| number as usize).filter(|number| is_whole && *number <= max)?;
    input.advance(count + 3);
    Some(number)
}

/// Whether the last word of a line is the version of HTTP.
fn is_http(line: &[u8]) -> bool {
    let line = line.trim_ascii_end();
    let last = line.iter().rposition(u8::is_ascii_whitespace).map_or(line, |before| &line[before + 1..]);
    last.get(..5).is_some_and(|name| name.eq_ignore_ascii_case(b"HTTP/"))
}

/// Takes a line, without its end.
fn line(input: &mut BytesMut, limits: CommandLimits) -> Result<Option<BytesMut>, Malformed> {
    let bytes_max = LINE_BYTES_MAX.min(limits.bytes_max);
    let Some(end) = input.iter().take(bytes_max).position(|byte| *byte == b'\n') else {
        return if input.len() < bytes_max { Ok(None) } else { Err(Malformed::Line) };
    };
    let mut line = input.split_to(end + 1);
    line.truncate(end);
    if line.ends_with(b"\r") {
        line.truncate(end - 1);
    }
    Ok(Some(line))
}

/// A number in its only form: no spaces, no plus, no leading zeros.
pub fn number(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if text != b"0" && !matches!(digits, [b'1'..=b'9', ..]) {
        return None;
    }
    // Summed below zero, because the lowest number has no opposite.
    let add = |sum: i64, digit: &u8| sum.checked_mul(10)?.checked_sub(char::from(*digit).to_digit(10)?.into());
    let negative = digits.iter().try_fold(0, add)?;
    if digits.len() < text.len() { Some(negative) } else { negative.checked_neg() }
}

/// Splits a line into words, which may be quoted. Returns `None` if a quote does not end.
fn words(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        rest = rest.trim_ascii_start();
        match rest.first() {
            None => return Some(words),
            Some(quote @ (b'"' | b'\'')) => {
                let (word, after) = quoted(&rest[1..], *quote)?;
                if after.first().is_some_and(|next| !next.is_ascii_whitespace()) {
                    return None;
                }
                words.push(word.into());
                rest = after;
            }
            Some(_) => {
                let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
                words.push(Bytes::copy_from_slice(&rest[..end]));
                rest = &rest[end..];
            }
        }
    }
}

/// Reads to the end of a quote. Returns its content, and what follows.
fn quoted(mut rest: &[u8], quote: u8) -> Option<(Vec<u8>, &[u8])> {
    let mut content = Vec::new();
    let has_escapes = quote == b'"';
    let digit = |digit: u8| (digit as char).to_digit(16).unwrap_or_default() as u8;
    loop {
        let (byte, after) = match rest {
            [] => return None,
            [end, after @ ..] if *end == quote => return Some((content, after)),
            [b'\\', b'x', high, low, after @ ..]
                if has_escapes && high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (digit(*high) << 4 | digit(*low), after)
            }
            [b'\\', escaped, after @ ..] if has_escapes => {
                let byte = match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                };
                (byte, after)
            }
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        content.push(byte);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMITS: CommandLimits = CommandLimits { arguments_max: 100, bytes_max: 1_000 };

    fn read(input: &[u8]) -> Result<Option<Vec<Bytes>>, Malformed> {
        Parser::default().next(&mut BytesMut::from(input), LIMITS)
    }

    #[test]
    fn lines_are_split_into_words() {
        for (line, expected) in [
            ("PING\r\n", vec!["PING"]),
            ("\r\n\n  SET  k v \n", vec!["SET", "k", "v"]),
            ("SET k \"a \\\"b\\\" \\x41\\n\"\r\n", vec!["SET", "k", "a \"b\" A\n"]),
            ("SET 'it\\'s' ''\n", vec!["SET", "it's", ""]),
        ] {
            let expected: Vec<Bytes> = expected.into_iter().map(Into::into).collect();
            assert_eq!(read(line.as_bytes()), Ok(Some(expected)), "{line}");
        }
        assert_eq!(read(b"SET k"), Ok(None));
    }

    #[test]
    fn what_is_not_a_command_is_refused() {
        for (input, expected) in [
            ("SET \"k\n", Malformed::Quotes),
            ("SET \"k\"v\n", Malformed::Quotes),
            ("*101\r\n", Malformed::Count),
            ("*x\r\n", Malformed::Count),
            ("*1\r\nPING\r\n", Malformed::Kind(b'P')),
            ("*1\r\n$-1\r\n", Malformed::Length),
            ("*1\r\n$4294967296\r\n", Malformed::Length),
        ] {
            assert_eq!(read(input.as_bytes()), Err(expected), "{input}");
        }
        let too_long_together = format!("*2\r\n$600\r\n{}\r\n$600\r\n", "x".repeat(600));
        assert_eq!(read(too_long_together.as_bytes()), Err(Malformed::Length));
        assert_eq!(read(&[b'x'; 1_000]), Err(Malformed::Line));
    }

    #[test]
    fn a_request_of_http_is_never_read_as_the_command_that_it_begins_with() {
        for line in ["FLUSHALL / HTTP/1.1\r\n", "get /%22 http/1.0\n"] {
            let limits = CommandLimits { arguments_max: 9, bytes_max: 99 };
            assert_eq!(Parser::default().next(&mut line.into(), limits), Ok(Some(vec![HTTP.into()])), "{line}");
        }
    }

    proptest! {
        #[test]
        fn commands_are_read_whole_however_they_arrive(
            commands in prop::collection::vec(prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 1..5), 0..9),
            cuts in prop::collection::vec(1..40usize, 1..9),
        ) {
            let mut sent = Vec::new();
            for command in &commands {
                sent.extend(format!("*{}\r\n", command.len()).bytes());
                for argument in command {
                    sent.extend(format!("${}\r\n", argument.len()).bytes());
                    sent.extend_from_slice(argument);
                    sent.extend_from_slice(b"\r\n");
                }
            }
            let mut parser = Parser::default();
            let mut input = BytesMut::new();
            let mut read = Vec::new();
            let mut rest = &*sent;
            for cut in cuts.iter().cycle() {
                let (now, later) = rest.split_at((*cut).min(rest.len()));
                input.extend_from_slice(now);
                while let Some(command) = parser.next(&mut input, LIMITS).unwrap() {
                    read.push(command.iter().map(|argument| argument.to_vec()).collect::<Vec<_>>());
                }
                rest = later;
                if rest.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(read, commands);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut parser = Parser::default();
            let mut input = BytesMut::from(&*bytes);
            while let Ok(Some(command)) = parser.next(&mut input, LIMITS) {
                prop_assert!(!command.is_empty());
            }
        }
    }
}
