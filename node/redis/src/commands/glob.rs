//! Patterns for names, as Redis has them: `*`, `?`, `[a-z]`, `[^a]`, and `\` before a character that stands for itself.

/// The longest text that patterns match, in bytes: as long as the longest key. Only `*` matches longer ones. A comparison can take as
/// long as the square of the text's length.
const TEXT_BYTES_MAX: usize = 1_024;

/// Whether `text` matches `pattern`. For several texts, make a [`Pattern`] once.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    Pattern::new(pattern).matches(text)
}

/// A parsed pattern.
#[derive(Clone, Debug)]
pub struct Pattern {
    elements: Vec<Element>,
    sets: Vec<Set>,
    /// The length of the shortest text that can match.
    bytes_min: usize,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Element {
    /// Any number of bytes.
    Many,
    /// Any byte.
    Any,
    One(u8),
    /// A byte of the set with this number.
    OneOf(u32),
}

/// A set of bytes, with one bit for each.
type Set = [u64; 4];

impl Pattern {
    /// Reads a pattern. Any bytes are a valid pattern.
    pub fn new(mut rest: &[u8]) -> Self {
        let mut elements = Vec::new();
        let mut sets = Vec::new();
        // With more elements, it matches no text that is short enough.
        while let [first, after @ ..] = rest
            && elements.len() <= 2 * TEXT_BYTES_MAX + 1
        {
            let (element, after) = match (first, after) {
                (b'*', _) => (Element::Many, after),
                (b'?', _) => (Element::Any, after),
                (b'\\', [escaped, after @ ..]) => (Element::One(*escaped), after),
                (b'[', _) => {
                    let (set, after) = read_set(after);
                    sets.push(set);
                    (Element::OneOf(sets.len() as u32 - 1), after)
                }
                (literal, _) => (Element::One(*literal), after),
            };
            rest = after;
            if element != Element::Many || elements.last() != Some(&Element::Many) {
                elements.push(element);
            }
        }
        let bytes_min = elements.iter().filter(|element| **element != Element::Many).count();
        Self { elements, sets, bytes_min }
    }

    /// Whether a text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        if text.len() < self.bytes_min || text.len() > TEXT_BYTES_MAX {
            return self.elements == [Element::Many];
        }
        let mut at = 0;
        let mut from = 0;
        // For backtracking: the element after the last `*`, and where in the text the attempt with it began.
        let mut star = None;
        loop {
            let element = self.elements.get(at);
            if element == Some(&Element::Many) {
                at += 1;
                star = Some((at, from));
            } else if element.is_none() && from == text.len() {
                return true;
            } else if element.zip(text.get(from)).is_some_and(|(element, byte)| self.fits(*element, *byte)) {
                at += 1;
                from += 1;
            } else if let Some((after, begun)) = star.filter(|(_, begun)| *begun < text.len()) {
                at = after;
                from = begun + 1;
                star = Some((after, begun + 1));
            } else {
                return false;
            }
        }
    }

    fn fits(&self, element: Element, byte: u8) -> bool {
        match element {
            Element::One(literal) => literal == byte,
            Element::OneOf(set) => has(&self.sets[set as usize], byte),
            Element::Any | Element::Many => true,
        }
    }
}

fn has(set: &Set, byte: u8) -> bool {
    set[usize::from(byte / 64)] >> (byte % 64) & 1 == 1
}

/// Reads a set up to its `]`. Returns it with what follows. A set without an end continues to the end.
fn read_set(rest: &[u8]) -> (Set, &[u8]) {
    let is_inverse = rest.starts_with(b"^");
    let mut rest = rest.strip_prefix(b"^").unwrap_or(rest);
    let mut set = Set::default();
    let mut add = |byte: u8| set[usize::from(byte / 64)] |= 1 << (byte % 64);
    loop {
        rest = match rest {
            [] => break,
            [b']', after @ ..] => {
                rest = after;
                break;
            }
            [b'\\', escaped, after @ ..] => {
                add(*escaped);
                after
            }
            [first, b'-', last, after @ ..] => {
                for member in *first.min(last)..=*first.max(last) {
                    add(member);
                }
                after
            }
            [member, after @ ..] => {
                add(*member);
                after
            }
        };
    }
    (if is_inverse { set.map(|bits| !bits) } else { set }, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("sess:*", "sess:1", true),
            ("sess:*", "session:1", false),
            ("*:1*3", "a:1:123", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("[\\]]", "]", true),
            ("[ab", "b", true),
            ("", "a", false),
        ] {
            assert_eq!(Pattern::new(pattern.as_bytes()).matches(text.as_bytes()), expected, "{pattern} {text}");
        }
        assert!(!Pattern::new(&b"*a".repeat(1_000)).matches(&b"a".repeat(500)), "it takes no exponential time");
        let name = vec![b'a'; 1_024];
        let longer = vec![b'a'; 1 << 20];
        assert!(Pattern::new(&b"?".repeat(1_024)).matches(&name) && Pattern::new(b"**").matches(&longer));
        let slow = Pattern::new(&[b"*", &longer[..1 << 19], b"b"].concat());
        assert!(!slow.matches(&longer) && !Pattern::new(b"a*").matches(&longer), "long names cost no time");

        let long = Pattern::new(&[&b"*".repeat(1 << 20)[..], b"[", &b"b".repeat(1 << 20), b"]"].concat());
        assert!((0..100_000).all(|_| long.matches(b"aab") && !long.matches(b"aba")), "nor again for a long pattern");
    }
}
