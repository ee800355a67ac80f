//! The certificates of simulated nodes. They are the same in all runs, and so are the lengths of their signatures.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use swimring_membership::Name;

use super::identity::Identity;
use super::token::{Token, ed25519_key};

const SECRET: [u8; 32] = [7; 32];

/// The name of the cluster of a test.
pub fn cluster() -> Name {
    Name::new("test").expect("the name follows the rule")
}

/// The name of the node with this number.
pub fn name_of(number: usize) -> Name {
    Name::new(&format!("n{number}")).expect("the name follows the rule")
}

/// The identity of a node.
pub fn identity_of(cluster: &Name, name: &Name) -> Identity {
    sign(cluster, name).expect("the names and dates are valid")
}

/// The token of the cluster. Its CA is that of [`identity_of`].
pub fn token_of(cluster: &Name) -> Token {
    let certificate = ca_params(cluster).and_then(|ca| ca.self_signed(&pair(&ca_key())?));
    let certificate = certificate.expect("the name and the dates are valid").der().clone();
    Token::new(vec![certificate], ca_key().secret_pkcs8_der().to_vec(), SECRET).expect("the key is that of the CA")
}

fn ca_key() -> PrivatePkcs8KeyDer<'static> {
    key(u64::MAX)
}

fn ca_params(cluster: &Name) -> Result<CertificateParams, rcgen::Error> {
    let mut ca = params("authority", u64::MAX, format!("swimring://{cluster}/"))?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(ca)
}

fn sign(cluster: &Name, name: &Name) -> Result<Identity, rcgen::Error> {
    let number = name.as_str().bytes().fold(0, |number: u64, byte| number.rotate_left(8) ^ u64::from(byte));
    let key = key(number);
    let ca = ca_params(cluster)?;
    let mut own = params(name.as_str(), number, format!("swimring://{cluster}/{name}"))?;
    own.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let ca_pair = pair(&ca_key())?;
    let ca_certificate: CertificateDer<'static> = ca.self_signed(&ca_pair)?.der().clone();
    let own = own.signed_by(&pair(&key)?, &Issuer::new(ca, ca_pair))?.der().clone();
    Ok(Identity {
        cluster: cluster.clone(),
        name: name.clone(),
        chain: vec![own],
        key: PrivateKeyDer::Pkcs8(key),
        cas: vec![ca_certificate],
        secret: SECRET,
        token: None,
    })
}

fn params(name: &str, serial: u64, uri: String) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = vec![SanType::URI(uri.try_into()?)];
    // All with the same length.
    params.serial_number = Some(SerialNumber::from_slice(&[&[1], &serial.to_be_bytes()[..]].concat()));
    params.not_before = date_time_ymd(2000, 1, 1);
    params.not_after = date_time_ymd(2200, 1, 1);
    Ok(params)
}

fn key(number: u64) -> PrivatePkcs8KeyDer<'static> {
    let mut secret = [1; 32];
    secret[..8].copy_from_slice(&number.to_le_bytes());
    ed25519_key(&secret)
}

fn pair(key: &PrivatePkcs8KeyDer<'_>) -> Result<KeyPair, rcgen::Error> {
    KeyPair::from_pkcs8_der_and_sign_algo(key, &PKCS_ED25519)
}
