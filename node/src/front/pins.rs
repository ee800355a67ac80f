//! Pins: signed names of instances, which clients send back with their sessions. The application never sees them.
//!
//! A session cookie gets its pin as a second cookie. A session header gets it in front of its value.

use hyper::HeaderMap;
use hyper::header::{CACHE_CONTROL, COOKIE, HeaderName, HeaderValue, SET_COOKIE};
use swimring_ring::KeyHash;

use super::headers::is_https;
use super::settings::{CookieName, FrontSettings};
use crate::NodeId;

/// The length of a pin: an instance and its signature in hexadecimal, with a dash between them.
const PIN_BYTES: usize = 65;
/// How long a browser keeps the pin of a moved session, in seconds. Requests do not say how long their session cookie lasts.
const MOVED_MAX_AGE: u32 = 30 * 86_400;

/// The session of a request, as its cookies or its session header name it.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Session {
    /// The keyed hash of the application's session ID.
    pub(super) hash: Option<KeyHash>,
    /// The instance that a valid pin names.
    pub(super) pin: Option<NodeId>,
    is_in_cookie: bool,
    is_https: bool,
    /// Whether it stays with its instance, even if another one answers the request.
    is_staying: bool,
}

impl Session {
    /// The same session, for a request that is not routed by it.
    pub(super) fn staying(self) -> Self {
        Self { is_staying: true, ..self }
    }

    /// Whether `hash` is this session's, and the session stays with its instance.
    pub(super) fn stays(self, hash: KeyHash) -> bool {
        self.is_staying && self.hash == Some(hash)
    }

    /// Where to pin the session with this `hash`, whose ID `instance` has set.
    fn instance_for(self, hash: KeyHash, instance: NodeId) -> Option<NodeId> {
        if self.stays(hash) { self.pin } else { Some(instance) }
    }
}

/// The names of the pins begin with that of the session cookie, so prefixes such as `__Host-` hold for all.
struct CookieNames {
    session: String,
    /// Set beside the session cookie, with its attributes.
    pin: String,
    /// Set when an instance serves a session that it has not handed out. The attributes of the first pin are unknown then, so that pin
    /// cannot be replaced. This one overrides it, for one session ID only.
    moved: String,
}

pub(super) struct Pins {
    cookies: Option<CookieNames>,
    header: Option<HeaderName>,
    key: [u8; 32],
}

impl Pins {
    pub(super) fn new(settings: &FrontSettings, key: [u8; 32]) -> Self {
        let cookies = settings.session_cookie.as_ref().map(|CookieName(name)| CookieNames {
            session: name.clone(),
            pin: format!("{name}.swimring"),
            moved: format!("{name}.swimring-moved"),
        });
        let header = settings.session_header.as_ref().map(|header| header.0.clone());
        Self { cookies, header, key }
    }

    /// The signature of an instance, of 128 bits.
    fn sign(&self, instance: NodeId) -> u128 {
        let hash = blake3::keyed_hash(&self.key, &instance.to_bytes());
        hash.as_bytes()[..16].iter().fold(0, |signature, byte| signature << 8 | u128::from(*byte))
    }

