//! Parsers for addresses, seeds, tags, passwords and switches.

use std::net::{IpAddr, SocketAddr};

use super::quoting::bare;
use crate::host::is_seed;

const ON: [&str; 8] = ["y", "yes", "t", "true", "on", "1", "enable", "enabled"];
const OFF: [&str; 8] = ["n", "no", "f", "false", "off", "0", "disable", "disabled"];

pub fn switch(text: &str) -> Result<bool, &'static str> {
    match &*bare(text).to_ascii_lowercase() {
        word if ON.contains(&word) => Ok(true),
        word if OFF.contains(&word) => Ok(false),
        _ => Err("this takes true or false"),
    }
}

pub fn tag(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.trim().split_once('=').ok_or("a tag is KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

/// Refuses an empty password. Secrets are often stored with line breaks at the end, which the server ignores.
pub fn password(text: &str) -> Result<String, &'static str> {
    let is_empty = text.trim_end_matches(['\r', '\n']).is_empty();
    if is_empty { Err("the password is empty") } else { Ok(text.into()) }
}

/// Parses an address. Kubernetes writes IPv6 addresses without brackets, so `$(POD_IP):7946` has none.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    let text = bare(text);
    let without_brackets = || {
        let (ip, port) = text.rsplit_once(':')?;
        Some(SocketAddr::new(IpAddr::V6(ip.parse().ok()?), port.parse().ok()?))
    };
    let address = text.parse().ok().or_else(without_brackets);
    address.ok_or_else(|| "an address is IP:PORT, such as 127.0.0.1:8080 or 0.0.0.0:8080".into())
}

/// Parses the seeds of one option or variable. The list may be empty, because scripts pass empty values.
pub fn seeds(list: &str) -> Result<Vec<String>, String> {
    match seeds_in(list).find(|seed| !is_seed(seed)) {
        Some(wrong) => Err(format!("{wrong:?} is not HOST:PORT; commas or spaces separate several seeds")),
        None => Ok(seeds_in(list).map(str::to_owned).collect()),
    }
}

/// Splits a list of seeds at commas, spaces and line breaks.
pub fn seeds_in(list: &str) -> impl Iterator<Item = &str> {
    list.split(|letter: char| letter == ',' || letter.is_whitespace()).filter(|seed| !seed.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_takes_only_words_that_are_clear() {
        for text in ["1", "True", "'yes'", "enabled # since May"] {
            assert_eq!(switch(text), Ok(true), "{text}");
        }
        for text in ["0", "\"false\"", "false # not yet", "Disabled\r"] {
            assert_eq!(switch(text), Ok(false), "{text}");
        }
        for text in ["null", "flase", "3", "${MAJORITY}", "\"false"] {
            assert!(switch(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_ipv6_address_needs_no_brackets() {
        for (text, expected) in [
            ("10.0.0.7:7946", "10.0.0.7:7946"),
            (" [fd00::7]:7946 ", "[fd00::7]:7946"),
            ("fd00:10:244::7:7946", "[fd00:10:244::7]:7946"),
            (":::7946", "[::]:7946"),
        ] {
            assert_eq!(address(text).map(|address| address.to_string()), Ok(expected.into()), "{text}");
        }
        assert!(["10.0.0.7", "fd00::", "localhost:7946", ":7946"].iter().all(|text| address(text).is_err()));
    }
}
