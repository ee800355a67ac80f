//! The patterns of Lua's `string.find`, as scripts use them: `%a+`, `[^,]*`, `(%d+)-`, `%b()`.
//!
//! Lua's own matcher can run for hours, or until the stack is full. This one regularly asks its caller whether to continue.

use std::ops::{Range, RangeInclusive};

/// Most captures of a pattern.
const CAPTURES_MAX: usize = 32;
/// Limits the recursion of backtracking.
const DEPTH_MAX: usize = 200;
/// The steps between two calls of `go_on`.
const STEPS: usize = 10_000;

/// Why there is no answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Problem<S> {
    /// The pattern is not valid, or too complex.
    #[error("{0}")]
    Pattern(&'static str),
    /// The caller did not want to continue.
    #[error("stopped")]
    Stopped(S),
}

impl<S> From<S> for Problem<S> {
    fn from(stopped: S) -> Self {
        Self::Stopped(stopped)
    }
}

/// A part of the text.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Capture {
    /// The bytes from one position to before another.
    Text(usize, usize),
    /// Only the position, for `()`.
    Position(usize),
}

/// Where a pattern matches.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Found {
    /// The position of the first byte.
    pub first: usize,
    /// The position after the last byte.
    pub end: usize,
    /// What is in parentheses.
    pub captures: Vec<Capture>,
}

/// Where a search may begin: at `from` alone if the pattern begins with `^`. Also returns the pattern without that.
pub fn starts<'a>(text: &[u8], pattern: &'a [u8], from: usize) -> (RangeInclusive<usize>, &'a [u8]) {
    match pattern.strip_prefix(b"^") {
        Some(rest) => (from..=from.min(text.len()), rest),
        None => (from..=text.len(), pattern),
    }
}

/// Finds the first match that begins at one of these positions. `go_on` is called now and then, and ends the search with an error.
pub fn find<S>(
    text: &[u8],
    pattern: &[u8],
    starts: RangeInclusive<usize>,
    go_on: &mut dyn FnMut() -> Result<(), S>,
) -> Result<Option<Found>, Problem<S>> {
    // A zero byte ends a pattern in Lua 5.1.
    let pattern = pattern.split(|byte| *byte == 0).next().unwrap_or_default();
    let mut matcher = Matcher { text, pattern, groups: Vec::new(), depth: 0, steps: 0, go_on };
    for first in starts {
        matcher.groups.clear();
        if let Some(end) = matcher.run(first, 0)? {
            return Ok(Some(Found { first, end, captures: matcher.captures()? }));
        }
    }
    Ok(None)
}

/// Finds the first position at or after `from` where the text has these bytes.
pub fn find_bytes<S>(
    text: &[u8],
    bytes: &[u8],
    from: usize,
    go_on: &mut dyn FnMut() -> Result<(), S>,
) -> Result<Option<usize>, S> {
    let Some(first) = bytes.first() else { return Ok((from <= text.len()).then_some(from)) };
    let mut at = from;
    let mut steps = 0;
    while let Some(skipped) = text.get(at..).and_then(|rest| rest.iter().position(|byte| byte == first)) {
        at += skipped;
        if text[at..].starts_with(bytes) {
            return Ok(Some(at));
        }
        at += 1;
        steps += 1 + bytes.len() / 16;
        if steps > STEPS {
            steps = 0;
            go_on()?;
        }
    }
    Ok(None)
}

/// An open or closed parenthesis.
#[derive(Copy, Clone)]
enum Group {
    Open(usize),
    Closed(Capture),
}

struct Matcher<'a, S> {
    text: &'a [u8],
    pattern: &'a [u8],
    groups: Vec<Group>,
    depth: usize,
    steps: usize,
    go_on: &'a mut dyn FnMut() -> Result<(), S>,
}

type Step<T, S> = Result<T, Problem<S>>;

