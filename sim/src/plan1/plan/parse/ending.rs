//! Parses the end of a plan: which nodes are healed once the faults end, and what must hold then.

use std::time::Duration;

use super::{Parsed, duration, many, number, pair, percent};
use crate::plan::{Core, Expect, Quiet, Rest};

pub(super) fn quiet<'a>(words: impl Iterator<Item = &'a str>) -> Parsed<Quiet> {
    let mut quiet = Quiet { at: Duration::ZERO, core: Core::Share(70), rest: Rest::Gone };
    let mut words = words.peekable();
    if words.peek() != Some(&"at") {
        return Err("quiet needs a time: quiet at TIME".into());
    }
    while let Some(word) = words.next() {
        if word == "at" {
            quiet.at = duration(words.next().ok_or("quiet needs a time: quiet at TIME")?)?;
        } else {
            match pair(word)? {
                ("core", value) => quiet.core = core(value)?,
                ("rest", "gone") => quiet.rest = Rest::Gone,
                ("rest", "paused") => quiet.rest = Rest::Paused,
                ("rest", "cut" | "partition") => quiet.rest = Rest::Cut,
                ("rest", "deaf") => quiet.rest = Rest::Deaf,
                ("rest", "mute") => quiet.rest = Rest::Mute,
                ("rest", value) => return Err(format!("rest is gone, paused, cut, deaf or mute, not {value:?}")),
                (name, _) => return Err(format!("unknown quiet setting {name:?}")),
            }
        }
    }
    Ok(quiet)
}

fn core(text: &str) -> Parsed<Core> {
    match if text.ends_with('%') { Core::Share(percent(text)? / 10_000) } else { Core::Exactly(many(text)?) } {
        Core::Share(0) => Err("a core has at least 1 % of the nodes".into()),
        Core::Exactly(0) => Err("a core has at least one node".into()),
        core => Ok(core),
    }
}

pub(super) fn expect<'a>(expect: &mut Expect, words: impl Iterator<Item = &'a str>) -> Parsed<()> {
    for word in words {
        match word.split_once("<=") {
            Some(("converged", time)) => expect.converged = duration(time)?,
            Some(("false-downs", most)) => expect.false_downs = Some(number(most)?),
            Some(("sent", most)) => expect.sent = Some(number(most)?),
            Some(("handshakes", most)) => expect.handshakes = Some(number(most)?),
            None if word == "served=all" => expect.served = true,
            None if word == "served=none" => expect.served = false,
            _ => {
                return Err(format!(
                    "{word:?} is not converged<=TIME, served=all, served=none, false-downs<=N, sent<=N or handshakes<=N"
                ));
            }
        }
    }
    Ok(())
}
