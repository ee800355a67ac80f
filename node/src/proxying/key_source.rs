//! Finds the key of a request in its path, its query or a header.

use std::borrow::Cow;

use hyper::header::HeaderName;
use hyper::{HeaderMap, Uri};
use percent_encoding::percent_decode;

/// Where a request has its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum KeySource {
    Header(HeaderName),
    /// From 0, without empty ones.
    #[cfg_attr(not(feature = "front"), expect(dead_code, reason = "routers count empty segments too"))]
    Segment(usize),
    Query(String),
}

impl KeySource {
    /// The key of a request. Different ways to escape it give the same key.
    pub(crate) fn find<'a>(&self, uri: &'a Uri, headers: &'a HeaderMap) -> Option<Cow<'a, [u8]>> {
        let decode_form = |text: &str| percent_decode(text.replace('+', " ").as_bytes()).collect::<Vec<u8>>();
        let key: Cow<'a, [u8]> = match self {
            Self::Header(name) => headers.get(name)?.as_bytes().into(),
            Self::Segment(at) => {
                percent_decode(uri.path().split('/').filter(|part| !part.is_empty()).nth(*at)?.as_bytes()).into()
            }
            Self::Query(name) => {
                let mut pairs = uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
                let (_, value) = pairs.find(|(held, _)| decode_form(held) == name.as_bytes())?;
                decode_form(value).into()
            }
        };
        Some(key).filter(|key| !key.is_empty())
    }
}
