//! How an application says where its requests have their keys.

use std::borrow::Cow;
use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;

use crate::proxying::key_source::KeySource;

type Find = dyn Fn(&Parts) -> Option<Bytes> + Send + Sync;

/// Where a request has its key. An empty key counts as none, and one of more than 1,024 bytes gets the status 400.
#[derive(Clone)]
pub struct KeyFrom(Arc<Find>);

impl KeyFrom {
    /// A segment of the path, percent-decoded and counted from 1. In `/rooms/lobby/socket`, the second one is `lobby`.
    ///
    /// # Panics
    /// If `number` is 0.
    #[track_caller]
    pub fn path_segment(number: usize) -> Self {
        assert!(number > 0, "the segments of a path are counted from 1");
        // Empty segments count, as they do for axum's routes.
        Self::function(move |head| {
            let segment = head.uri.path().split('/').nth(number)?;
            Some(Cow::from(percent_decode_str(segment)).into_owned())
        })
    }

    /// The first value of a header, or of an entry in the metadata of a gRPC call.
    ///
    /// # Panics
    /// If no header can have this name.
    #[track_caller]
    pub fn header(name: &str) -> Self {
        let Ok(name) = name.parse() else { panic!("{name:?} is not the name of a header") };
        Self::source(KeySource::Header(name))
    }

    /// The first value of a query parameter, percent-decoded.
    pub fn query(name: &str) -> Self {
        Self::source(KeySource::Query(name.into()))
    }

    /// What a function finds in the request head. It runs at the node that accepts the request, sees the extensions that layers have
    /// added there, and must not block.
    ///
    /// ```
    /// use swimring::router::KeyFrom;
    ///
    /// let tenant = KeyFrom::function(|head| {
    ///     // HTTP/2 has the host in the URI.
    ///     let authority = head.uri.host().or_else(|| head.headers.get("host")?.to_str().ok())?;
    ///     let host = authority.split(':').next()?;
    ///     Some(host.strip_suffix(".shop.example")?.to_lowercase())
    /// });
    /// ```
    pub fn function<K: Into<Bytes>>(find: impl Fn(&Parts) -> Option<K> + Send + Sync + 'static) -> Self {
        Self(Arc::new(move |head| find(head).map(Into::into)))
    }

    fn source(source: KeySource) -> Self {
        Self::function(move |head| Some(source.find(&head.uri, &head.headers)?.into_owned()))
    }

    pub(super) fn find(&self, head: &Parts) -> Option<Bytes> {
        (self.0)(head).filter(|key| !key.is_empty())
    }
}

impl Debug for KeyFrom {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("KeyFrom")
    }
}
