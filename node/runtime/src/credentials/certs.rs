//! Creates certificates: the CA of a cluster, its [`Token`], and the identities of its nodes.

use std::fs;
use std::io::Write;
use std::path::Path;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use swimring_membership::Name;
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

pub use super::identity::{Identity, IdentityError};
use super::identity::{is_key_of, names, read_chain};
use super::identity_text::{PemKind, read_certificates, read_keys, read_pem, read_secret};
pub use super::token::Token;
pub use super::token_text::InvalidToken;
#[doc(hidden)]
pub use super::token_text::contains_token;
use crate::os::atomic_file::replace;

/// How long the certificate of a CA is valid.
const CA_DAYS: i64 = 3_650;

/// Why a certificate could not be created or read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertsError {
    /// A file cannot be read or written.
    #[error("{0}: {1}")]
    File(std::path::PathBuf, std::io::Error),
    /// The file exists already, and was not overwritten.
    #[error("{0} exists already: nothing was changed")]
    Exists(std::path::PathBuf),
    /// The first file exists already, but the second one is missing, perhaps because an earlier attempt was
    /// interrupted.
    #[error(
        "{0} exists already, but {1} does not: delete it if it is left over from an interrupted attempt. Nothing was changed"
    )]
    Incomplete(std::path::PathBuf, std::path::PathBuf),
    /// A file of the CA or of the identity is invalid.
    #[error("{0}")]
    Authority(String),
    /// The certificate cannot be created.
    #[error(transparent)]
    Make(#[from] rcgen::Error),
}

impl From<IdentityError> for CertsError {
    fn from(problem: IdentityError) -> Self {
        match problem {
            IdentityError::Read { path, source } => Self::File(path, source),
            other => Self::Authority(other.to_string()),
        }
    }
}

impl From<InvalidToken> for CertsError {
    fn from(problem: InvalidToken) -> Self {
        Self::Authority(problem.to_string())
    }
}

/// Creates a CA for `cluster`, and the cluster's secret, in `directory`.
///
/// # Errors
/// If `directory` contains a CA already, or the files cannot be written.
pub fn make_authority(cluster: &Name, directory: &Path) -> Result<(), CertsError> {
    let NewCa { certificate, key, secret } = NewCa::generate(cluster)?;
    write_all_new(
        directory,
        &[
            NewFile { name: "ca.key", content: &key.serialize_pem(), is_secret: true },
            NewFile { name: "ca.pem", content: &certificate.pem(), is_secret: false },
            NewFile { name: "cluster.key", content: &secret_text(&secret), is_secret: true },
        ],
    )
}

/// Creates an identity directory for the node `name`, with a certificate that is valid for `days`. `ca` is the
/// directory of the CA. `hosts` are additional DNS names and IP addresses for the certificate.
///
/// # Errors
/// If the CA's files are missing or invalid, or `directory` contains an identity already.
pub fn issue(ca: &Path, name: &Name, hosts: &[String], days: i64, directory: &Path) -> Result<(), CertsError> {
    let secret = secret_text(&read_secret(&ca.join("cluster.key"))?);
    let ca = Ca::open(ca)?;
    let other = directory.join("ca.key");
    if other.exists() {
        return Err(CertsError::Exists(other));
    }
    let key = KeyPair::generate()?;
    let mut names = vec![format!("{name}.{}", ca.cluster)];
    names.extend(hosts.iter().cloned());
    let certificate = ca.sign(name, names, days, &key)?;
    write_all_new(
        directory,
        &[
            NewFile { name: "node.key", content: &key.serialize_pem(), is_secret: true },
            NewFile { name: "node.pem", content: &certificate, is_secret: false },
            NewFile { name: "ca.pem", content: &ca.pem, is_secret: false },
            NewFile { name: "cluster.key", content: &secret, is_secret: true },
        ],
    )
}

