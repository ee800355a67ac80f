//! What the text of an option means if any text would be valid: a path, a zone, a password. No parser can find a
//! mistake in those, so this module knows the usual ones.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::given::Source;
use super::parsers::switch;
use super::quoting::{bare, has_outer_quote, unquoted, without_comment};
use super::row::Kind;
use super::text_file;
use crate::credentials::certs::contains_token;

/// What scripts and templates print for a value that is missing.
const PLACEHOLDERS: [&str; 8] = ["[]", "{}", "none", "null", "nil", "undefined", "<nil>", "<no value>"];

/// The facts that the meaning of a path depends on.
pub struct Machine {
    home: Option<PathBuf>,
    /// See [`text_file::is_in_use`].
    is_in_use: fn(&Path, &str) -> bool,
}

impl Machine {
    pub fn this() -> Self {
        Self { home: std::env::home_dir(), is_in_use: text_file::is_in_use }
    }

    /// A machine without files, so that a plan means the same everywhere.
    pub fn simulated() -> Self {
        Self { home: Some("/home".into()), is_in_use: |_, _| false }
    }
}

#[derive(PartialEq, Debug)]
pub(super) enum Meaning {
    Value(OsString),
    /// The option is turned off.
    Off,
    /// The value counts, although the user has probably meant something else.
    Doubtful {
        value: OsString,
        doubt: String,
    },
    /// The text is refused, with this reason.
    Unclear(String),
}

pub(super) fn meaning_of(text: &str, kind: Kind, source: Source, machine: &Machine) -> Meaning {
    match kind {
        Kind::Word => Meaning::Value(bare(text).into()),
        Kind::Text => of_text(text),
        Kind::Tag => of_tag(text),
        Kind::Password => of_password(text),
        Kind::Path => keeping_files(text, of_path(text, machine), "", machine),
        Kind::SaveDirectory => keeping_files(text, of_save_directory(text, source, machine), ".values", machine),
    }
}

/// Parses a path for another command than `node`.
pub fn path(text: OsString) -> Result<PathBuf, String> {
    let Some(unicode) = text.to_str() else { return Ok(text.into()) };
    match meaning_of(unicode, Kind::Path, Source::CommandLine, &Machine::this()) {
        Meaning::Value(value) | Meaning::Doubtful { value, .. } if !value.is_empty() => Ok(value.into()),
        Meaning::Unclear(problem) => Err(problem),
        _ => Err("the path is empty".into()),
    }
}

pub(super) fn is_placeholder(text: &str) -> bool {
    PLACEHOLDERS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Single letters and digits are left out, because nodes and their directories have such names.
fn truth_of(text: &str) -> Option<bool> {
    let word = bare(text);
    switch(word).ok().filter(|_| word.len() > 1)
}

fn has_unexpanded_variable(text: &str) -> bool {
    text.starts_with(['$', '%', '`']) || ["/$", "=$", "${", "$(", "{{"].iter().any(|sign| text.contains(sign))
}

/// What a template or a file of variables has probably done wrong.
fn mistake_in(text: &str) -> Option<&'static str> {
    let value = unquoted(text);
    let is_in_quotes = has_outer_quote(text.trim());
    if is_placeholder(value) {
        Some("it looks like a value that a template was missing; set one, or leave the option out")
    } else if has_unexpanded_variable(value) {
        Some("it has a variable that was not expanded; write the value itself")
    } else if !is_in_quotes && (value.starts_with("# ") || without_comment(value) != value) {
        Some("it seems to have a comment; move that to a line of its own, or put the value in quotes")
    } else {
        None
    }
}

fn of_text(text: &str) -> Meaning {
    let value = unquoted(text).into();
    match mistake_in(text) {
        Some(mistake) => Meaning::Doubtful { value, doubt: format!("is used as it is, although {mistake}") },
        None => Meaning::Value(value),
    }
}

/// Other programs read tags, so a doubtful one stays as it is.
fn of_tag(text: &str) -> Meaning {
    let tag = unquoted(text);
    let value = tag.split_once('=').map_or("", |(_, value)| value);
    let has_second_tag = value.split([' ', ';']).skip(1).any(|word| word.contains('='));
    if !tag.starts_with(['[', '{']) && !has_outer_quote(value) && !has_second_tag {
        return of_text(text);
    }
    let doubt = "keeps quotes, brackets and spaces as part of a tag; a list of tags is written a=1,b=2";
    Meaning::Doubtful { value: tag.into(), doubt: doubt.into() }
}

/// A password never changes, because clients may have been given the same text.
fn of_password(text: &str) -> Meaning {
    let doubt = if unquoted(text) != text.trim_end_matches(['\r', '\n']) {
        "has quotes or spaces around it, which are part of the password"
    } else if truth_of(text).is_some() || is_placeholder(text) || text.starts_with("${") || text.starts_with("$(") {
        "does not look like a password, but is used as one; leave the option out to have none"
    } else {
        return Meaning::Value(text.into());
    };
    Meaning::Doubtful { value: text.into(), doubt: doubt.into() }
}

