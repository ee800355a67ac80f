//! The identity directory of a node: its name, its cluster, and the keys that prove them.
//!
//! It contains `ca.pem`, `node.pem`, `node.key` (mode 0600) and `cluster.key` (mode 0600). The names of the node and
//! of the cluster are in the certificate.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use swimring_membership::{Name, NodeId};
use swimring_ring::{Hashing, Placement};
use x509_parser::time::ASN1Time;

use super::identity_text::{read_certificates, read_keys, read_secret};
use super::token::Token;
use super::token_text::InvalidToken;
use crate::transport::crypto::signing_key;
use crate::transport::tls::{check_own, check_own_at};

/// Why an identity directory or a token cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// A file is missing or cannot be read.
    #[error("{path}: {source}{}", hint(.source))]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The content of a file is invalid.
    #[error("{path}: {problem}")]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// Other users can read a secret.
    #[error(
        "{path} is readable by other users (mode {mode:o}): {}. If Kubernetes mounts it, set `defaultMode: 0440` for the secret volume and `fsGroup` in the pod's securityContext",
        how_to_protect(.path, rustix::process::geteuid().as_raw())
    )]
    Exposed {
        /// The file.
        path: PathBuf,
        /// The file's mode.
        mode: u32,
    },
    /// The token cannot be used.
    #[error(transparent)]
    Token(#[from] InvalidToken),
}

/// How many digits of a CA's hash tell it from others.
const FINGERPRINT_DIGITS: usize = 12;

/// The identity of a node.
pub struct Identity {
    /// The cluster's name.
    pub cluster: Name,
    /// The node's name.
    pub name: Name,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) cas: Vec<CertificateDer<'static>>,
    pub(crate) secret: [u8; 32],
    /// The token with which the node has signed its certificate. `None`: the certificate is from a directory.
    pub(crate) token: Option<Token>,
}

/// When a certificate is valid, in seconds of Unix time.
pub(crate) struct Validity {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Validity {
    fn of(certificate: &CertificateDer<'_>) -> Self {
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        match x509_parser::parse_x509_certificate(certificate) {
            Ok((_, parsed)) => {
                Self { from: seconds(parsed.validity().not_before), until: seconds(parsed.validity().not_after) }
            }
            // webpki has accepted the certificate before, so treat it as valid.
            Err(_) => Self { from: 0, until: u64::MAX },
        }
    }

    /// That of the certificate with whose expiry other nodes begin to refuse the chain. The verifier decides, because
    /// the file may also have certificates that the chain does not need.
    fn of_chain(chain: &[CertificateDer<'static>], cas: &[CertificateDer<'static>]) -> Self {
        if let [own] = chain {
            return Self::of(own);
        }
        let is_accepted_at =
            |unix_s| check_own_at(chain, cas, UnixTime::since_unix_epoch(Duration::from_secs(unix_s))).is_ok();
        let usable_to_the_end = chain.iter().map(Self::of).filter(|validity| is_accepted_at(validity.until));
        usable_to_the_end.max_by_key(|validity| validity.until).unwrap_or_else(|| Self::of(&chain[0]))
    }

    pub(crate) fn seconds(&self) -> u64 {
        self.until.saturating_sub(self.from)
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({}/{})", self.cluster, self.name)
    }
}

impl Identity {
    /// Reads and checks an identity directory.
    ///
    /// # Errors
    /// If a file is missing or invalid, the certificate has expired, or other users can read a secret. The error
    /// contains the path.
    pub fn load(directory: &Path) -> Result<Self, IdentityError> {
        let cas = read_cas(&directory.join("ca.pem"))?;
        let chain_path = directory.join("node.pem");
        let chain = read_chain(&chain_path)?;
        let (cluster, name) = names(&chain[0]).map_err(|problem| content_error(&chain_path, problem))?;
        check_own(&chain, &cas).map_err(|problem| content_error(&chain_path, problem))?;
        let key_path = directory.join("node.key");
        let key = key_of(&chain, &key_path)?;
        let secret_path = directory.join("cluster.key");
        check_mode(&secret_path)?;
        let secret = read_secret(&secret_path)?;
        Ok(Self { cluster, name, chain, key, cas, secret, token: None })
    }

