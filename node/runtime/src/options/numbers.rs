//! Numbers, sizes and times as people, Helm and Kubernetes write them.

use std::fmt::Display;
use std::ops::RangeInclusive;

use super::quoting::bare;

/// A size without a unit is at least this large. Less was surely meant in another unit.
const PLAIN_SIZE_MIN: f64 = 1_048_576.0;
/// An upper limit with more digits is only that of the type, so errors leave it out.
const LIMIT_DIGITS_MAX: usize = 9;
/// Floats are exact up to here.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Returns a parser for whole numbers in a range. Helm writes a million as `1e+06`.
pub fn whole<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: TryFrom<u64> + PartialOrd + Display + Clone,
{
    move |text| {
        let number = exact(text).and_then(|number| T::try_from(number).ok()).filter(|number| range.contains(number));
        number.ok_or_else(|| format!("this takes a whole number {}", described(&range)))
    }
}

fn described<T: Display>(range: &RangeInclusive<T>) -> String {
    let start = range.start();
    let end = range.end().to_string();
    if end.len() > LIMIT_DIGITS_MAX { format!("from {start} on") } else { format!("from {start} to {end}") }
}

fn exact(text: &str) -> Option<u64> {
    let text = bare(text);
    // In many countries, `1.000` is a thousand.
    if text.ends_with(".000") {
        return None;
    }
    text.parse().ok().or_else(|| decimal(text).filter(|number| number.fract() == 0.0).map(|number| number as u64))
}

/// Reads a number with a point or an exponent. Refuses words such as `inf`.
fn decimal(text: &str) -> Option<f64> {
    let is_number = text.starts_with(|first: char| first.is_ascii_digit());
    text.parse().ok().filter(|number| is_number && *number <= EXACT_MAX)
}

/// Reads a number of bytes. Units are powers of 1,024, however they are written.
pub fn size(text: &str) -> Result<usize, String> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(|end: char| end.is_ascii_alphabetic());
    let wrong = || "a size is a number with a unit, such as 512MiB or 1.5GiB".to_owned();
    let power = match &text[number.len()..] {
        "" | "b" => 0,
        "k" | "ki" | "kb" | "kib" => 1,
        "m" | "mi" | "mb" | "mib" => 2,
        "g" | "gi" | "gb" | "gib" => 3,
        "t" | "ti" | "tb" | "tib" => 4,
        _ => return Err(wrong()),
    };
    let number = decimal(number.trim_end()).ok_or_else(wrong)?;
    if power == 0 && number > 0.0 && number < PLAIN_SIZE_MIN {
        return Err(format!("{number} bytes hold no values: add the unit, such as {number}MiB"));
    }
    let bytes = number * (1_u64 << (10 * power)) as f64;
    if bytes <= EXACT_MAX { Ok(bytes as usize) } else { Err("this is more than any machine has".into()) }
}

/// Returns a parser for times in whole seconds in a range: `90`, `90s`, `1m30s` or `2h`.
pub fn seconds(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| {
        let seconds = exact(text).or_else(|| sum_of_times(text)).filter(|seconds| range.contains(seconds));
        let examples = if range.contains(&90) { "60, 60s or 1m30s" } else { "10 or 10s" };
        seconds.ok_or_else(|| format!("this takes whole seconds {}, such as {examples}", described(&range)))
    }
}

fn sum_of_times(text: &str) -> Option<u64> {
    let mut sum = 0_u64;
    let mut rest = bare(text);
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let digits = rest.find(|letter: char| !letter.is_ascii_digit())?;
        let (number, after) = rest.split_at(digits);
        let unit = after.find(|letter: char| letter.is_ascii_digit()).unwrap_or(after.len());
        let length = match after[..unit].trim() {
            "s" => 1,
            "m" | "min" => 60,
            "h" => 3_600,
            "d" => 86_400,
            _ => return None,
        };
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(length)?)?;
        rest = &after[unit..];
    }
    Some(sum)
}

/// A number of bytes for a person.
pub fn readable(bytes: usize) -> String {
    let mut number = bytes as f64;
    let mut unit = "B";
    for next in ["KiB", "MiB", "GiB", "TiB"] {
        if number < 1_024.0 {
            break;
        }
        number /= 1_024.0;
        unit = next;
    }
    if unit == "B" { format!("{bytes} B") } else { format!("{number:.1} {unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_are_read_as_helm_writes_them() {
        for (text, number) in
            [("5", 5), (" 5 ", 5), ("'5'", 5), ("2e+06", 2_000_000), ("1.5e+06", 1_500_000), ("3.0", 3)]
        {
            assert_eq!(whole(0..=u64::MAX)(text), Ok(number), "{text}");
        }
        for text in ["", "1.5", "1.000", "-1", "inf", "1e300", "five", "0x5", "1e+07"] {
            assert!(whole(0..=1_000_000_u32)(text).is_err(), "{text}");
        }
        assert_eq!(whole(0..=u64::MAX)("18446744073709551615"), Ok(u64::MAX));
    }

    #[test]
    fn sizes_are_read_as_people_and_kubernetes_write_them() {
        for (text, bytes) in [
            ("1GiB", 1 << 30),
            ("512 mb", 512 << 20),
            ("64K", 64 << 10),
            ("512Mi", 512 << 20),
            ("1.5GiB", 3 << 29),
            ("5.36870912e+08", 512 << 20),
            ("1048576", 1 << 20),
            (" 2g ", 2 << 30),
            ("0", 0),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "GiB", "-1", "1 giga", "99999999999999999999", "99999999TiB", "512", "1000b", "infm"] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_may_have_units() {
        for (text, expected) in [
            ("10", 10),
            ("10s", 10),
            ("1m30s", 90),
            ("2h", 7_200),
            ("\"2h\" # long", 7_200),
            ("1m 5s", 65),
            ("1e+01", 10),
        ] {
            assert_eq!(seconds(0..=u64::MAX)(text), Ok(expected), "{text}");
        }
        for text in ["", "s", "10x", "10 seconds ago", "-1s", "500ms", "1.5s"] {
            assert!(seconds(0..=u64::MAX)(text).is_err(), "{text}");
        }
        assert!(seconds(1..=u64::MAX)("0s").is_err());
    }
}
