//! Removes secrets from error messages, which end up in logs: an operator may pass a secret where a path or a name
//! belongs.

use std::path::Path;

use super::quoting::unquoted;
use crate::credentials::certs::contains_token;

/// The text that replaces a secret.
const HIDDEN: &str = "(not shown: it looks like a secret)";
/// The beginning of a secret is hidden as well, if it is at least this long, in bytes.
const HIDDEN_PREFIX_MIN: usize = 12;
/// The shortest text that counts as a secret, in bytes.
const SECRET_MIN: usize = 16;

/// Removes all secrets from an error that were passed on the command line or in the environment.
pub fn redact(text: String) -> String {
    let variables = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"SWIMRING_"));
    let arguments = std::env::args_os().skip(1);
    let mut secrets = Vec::new();
    for given in variables.map(|(_, value)| value).chain(arguments) {
        let Some(given) = given.to_str() else { continue };
        let value = match given.split_once('=') {
            Some((option, value)) if option.starts_with("--") => value,
            _ => given,
        };
        let value = unquoted(value);
        if is_secret(value) {
            secrets.push(value.to_owned());
        }
    }
    let text = hide(text, &secrets);
    // A token may also come from the configuration file.
    let words = text.split_inclusive(char::is_whitespace);
    words.map(|word| if contains_token(word) { format!("{HIDDEN} ") } else { without_login(word) }).collect()
}

/// Users give a URL such as `redis://:PASSWORD@HOST` where an address belongs.
fn without_login(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.into() };
    match rest.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}://…@{host}"),
        None => word.into(),
    }
}

/// Whether a value looks like a key or a token: long, with letters and digits mixed at random. The path of an
/// existing file never does.
fn is_secret(value: &str) -> bool {
    let value = value.trim();
    if value.contains("-----BEGIN") || contains_token(value) {
        return true;
    }
    let has = |kind: fn(&char) -> bool| value.chars().any(|letter| kind(&letter));
    let is_encoded = value.chars().all(|letter| letter.is_ascii_alphanumeric() || "+/=_-".contains(letter));
    let is_hexadecimal = value.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-');
    let is_mixed = has(char::is_ascii_lowercase) && has(char::is_ascii_uppercase);
    value.len() >= SECRET_MIN
        && is_encoded
        && has(char::is_ascii_digit)
        && has(char::is_ascii_alphabetic)
        && (is_hexadecimal || is_mixed)
        && !value.starts_with('/')
        && !Path::new(value).exists()
}

/// Replaces the secrets in the text, even if the error quotes one or cuts it short.
fn hide(mut text: String, secrets: &[String]) -> String {
    let plain = secrets.iter().map(|secret| secret.trim());
    let forms: Vec<String> = plain.flat_map(|plain| [plain.to_owned(), plain.escape_debug().to_string()]).collect();
    // Longest first: two forms may start with the same line, such as a token with line breaks and without.
    for end in (HIDDEN_PREFIX_MIN..=text.len()).rev() {
        for prefix in forms.iter().filter_map(|form| form.get(..end)) {
            if text.contains(prefix) {
                text = text.replace(prefix, HIDDEN);
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_in_a_url_is_hidden() {
        assert_eq!(redact("not 'redis://:se@same@a:1' or http://b".into()), "not 'redis://…@a:1' or http://b");
    }

    #[test]
    fn tokens_and_keys_look_like_secrets_but_paths_and_addresses_do_not() {
        for secret in [
            "5b1f0c6e9a7d48d2b3a4c5d6e7f80912",
            "5b1f0c6e-9a7d-48d2-b3a4-c5d6e7f80912",
            "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=",
            "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEI\n-----END PRIVATE KEY-----\n",
        ] {
            assert!(is_secret(secret), "{secret}");
        }
        for known in [
            "identity",
            "/var/lib/swimring1/identity",
            "run/node-1/admin.sock",
            "10.0.0.1:7946,10.0.0.2:7946",
            "kubernetes-node-identity-01",
            "2026-12-21-10-30-00",
            "src/options/secrets.rs",
        ] {
            assert!(!is_secret(known), "{known}");
        }
    }

    #[test]
    fn a_secret_is_hidden_even_if_it_was_quoted_or_cut_short() {
        let secret = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEI\n-----END PRIVATE KEY-----";
        for error in [
            format!("{secret}/ca.pem: no such file"),
            format!("{secret:?} is not a name"),
            format!("{:?} is not a name", &secret[..50]),
        ] {
            let hidden = hide(error, &[secret.into()]);
            assert!(hidden.contains(HIDDEN) && !hidden.contains("MC4C"), "{hidden}");
        }
        assert_eq!(hide("a.sock: refused".into(), &[secret.into()]), "a.sock: refused");
    }
}