    fn hash(&self, session_id: &[u8]) -> KeyHash {
        let hash = blake3::Hasher::new_keyed(&self.key).update(b"session ").update(session_id).finalize();
        KeyHash(hash.as_bytes()[..8].iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn encode(&self, instance: NodeId) -> String {
        format!("{:032x}-{:032x}", instance.to_u128(), self.sign(instance))
    }

    /// Splits a value into the instance of its pin and the rest, if it begins with a pin that this cluster has signed.
    pub(super) fn decode<'a>(&self, value: &'a [u8]) -> Option<(NodeId, &'a [u8])> {
        let (pin, rest) = value.split_at_checked(PIN_BYTES)?;
        let (instance, signature) = std::str::from_utf8(pin).ok()?.split_once('-')?;
        let instance = NodeId::from_u128(u128::from_str_radix(instance, 16).ok()?);
        // Numbers are compared in constant time.
        let is_signed = u128::from_str_radix(signature, 16).ok()? == self.sign(instance);
        is_signed.then_some((instance, rest.strip_prefix(b".").unwrap_or(rest)))
    }

    /// Takes the pins out of a request. A session in the header wins over one in the cookie.
    pub(super) fn take(&self, headers: &mut HeaderMap) -> Session {
        let in_cookie = self.cookies.as_ref().map(|names| self.take_from_cookies(names, headers));
        let in_header = self.header.as_ref().and_then(|name| self.take_from_header(name, headers));
        in_header.or(in_cookie).unwrap_or_default()
    }

    fn take_from_header(&self, name: &HeaderName, headers: &mut HeaderMap) -> Option<Session> {
        let value = headers.get_mut(name).filter(|value| !value.is_empty())?;
        let mut pin = None;
        if let Some((instance, session_id)) = self.decode(value.as_bytes()) {
            pin = Some(instance);
            *value = HeaderValue::from_bytes(session_id).expect("a part of a valid value is valid");
        }
        Some(Session { hash: Some(self.hash(value.as_bytes())), pin, ..Session::default() })
    }

    fn take_from_cookies(&self, names: &CookieNames, headers: &mut HeaderMap) -> Session {
        let session_id =
            cookies(headers).filter_map(|cookie| value_of(cookie, &names.session)).find(|id| !id.is_empty());
        let hash = session_id.map(|id| self.hash(id));
        let pins_in = |name| cookies(headers).filter_map(move |cookie| self.decode(value_of(cookie, name)?));
        let is_for_session = |rest: &[u8]| hash.is_some_and(|hash| rest == format!("{:016x}", hash.0).as_bytes());
        let moved = pins_in(&names.moved).find(|(_, rest)| is_for_session(rest));
        let pin = moved.or_else(|| pins_in(&names.pin).next()).map(|(instance, _)| instance);
        remove_cookies(headers, [&names.pin, &names.moved]);
        Session { hash, pin, is_in_cookie: true, is_https: is_https(headers), is_staying: false }
    }

    /// Adds pins to the response of `instance` to a request with `session`. Returns the hash of a session that the response hands out.
    pub(super) fn add(&self, headers: &mut HeaderMap, session: Session, instance: NodeId) -> Option<KeyHash> {
        let in_cookie = self.cookies.as_ref().and_then(|names| {
            let handed_out = self.add_to_cookies(names, headers, session, instance);
            let continues = session.is_in_cookie && (handed_out.is_none() || handed_out == session.hash);
            if continues && !session.is_staying && session.pin != Some(instance) && !is_for_shared_caches(headers) {
                self.add_moved(names, headers, session, instance);
            }
            handed_out
        });
        let in_header = self.header.as_ref().and_then(|name| self.add_to_header(name, headers, session, instance));
        in_header.or(in_cookie)
    }

    fn add_to_header(
        &self,
        name: &HeaderName,
        headers: &mut HeaderMap,
        session: Session,
        instance: NodeId,
    ) -> Option<KeyHash> {
        let value = headers.get_mut(name).filter(|value| !value.is_empty())?;
        let hash = self.hash(value.as_bytes());
        let instance = session.instance_for(hash, instance)?;
        let pinned = [self.encode(instance).as_bytes(), b".", value.as_bytes()].concat();
        *value = HeaderValue::from_bytes(&pinned).expect("both parts are valid");
        Some(hash)
    }

    /// Adds a pin beside each session cookie. It has the same attributes, so it is deleted together with that.
    fn add_to_cookies(
        &self,
        names: &CookieNames,
        headers: &mut HeaderMap,
        session: Session,
        instance: NodeId,
    ) -> Option<KeyHash> {
        let set_cookies = headers.get_all(SET_COOKIE).into_iter();
        let mut pins = Vec::new();
        let mut hash = None;
        for cookie in set_cookies.filter_map(|cookie| value_of(cookie.as_bytes(), &names.session)) {
            let end = cookie.iter().position(|byte| *byte == b';').unwrap_or(cookie.len());
            let (session_id, attributes) = cookie.split_at(end);
            let session_hash = self.hash(session_id.trim_ascii());
            hash = Some(session_hash);
            let Some(instance) = session.instance_for(session_hash, instance) else { continue };
            let pin = format!("{}={}", names.pin, self.encode(instance));
            pins.push(HeaderValue::from_bytes(&[pin.as_bytes(), attributes].concat()).expect("both parts are valid"));
        }
        for pin in pins {
            headers.append(SET_COOKIE, pin);
        }
        hash
    }

    fn add_moved(&self, names: &CookieNames, headers: &mut HeaderMap, session: Session, instance: NodeId) {
        let Some(KeyHash(hash)) = session.hash else { return };
        let name = &names.moved;
        let needs_https = ["__host-", "__secure-"].iter().any(|prefix| name.to_ascii_lowercase().starts_with(prefix));
        // A pin authorizes nothing, so it may go wherever its session cookie might.
        let sites = if session.is_https || needs_https { "; Secure; SameSite=None" } else { "" };
        let pin = self.encode(instance);
        let cookie = format!("{name}={pin}.{hash:016x}; Path=/; Max-Age={MOVED_MAX_AGE}; HttpOnly{sites}");
        headers.append(SET_COOKIE, HeaderValue::try_from(cookie).expect("it is printable"));
    }
}

/// Whether a cache may give a response, with its cookies, to other users.
fn is_for_shared_caches(headers: &HeaderMap) -> bool {
    let values = headers.get_all(CACHE_CONTROL).into_iter().filter_map(|value| value.to_str().ok());
    let mut names = values.flat_map(|value| value.split([',', '='])).map(str::trim);
    names.any(|name| name.eq_ignore_ascii_case("public") || name.eq_ignore_ascii_case("s-maxage"))
}

fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let pairs = headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.map(<[u8]>::trim_ascii).filter(|cookie| !cookie.is_empty())
}

