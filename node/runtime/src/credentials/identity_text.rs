//! Reads and cleans the text of identity files. No other module does that.
//!
//! Editors, secret stores and environment variables change the formatting of a file, but not its content. This module
//! knows PEM and hexadecimal digits, but not what a certificate contains.

use std::io::Read;
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::identity::{IdentityError, content_error};
use crate::options::text_file;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const HYPHENS: &str = "-----";
/// Characters in a line of base64, as all tools write it.
const LINE_CHARS: usize = 64;
/// The start of `-----BEGIN` in base64.
const BEGIN_ENCODED: &str = "LS0tLS1CRUdJT";
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
/// Hexadecimal digits in a cluster's secret.
const SECRET_DIGITS: usize = 64;

/// What a PEM file should contain.
#[derive(Copy, Clone)]
pub(crate) enum PemKind {
    Certificates,
    Keys,
}

impl PemKind {
    fn labels(self) -> &'static [&'static str] {
        match self {
            Self::Certificates => &["CERTIFICATE"],
            Self::Keys => &["PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY"],
        }
    }

    /// The word for it in error messages, and the openssl command that converts it.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Certificates => ("certificate", "x509"),
            Self::Keys => ("key", "pkey"),
        }
    }
}

/// The certificates in a file, at least one.
pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    parse_pem(&read(path)?, PemKind::Certificates).map_err(|problem| content_error(path, problem))
}

/// The private keys in a file, at least one.
pub(crate) fn read_keys(path: &Path) -> Result<Vec<PrivateKeyDer<'static>>, IdentityError> {
    parse_pem(&read(path)?, PemKind::Keys).map_err(|problem| content_error(path, problem))
}

/// The certificates or keys in a file, at least one, formatted as openssl does it.
pub(crate) fn read_pem(path: &Path, wanted: PemKind) -> Result<String, IdentityError> {
    clean_pem(&read(path)?, wanted).map_err(|problem| content_error(path, problem))
}

/// The cluster's secret, from 64 hexadecimal digits.
pub(crate) fn read_secret(path: &Path) -> Result<[u8; 32], IdentityError> {
    parse_secret(&read(path)?).map_err(|problem| content_error(path, problem))
}

/// The first bytes of a file, which may be endless.
pub(super) fn read_start(path: &Path, bytes_max: u64) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn read(path: &Path) -> Result<Vec<u8>, IdentityError> {
    text_file::read_bytes(path).map_err(|source| IdentityError::Read { path: path.into(), source })
}

/// The certificates or keys in the content of a file, at least one. An error is the rest of a sentence about the file.
pub(crate) fn parse_pem<T: PemObject>(bytes: &[u8], wanted: PemKind) -> Result<Vec<T>, String> {
    let decoded: Result<Vec<T>, _> = T::pem_slice_iter(clean_pem(bytes, wanted)?.as_bytes()).collect();
    decoded.map_err(|problem| format!("is damaged ({problem}): copy the file again"))
}

/// Whether a text is the content of a PEM file, as it is or in base64. Such a text must not be shown as a path.
#[cfg(feature = "clients")]
pub(crate) fn is_pem(text: &str) -> bool {
    text.contains(BEGIN) || text.contains(BEGIN_ENCODED)
}

/// Keeps only ASCII, because identity files contain nothing else. Any other byte is part of a byte-order mark, of
/// UTF-16, or of a space that an editor has inserted. A literal `\n` (two characters) is a line break that went
/// through an environment variable or JSON.
pub(super) fn to_ascii(bytes: &[u8]) -> String {
    let ascii: String = bytes.iter().filter(|byte| (1..=0x7f).contains(*byte)).copied().map(char::from).collect();
    ascii.replace("\\r", "\n").replace("\\n", "\n")
}

/// Whether a character is white space, or a quote or backslash around the content.
pub(super) fn is_padding(character: char) -> bool {
    character.is_ascii_whitespace() || matches!(character, '"' | '\'' | '\\')
}

fn clean_pem(bytes: &[u8], wanted: PemKind) -> Result<String, String> {
    let text = to_ascii(bytes);
    let mut clean = String::new();
    let mut others = Vec::new();
    let mut rest = &*text;
    while let Some(section) = next_section(rest)? {
        let is_encrypted = section.body.contains("Proc-Type:");
        if is_encrypted {
            others.push(ENCRYPTED);
        } else if wanted.labels().contains(&section.label) {
            section.write(&mut clean);
        } else {
            others.push(section.label);
        }
        rest = section.rest;
    }
    if clean.is_empty() { Err(describe_other(bytes, &text, &others, wanted)) } else { Ok(clean) }
}

/// A PEM section, from its BEGIN line to its END line.
struct Section<'a> {
    label: &'a str,
    body: &'a str,
    /// The text after the section.
    rest: &'a str,
}

impl Section<'_> {
    fn write(&self, clean: &mut String) {
        let base64: Vec<char> = self.body.chars().filter(|character| !is_padding(*character)).collect();
        *clean += &format!("{BEGIN}{}{HYPHENS}\n", self.label);
        for line in base64.chunks(LINE_CHARS) {
            clean.extend(line);
            clean.push('\n');
        }
        *clean += &format!("{END}{}{HYPHENS}\n", self.label);
    }
}

