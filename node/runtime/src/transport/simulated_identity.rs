//! The certificates of simulated nodes. They are the same in all runs, and so are the lengths of their signatures.

use super::identity::Identity;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use swimring_membership::Name;

/// What comes before the 32 bytes of an Ed25519 key in PKCS #8.
const KEY_HEADER: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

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

fn sign(cluster: &Name, name: &Name) -> Result<Identity, rcgen::Error> {
    let number = name.as_str().bytes().fold(0, |number: u64, byte| number.rotate_left(8) ^ u64::from(byte));
    let ca_key = key(u64::MAX);
    let key = key(number);
    let mut ca = params("authority", u64::MAX, format!("swimring://{cluster}/"))?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut own = params(name.as_str(), number, format!("swimring://{cluster}/{name}"))?;
    own.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let ca_pair = pair(&ca_key)?;
    let ca_certificate: CertificateDer<'static> = ca.self_signed(&ca_pair)?.der().clone();
    let own = own.signed_by(&pair(&key)?, &Issuer::new(ca, ca_pair))?.der().clone();
    Ok(Identity {
        cluster: cluster.clone(),
        name: name.clone(),
        chain: vec![own],
        key: PrivateKeyDer::Pkcs8(key),
        cas: vec![ca_certificate],
        secret: [7; 32],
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
    [&KEY_HEADER[..], &secret].concat().into()
}

fn pair(key: &PrivatePkcs8KeyDer<'_>) -> Result<KeyPair, rcgen::Error> {
    KeyPair::from_pkcs8_der_and_sign_algo(key, &PKCS_ED25519)
}
