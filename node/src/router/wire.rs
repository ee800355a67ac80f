//! The heads of the messages in which a request and its response travel. The data of each message is the next part of the body.
//!
//! A later release may append fields to each [`Part`].

use std::borrow::Cow;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use hyper::ext::ReasonPhrase;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::{request, response};
use hyper::{HeaderMap, StatusCode, Uri, Version};
use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};

use super::context::RequestContext;

/// A request names its version by the index.
const VERSIONS: [Version; 5] = [Version::HTTP_11, Version::HTTP_2, Version::HTTP_10, Version::HTTP_3, Version::HTTP_09];

#[derive(Serialize, Deserialize)]
pub(super) struct Head<'a> {
    /// `None` if further parts of the body follow.
    #[serde(borrow)]
    pub(super) end: Option<End<Headers<'a>>>,
    #[serde(borrow)]
    pub(super) part: Part<'a>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Part<'a> {
    Request(#[serde(borrow)] RequestHead<'a>),
    Response(#[serde(borrow)] ResponseHead<'a>),
    Body,
    /// Before the response: the handler wants the rest of the request's body.
    Continue,
    /// In place of the response, with the message of the panic.
    Panicked(&'a str),
}

/// How a body ends.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum End<T = HeaderMap> {
    Complete,
    Trailers(T),
    /// With the text of the error.
    Broken(String),
    /// A layer has limited its length. Extractors respond to that error with 413.
    TooLong,
}

#[derive(Serialize, Deserialize)]
pub(super) struct RequestHead<'a> {
    method: &'a str,
    #[serde(borrow)]
    uri: Cow<'a, str>,
    version: u8,
    #[serde(borrow)]
    headers: Headers<'a>,
    /// The length of the whole body, if that is known.
    pub(super) length: Option<u64>,
    pub(super) context: Cow<'a, RequestContext>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ResponseHead<'a> {
    status: u16,
    #[serde(borrow)]
    reason: Option<Slice<'a>>,
    #[serde(borrow)]
    headers: Headers<'a>,
    /// The length of the whole body, if that is known.
    pub(super) length: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Headers<'a>(#[serde(borrow)] Vec<Header<'a>>);

#[derive(Serialize, Deserialize)]
struct Header<'a> {
    #[serde(borrow)]
    name: Slice<'a>,
    #[serde(borrow)]
    value: Slice<'a>,
    /// Such a value stays out of logs.
    is_sensitive: bool,
}

impl<'a> Head<'a> {
    pub(super) fn new(part: Part<'a>, end: Option<&'a End>) -> Self {
        let end = end.map(|end| match end {
            End::Complete => End::Complete,
            End::Trailers(trailers) => End::Trailers(Headers::of(trailers)),
            End::Broken(error) => End::Broken(error.clone()),
            End::TooLong => End::TooLong,
        });
        Self { end, part }
    }

    /// `None` if the bytes are not valid.
    pub(super) fn decode(encoded: &'a Bytes) -> Option<(Part<'a>, Option<End>)> {
        let Self { end, part } = codec::decode_long(encoded).ok()?;
        let end = match end {
            None => None,
            Some(End::Complete) => Some(End::Complete),
            Some(End::Trailers(trailers)) => Some(End::Trailers(trailers.to_map(encoded)?)),
            Some(End::Broken(error)) => Some(End::Broken(error)),
            Some(End::TooLong) => Some(End::TooLong),
        };
        Some((part, end))
    }
}

impl<'a> RequestHead<'a> {
    pub(super) fn of(head: &'a request::Parts, length: Option<u64>, context: &'a RequestContext) -> Self {
        let uri = match head.uri.path_and_query() {
            Some(path) if head.uri.authority().is_none() => path.as_str().into(),
            _ => head.uri.to_string().into(),
        };
        let version = VERSIONS.iter().position(|version| *version == head.version).unwrap_or_default() as u8;
        let headers = Headers::of(&head.headers);
        Self { method: head.method.as_str(), uri, version, headers, length, context: Cow::Borrowed(context) }
    }

    /// The request shares the memory of `encoded`, from which this head was decoded.
    pub(super) fn to_request(&self, encoded: &Bytes, body: Body) -> Option<Request> {
        let mut request = Request::new(body);
        *request.method_mut() = self.method.parse().ok()?;
        *request.uri_mut() = Uri::from_maybe_shared(encoded.slice_ref(self.uri.as_bytes())).ok()?;
        *request.version_mut() = *VERSIONS.get(usize::from(self.version))?;
        *request.headers_mut() = self.headers.to_map(encoded)?;
        Some(request)
    }
}

impl<'a> ResponseHead<'a> {
    pub(super) fn of(head: &'a response::Parts, length: Option<u64>) -> Self {
        let reason = head.extensions.get::<ReasonPhrase>().map(|reason| Slice(reason.as_bytes()));
        Self { status: head.status.as_u16(), reason, headers: Headers::of(&head.headers), length }
    }

    /// The response shares the memory of `encoded`, from which this head was decoded.
    pub(super) fn to_response(&self, encoded: &Bytes, body: Body) -> Option<Response> {
        let mut response = Response::new(body);
        *response.status_mut() = StatusCode::from_u16(self.status).ok()?;
        *response.headers_mut() = self.headers.to_map(encoded)?;
        if let Some(reason) = self.reason {
            response.extensions_mut().insert(ReasonPhrase::try_from(reason.0).ok()?);
        }
        Some(response)
    }
}

impl<'a> Headers<'a> {
    fn of(map: &'a HeaderMap) -> Self {
        let headers = map.iter().map(|(name, value)| Header {
            name: Slice(name.as_ref()),
            value: Slice(value.as_bytes()),
            is_sensitive: value.is_sensitive(),
        });
        Self(headers.collect())
    }

    fn to_map(&self, encoded: &Bytes) -> Option<HeaderMap> {
        // With room for the length, which axum adds. A map takes more repeated headers than it can reserve.
        let mut map = HeaderMap::try_with_capacity(self.0.len() + 1).unwrap_or_default();
        for header in &self.0 {
            let mut value = HeaderValue::from_maybe_shared(encoded.slice_ref(header.value.0)).ok()?;
            value.set_sensitive(header.is_sensitive);
            map.try_append(HeaderName::from_lowercase(header.name.0).ok()?, value).ok()?;
        }
        Some(map)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const REQUEST: &[u8] = b"\x01\0\0\x03PUT\x02/k\0\x01\x01a\x01b\0\x01\x05\0\0\0\0\0\0\0";
    const RESPONSE: &[u8] = b"\x01\x01\x01\x01a\x01b\0\x01\xc8\0\0\0";

    fn encoded(part: Part<'_>, end: Option<&End>) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(&Head::new(part, end), &mut bytes);
        bytes
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_part_stay_the_same() {
        let (request, ()) = Request::put("/k").header("a", "b").body(()).unwrap().into_parts();
        let (response, ()) = Response::new(()).into_parts();
        let context = RequestContext::default();
        let trailers = End::Trailers(request.headers.clone());
        assert_eq!(encoded(Part::Request(RequestHead::of(&request, Some(5), &context)), Some(&End::Complete)), REQUEST);
        assert_eq!(encoded(Part::Response(ResponseHead::of(&response, None)), Some(&trailers)), RESPONSE);
        assert_eq!(encoded(Part::Body, Some(&End::Broken("e".into()))), b"\x01\x02\x01e\x02");
        assert_eq!(encoded(Part::Body, Some(&End::TooLong)), b"\x01\x03\x02");
        assert_eq!(encoded(Part::Continue, None), b"\0\x03");
        assert_eq!(encoded(Part::Panicked("p"), None), b"\0\x04\x01p");
    }

    #[test]
    fn a_request_of_0_1_4_is_read_with_each_version_of_http() {
        let versions = [Version::HTTP_11, Version::HTTP_2, Version::HTTP_10, Version::HTTP_3, Version::HTTP_09];
        for (number, version) in (0..).zip(versions) {
            let bytes = Bytes::from([&REQUEST[..10], &[number], &REQUEST[11..]].concat());
            let Some((Part::Request(head), Some(End::Complete))) = Head::decode(&bytes) else { panic!("no request") };
            let request = head.to_request(&bytes, Body::empty()).unwrap();
            assert_eq!(request.version(), version);
            assert_eq!(request.method(), "PUT");
            assert_eq!(request.uri(), "/k");
            assert_eq!(request.headers()["a"], "b");
            assert_eq!(head.length, Some(5));
        }
    }

    #[test]
    fn a_response_of_0_1_4_is_read_and_written_with_all_its_fields() {
        let bytes = Bytes::from_static(b"\0\x01\xc9\x01\x01r\x01\x01a\x01b\x01\x01\x05");
        let Some((Part::Response(head), None)) = Head::decode(&bytes) else { panic!("no response") };
        let (response, _) = head.to_response(&bytes, Body::empty()).unwrap().into_parts();
        assert_eq!(response.status, 201);
        assert!(response.headers["a"].is_sensitive());
        assert_eq!(encoded(Part::Response(ResponseHead::of(&response, head.length)), None), bytes);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2_000) })]

        #[test]
        fn a_damaged_head_causes_no_panic(is_request: bool, index: usize, byte: u8) {
            let mut bytes = if is_request { REQUEST } else { RESPONSE }.to_vec();
            let index = index % bytes.len();
            bytes[index] = byte;
            let bytes = Bytes::from(bytes);
            match Head::decode(&bytes) {
                Some((Part::Request(head), _)) => drop(head.to_request(&bytes, Body::empty())),
                Some((Part::Response(head), _)) => drop(head.to_response(&bytes, Body::empty())),
                _ => {}
            }
        }
    }
}