impl<S> Matcher<'_, S> {
    /// Counts steps, each of which reads about a byte.
    fn count_steps(&mut self, steps: usize) -> Step<(), S> {
        self.steps += steps;
        if self.steps >= STEPS {
            self.steps = 0;
            (self.go_on)()?;
        }
        Ok(())
    }

    /// Matches the pattern from `next` on with the text from `at` on. Returns where the match ends.
    fn run(&mut self, mut at: usize, mut next: usize) -> Step<Option<usize>, S> {
        loop {
            self.count_steps(1)?;
            let pattern = self.pattern;
            match pattern[next..] {
                [] => return Ok(Some(at)),
                [b'(', b')', ..] => return self.with_group(Group::Closed(Capture::Position(at)), at, next + 2),
                [b'(', ..] => return self.with_group(Group::Open(at), at, next + 1),
                [b')', ..] => return self.close(at, next + 1),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'%', b'b', ref ends @ ..] => {
                    let [open, close, ..] = *ends else { return Err(Problem::Pattern("unbalanced pattern")) };
                    let Some(end) = self.balanced(at, open, close)? else { return Ok(None) };
                    at = end;
                    next += 4;
                }
                [b'%', b'f', ref rest @ ..] => {
                    if rest.first() != Some(&b'[') {
                        return Err(Problem::Pattern("missing '[' after '%f' in pattern"));
                    }
                    let end = self.item_end(next + 2)?;
                    self.count_steps(end - next)?;
                    let byte = |at: Option<usize>| at.and_then(|at| self.text.get(at)).copied().unwrap_or(0);
                    let set = &pattern[next + 2..end];
                    if fits(set, byte(at.checked_sub(1))) || !fits(set, byte(Some(at))) {
                        return Ok(None);
                    }
                    next = end;
                }
                [b'%', digit @ b'0'..=b'9', ..] => {
                    let Some(end) = self.repeated(at, usize::from(digit - b'0'))? else { return Ok(None) };
                    at = end;
                    next += 2;
                }
                _ => {
                    let end = self.item_end(next)?;
                    self.count_steps(end - next)?;
                    match pattern.get(end) {
                        Some(b'?') => {
                            if self.has(at, next..end)
                                && let Some(found) = self.nested(at + 1, end + 1)?
                            {
                                return Ok(Some(found));
                            }
                            next = end + 1;
                        }
                        Some(b'+') if !self.has(at, next..end) => return Ok(None),
                        Some(b'+') => return self.longest(at + 1, next..end),
                        Some(b'*') => return self.longest(at, next..end),
                        Some(b'-') => return self.shortest(at, next..end),
                        _ if !self.has(at, next..end) => return Ok(None),
                        _ => {
                            at += 1;
                            next = end;
                        }
                    }
                }
            }
        }
    }

    /// Like [`run`](Self::run), where another way is tried if there is no match.
    fn nested(&mut self, at: usize, next: usize) -> Step<Option<usize>, S> {
        if self.depth >= DEPTH_MAX {
            return Err(Problem::Pattern("pattern too complex"));
        }
        self.depth += 1;
        let found = self.run(at, next)?;
        self.depth -= 1;
        Ok(found)
    }

    /// The end of a class, a set or a byte that begins at `next`.
    fn item_end(&self, next: usize) -> Step<usize, S> {
        match self.pattern[next] {
            b'%' if next + 1 == self.pattern.len() => Err(Problem::Pattern("malformed pattern (ends with '%')")),
            b'%' => Ok(next + 2),
            b'[' => {
                let mut at = next + 1 + usize::from(self.pattern.get(next + 1) == Some(&b'^'));
                // A bracket in the first position stands for itself.
                loop {
                    match self.pattern.get(at) {
                        None => return Err(Problem::Pattern("malformed pattern (missing ']')")),
                        Some(b'%') => at += 2,
                        Some(_) => at += 1,
                    }
                    if self.pattern.get(at) == Some(&b']') {
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(next + 1),
        }
    }

    fn has(&self, at: usize, item: Range<usize>) -> bool {
        self.text.get(at).is_some_and(|byte| fits(&self.pattern[item], *byte))
    }

    fn longest(&mut self, at: usize, item: Range<usize>) -> Step<Option<usize>, S> {
        let mut end = at;
        while self.has(end, item.clone()) {
            self.count_steps(item.len())?;
            end += 1;
        }
        loop {
            if let Some(found) = self.nested(end, item.end + 1)? {
                return Ok(Some(found));
            }
            if end == at {
                return Ok(None);
            }
            end -= 1;
        }
    }

    fn shortest(&mut self, mut at: usize, item: Range<usize>) -> Step<Option<usize>, S> {
        loop {
            if let Some(found) = self.nested(at, item.end + 1)? {
                return Ok(Some(found));
            }
            self.count_steps(item.len())?;
            if !self.has(at, item.clone()) {
                return Ok(None);
            }
            at += 1;
        }
    }

    /// The end of a text that equals the capture with this number.
    fn repeated(&mut self, at: usize, number: usize) -> Step<Option<usize>, S> {
        match number.checked_sub(1).and_then(|index| self.groups.get(index)).copied() {
            Some(Group::Closed(Capture::Text(first, end))) => {
                self.count_steps(end - first)?;
                Ok(self.text[at..].starts_with(&self.text[first..end]).then_some(at + end - first))
            }
            Some(Group::Closed(Capture::Position(_))) => Ok(None),
            _ => Err(Problem::Pattern("invalid capture index")),
        }
    }

    /// The end of a text between two bytes that may contain further pairs of them.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Step<Option<usize>, S> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut pairs = 1;
        for end in at + 1..self.text.len() {
            self.count_steps(1)?;
            let byte = self.text[end];
            if byte == close {
                pairs -= 1;
                if pairs == 0 {
                    return Ok(Some(end + 1));
                }
            } else if byte == open {
                pairs += 1;
            }
        }
        Ok(None)
    }

    fn with_group(&mut self, group: Group, at: usize, next: usize) -> Step<Option<usize>, S> {
        if self.groups.len() == CAPTURES_MAX {
            return Err(Problem::Pattern("too many captures"));
        }
        self.groups.push(group);
        let found = self.nested(at, next)?;
        if found.is_none() {
            self.groups.pop();
        }
        Ok(found)
    }

    /// Closes the last open parenthesis.
    fn close(&mut self, at: usize, next: usize) -> Step<Option<usize>, S> {
        let open = self.groups.iter().rposition(|group| matches!(group, Group::Open(_)));
        let Some((number, Group::Open(first))) = open.map(|number| (number, self.groups[number])) else {
            return Err(Problem::Pattern("invalid pattern capture"));
        };
        self.groups[number] = Group::Closed(Capture::Text(first, at));
        let found = self.nested(at, next)?;
        if found.is_none() {
            self.groups[number] = Group::Open(first);
        }
        Ok(found)
    }

    fn captures(&self) -> Step<Vec<Capture>, S> {
        let capture = |group: &Group| match group {
            Group::Closed(capture) => Ok(*capture),
            Group::Open(_) => Err(Problem::Pattern("unfinished capture")),
        };
        self.groups.iter().map(capture).collect()
    }
}

/// Whether a byte matches a class such as `%d`, a set such as `[a-z]`, `.`, or itself.
fn fits(item: &[u8], byte: u8) -> bool {
    match item {
        [b'.'] => true,
        [b'%', class, ..] => is_in_class(*class, byte),
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => item == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match set {
            [] => return false,
            [b'%', class, rest @ ..] => (is_in_class(*class, byte), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        set = rest;
    }
}

fn is_in_class(class: u8, byte: u8) -> bool {
    let is_member = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        // Unlike in Rust, a vertical tab is white space.
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_member != class.is_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, pattern: &str) -> String {
        let mut go_on = || Ok::<(), ()>(());
        let (starts, pattern) = starts(text.as_bytes(), pattern.as_bytes(), 0);
        match find(text.as_bytes(), pattern, starts, &mut go_on) {
            Ok(None) => "none".into(),
            Ok(Some(Found { first, end, captures })) => {
                let capture = |capture: &Capture| match capture {
                    Capture::Text(first, end) => format!(" {}", &text[*first..*end]),
                    Capture::Position(at) => format!(" {at}"),
                };
                format!("{first}-{end}{}", captures.iter().map(capture).collect::<String>())
            }
            Err(problem) => problem.to_string(),
        }
    }

    /// `scripts_find_what_lua_finds` compares many more with Lua itself.
    #[test]
    fn patterns_match_as_in_lua() {
        for (text, pattern, expected) in [
            ("hello world", "o w", "4-7"),
            ("hello", "l+", "2-4"),
            ("key=value", "^(%w+)=(%w*)$", "0-9 key value"),
            ("a,b,,c", "()(,),", "3-5 3 ,"),
            ("f(a(b)c)d", "%b()", "1-8"),
            ("THE (quick) fox", "%f[%a]%a+%f[%A]", "0-3"),
            ("abcabc", "(abc)%1", "0-6 abc"),
            ("x]-y", "[]%-]+", "1-3"),
            ("aaa", "a-$", "0-3"),
            ("", "", "0-0"),
            ("abc", "x?abc", "0-3"),
            ("abc", "%", "malformed pattern (ends with '%')"),
            ("abc", "[a", "malformed pattern (missing ']')"),
            ("abc", "(a", "unfinished capture"),
            ("abc", "a)", "invalid pattern capture"),
            ("abc", "%1", "invalid capture index"),
        ] {
            assert_eq!(shown(text, pattern), expected, "{pattern} in {text}");
        }
    }

    #[test]
    fn a_pattern_that_takes_too_long_or_too_much_of_the_stack_is_stopped() {
        let mut asked = 0;
        let mut go_on = || {
            asked += 1;
            if asked > 100 { Err("enough") } else { Ok(()) }
        };
        let text = vec![b'a'; 100_000];
        let slow = [&b".-".repeat(20)[..], b"b"].concat();
        assert_eq!(find(&text, &slow, 0..=9, &mut go_on), Err(Problem::Stopped("enough")));
        let deep = b"a?".repeat(100_000);
        assert_eq!(find(&text, &deep, 0..=9, &mut go_on), Err(Problem::Pattern("pattern too complex")));
        let half = [&text[..50_000], b"b"].concat();
        assert_eq!(find_bytes(&text, &half, 0, &mut go_on), Err("enough"));
        assert_eq!(find_bytes(b"ababac", b"abac", 1, &mut || Ok::<(), ()>(())), Ok(Some(2)));
    }
}
