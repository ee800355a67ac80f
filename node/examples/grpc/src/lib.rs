//! The messages of the gRPC service, and its generated server and client.

include!(concat!(env!("OUT_DIR"), "/counter.Counter.rs"));

#[derive(Clone, prost::Message)]
pub struct Hit {
    #[prost(string, tag = "1")]
    pub key: String,
    /// A forwarded request is never forwarded again, even if two views differ.
    #[prost(bool, tag = "2")]
    pub is_forwarded: bool,
}

#[derive(Clone, prost::Message)]
pub struct Count {
    /// The instance that has answered.
    #[prost(string, tag = "1")]
    pub instance: String,
    #[prost(uint64, tag = "2")]
    pub hits: u64,
}

#[derive(Clone, prost::Message)]
pub struct Everything {}
