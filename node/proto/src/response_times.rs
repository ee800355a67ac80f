//! Tells the overload of a node or its cluster from a few slow peers.

use std::collections::VecDeque;
use std::time::Duration;

/// Three slow peers say nothing about the others.
const PEERS: usize = 7;

/// The last response time of each of the last few peers.
#[derive(Debug)]
pub struct ResponseTimes<P>(VecDeque<(P, Duration)>);

impl<P> Default for ResponseTimes<P> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<P: PartialEq> ResponseTimes<P> {
    /// Notes a response time. Returns as much of it as most peers have taken, or `None` while too few have responded.
    pub fn add(&mut self, peer: P, took: Duration) -> Option<Duration> {
        self.0.retain(|(known, _)| *known != peer);
        self.0.push_front((peer, took));
        self.0.truncate(PEERS);
        let mut times = Vec::from_iter(self.0.iter().map(|(_, took)| *took));
        times.sort_unstable();
        times.into_iter().nth_back(PEERS / 2).map(|common| common.min(took))
    }
}
