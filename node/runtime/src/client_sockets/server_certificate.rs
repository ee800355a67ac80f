//! The certificate that a node shows to clients over TLS. Reads it from two files, and again when they change. It knows nothing of
//! the protocol inside TLS, and is not the identity that nodes show to each other.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::certificate::Validity;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use crate::credentials::identity::hint;
use crate::credentials::identity_text::{PemKind, is_pem, parse_pem};
use crate::transport::crypto::signing_key;

/// How often the files are read. Contents are compared, because a swapped symbolic link may lead to a file with an older time.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The longest file. A chain has a few kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Why a certificate and its key cannot be used, and what to do. It contains nothing of the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CertificateError(String);

/// A certificate chain and its private key, kept up to date with their files. Clones share them.
#[derive(Clone)]
pub struct ServerCertificate(Arc<Current>);

impl std::fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ServerCertificate")
    }
}

impl ServerCertificate {
    /// Reads a certificate chain and its private key from PEM files. Both may be in the same file.
    ///
    /// A thread reads the files again every second, until the last clone and the last acceptor are dropped. New connections get the
    /// new certificate. If the changed files cannot be used, the old certificate stays, and a warning is logged once.
    ///
    /// # Errors
    /// If a file cannot be read or used, or the key does not belong to the certificate. An expired certificate only causes a warning.
    pub fn watch(chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Result<Self, CertificateError> {
        let files = Files { chain: chain.into(), key: key.into() };
        let contents = files.read()?;
        let (certified, validity) = files.parse(&contents)?;
        let current = Arc::new(Current(ArcSwap::from_pointee(certified)));
        let mut watcher = Watcher { files, last_read: Ok(contents), unreported: None, validity, has_warned: false };
        watcher.warn_unless_valid();
        let weak = Arc::downgrade(&current);
        let started = std::thread::Builder::new().name("swimring-cert".into()).spawn(move || watcher.run(&weak));
        started.map_err(|problem| CertificateError(format!("cannot start a thread for TLS renewals: {problem}")))?;
        Ok(Self(current))
    }

    /// Gives each handshake the certificate that was read last.
    pub(super) fn resolver(&self) -> Arc<dyn ResolvesServerCert> {
        Arc::<Current>::clone(&self.0)
    }
}

#[derive(Debug)]
struct Current(ArcSwap<CertifiedKey>);

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

/// The state of the thread that reads the files again.
struct Watcher {
    files: Files,
    /// The result of the last read.
    last_read: Result<Contents, CertificateError>,
    /// Why that cannot be used. It is logged if the next read finds the same: a renewal writes one file after the other.
    unreported: Option<CertificateError>,
    /// When the certificate in use is valid.
    validity: Validity,
    /// Whether the log already says that it is not.
    has_warned: bool,
}

impl Watcher {
    fn run(mut self, current: &Weak<Current>) {
        loop {
            std::thread::sleep(READ_EVERY);
            let Some(current) = current.upgrade() else { return };
            self.renew(&current);
            self.warn_unless_valid();
        }
    }

    fn renew(&mut self, current: &Current) {
        let read = self.files.read();
        if read == self.last_read {
            if let Some(problem) = self.unreported.take() {
                tracing::warn!(%problem, "cannot use the changed TLS files; the node keeps its current certificate");
            }
            return;
        }
        self.last_read = read;
        match self.last_read.as_ref().map_err(Clone::clone).and_then(|contents| self.files.parse(contents)) {
            Ok((certified, validity)) => {
                current.0.store(Arc::new(certified));
                let file = self.files.chain.display();
                let valid_until = validity.not_after;
                tracing::info!(%file, %valid_until, "the TLS certificate was read again: new connections use it");
                self.unreported = None;
                self.validity = validity;
                self.has_warned = false;
            }
            Err(problem) => self.unreported = Some(problem),
        }
    }

