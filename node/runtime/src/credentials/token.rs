//! The token of a cluster, and the certificate that a node signs for itself with it.

use std::fmt::{self, Debug, Formatter};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use rcgen::{Issuer, KeyPair, SerialNumber};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use swimring_membership::Name;
use time::OffsetDateTime;

use super::certs::{Ca, CertsError, NewCa, cluster_of, node_params, write_new};
use super::identity::{Identity, IdentityError, Validity, check_mode, content_error, is_key_of};
use super::identity_text::{read_certificates, read_secret, read_start};
use super::token_text::{self, FILE_BYTES_MAX, InvalidToken, contains_token};
use crate::os::system::System;
use crate::transport::tls::check_own_at;

const DAY_S: u64 = 86_400;
/// How long a certificate is valid after a node has signed it.
const VALID_S: u64 = 90 * DAY_S;
/// When the node signs the next one. The rest of the validity is a margin for wrong clocks.
const RENEWED_AFTER_S: u64 = 30 * DAY_S;
/// A certificate is valid for this long before it is signed, because the clocks of the peers may be behind.
const BACKDATED_S: u64 = DAY_S;
/// What comes before the 32 bytes of an Ed25519 key in PKCS #8.
const ED25519_HEADER: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The one secret that a node needs to join a cluster: the CA with its key, and the cluster's secret.
///
/// With it, a node signs and renews its own certificate. **Its holder can join under any name**, so protect it like `ca.key`.
///
/// `swimring certs token` prints it as one line of text, which [`parse`](str::parse) reads. Quotes, line breaks and spaces in that
/// text are ignored. Neither `Debug` nor any error shows a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    cluster: Name,
    /// The CA that signs.
    signer: CertificateDer<'static>,
    /// All CAs that a node trusts. There are two while a cluster replaces its CA.
    cas: Vec<CertificateDer<'static>>,
    /// The key of `signer`, in PKCS #8.
    key: Vec<u8>,
    secret: [u8; 32],
}

impl Token {
    /// The token of a new cluster, for tests and first steps. In production, prefer [`of_ca`](Self::of_ca): you need the CA's
    /// directory to replace the CA, or to issue identity directories.
    ///
    /// # Errors
    /// If the certificate of the CA cannot be created.
    pub fn generate(cluster: &Name) -> Result<Self, CertsError> {
        let NewCa { certificate, key, secret } = NewCa::generate(cluster)?;
        Ok(Self::new(vec![certificate.der().clone()], key.serialize_der(), secret)?)
    }

    /// The token of the cluster whose CA is in `directory`, as [`make_authority`](super::certs::make_authority) creates it. Nodes with
    /// this token work together with those whose identity directories are from that CA.
    ///
    /// # Errors
    /// If the CA's files are missing or invalid.
    pub fn of_ca(directory: &Path) -> Result<Self, CertsError> {
        let key = Ca::open(directory)?.key();
        let cas = read_certificates(&directory.join("ca.pem"))?;
        let secret = read_secret(&directory.join("cluster.key"))?;
        Ok(Self::new(cas, key, secret)?)
    }

    /// Reads a file with a token.
    ///
    /// # Errors
    /// If the file cannot be read, holds no valid token, or other users can read it.
    pub fn read(path: &Path) -> Result<Self, IdentityError> {
        refuse_token_as_path(path)?;
        let bytes = read_start(path, FILE_BYTES_MAX)
            .map_err(|problem| content_error(path, format!("cannot read the token file: {problem}")))?;
        let token = Self::decode(&bytes).map_err(|problem| content_error(path, problem.to_string()))?;
        check_mode(path)?;
        Ok(token)
    }

    /// `None` if the file cannot be read, or has something else.
    pub(super) fn read_if_token(path: &Path) -> Result<Option<Self>, InvalidToken> {
        refuse_token_as_path(path)?;
        let Ok(bytes) = read_start(path, FILE_BYTES_MAX) else { return Ok(None) };
        match Self::decode(&bytes) {
            Err(_) if !contains_token(&String::from_utf8_lossy(&bytes)) => Ok(None),
            decoded => decoded.map(Some),
        }
    }

    /// Its CAs, and no secret.
    pub(super) fn describe(
        &self,
        describe_ca: fn(&CertificateDer<'_>) -> Result<String, String>,
    ) -> Result<String, String> {
        let mut text = format!("token of cluster {}", self.cluster);
        for ca in &self.cas {
            let role = if *ca == self.signer { "signs with" } else { "also trusts" };
            text += &format!("\n\n{role} the {}", describe_ca(ca)?);
        }
        Ok(text)
    }

    /// Writes the token to a new file that only its owner can read.
    ///
    /// # Errors
    /// If the file exists already, or cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), CertsError> {
        let line = self.expose() + "\n";
        write_new(path, line.as_bytes(), true)
    }

