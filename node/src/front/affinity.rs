//! What ties a request to an instance: its key, or else its session.

use std::sync::Arc;

use futures_util::FutureExt;
use hyper::HeaderMap;
use hyper::http::request::Parts;

use super::Shared;
use super::pins::{Pins, Session};
use super::recent_sessions::{Location, RecentSessions};
use super::routing::Affinity;
use crate::NodeId;

/// Session state, which exists only if the application has sessions.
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
            // Noted before the request runs, because the application may call its own site meanwhile.
            recent.note(hash, instance);
        }
        if let Some(key) = self.key_of(head) {
            return (key, session.staying());
        }
        let location = match (session.pin, session.hash) {
            (Some(instance), _) => Location::At(instance),
            (None, Some(hash)) => recent.find(&self.node, hash).boxed().await,
            (None, None) => Location::Nowhere,
        };
        match location {
            Location::At(at) => (Affinity::Pin { at, session: session.hash }, session),
            Location::Nowhere => (Affinity::None, session),
            // A pin for the wrong instance would log the user out.
            Location::Unknown => (Affinity::None, session.staying()),
        }
    }

    fn key_of(&self, head: &Parts) -> Option<Affinity> {
        let key = self.settings.keys.iter().find_map(|rule| rule.find(&head.uri, &head.headers))?;
        Some(Affinity::Key(self.node.hash(&key)))
    }

    /// Pins the session of a request, or the one that its response hands out, to the instance that has answered.
    pub(super) fn pin(&self, response: &mut HeaderMap, session: Session, instance: NodeId) {
        let Some(Sessions { pins, recent }) = &self.sessions else { return };
        let handed_out = pins.add(response, session, instance);
        let moved = if session.pin == Some(instance) { None } else { session.hash };
        if let Some(hash) = handed_out.or(moved)
            && !session.stays(hash)
        {
            recent.note(hash, instance);
        }
    }
}
