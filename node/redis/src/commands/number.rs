//! Numbers as Redis calculates and writes them.

/// How many digits after the point `INCRBYFLOAT` has.
const DECIMALS: usize = 17;

/// Adds two decimal numbers, such as `0.1` and `2e3`, without the rounding errors of floats. `None`: one of them is no such number, or has
/// too many digits.
pub fn add(one: &str, other: &str) -> Option<String> {
    let sum = fixed(one)?.checked_add(fixed(other)?)?;
    let digits = format!("{:0width$}", sum.unsigned_abs(), width = DECIMALS + 1);
    let (whole, fraction) = digits.split_at(digits.len() - DECIMALS);
    let sign = if sum < 0 { "-" } else { "" };
    Some(format!("{sign}{}", without_zeros(&format!("{whole}.{fraction}"))))
}

/// A decimal number, multiplied with 10^17.
fn fixed(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let (whole, is_negative) = match whole.strip_prefix('-') {
        Some(whole) => (whole, true),
        None => (whole.strip_prefix('+').unwrap_or(whole), false),
    };
    let digits = [whole, fraction].concat();
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
    if !is_number {
        return None;
    }
    let number: i128 = digits.parse().ok()?;
    let zeros = i64::try_from(DECIMALS).ok()? + exponent.parse::<i32>().ok().map(i64::from)? - fraction.len() as i64;
    let power = 10_i128.checked_pow(u32::try_from(zeros.abs()).ok()?)?;
    let number = match zeros {
        0.. => number.checked_mul(power)?,
        _ if number % power == 0 => number / power,
        _ => return None,
    };
    Some(if is_negative { -number } else { number })
}

/// Writes a number like C's `printf("%.17g")`: with `digits` significant digits, without zeros at the end.
pub fn general(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let scientific = format!("{number:.*e}", digits.saturating_sub(1));
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if exponent < -4 || exponent >= digits as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs());
    }
    without_zeros(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize)).into()
}

/// Reads a score. Infinity has to be written as such.
pub(super) fn float(text: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range = (number.is_infinite() || number == 0.0) && mantissa.any(|byte| (b'1'..=b'9').contains(byte));
    Some(number).filter(|number| !number.is_nan() && !is_out_of_range)
}

/// Writes a score as Redis 7.2 does: with the fewest digits that read as the same number.
pub(crate) fn shortest(number: f64) -> String {
    if !number.is_finite() {
        return general(number, 17);
    }
    if number.fract() == 0.0 && number.abs() <= (i64::MAX / 2) as f64 {
        return format!("{number:.0}");
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let exponent = exponent.parse().unwrap_or(0_i32);
    let is_plain = match exponent + 1 - digits {
        0.. => exponent < digits + 7,
        last_digit => last_digit > -7 || exponent.abs() < 4,
    };
    if is_plain { number.to_string() } else { format!("{mantissa}e{exponent:+}") }
}

fn without_zeros(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_numbers_are_added_exactly() {
        for (one, other, expected) in [
            ("0.1", "0.2", Some("0.3")),
            ("1000.1", "0.2", Some("1000.3")),
            ("5.0e3", "2.0e2", Some("5200")),
            ("3.3", "-3.3", Some("0")),
            ("1", "-1.5", Some("-0.5")),
            ("1e17", ".5", Some("100000000000000000.5")),
            ("0.00000000000000001", "0", Some("0.00000000000000001")),
            ("1e-18", "0", None),
            ("1e40", "0", None),
            ("1e2000000000", "0", None),
            ("x", "0", None),
            ("", "0", None),
            ("1.-5", "0", None),
        ] {
            assert_eq!(add(one, other).as_deref(), expected, "{one} + {other}");
        }
    }

    #[test]
    fn numbers_look_as_in_c() {
        for (number, digits, expected) in [
            (0.1, 17, "0.10000000000000001"),
            (0.1 + 0.2, 14, "0.3"),
            (3.0, 17, "3"),
            (-2.5, 14, "-2.5"),
            (1e17, 17, "1e+17"),
            (123_456.0, 3, "1.23e+05"),
            (99_999.0, 3, "1e+05"),
            (0.000_01, 14, "1e-05"),
            (0.000_12, 14, "0.00012"),
            (0.0, 14, "0"),
            (f64::INFINITY, 14, "inf"),
            (f64::NEG_INFINITY, 14, "-inf"),
        ] {
            assert_eq!(general(number, digits), expected);
        }
    }
}
