//! What ties a request to an instance: its key, or else its session.

use std::sync::Arc;

use futures_util::FutureExt;
use hyper::HeaderMap;
use hyper::http::request::Parts;

use super::Shared;
use super::pins::{Pins, Session};
use super::recent_sessions::{RecentSessions, Whereabouts};
use super::routing::Affinity;
use crate::NodeId;

/// What a node needs if the application has sessions.
pub(super) struct Sessions {
    pub(super) pins: Pins,
    pub(super) recent: Arc<RecentSessions>,
}

impl Shared {
    /// Takes the pins out of a request. Returns its affinity and its session.
    pub(super) async fn take_affinity(&self, head: &mut Parts) -> (Affinity, Session) {
        let Some(Sessions { pins, recent }) = &self.sessions else {
            return (self.key_of(head).unwrap_or(Affinity::None), Session::default());
        };
        let session = pins.take(&mut head.headers);
        if let (Some(hash), Some(instance)) = (session.hash, session.pin) {
            // Before the request runs, because the application may ask its own site meanwhile.
            recent.note(hash, instance);
        }
        if let Some(key) = self.key_of(head) {
            return (key, session.staying());
        }
        let whereabouts = match (session.pin, session.hash) {
            (Some(instance), _) => Whereabouts::At(instance),
            (None, Some(hash)) => recent.find(&self.node, hash).boxed().await,
            (None, None) => Whereabouts::Nowhere,
        };
        match whereabouts {
            Whereabouts::At(at) => (Affinity::Pin { at, session: session.hash }, session),
            Whereabouts::Nowhere => (Affinity::None, session),
            // A pin for the wrong instance would log the user out.
            Whereabouts::Unknown => (Affinity::None, session.staying()),
        }
    }

    fn key_of(&self, head: &Parts) -> Option<Affinity> {
        let key = self.settings.keys.iter().find_map(|rule| rule.find(&head.uri, &head.headers))?;
        Some(Affinity::Key(self.node.hash(&key)))
    }

    /// Pins the session of a request, or the one that its answer hands out, to the instance that has answered.
    pub(super) fn pin(&self, answer: &mut HeaderMap, session: Session, instance: NodeId) {
        let Some(Sessions { pins, recent }) = &self.sessions else { return };
        let handed_out = pins.add(answer, session, instance);
        let moved = session.hash.filter(|_| session.pin != Some(instance));
        if let Some(hash) = handed_out.or(moved).filter(|hash| !session.stays(*hash)) {
            recent.note(hash, instance);
        }
    }
}
