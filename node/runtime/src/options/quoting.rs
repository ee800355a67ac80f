//! Removes what files of variables leave around a value. A shell removes quotes and comments, but `docker --env-file`
//! and a ConfigMap pass them on, together with the carriage return of a file from Windows.

/// Word processors and chat programs replace the first two pairs with the others.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

fn trimmed(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}')
}

/// For text that may contain `#`: removes spaces, a pair of quotes, and a comment after the closing quote.
pub fn unquoted(text: &str) -> &str {
    let text = trimmed(text);
    let between = |(opening, closing): (char, char)| {
        let (inner, rest) = text.strip_prefix(opening)?.split_once(closing)?;
        without_comment(rest).is_empty().then_some(inner)
    };
    QUOTES.into_iter().find_map(between).map_or(text, trimmed)
}

/// For words, numbers and addresses: also removes a comment after a value without quotes.
pub fn bare(text: &str) -> &str {
    without_comment(unquoted(text))
}

/// A comment begins with `#` after a space. Only the last line may have one, so that no further lines get lost.
pub(super) fn without_comment(text: &str) -> &str {
    let begins_comment = |at: &usize| text[..*at].ends_with([' ', '\t']) && !text[*at..].contains('\n');
    let start = text.match_indices('#').map(|(at, _)| at).find(begins_comment);
    trimmed(&text[..start.unwrap_or(text.len())])
}

pub(super) fn has_outer_quote(text: &str) -> bool {
    QUOTES.into_iter().any(|(opening, closing)| text.starts_with(opening) || text.ends_with(closing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_spaces_and_comments_are_not_part_of_a_word() {
        for text in
            ["off", " off\r\n", "\u{feff}off", "\"off\"", "' off '", "“off”", "off # not yet", "'off'\t# it's new"]
        {
            assert_eq!(bare(text), "off", "{text:?}");
        }
    }

    #[test]
    fn what_may_belong_to_the_value_stays() {
        for text in ["a#b", "\"a", "\"a\",\"b\"", "it's", "a:1 # first\nb:2", ""] {
            assert_eq!(bare(text), text);
        }
        assert_eq!(unquoted("rack #1"), "rack #1");
        assert_eq!(unquoted("'rack #1' # upstairs"), "rack #1");
    }
}