    /// The node's id, which is derived from the names of the cluster and of the node.
    pub fn id(&self) -> NodeId {
        NodeId::of(&self.cluster, &self.name)
    }

    /// A short name for a directory of this node, among those of other nodes and clusters. Two clusters may have the same name, but
    /// not the same secret.
    pub(crate) fn directory_name(&self) -> String {
        let key = blake3::derive_key("swimring names of directories", &self.secret);
        let hash = blake3::keyed_hash(&key, &self.id().to_bytes()).to_hex();
        // Short enough for the path of a Unix socket in it.
        format!("{:.20}-{}", self.name.as_str(), &hash[..FINGERPRINT_DIGITS])
    }

    pub(crate) fn validity(&self) -> Validity {
        Validity::of_chain(&self.chain, &self.cas)
    }

    /// The fingerprint of the CA that has signed the node's certificate. Empty if that is no longer valid.
    pub(crate) fn signing_ca_fingerprint(&self) -> String {
        let signing = self.cas.iter().find(|ca| check_own(&self.chain, std::slice::from_ref(ca)).is_ok());
        signing.map(ca_fingerprint).unwrap_or_default()
    }

    /// The fingerprints of all CAs that the node accepts.
    pub(crate) fn ca_fingerprints(&self) -> Vec<String> {
        self.cas.iter().map(ca_fingerprint).collect()
    }

    /// A hash of everything that both ends of a connection must agree on: the cluster's secret, its name, and how it
    /// places keys. Reveals nothing about the secret.
    pub(crate) fn fingerprint(&self, placement: Placement, hashing: Hashing) -> [u8; 16] {
        let mut hasher = blake3::Hasher::new_keyed(&self.secret);
        hasher.update(b"swimring 1 cluster constants");
        hasher.update(self.cluster.as_str().as_bytes());
        hasher.update(&placement.arcs_log2.to_le_bytes());
        hasher.update(&[match hashing {
            Hashing::Keyed => 0,
            Hashing::Fast => 1,
            Hashing::Blake3 => 2,
        }]);
        let mut out = [0; 16];
        hasher.finalize_xof().fill(&mut out);
        out
    }
}

pub(super) fn ca_fingerprint(ca: &CertificateDer<'_>) -> String {
    blake3::hash(ca).to_hex()[..FINGERPRINT_DIGITS].to_owned()
}

pub(crate) fn content_error(path: &Path, problem: impl Into<String>) -> IdentityError {
    IdentityError::Content { path: path.into(), problem: problem.into() }
}

/// What helps against this error, as the end of a message.
pub(crate) fn hint(problem: &std::io::Error) -> &'static str {
    match problem.kind() {
        ErrorKind::NotFound => "; `swimring certs issue` creates an identity directory",
        ErrorKind::NotADirectory => "; an identity is a directory, not a file",
        ErrorKind::PermissionDenied => {
            "; give the user of this process read access to the file and its directory (in Kubernetes, with `fsGroup` in the pod's securityContext)"
        }
        ErrorKind::IsADirectory => {
            "; it must be a file. Docker creates a directory if the file to mount does not exist"
        }
        _ => "",
    }
}

/// How to hide a secret from all but `user`. If another account owns the file, `chmod` alone would lock that user out.
fn how_to_protect(path: &Path, user: u32) -> String {
    use std::os::unix::fs::MetadataExt;
    let file = path.display();
    if user == 0 || std::fs::metadata(path).is_ok_and(|metadata| metadata.uid() == user) {
        return format!("run `chmod 600 {file}`");
    }
    format!(
        "give it to the node's user with `chown {user} {file} && chmod 600 {file}`. For a secret of Compose, do that to its \
         file on the host; in Swarm, set `uid: \"{user}\"` and `mode: 0400`. A token can also be passed in SWIMRING_TOKEN \
         instead of a file"
    )
}

fn read_cas(path: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let cas = read_certificates(path)?;
    for (index, ca) in cas.iter().enumerate() {
        let problem = |problem| content_error(path, format!("its certificate {} cannot be used: {problem}", index + 1));
        webpki::anchor_from_trusted_cert(ca).map_err(problem)?;
    }
    Ok(cas)
}