fn remove_cookies(headers: &mut HeaderMap, names: [&str; 2]) {
    let stays = |cookie: &&[u8]| names.iter().all(|name| value_of(cookie, name).is_none());
    if cookies(headers).all(|cookie| stays(&cookie)) {
        return;
    }
    let others = cookies(headers).filter(stays).collect::<Vec<_>>().join(&b"; "[..]);
    if others.is_empty() {
        headers.remove(COOKIE);
    } else {
        headers.insert(COOKIE, HeaderValue::from_bytes(&others).expect("its parts are valid"));
    }
}

/// What follows `name=`, if the cookie has this name.
fn value_of<'a>(cookie: &'a [u8], name: &str) -> Option<&'a [u8]> {
    cookie.strip_prefix(name.as_bytes())?.trim_ascii_start().strip_prefix(b"=")
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: NodeId = NodeId::from_u128(0xab);
    const SECOND: NodeId = NodeId::from_u128(0xcd);
    /// Browsers keep pins through upgrades, so this never changes.
    const FIRST_PIN: &str = "000000000000000000000000000000ab-6ceadfc6d983f5971c54055e3842b870";

    fn pins() -> Pins {
        let session_cookie = "sid".parse().ok();
        let session_header = "X-Session".parse().ok();
        Pins::new(&FrontSettings { session_cookie, session_header, ..FrontSettings::default() }, [7; 32])
    }

    fn headers(name: &'static str, values: &[&str]) -> HeaderMap {
        values.iter().map(|value| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    /// The cookies that the client gets if `instance` answers a request with `cookie`, and sets `set_cookies`.
    fn set_after(cookie: &str, instance: NodeId, set_cookies: &[&str]) -> Vec<String> {
        let session = pins().take(&mut headers("cookie", &[cookie]));
        let mut answer = headers("set-cookie", set_cookies);
        pins().add(&mut answer, session, instance);
        answer.values().map(|cookie| cookie.to_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn a_pin_has_the_attributes_of_its_session_cookie_and_the_application_never_sees_it() {
        let set = set_after("", FIRST, &["sidebar=1", "sid=s%3A1; Path=/app; Max-Age=0; HttpOnly"]);
        let pin = format!("sid.swimring={FIRST_PIN}");
        assert_eq!(set[2..], [format!("{pin}; Path=/app; Max-Age=0; HttpOnly")]);

        let forged = pin.replace("ab-", "ac-");
        for (cookies, expected, left) in [
            (&[&*format!("a=1; {forged};{pin}"), "sid=2"][..], Some(FIRST), &["a=1; sid=2"][..]),
            (&[&*forged], None, &[]),
            (&["a=1;b=2"], None, &["a=1;b=2"]),
        ] {
            let mut request = headers("cookie", cookies);
            assert_eq!(pins().take(&mut request).pin, expected);
            assert_eq!(request, headers("cookie", left));
        }
    }

    #[test]
    fn a_session_that_another_instance_serves_is_pinned_there_until_its_id_changes() {
        let old = format!("sid.swimring={FIRST_PIN}");
        assert_eq!(set_after(&format!("sid=1; {old}"), FIRST, &[]), [""; 0]);
        assert_eq!(set_after("other=1", SECOND, &[]), [""; 0]);
        assert_eq!(set_after(&format!("sid=1; {old}"), SECOND, &["sid=2"]).len(), 2, "the usual pin is enough");

        let set = set_after(&format!("sid=1; {old}"), SECOND, &[]);
        assert_eq!(set, set_after("sid=1", SECOND, &[]));
        let (moved, _attributes) = set[0].split_once(';').unwrap();
        for (session, expected) in [("sid=1", SECOND), ("sid=2", FIRST)] {
            let mut request = headers("cookie", &[&format!("{old}; {session}; {moved}")]);
            assert_eq!(pins().take(&mut request).pin, Some(expected));
            assert_eq!(request, headers("cookie", &[session]));
        }
    }

    #[test]
    fn neither_a_request_with_a_key_nor_an_answer_for_shared_caches_moves_a_session() {
        let session = pins().take(&mut headers("cookie", &[&format!("sid=1; sid.swimring={FIRST_PIN}")]));
        let mut rolling = headers("set-cookie", &["sid=1"]);
        pins().add(&mut rolling, session.staying(), SECOND);
        assert_eq!(rolling, headers("set-cookie", &["sid=1", &format!("sid.swimring={FIRST_PIN}")]));

        let mut image = headers("cache-control", &["max-age=60, Public"]);
        pins().add(&mut image, session, SECOND);
        assert!(!image.contains_key(SET_COOKIE));
    }

    #[test]
    fn a_session_header_carries_its_pin_and_any_other_value_passes_unchanged() {
        for session_id in ["1", ".a.b", FIRST_PIN] {
            let mut message = headers("x-session", &[session_id]);
            let hash = pins().add(&mut message, Session::default(), FIRST);
            assert_eq!(message["x-session"], format!("{FIRST_PIN}.{session_id}"));
            let session = pins().take(&mut message);
            assert_eq!(session.pin, Some(FIRST));
            assert_eq!(session.hash, hash);
            assert_eq!(message, headers("x-session", &[session_id]));
        }
        for other in ["", "1", &format!("{}.1", FIRST_PIN.replace("ab-", "ac-"))] {
            let mut request = headers("x-session", &[other]);
            assert_eq!(pins().take(&mut request).pin, None);
            assert_eq!(request, headers("x-session", &[other]));
        }
    }
}