/// Replaces the certificate and the key of the identity in `directory`. The names stay the same, and the new
/// certificate is valid for `days`. A running node uses it within a minute.
///
/// # Errors
/// If a file is missing or invalid, the identity is for another cluster, or its `ca.pem` does not contain the
/// CA.
pub fn renew(ca: &Path, days: i64, directory: &Path) -> Result<(), CertsError> {
    let ca = Ca::open(ca)?;
    // If a file is a link, replace its target.
    let resolve = |name| {
        let path = directory.join(name);
        fs::canonicalize(&path).map_err(|problem| CertsError::File(path, problem))
    };
    let path = resolve("node.pem")?;
    let key_path = resolve("node.key")?;
    let held = read_chain(&path)?.swap_remove(0);
    let (cluster, name) = names(&held).map_err(|problem| invalid(&path, problem))?;
    if cluster != ca.cluster {
        return Err(invalid(&path, format!("is for cluster {cluster}, but the authority is for {}", ca.cluster)));
    }
    if !read_certificates(&directory.join("ca.pem"))?.contains(&ca.certificate) {
        let problem =
            "cannot be renewed by an authority that is not in the ca.pem beside it: add its certificate there first";
        return Err(invalid(&path, problem));
    }
    let key = KeyPair::generate()?;
    let old = read_pem(&key_path, PemKind::Keys)?;
    // Check the key before it is replaced: the directory's owner may have put a link there, to another file that only
    // the user who renews can write.
    if !read_keys(&key_path)?.iter().any(|key| is_key_of(std::slice::from_ref(&held), key)) {
        return Err(invalid(&key_path, format!("is not the key of {}", path.display())));
    }
    let certificate = ca.sign(&name, hosts(&held), days, &key)?;
    let key = key.serialize_pem();
    let write = |path: &Path, text: &str| {
        replace(path, text.as_bytes(), false).map_err(|problem| CertsError::File(path.into(), problem))
    };
    // Write the new key beside the old one first, so that the certificate always has its key.
    write(&key_path, &format!("{key}{old}"))?;
    write(&path, &certificate)?;
    write(&key_path, &key)
}

/// The CA and the secret of a new cluster.
pub(super) struct NewCa {
    pub(super) certificate: Certificate,
    pub(super) key: KeyPair,
    pub(super) secret: [u8; 32],
}

impl NewCa {
    pub(super) fn generate(cluster: &Name) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(Vec::new())?;
        // Two CAs must have different subjects. Otherwise a certificate of the other one looks like a damaged one
        // of ours.
        let mut tag = [0; 4];
        random(&mut tag);
        params.distinguished_name =
            distinguished(&format!("swimring {cluster} authority {:08x}", u32::from_le_bytes(tag)));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![SanType::URI(format!("swimring://{cluster}/").try_into()?)];
        validity(&mut params, CA_DAYS);
        let certificate = params.self_signed(&key)?;
        let mut secret = [0; 32];
        random(&mut secret);
        Ok(Self { certificate, key, secret })
    }
}

