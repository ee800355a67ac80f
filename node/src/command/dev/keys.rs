//! What the keys mean: a letter chooses an action, and a number its node. Knows no terminal.

const MENU: &str = "[k]ill  [p]ause or resume  [r]estart  [a]dd  [q]uit";
const CTRL_D: u8 = 4;
const ESCAPE: u8 = 27;

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Kill,
    PauseOrResume,
    Restart,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// With the number of a node, which may not exist.
    Disturb(Action, usize),
    Add,
    Quit,
}

/// What has been typed so far.
#[derive(Default)]
pub(super) enum Keys {
    #[default]
    Nothing,
    Choosing {
        action: Action,
        digits: String,
    },
    Escape,
    /// Within the bytes of a key such as an arrow, which end with a letter.
    Sequence,
}

impl Keys {
    /// `numbers` are those of the nodes.
    pub(super) fn press(&mut self, key: u8, numbers: &[usize]) -> Option<Request> {
        let choosing = |action| Self::Choosing { action, digits: String::new() };
        *self = match (std::mem::take(self), key) {
            (_, ESCAPE) => Self::Escape,
            (Self::Escape, b'[' | b'O') | (Self::Sequence, b'0'..=b'?') => Self::Sequence,
            (Self::Sequence, _) => Self::Nothing,
            (Self::Choosing { action, mut digits }, b'0'..=b'9') => {
                digits.push(char::from(key));
                let may_continue = |number: String| number.len() > digits.len() && number.starts_with(&digits);
                if !numbers.iter().map(usize::to_string).any(may_continue) {
                    return Some(Request::Disturb(action, digits.parse().ok()?));
                }
                Self::Choosing { action, digits }
            }
            (Self::Choosing { action, digits }, b'\n' | b'\r') if !digits.is_empty() => {
                return Some(Request::Disturb(action, digits.parse().ok()?));
            }
            // Users also type `k n2`.
            (typed @ Self::Choosing { .. }, b' ' | b'n' | b'\n' | b'\r') => typed,
            (_, b'k' | b'K') => choosing(Action::Kill),
            (_, b'p' | b'P') => choosing(Action::PauseOrResume),
            (_, b'r' | b'R') => choosing(Action::Restart),
            (_, b'a' | b'A') => return Some(Request::Add),
            (_, b'q' | b'Q' | CTRL_D) => return Some(Request::Quit),
            _ => Self::Nothing,
        };
        None
    }

    pub(super) fn prompt(&self, numbers: &[usize]) -> String {
        let Self::Choosing { action, digits } = self else { return MENU.into() };
        let verb = match action {
            Action::Kill => "kill",
            Action::PauseOrResume => "pause or resume",
            Action::Restart => "restart",
        };
        if !digits.is_empty() {
            return format!("{verb} n{digits}? Press Enter, or another digit");
        }
        let lowest = numbers.iter().min().unwrap_or(&1);
        let highest = numbers.iter().max().unwrap_or(&1);
        format!("{verb} which node? Type {lowest} to {highest}, or Esc")
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{Kill, Restart};
    use super::Request::{Add, Disturb};
    use super::*;

    fn requests(typed: &str, nodes: usize) -> Vec<Request> {
        let mut keys = Keys::default();
        let numbers = Vec::from_iter(1..=nodes);
        typed.bytes().filter_map(|key| keys.press(key, &numbers)).collect()
    }

    #[test]
    fn a_number_needs_enter_only_if_a_longer_one_begins_with_it() {
        assert_eq!(requests("k1R n2a", 3), [Disturb(Kill, 1), Disturb(Restart, 2), Add]);
        assert_eq!(requests("k12k2k1\nk1", 12), [Disturb(Kill, 12), Disturb(Kill, 2), Disturb(Kill, 1)]);
    }

    #[test]
    fn escape_cancels_and_arrows_and_function_keys_do_nothing() {
        assert_eq!(requests("k\x1b1\x1b[A\x1bOQk\x1b[1;5A\x1ba", 3), [Add]);
    }
}