fn of_path(text: &str, machine: &Machine) -> Meaning {
    // The reader of the file explains this mistake, without showing the secret.
    if contains_token(text) || text.contains("-----BEGIN") {
        return Meaning::Value(text.into());
    }
    let path = unquoted(text);
    if let Some(mistake) = mistake_in(text).or_else(|| mistake_in_path(path)) {
        return Meaning::Unclear(mistake.into());
    }
    match (Path::new(path).strip_prefix("~"), &machine.home) {
        (Ok(rest), Some(home)) => Meaning::Value(home.join(rest).into()),
        _ if path.starts_with('~') => Meaning::Unclear("this home directory is unknown; write the whole path".into()),
        _ => Meaning::Value(path.into()),
    }
}

fn mistake_in_path(path: &str) -> Option<&'static str> {
    if truth_of(path).is_some() {
        Some("this option takes a path, not true or false; name one, or leave the option out")
    } else if has_outer_quote(path) {
        Some("the path has a stray quote; remove it")
    } else if path.contains("://") {
        Some("this option takes a path on this machine, not a URL")
    } else {
        None
    }
}

/// `save` sounds like a switch, and Redis has a setting of this name that takes numbers.
fn of_save_directory(text: &str, source: Source, machine: &Machine) -> Meaning {
    let word = bare(text);
    // Scripts that name directories after their nodes write `--save 1` or `--save f`.
    let may_be_switch = source != Source::CommandLine && matches!(word, "0" | "1" | "y" | "Y" | "n" | "N");
    let is_of_redis = word.contains(' ') && word.split_whitespace().all(|number| number.parse::<u64>().is_ok());
    if truth_of(word) == Some(false) {
        Meaning::Off
    } else if truth_of(word) == Some(true) || may_be_switch || is_of_redis {
        Meaning::Unclear("this option takes a directory, such as /var/lib/swimring/values, or `off`".into())
    } else {
        of_path(text, machine)
    }
}

/// Releases up to 0.1.4 took each path literally. Their files stay in use, or an upgrade would lose the values.
/// Only files with this `ending` count.
fn keeping_files(text: &str, meaning: Meaning, ending: &str, machine: &Machine) -> Meaning {
    let is_in_use = |path: &Path| (machine.is_in_use)(path, ending);
    if meaning == Meaning::Value(text.into()) || !is_in_use(text.as_ref()) {
        return meaning;
    }
    let literal = Path::new(".").join(text);
    let advice = match meaning {
        Meaning::Value(meant) if is_in_use(meant.as_ref()) => {
            format!("the files in {meant:?} are not used, so write the plain path of the right ones")
        }
        _ => "if you meant something else, stop the node, move the files, and correct the setting".into(),
    };
    let doubt = format!("is taken literally as the path {literal:?}, because there are files already; {advice}");
    Meaning::Doubtful { value: text.into(), doubt }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNCLEAR: [&str; 15] = [
        "true",
        "'Yes'",
        "on # now",
        "1",
        "0",
        "900 1",
        "null",
        "<no value>",
        "$HOME/v",
        "/data/${POD}",
        "\"/data",
        "/data # values",
        "# none yet",
        "s3://bucket",
        "~ada/v",
    ];

    fn of_save(text: &str, machine: &Machine) -> Meaning {
        meaning_of(text, Kind::SaveDirectory, Source::Variable, machine)
    }

    #[test]
    fn a_clear_directory_is_understood_and_an_unclear_one_is_refused() {
        let machine = Machine::simulated();
        for (text, path) in [
            ("\"/data\"\r", "/data"),
            ("'/data #1' # values", "/data #1"),
            ("~/values", "/home/values"),
            ("./true", "./true"),
            ("f", "f"),
            ("my values", "my values"),
        ] {
            assert_eq!(of_save(text, &machine), Meaning::Value(path.into()));
        }
        for text in ["false", "\"OFF\"", "no # not yet"] {
            assert_eq!(of_save(text, &machine), Meaning::Off);
        }
        for text in UNCLEAR {
            assert!(matches!(of_save(text, &machine), Meaning::Unclear(_)), "{text}");
        }
        assert_eq!(meaning_of("0", Kind::SaveDirectory, Source::CommandLine, &machine), Meaning::Value("0".into()));
    }

    #[test]
    fn files_under_a_mistaken_name_stay_in_use() {
        let machine = Machine { is_in_use: |_, _| true, ..Machine::simulated() };
        for text in UNCLEAR.into_iter().chain(["false", "\"/data\"", "~/values", "/data\r", "\"\""]) {
            assert!(matches!(of_save(text, &machine), Meaning::Doubtful { value, .. } if value == text), "{text}");
        }
        assert_eq!(of_save("/data", &machine), Meaning::Value("/data".into()));
    }

    #[test]
    fn a_list_of_tags_in_another_syntax_causes_a_warning() {
        for text in ["a=\"1\"", "[\"a=1\"", "{a=1}", "a=1 b=2", "a=1;b=2", "a=${B}"] {
            assert!(matches!(of_tag(text), Meaning::Doubtful { value, .. } if value == text), "{text}");
        }
        assert_eq!(of_tag("'note=a=b or c'"), Meaning::Value("note=a=b or c".into()));
    }

    #[test]
    fn a_password_is_neither_changed_nor_shown() {
        for text in ["\"sesame\"", " sesame", "false", "${SESAME}"] {
            let Meaning::Doubtful { value, doubt } = of_password(text) else { panic!("{text} causes no warning") };
            assert!(value == text && !doubt.contains(text), "{doubt}");
        }
        assert_eq!(of_password("se#same\n"), Meaning::Value("se#same\n".into()));
    }
}
