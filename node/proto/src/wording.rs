//! Lists of names and durations, as they stand in a sentence for an operator.

/// Most names in a sentence.
const NAMES_MAX: usize = 4;

/// Names in a sentence: `a, b and c`.
pub fn names<T: AsRef<str>>(all: &[T]) -> String {
    let all: Vec<&str> = all.iter().map(AsRef::as_ref).collect();
    match &*all {
        [] => "nobody".into(),
        [one] => (*one).into(),
        _ if all.len() > NAMES_MAX => {
            format!("{} and {} others", all[..NAMES_MAX - 1].join(", "), all.len() + 1 - NAMES_MAX)
        }
        [rest @ .., last] => format!("{} and {last}", rest.join(", ")),
    }
}

/// A duration in words.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}