/// The certificates in `node.pem`, with the node's own first, as TLS requires. The file may start with the
/// intermediate ones.
pub(crate) fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let mut chain = read_certificates(path)?;
    let own = chain.iter().position(|certificate| names(certificate).is_ok()).unwrap_or_default();
    chain[..=own].rotate_right(1);
    Ok(chain)
}

/// Refuses a secret that other users can read.
pub(super) fn check_mode(path: &Path) -> Result<(), IdentityError> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt, PermissionsExt};
        let metadata = std::fs::metadata(path).map_err(|source| IdentityError::Read { path: path.into(), source })?;
        let mode = metadata.permissions().mode() & 0o777;
        // If root owns the file, its group may read it: Kubernetes mounts secrets that way, and the node's user
        // cannot change that.
        let others = if metadata.uid() == 0 { 0o037 } else { 0o077 };
        if mode & others != 0 {
            return Err(IdentityError::Exposed { path: path.into(), mode });
        }
    }
    Ok(())
}

/// The private key of the certificate. During a renewal, the file also contains the key of the next certificate.
fn key_of(chain: &[CertificateDer<'static>], path: &Path) -> Result<PrivateKeyDer<'static>, IdentityError> {
    check_mode(path)?;
    let mut keys = read_keys(path)?;
    // If no key matches, return the first one: the TLS configuration then reports what is wrong.
    let index = keys.iter().position(|key| is_key_of(chain, key)).unwrap_or_default();
    Ok(keys.swap_remove(index))
}

/// Whether a private key belongs to the first certificate.
pub(crate) fn is_key_of(chain: &[CertificateDer<'static>], key: &PrivateKeyDer<'_>) -> bool {
    let key = signing_key(key);
    key.is_some_and(|key| CertifiedKey::new(chain.to_vec(), key).keys_match().is_ok())
}

/// The names of the cluster and of the node in a certificate, from its URI `swimring://CLUSTER/NODE`.
pub(crate) fn names(certificate: &CertificateDer<'_>) -> Result<(Name, Name), String> {
    let parsed =
        webpki::EndEntityCert::try_from(certificate).map_err(|problem| format!("is not a certificate: {problem}"))?;
    let uris: Vec<&str> = parsed.valid_uri_names().filter_map(|uri| uri.strip_prefix("swimring://")).collect();
    let [uri] = uris[..] else {
        return Err("does not name one node as swimring://CLUSTER/NODE".into());
    };
    let (cluster, node) = uri.split_once('/').ok_or("does not name one node as swimring://CLUSTER/NODE")?;
    let name = |text| Name::new(text).map_err(|problem| problem.to_string());
    Ok((name(cluster)?, name(node)?))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_chain_expires_with_the_first_certificate_that_it_needs() {
        let key = KeyPair::generate().unwrap();
        let params = |name: &str, year| {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params.is_ca = if name == "node" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
            params
        };
        let signed = |name, year, by| {
            params(name, year).signed_by(&key, &Issuer::new(params(by, year), &key)).unwrap().der().clone()
        };
        let cas = [signed("root", 2050, "root")];
        for (intermediates, expected) in [(&[2030][..], 2030), (&[2045], 2040), (&[2020, 2035], 2035)] {
            let mut chain = vec![signed("node", 2040, "middle")];
            chain.extend(intermediates.iter().map(|year| signed("middle", *year, "root")));
            assert_eq!(Validity::of_chain(&chain, &cas).until as i64, date_time_ymd(expected, 1, 1).unix_timestamp());
        }
    }

    #[test]
    fn the_advice_for_a_secret_of_root_does_not_lock_out_the_user_of_the_node() {
        assert!(how_to_protect(Path::new("/"), 10_001).contains("chown 10001"));
        assert!(!how_to_protect(Path::new("/"), 0).contains("chown"));
    }

    #[test]
    fn only_the_error_for_a_missing_file_suggests_issuing_a_certificate() {
        let said = |kind: ErrorKind| IdentityError::Read { path: "ca.pem".into(), source: kind.into() }.to_string();
        assert!(said(ErrorKind::NotFound).contains("certs issue"));
        let denied = said(ErrorKind::PermissionDenied);
        assert!(!denied.contains("certs issue") && denied.contains("fsGroup"), "{denied}");
    }
}
