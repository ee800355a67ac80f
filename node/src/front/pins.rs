//! The cookie that names the instance with a session. It is set beside the application's session cookie, and in no other answer.

use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderValue, SET_COOKIE};

use super::settings::CookieName;
use crate::NodeId;

pub(super) struct Pins {
    session: String,
    /// It begins as the name of the session cookie does, so prefixes such as `__Host-` hold for both.
    name: String,
    key: [u8; 32],
}

impl Pins {
    pub(super) fn new(session: &CookieName, key: [u8; 32]) -> Self {
        Self { session: session.0.clone(), name: format!("{}.swimring", session.0), key }
    }

    /// The signature of an instance, of 128 bits.
    fn sign(&self, instance: NodeId) -> u128 {
        let hash = blake3::keyed_hash(&self.key, &instance.to_bytes());
        hash.as_bytes()[..16].iter().fold(0, |signature, byte| signature << 8 | u128::from(*byte))
    }

    /// The instance that the value of a pin names, if this cluster has signed it.
    pub(super) fn read(&self, value: &[u8]) -> Option<NodeId> {
        let (instance, signature) = std::str::from_utf8(value).ok()?.split_once('-')?;
        let instance = NodeId::from_u128(u128::from_str_radix(instance, 16).ok()?);
        // Numbers are compared in constant time.
        (u128::from_str_radix(signature, 16).ok()? == self.sign(instance)).then_some(instance)
    }

    /// Takes the pins out of a request, and returns the instance that the first valid one names.
    pub(super) fn take(&self, headers: &mut HeaderMap) -> Option<NodeId> {
        let cookies =
            || headers.get_all(COOKIE).into_iter().flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
        let cookies = || cookies().map(<[u8]>::trim_ascii);
        let mut pins = cookies().filter_map(|cookie| value_of(cookie, &self.name)).peekable();
        pins.peek()?;
        let instance = pins.find_map(|value| self.read(value));
        let others: Vec<&[u8]> =
            cookies().filter(|cookie| !cookie.is_empty() && value_of(cookie, &self.name).is_none()).collect();
        let others = HeaderValue::from_bytes(&others.join(&b"; "[..])).ok().filter(|others| !others.is_empty());
        match others {
            Some(others) => headers.insert(COOKIE, others),
            None => headers.remove(COOKIE),
        };
        instance
    }

    /// Adds a pin beside each session cookie of an answer. It has the same attributes, so it is deleted together with that.
    pub(super) fn add(&self, headers: &mut HeaderMap, instance: NodeId) {
        let sessions =
            headers.get_all(SET_COOKIE).into_iter().filter_map(|cookie| value_of(cookie.as_bytes(), &self.session));
        let pin = |session: &[u8]| {
            let attributes = session.iter().position(|byte| *byte == b';').map_or(&[][..], |at| &session[at..]);
            let pin = format!("{}={:032x}-{:032x}", self.name, instance.to_u128(), self.sign(instance));
            HeaderValue::from_bytes(&[pin.as_bytes(), attributes].concat()).ok()
        };
        for pin in sessions.filter_map(pin).collect::<Vec<_>>() {
            headers.append(SET_COOKIE, pin);
        }
    }
}

/// What follows `name=`, if the cookie has this name.
fn value_of<'a>(cookie: &'a [u8], name: &str) -> Option<&'a [u8]> {
    cookie.strip_prefix(name.as_bytes())?.trim_ascii_start().strip_prefix(b"=")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(name: hyper::header::HeaderName, values: &[&str]) -> HeaderMap {
        values.iter().map(|value| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_pin_has_the_attributes_of_its_session_cookie_and_the_application_never_sees_it() {
        let (pins, instance) = (Pins::new(&"sid".parse().unwrap(), [7; 32]), NodeId::from_u128(0xab));
        let mut answer = fields(SET_COOKIE, &["sidebar=1", "sid=s%3A1; Path=/app; Max-Age=0; HttpOnly"]);
        pins.add(&mut answer, instance);
        let set: Vec<&str> = answer.get_all(SET_COOKIE).iter().map(|cookie| cookie.to_str().unwrap()).collect();
        // Browsers keep pins through upgrades, so this never changes.
        let pin = "sid.swimring=000000000000000000000000000000ab-6ceadfc6d983f5971c54055e3842b870";
        assert_eq!(set[2..], [format!("{pin}; Path=/app; Max-Age=0; HttpOnly")]);

        let forged = pin.replace("ab-", "ac-");
        for (cookies, expected, left) in [
            (&[&*format!("a=1; {forged};{pin}"), "sid=2"][..], Some(instance), &["a=1; sid=2"][..]),
            (&[&*forged], None, &[]),
            (&["a=1;b=2"], None, &["a=1;b=2"]),
        ] {
            let mut request = fields(COOKIE, cookies);
            assert_eq!((pins.take(&mut request), request), (expected, fields(COOKIE, left)));
        }
    }
}