    /// The token as one line of text, for a secret store. Keep it out of logs.
    pub fn expose(&self) -> String {
        token_text::encode(&self.fields())
    }

    /// The name of the cluster.
    pub fn cluster(&self) -> &Name {
        &self.cluster
    }

    pub(super) fn new(cas: Vec<CertificateDer<'static>>, key: Vec<u8>, secret: [u8; 32]) -> Result<Self, InvalidToken> {
        let private = PrivateKeyDer::Pkcs8(key.as_slice().into());
        let signer = cas.iter().find(|ca| is_key_of(std::slice::from_ref(ca), &private));
        let signer = signer.ok_or_else(InvalidToken::damaged)?.clone();
        let cluster = cluster_of(&signer).map_err(|_| InvalidToken::damaged())?;
        let token = Self { cluster, signer, cas, key, secret };
        token_text::check_size(&token.fields())?;
        Ok(token)
    }

    /// The secrets come last, so that the beginning of a token reveals nothing.
    fn fields(&self) -> Vec<&[u8]> {
        let mut fields: Vec<&[u8]> = self.cas.iter().map(|ca| ca.as_ref()).collect();
        fields.push(&self.key);
        fields.push(&self.secret);
        fields
    }

    fn decode(text: &[u8]) -> Result<Self, InvalidToken> {
        let mut fields = token_text::decode(text)?;
        let secret = fields.pop().and_then(|secret| secret.try_into().ok()).ok_or_else(InvalidToken::damaged)?;
        let key = fields.pop().ok_or_else(InvalidToken::damaged)?;
        Self::new(fields.into_iter().map(CertificateDer::from).collect(), key, secret)
    }

    /// Creates a key and signs a certificate for the node `name`. Time and randomness come from `system`.
    pub(crate) fn sign(&self, name: &Name, system: &dyn System) -> Result<Identity, InvalidToken> {
        let now_s = system.time_of_day().as_secs();
        let mut seed = [0; 32];
        system.random(&mut seed);
        let key = ed25519_key(&seed);
        let mut serial = [0; 16];
        system.random(&mut serial);
        // Positive, and always of the same length.
        serial[0] = 1;

        let mut params = node_params(&self.cluster, name, vec![format!("{name}.{}", self.cluster)])?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        params.not_before = date(now_s.saturating_sub(BACKDATED_S))?;
        params.not_after = date(now_s.saturating_add(VALID_S))?;
        let issuer = Issuer::from_ca_cert_der(&self.signer, KeyPair::try_from(self.key.as_slice())?)?;
        let chain = vec![params.signed_by(&KeyPair::try_from(&key)?, &issuer)?.der().clone()];
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
        check_own_at(&chain, &self.cas, now).map_err(InvalidToken::cannot_sign)?;
        Ok(Identity {
            cluster: self.cluster.clone(),
            name: name.clone(),
            chain,
            key: PrivateKeyDer::Pkcs8(key),
            cas: self.cas.clone(),
            secret: self.secret,
            token: Some(self.clone()),
        })
    }
}

impl FromStr for Token {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        Self::decode(text.as_bytes())
    }
}

impl Debug for Token {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.cluster)
    }
}

/// Whether a node has to replace a certificate that it has signed: it is a month old, or the clock was set back.
pub(crate) fn is_due(validity: &Validity, now: Duration) -> bool {
    let signed_at = validity.until.saturating_sub(VALID_S);
    !(validity.from..signed_at + RENEWED_AFTER_S).contains(&now.as_secs())
}

/// Refuses a token that was given in place of a path, because errors show paths.
pub(super) fn refuse_token_as_path(path: &Path) -> Result<(), InvalidToken> {
    if contains_token(&path.to_string_lossy()) { Err(InvalidToken::given_as_path()) } else { Ok(()) }
}

pub(super) fn ed25519_key(seed: &[u8; 32]) -> PrivatePkcs8KeyDer<'static> {
    [&ED25519_HEADER[..], seed].concat().into()
}

fn date(unix_s: u64) -> Result<OffsetDateTime, InvalidToken> {
    let date = i64::try_from(unix_s).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    date.ok_or_else(|| InvalidToken::cannot_sign("the clock of this machine is beyond the year 9999"))
}
