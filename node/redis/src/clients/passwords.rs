//! The passwords with which Redis clients may log in.

use std::sync::Arc;

use swimring_runtime::lock::Lock;

/// Passwords that can change while clients are served. Clones share them.
#[derive(Clone)]
pub struct Passwords(Arc<Lock<Vec<blake3::Hash>>>);

impl Passwords {
    /// Accepts each of these.
    pub fn new(passwords: &[String]) -> Self {
        let accepted = Self(Arc::default());
        accepted.replace(passwords);
        accepted
    }

    /// Accepts only these from now on. Clients that have logged in stay connected.
    pub fn replace(&self, passwords: &[String]) {
        *self.0.lock() = passwords.iter().map(|password| hash(password.as_bytes())).collect();
    }

    /// Whether a client may log in with this password.
    pub fn accepts(&self, given: &[u8]) -> bool {
        // Hashes are compared in constant time.
        let given = hash(given);
        self.0.lock().contains(&given)
    }
}

/// Ignores line breaks at the end: secrets are often stored with one, which not every client sends.
fn hash(password: &[u8]) -> blake3::Hash {
    let end = password.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    blake3::hash(&password[..end])
}
