//! Finds the instance of a session that arrives without its pin, as it does when a page calls its own site with the visitor's cookies.
//!
//! Each node remembers the sessions of its latest requests in memory, and the other nodes ask it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use swimring_ring::KeyHash;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::typed::typed;
use crate::{Builder, CallRequest, NodeId, Outcome, Swimring};

const SERVICE: &str = "front.sessions";
/// A node remembers at least so many sessions, and at most twice as many, in about 3 MiB.
const GENERATION_MAX: usize = 16_384;
/// A node that has seen a session this recently does not ask the others. Some clients never send a pin.
const FRESH_FOR: Duration = Duration::from_secs(10);
/// How long a request waits for the other nodes.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// Most lookups at once. Clients can make up sessions, and each costs a call to every member.
const LOOKUPS_MAX: usize = 64;
/// How long a lookup waits for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a session was last seen.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Location {
    At(NodeId),
    /// No member has seen it.
    Nowhere,
    /// A member that may have seen it was not asked, or has not answered.
    Unknown,
}

/// The instance of a session, and how long ago a node has seen it there. Nodes exchange it as this pair.
type Sighting = (NodeId, Duration);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<KeyHash, (NodeId, Instant)>,
    old: HashMap<KeyHash, (NodeId, Instant)>,
}

#[derive(Debug)]
pub(super) struct RecentSessions {
    generations: Mutex<Generations>,
    lookups: Semaphore,
}

impl RecentSessions {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { generations: Mutex::default(), lookups: Semaphore::new(LOOKUPS_MAX) })
    }

    /// Lets the node answer the lookups of other members.
    pub(super) fn offer(self: &Arc<Self>, builder: Builder) -> Builder {
        let recent = Arc::clone(self);
        let answer = move |_, session: u64| std::future::ready(Ok::<_, String>(recent.recall(KeyHash(session))));
        builder.service_everywhere(SERVICE, typed(answer))
    }

    pub(super) fn note(&self, session: KeyHash, instance: NodeId) {
        let mut generations = self.generations.lock().unwrap_or_else(PoisonError::into_inner);
        if generations.young.len() >= GENERATION_MAX {
            generations.old = std::mem::take(&mut generations.young);
        }
        generations.young.insert(session, (instance, Instant::now()));
    }

    fn recall(&self, session: KeyHash) -> Option<Sighting> {
        let generations = self.generations.lock().unwrap_or_else(PoisonError::into_inner);
        let (instance, seen) = generations.young.get(&session).or_else(|| generations.old.get(&session))?;
        Some((*instance, seen.elapsed()))
    }

    /// The instance at which any node has last seen the session.
    pub(super) async fn find(&self, node: &Swimring, session: KeyHash) -> Location {
        let mut sightings = Vec::from_iter(self.recall(session));
        let is_fresh = sightings.iter().any(|(_, age)| *age < FRESH_FOR);
        let mut have_all_answered = false;
        if !is_fresh && let Ok(Ok(_permit)) = timeout(PERMIT_TIMEOUT, self.lookups.acquire()).await {
            let lookup = CallRequest::with_value(SERVICE, "session", &session.0).expect("a number can be encoded");
            let responses = node.call_members(lookup.timeout(LOOKUP_TIMEOUT).idempotent()).await;
            have_all_answered = !responses.iter().any(|(_, response)| matches!(response.outcome, Outcome::Unknown(_)));
            // Members of earlier releases, and those without a front door, refuse the call.
            let answers = responses.into_iter().filter_map(|(_, response)| response.value::<Option<Sighting>>().ok());
            sightings.extend(answers.flatten());
        }
        match sightings.into_iter().min_by_key(|(_, age)| *age) {
            Some((instance, _)) => Location::At(instance),
            None if have_all_answered => Location::Nowhere,
            None => Location::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_sessions_are_remembered() {
        let recent = RecentSessions::new();
        let instance = NodeId::from_u128(1);
        let count = 2 * GENERATION_MAX as u64 + 1;
        for session in 0..count {
            recent.note(KeyHash(session), instance);
        }
        assert_eq!(recent.recall(KeyHash(0)), None);
        assert!((count - GENERATION_MAX as u64..count).all(|session| recent.recall(KeyHash(session)).is_some()));
    }
}