fn next_section(text: &str) -> Result<Option<Section<'_>>, String> {
    let mut from = 0;
    let begin = loop {
        let Some(at) = text[from..].find(BEGIN).map(|at| from + at) else { return Ok(None) };
        let line = text[..at].rsplit(['\n', '\r']).next().unwrap_or_default();
        from = at + BEGIN.len();
        // Skip a section that is commented out (`# -----BEGIN`), but accept one that directly follows an END line,
        // without a line break.
        if line.chars().all(is_padding) || line.ends_with(HYPHENS) && !line.contains(BEGIN) {
            break from;
        }
    };
    let (label, rest) = text[begin..].split_once(HYPHENS).unwrap_or((&text[begin..], ""));
    let label = label.lines().next().unwrap_or_default().trim();
    let ended = rest.split_once(END).and_then(|(body, rest)| Some((body, rest.split_once(HYPHENS)?)));
    match ended {
        Some((body, (end, rest))) if end.trim() == label && !body.contains(BEGIN) => {
            Ok(Some(Section { label, body, rest }))
        }
        _ => {
            // In a damaged file that has only one line, the label runs on into the key.
            let label: String = label.chars().take(ENCRYPTED.len()).collect();
            Err(format!("is cut off or damaged: no line `{END}{label}{HYPHENS}` follows `{BEGIN}{label}{HYPHENS}`"))
        }
    }
}

/// Explains what a file contains instead of what was expected, and what to do.
fn describe_other(bytes: &[u8], text: &str, others: &[&str], wanted: PemKind) -> String {
    let (what, tool) = wanted.names();
    let start = text.trim_start_matches(is_padding);
    let instead = if start.is_empty() {
        "it is empty".into()
    } else if others.contains(&ENCRYPTED) {
        "it is protected by a passphrase: remove that with `openssl pkey -in OLD -out NEW`".into()
    } else if let Some(other) = others.first() {
        format!("its first section is `{other}`")
    } else if start.starts_with(BEGIN_ENCODED) {
        "it is encoded in base64 twice: decode it once with `base64 -d`".into()
    } else if text.contains("BEGIN") {
        "its lines BEGIN and END need five hyphens on each side, and nothing before them".into()
    } else if bytes.first() == Some(&0x30) && !bytes.is_ascii() {
        format!("it is binary (DER): convert it with `openssl {tool} -inform der -in OLD -out NEW`")
    } else {
        format!("there is no line `{BEGIN}{}{HYPHENS}`", wanted.labels()[0])
    };
    format!("holds no {what}: {instead}")
}

fn parse_secret(bytes: &[u8]) -> Result<[u8; 32], String> {
    let text = to_ascii(bytes);
    let digits: Vec<Option<u32>> =
        text.chars().filter(|character| !is_padding(*character)).map(|digit| digit.to_digit(16)).collect();
    let wrong = |instead: String| {
        format!(
            "is not {SECRET_DIGITS} hexadecimal digits: {instead}. Copy the file from another node or from the authority"
        )
    };
    if let Some(index) = digits.iter().position(Option::is_none) {
        return Err(wrong(format!("character {} is not one", index + 1)));
    }
    let digits: Vec<u8> = digits.into_iter().flatten().map(|digit| digit as u8).collect();
    let bytes: Vec<u8> = digits.chunks(2).map(|pair| pair.iter().fold(0, |byte, digit| (byte << 4) | digit)).collect();
    match <[u8; 32]>::try_from(bytes) {
        Ok(secret) if digits.len() == SECRET_DIGITS => Ok(secret),
        _ => Err(wrong(format!("there are {}", digits.len()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    const OTHER: &str = "-----BEGIN CERTIFICATE-----\nBBBB\n-----END CERTIFICATE-----\n";

    fn certificates(text: &str) -> Result<String, String> {
        clean_pem(text.as_bytes(), PemKind::Certificates)
    }

    #[test]
    fn certificates_are_found_with_or_without_a_line_break_between_them() {
        let both = format!("{CLEAN}{OTHER}");
        for divider in ["", "\n", "\r\n", "\\n", " ", "\n# the new one\n"] {
            assert_eq!(
                certificates(&format!("{}{divider}{OTHER}", CLEAN.trim_end())).as_ref(),
                Ok(&both),
                "{divider:?}"
            );
        }
    }

    #[test]
    fn a_certificate_that_is_commented_out_is_ignored() {
        let old: String = CLEAN.lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(certificates(&format!("{old}{OTHER}")), Ok(OTHER.into()));
        assert_eq!(certificates(&format!("{}{OTHER}", old.trim_end())), Ok(OTHER.into()));
        assert!(certificates(&old).is_err());
        let on_one_line = format!("# {}{OTHER}", CLEAN.replace('\n', " "));
        assert!(certificates(&on_one_line.replace('\n', " ")).is_err());
    }

    #[test]
    fn keys_and_certificates_may_be_in_one_file() {
        let key = CLEAN.replace("CERTIFICATE", "EC PRIVATE KEY");
        let all = format!("-----BEGIN EC PARAMETERS-----\nAA==\n-----END EC PARAMETERS-----\n{key}{OTHER}");
        assert_eq!(clean_pem(all.as_bytes(), PemKind::Keys), Ok(key));
        assert_eq!(certificates(&all), Ok(OTHER.into()));
    }

    #[test]
    fn a_secret_is_exactly_64_hexadecimal_digits() {
        let digits = "0123456789abcdef".repeat(4);
        let secret = parse_secret(digits.as_bytes()).expect("64 digits");
        assert_eq!(secret[0], 0x01);
        assert_eq!(secret[7], 0xef);
        assert_eq!(secret[31], 0xef);
        for text in [
            digits.to_uppercase(),
            format!("\u{feff}{digits}\r\n"),
            format!("\"{digits}\\n\""),
            // The format of `xxd -p`.
            format!("{}\n{}\n", &digits[..60], &digits[60..]),
        ] {
            assert_eq!(parse_secret(text.as_bytes()), Ok(secret), "{text:?}");
        }
        for text in
            [&digits[1..], &format!("{digits}0"), &format!("+{}", &digits[1..]), &format!("0x{}", &digits[2..]), ""]
        {
            assert!(parse_secret(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
