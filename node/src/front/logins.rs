//! Connections to instances that belong to one client. NTLM and Negotiate log a connection in, so any later request on it runs as that user.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use hyper::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Response, StatusCode};

use super::connections::Instance;
use crate::NodeId;
use crate::proxying::sender::Sender;

/// The authentication schemes that log a connection in.
const SCHEMES: [&str; 4] = ["NTLM", "Negotiate", "Nego2", "Kerberos"];

/// The logins of one client connection, at most one for each instance. The last one was used most recently.
#[derive(Debug, Default)]
pub(super) struct Logins(Mutex<Vec<Arc<Login>>>);

/// Keeps a client's own connection to one instance between its requests.
#[derive(Debug)]
pub(super) struct Login {
    instance: Weak<Instance>,
    idle: Mutex<Option<Sender>>,
}

impl Logins {
    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Login>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a request has to use the client's own connections. An HTTP/2 connection may carry the requests of several users, so a request
    /// without credentials inherits no login there.
    pub(super) fn applies_to(&self, headers: &HeaderMap, is_http1: bool) -> bool {
        logs_in(headers) || is_http1 && !self.lock().is_empty()
    }

    /// The member whose instance has served the client last. All steps of a login must reach the same instance.
    pub(super) fn latest(&self) -> Option<NodeId> {
        let instance = self.lock().last()?.instance.upgrade()?;
        Some(instance.process.node)
    }

    /// Finds or makes the login at an instance.
    pub(super) fn at(&self, instance: &Arc<Instance>) -> Arc<Login> {
        let mut logins = self.lock();
        logins.retain(|login| login.instance.strong_count() > 0);
        let known = logins.iter().position(|login| login.instance.as_ptr() == Arc::as_ptr(instance));
        let login = match known {
            Some(index) => logins.remove(index),
            None => {
                let login = Arc::new(Login { instance: Arc::downgrade(instance), idle: Mutex::default() });
                instance.add_login(&login);
                login
            }
        };
        logins.push(Arc::clone(&login));
        login
    }
}

impl Login {
    /// Stores the idle connection, and returns the previous one.
    pub(super) fn replace(&self, sender: Option<Sender>) -> Option<Sender> {
        std::mem::replace(&mut self.idle.lock().unwrap_or_else(PoisonError::into_inner), sender)
    }
}

fn logs_in(headers: &HeaderMap) -> bool {
    let has_scheme = |credentials: &[u8], scheme: &str| {
        credentials.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
    };
    let values = headers.get_all(AUTHORIZATION).into_iter();
    let mut all_credentials = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    all_credentials.any(|credentials| SCHEMES.iter().any(|scheme| has_scheme(credentials.trim_ascii(), scheme)))
}

/// Whether a response asks for the next step of a login. Its challenge then has a token after the scheme, and no user is logged in yet.
pub(super) fn continues_login<B>(response: &Response<B>) -> bool {
    let has_token = |challenge: &str| {
        let scheme = challenge.trim().split_once(' ').map(|(scheme, _token)| scheme);
        scheme.is_some_and(|scheme| SCHEMES.iter().any(|known| known.eq_ignore_ascii_case(scheme)))
    };
    let values = response.headers().get_all(WWW_AUTHENTICATE).into_iter().filter_map(|value| value.to_str().ok());
    response.status() == StatusCode::UNAUTHORIZED && values.flat_map(|value| value.split(',')).any(has_token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_challenge_with_a_token_continues_a_login() {
        for (status, challenge, expected) in [
            (401, "NTLM TlRMTVNT", true),
            (401, "Basic realm=x, negotiate oYGh", true),
            (401, "NTLM", false),
            (401, "Negotiate, Basic realm=x", false),
            (200, "Negotiate oYGh", false),
        ] {
            let response = Response::builder().status(status).header(WWW_AUTHENTICATE, challenge).body(()).unwrap();
            assert_eq!(continues_login(&response), expected, "{challenge}");
        }
    }
}