    fn warn_unless_valid(&mut self) {
        let file = self.files.chain.display();
        let now = ASN1Time::now();
        let Validity { not_before: valid_from, not_after: valid_until } = self.validity;
        let has_warned = std::mem::replace(&mut self.has_warned, now < valid_from || now > valid_until);
        if !has_warned && now > valid_until {
            tracing::warn!(%file, %valid_until, "the TLS certificate has expired, or another one in its chain, so clients may refuse it: renew it");
        } else if !has_warned && now < valid_from {
            tracing::warn!(%file, %valid_from, "the TLS certificate is not valid yet: check this machine's clock");
        }
    }
}

struct Files {
    chain: PathBuf,
    key: PathBuf,
}

#[derive(PartialEq, Eq)]
struct Contents {
    chain: Vec<u8>,
    key: Vec<u8>,
}

impl Files {
    fn read(&self) -> Result<Contents, CertificateError> {
        Ok(Contents { chain: read(&self.chain, "certificate")?, key: read(&self.key, "key")? })
    }

    fn parse(&self, contents: &Contents) -> Result<(CertifiedKey, Validity), CertificateError> {
        let chain_file = self.chain.display();
        let key_file = self.key.display();
        let certificates = |bytes: &[u8]| parse_pem::<CertificateDer<'static>>(bytes, PemKind::Certificates);
        let keys = |bytes: &[u8]| parse_pem::<PrivateKeyDer<'static>>(bytes, PemKind::Keys);
        let of_chain = |problem: String| CertificateError(format!("the TLS certificate file {chain_file} {problem}"));
        let of_key = |problem: String| CertificateError(format!("the TLS key file {key_file} {problem}"));
        let mut chain = certificates(&contents.chain).map_err(|problem| {
            if keys(&contents.chain).is_ok() && certificates(&contents.key).is_ok() {
                return of_chain(format!("holds a key, and the key file {key_file} a certificate: swap the two"));
            }
            of_chain(problem)
        })?;
        let public = chain.iter().map(|certificate| {
            let (_, parsed) = parse_x509_certificate(certificate)
                .map_err(|problem| of_chain(format!("is damaged ({problem}): copy the file again")))?;
            Ok((parsed.public_key().raw.to_vec(), parsed.validity().clone()))
        });
        let public: Vec<(Vec<u8>, Validity)> = public.collect::<Result<_, CertificateError>>()?;
        let keys = keys(&contents.key).map_err(of_key)?;
        let usable: Vec<_> = keys.iter().filter_map(signing_key).collect();
        if usable.is_empty() {
            let kinds = "RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519";
            return Err(of_key(format!("holds a key that is damaged or not supported: use {kinds}")));
        }
        let first_expiry = public.iter().map(|(_, validity)| validity.not_after).min();
        for (index, (public_key, mut validity)) in public.into_iter().enumerate() {
            if let Some(key) = usable.iter().find(|key| key.public_key().is_some_and(|own| *own == *public_key)) {
                // TLS needs the server's own certificate first. Some tools write the chain from its root down.
                chain[..=index].reverse();
                validity.not_after = first_expiry.unwrap_or(validity.not_after);
                return Ok((CertifiedKey::new(chain, Arc::clone(key)), validity));
            }
        }
        Err(of_key(format!("does not match the certificate in {chain_file}: use the key that it was requested with")))
    }
}

/// Reads the file for the certificate or the key, as `what` says.
fn read(path: &Path, what: &str) -> Result<Vec<u8>, CertificateError> {
    if is_pem(&path.to_string_lossy()) {
        let problem = format!("the TLS {what} was given as text: write it to a file, and give the path of that file");
        return Err(CertificateError(problem));
    }
    let file = path.display();
    let mut bytes = Vec::new();
    let problem = match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(count) if count as u64 <= FILE_BYTES_MAX => return Ok(bytes),
        Ok(_) => format!("it has more than {FILE_BYTES_MAX} bytes, so it is no {what}"),
        Err(problem) if matches!(problem.kind(), ErrorKind::PermissionDenied | ErrorKind::IsADirectory) => {
            format!("{problem}{}", hint(&problem))
        }
        Err(problem) => problem.to_string(),
    };
    Err(CertificateError(format!("cannot read the TLS {what} file {file}: {problem}")))
}
