//! The words, numbers, times and shares of plans of both versions.

use std::time::Duration;

use swimring_runtime::options::numbers::seconds;

/// The longest time in a plan: a year.
const TIME_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Words are joined to a time only up to this length, which keeps the work linear.
const TIME_BYTES_MAX: usize = 64;

pub type Parsed<T> = Result<T, String>;

/// Each statement of a plan, after the number of its line.
pub fn statements(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.trim_start_matches('\u{feff}').lines()).flat_map(|(number, line)| {
        let without_comment = line.split('#').next().unwrap_or_default();
        without_comment.split(';').map(str::trim).filter(|part| !part.is_empty()).map(move |part| (number, part))
    })
}

/// The message for a word that is none of the known ones.
pub fn unknown(word: &str, known: &[&str]) -> String {
    format!("{word:?} is unknown here: write one of {}", known.join(", "))
}

/// The word that plans print for an action: `cut` for `partition`.
pub fn canonical(action: &str) -> &str {
    if action == "partition" { "cut" } else { action }
}

/// Splits text into words at white space, except within parentheses and within a time such as `1m 30s`.
pub fn words(text: &str) -> Parsed<Vec<String>> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut depth = 0u32;
    for c in text.chars() {
        match c {
            '(' => depth += 1,
            ')' => depth = depth.checked_sub(1).ok_or("a closing parenthesis has no opening one")?,
            _ => {}
        }
        if c.is_whitespace() && depth == 0 {
            if !word.is_empty() {
                push_word(&mut words, std::mem::take(&mut word));
            }
        } else {
            word.push(c);
        }
    }
    if depth > 0 {
        return Err("a parenthesis is not closed".into());
    }
    if !word.is_empty() {
        push_word(&mut words, word);
    }
    Ok(words)
}

fn push_word(words: &mut Vec<String>, mut word: String) {
    while let Some(previous) = words.pop_if(|previous| continues_time(previous, &word)) {
        word = previous + &word;
    }
    words.push(word);
}

fn continues_time(previous: &str, word: &str) -> bool {
    let value = previous.rsplit('=').next().unwrap_or_default();
    if value.is_empty() || previous.len() > TIME_BYTES_MAX {
        return false;
    }
    if word.chars().all(char::is_alphabetic) {
        value.ends_with(|last: char| last.is_ascii_digit()) && duration(&format!("{value}{word}")).is_ok()
    } else {
        time_of_flag(&format!("{value} {word}")).is_some()
    }
}

pub fn pair(word: &str) -> Parsed<(&str, &str)> {
    word.split_once('=').ok_or_else(|| format!("{word:?} is not NAME=VALUE"))
}

pub fn number<T: std::str::FromStr>(text: &str) -> Parsed<T> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().map_err(|_| format!("{text:?} is {}", if is_number { "too large" } else { "not a number" }))
}

/// Parses a time as flags take it (`90`, `5min`, `1m30s`), or a finer one (`1.5s`, `10ms`, `250us`).
pub fn duration(text: &str) -> Parsed<Duration> {
    let time = time_of_flag(text).or_else(|| fine_time(text));
    let time = time.ok_or_else(|| {
        format!("{text:?} is not a time: write 10ms, 1.5s or 1m30s, with the units us, ms, s, m, h and d")
    })?;
    if time <= TIME_MAX { Ok(time) } else { Err("a time is a year at most".into()) }
}

/// Parses a delay of packets or handlers. It needs a unit, because `30` would more likely mean milliseconds than seconds.
pub fn delay(text: &str) -> Parsed<Duration> {
    let time = duration(text)?;
    let is_clear = time.is_zero() || text.ends_with(char::is_alphabetic);
    if is_clear { Ok(time) } else { Err(format!("{text:?} has no unit: write {text}ms or {text}s")) }
}

fn time_of_flag(text: &str) -> Option<Duration> {
    seconds(0..=u64::MAX)(text).ok().map(Duration::from_secs)
}

/// One number, which may have decimals, and its unit.
fn fine_time(text: &str) -> Option<Duration> {
    let (value, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let mut scale = match unit {
        "" => return None,
        "us" => 1_000,
        "ms" => 1_000_000,
        _ => time_of_flag(&format!("1{unit}"))?.as_nanos() as u64,
    };
    let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
    let mut nanos = whole.parse::<u64>().ok()?.saturating_mul(scale);
    for digit in fraction.chars() {
        scale /= 10;
        nanos = nanos.saturating_add(u64::from(digit.to_digit(10)?) * scale);
    }
    Some(Duration::from_nanos(nanos))
}

/// Parses a percentage into millionths.
pub fn percent(text: &str) -> Parsed<u32> {
    let value = text.strip_suffix('%').ok_or_else(|| format!("{text:?} is not a percentage"))?;
    let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
    if fraction.len() > 4 {
        return Err(format!("{text:?} has more than four decimals"));
    }
    let mut total = number::<u32>(whole)?.min(101) * 10_000;
    let mut scale = 10_000;
    for digit in fraction.chars() {
        let digit = digit.to_digit(10).ok_or_else(|| format!("{text:?} is not a percentage"))?;
        scale /= 10;
        total += digit * scale;
    }
    if total <= 1_000_000 { Ok(total) } else { Err(format!("{text:?} is more than 100 %")) }
}

/// Splits `name(a,b,...)` into the name and its arguments.
pub fn call(text: &str) -> Parsed<(&str, Vec<&str>)> {
    let (name, rest) = text.split_once('(').ok_or_else(|| format!("{text:?} is not NAME(...)"))?;
    let inner = rest.strip_suffix(')').ok_or_else(|| format!("{text:?} is not NAME(...)"))?;
    Ok((name, inner.split(',').map(str::trim).collect()))
}

pub fn time(span: Duration) -> String {
    let micros = span.as_micros();
    match micros {
        _ if micros.is_multiple_of(1_000_000) => format!("{}s", micros / 1_000_000),
        _ if micros.is_multiple_of(1_000) => format!("{}ms", micros / 1_000),
        _ => format!("{micros}us"),
    }
}