/// A CA, ready to sign.
pub(super) struct Ca {
    pub(super) cluster: Name,
    /// The whole content of `ca.pem`.
    pub(super) pem: String,
    pub(super) certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    pub(super) fn open(directory: &Path) -> Result<Self, CertsError> {
        let path = directory.join("ca.pem");
        let key_path = directory.join("ca.key");
        let pem = read_pem(&path, PemKind::Certificates)?;
        let all = read_certificates(&path)?;
        let key = read_keys(&key_path)?.swap_remove(0);
        // While a cluster changes its CA, the file contains the certificates of both.
        let own = all.into_iter().find(|certificate| is_key_of(std::slice::from_ref(certificate), &key));
        let certificate = own.ok_or_else(|| invalid(&key_path, format!("is not the key of {}", path.display())))?;
        let unfit = "cannot sign in this format: convert it with `openssl pkcs8 -topk8 -nocrypt -in OLD -out NEW`";
        let key = KeyPair::try_from(&key).map_err(|problem| invalid(&key_path, format!("{unfit} ({problem})")))?;
        let cluster = cluster_of(&certificate).map_err(|problem| invalid(&path, problem))?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key)?;
        Ok(Self { cluster, pem, certificate, issuer })
    }

    /// The CA's key, in PKCS #8.
    pub(super) fn key(&self) -> Vec<u8> {
        self.issuer.key().serialize_der()
    }

    /// Signs a certificate for a node. Returns it in PEM.
    fn sign(&self, name: &Name, hosts: Vec<String>, days: i64, key: &KeyPair) -> Result<String, CertsError> {
        let mut params = node_params(&self.cluster, name, hosts)?;
        let mut serial = [0; 16];
        random(&mut serial);
        serial[0] &= 0x7f;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        validity(&mut params, days);
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// What the certificate of a node says, except for its serial number and its validity.
pub(super) fn node_params(cluster: &Name, name: &Name, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.subject_alt_names.push(SanType::URI(format!("swimring://{cluster}/{name}").try_into()?));
    params.distinguished_name = distinguished(name.as_str());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

fn invalid(path: &Path, problem: impl std::fmt::Display) -> CertsError {
    CertsError::Authority(format!("{}: {problem}", path.display()))
}

fn secret_text(secret: &[u8; 32]) -> String {
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    hex + "\n"
}

struct NewFile<'a> {
    name: &'a str,
    content: &'a str,
    is_secret: bool,
}

/// Writes either all of the files, or none.
fn write_all_new(directory: &Path, files: &[NewFile<'_>]) -> Result<(), CertsError> {
    fs::create_dir_all(directory).map_err(|e| CertsError::File(directory.into(), e))?;
    let (held, missing): (Vec<_>, Vec<_>) =
        files.iter().map(|file| directory.join(file.name)).partition(|path| path.exists());
    match (held.first(), missing.first()) {
        (Some(held), Some(missing)) => return Err(CertsError::Incomplete(held.clone(), missing.clone())),
        (Some(held), None) => return Err(CertsError::Exists(held.clone())),
        _ => {}
    }
    for (written, file) in files.iter().enumerate() {
        if let Err(problem) = write_new(&directory.join(file.name), file.content.as_bytes(), file.is_secret) {
            // An incomplete identity would make the next attempt fail.
            let own = if matches!(problem, CertsError::Exists(_)) { written } else { written + 1 };
            for file in &files[..own] {
                _ = fs::remove_file(directory.join(file.name));
            }
            return Err(problem);
        }
    }
    // Sync the directory as well: otherwise a power failure may remove the new files.
    let named = fs::File::open(directory).and_then(|directory| directory.sync_all());
    named.map_err(|problem| CertsError::File(directory.into(), problem))
}

/// The cluster that a CA is for.
pub(super) fn cluster_of(certificate: &CertificateDer<'_>) -> Result<Name, String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|problem| problem.to_string())?;
    let uri = parsed.valid_uri_names().find_map(|uri| uri.strip_prefix("swimring://").map(str::to_owned));
    let name = uri.and_then(|uri| Name::new(uri.trim_end_matches('/')).ok());
    name.ok_or_else(|| "it is not an authority made by `swimring certs ca`".into())
}

fn distinguished(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Sets the validity to `days` from now. It starts an hour ago, so that clocks may differ; an expired certificate was
/// valid for an hour.
fn validity(params: &mut CertificateParams, days: i64) {
    let now = time::OffsetDateTime::now_utc();
    params.not_after = now + time::Duration::days(days);
    params.not_before = now.min(params.not_after) - time::Duration::hours(1);
}

#[doc(hidden)]
pub fn random(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("a system without randomness cannot run TLS either");
}

pub(super) fn write_new(path: &Path, bytes: &[u8], secret: bool) -> Result<(), CertsError> {
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt;
        options.mode(if secret { 0o600 } else { 0o644 });
    }
    let mut file = options.open(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => CertsError::Exists(path.into()),
        _ => CertsError::File(path.into(), error),
    })?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(|e| CertsError::File(path.into(), e))
}

/// Until when the certificate in this file is valid, as text for a person.
///
/// # Errors
/// If the file contains no valid certificate.
pub fn validity_of(path: &Path) -> Result<String, CertsError> {
    let certificate = read_chain(path)?.swap_remove(0);
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).map_err(|problem| invalid(path, problem))?;
    let validity = parsed.validity();
    let now = ASN1Time::now();
    let words = if validity.not_after <= now { "expired on" } else { "valid until" };
    Ok(format!("{words} {}", validity.not_after))
}

/// Describes the certificates in a PEM file or a token, as text for a person, with an empty line between them.
///
/// # Errors
/// If the file contains no certificate, or an invalid one.
pub fn describe(path: &Path) -> Result<String, CertsError> {
    if let Some(token) = Token::read_if_token(path)? {
        return token.describe(describe_one).map_err(|problem| invalid(path, problem));
    }
    let described = read_certificates(path)?.iter().map(describe_one).collect::<Result<Vec<_>, _>>();
    Ok(described.map_err(|problem| invalid(path, problem))?.join("\n\n"))
}

fn describe_one(certificate: &CertificateDer<'_>) -> Result<String, String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(|problem| problem.to_string())?;
    let whose = match (names(certificate), cluster_of(certificate)) {
        (Ok((cluster, node)), _) => format!("node {node} of cluster {cluster}"),
        (_, Ok(cluster)) => format!("authority of cluster {cluster}"),
        // A certificate that another tool has created.
        _ => format!("{} (names no cluster)", parsed.subject()),
    };
    let validity = parsed.validity();
    let mut lines = vec![
        whose,
        format!("valid from {} to {}", validity.not_before, validity.not_after),
        format!("fingerprint {}", blake3::hash(certificate).to_hex()),
    ];
    if !validity.is_valid() {
        lines.push("not valid now".into());
    }
    let hosts = hosts(certificate);
    if !hosts.is_empty() {
        lines.insert(1, format!("hosts {}", hosts.join(", ")));
    }
    Ok(lines.join("\n"))
}

/// The DNS names and IP addresses in a certificate, as text.
fn hosts(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let names = parsed.subject_alternative_name().ok().flatten();
    names.into_iter().flat_map(|names| &names.value.general_names).filter_map(host).collect()
}

/// A DNS name or an IP address in a certificate, as text.
fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv4Addr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|bytes| std::net::Ipv6Addr::from(bytes).to_string()),
        },
        _ => None,
    }
}
