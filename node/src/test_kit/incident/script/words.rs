//! The words, numbers, times and shares of plans of both versions.

use std::time::Duration;

/// The longest time in a plan: a year.
const TIME_MAX: Duration = Duration::from_secs(366 * 86_400);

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

/// Splits text into words at white space, except within parentheses.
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
                words.push(std::mem::take(&mut word));
            }
        } else {
            word.push(c);
        }
    }
    if depth > 0 {
        return Err("a parenthesis is not closed".into());
    }
    if !word.is_empty() {
        words.push(word);
    }
    Ok(words)
}

pub fn pair(word: &str) -> Parsed<(&str, &str)> {
    word.split_once('=').ok_or_else(|| format!("{word:?} is not NAME=VALUE"))
}

pub fn number<T: std::str::FromStr>(text: &str) -> Parsed<T> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().map_err(|_| format!("{text:?} is {}", if is_number { "too large" } else { "not a number" }))
}

pub fn duration(text: &str) -> Parsed<Duration> {
    let split = text
        .find(|c: char| c.is_ascii_alphabetic())
        .ok_or_else(|| format!("{text:?} has no unit (us, ms, s, m, h)"))?;
    let (value, unit) = text.split_at(split);
    let nanos: u64 = match unit {
        "us" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return Err(format!("{unit:?} is not a unit of time (us, ms, s, m, h)")),
    };
    let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
    let whole = number::<u64>(whole)?.checked_mul(nanos).filter(|whole| Duration::from_nanos(*whole) <= TIME_MAX);
    let mut total = whole.ok_or("a time is a year at most")?;
    let mut scale = nanos;
    for digit in fraction.chars() {
        let digit = digit.to_digit(10).ok_or_else(|| format!("{text:?} is not a time"))?;
        scale /= 10;
        total += u64::from(digit) * scale;
    }
    Ok(Duration::from_nanos(total))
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
