//! Answers to claims that name their entries by manifests. Such a claim stays in flight until the claimant has them all,
//! so for all other rules its answer is only late.

use std::collections::BTreeMap;

use swimring_membership::{Instance, Instant, codec};

use super::Moving;
use super::conflicts::Source;
use crate::replica::stored::Stored;
use crate::replica::stored::encoding::encode;
use crate::replica::stored::entries::{Entry, Full};
use crate::replica::stored::requests::RequestOutcome;
use crate::replica::transfer::{Arrival, Manifest, Named, Priority, WantId};

/// The rest of a larger `{tag}` is saved in later batches.
const LOGGED_AT_ONCE_BYTES: usize = 1 << 20;
/// The first byte of an answer with manifests. These follow, and then the usual answer.
const WITH_MANIFESTS: u8 = 65;

pub(crate) fn prepend_manifests(manifests: &[Manifest], answer: Vec<u8>) -> Vec<u8> {
    if manifests.is_empty() { answer } else { [encode(&(WITH_MANIFESTS, manifests)), answer].concat() }
}

pub(super) fn split_manifests(body: &[u8]) -> Option<(Vec<Manifest>, &[u8])> {
    codec::decode_long_prefix(body.strip_prefix(&[WITH_MANIFESTS])?).ok()
}

#[derive(Debug)]
pub(super) struct IncompleteAnswer {
    from: Instance,
    body: Vec<u8>,
    /// All groups of the claim.
    groups: Vec<u16>,
    wants: Vec<WantId>,
    entries: Vec<Named>,
}

#[derive(Debug, Default)]
pub(super) struct IncompleteAnswers {
    by_request: BTreeMap<u64, IncompleteAnswer>,
    request_of: BTreeMap<WantId, u64>,
}

impl<W> Moving<W> {
    /// Returns false if this is not the answer of a present peer to a claim.
    pub(super) fn await_entries(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        request: u64,
        manifests: Vec<Manifest>,
        body: &[u8],
    ) -> bool {
        let Some(sent) = self.requests.get(request).filter(|sent| !sent.claims.is_empty()) else { return false };
        let Some(peer) = self.peers.get(&sent.to).filter(|peer| peer.id == sent.peer) else { return false };
        if manifests.is_empty() {
            return false;
        }
        let from = peer.process;
        let groups: Vec<u16> = sent.claims.iter().map(|asked| asked.group).collect();
        let priority = Priority::urgent_if(groups.iter().any(|group| self.claims.is_urgent(*group)));
        let want = |manifest| self.transfers.want(now, stored, from, manifest, priority);
        let wants: Vec<WantId> = manifests.into_iter().map(want).collect();
        self.incomplete.request_of.extend(wants.iter().map(|want| (*want, request)));
        let answer = IncompleteAnswer { from, body: body.to_vec(), groups, wants, entries: Vec::new() };
        self.incomplete.by_request.insert(request, answer);
        self.take_arrivals(now, stored);
        true
    }

    pub(super) fn hurry_pulls(&mut self, group: u16) {
        for answer in self.incomplete.by_request.values().filter(|answer| answer.groups.contains(&group)) {
            for want in &answer.wants {
                self.transfers.hurry(answer.from, *want);
            }
        }
    }

    pub(crate) fn take_arrivals(&mut self, now: Instant, stored: &mut Stored<W>) {
        while let Some(Arrival { want, entries, .. }) = self.transfers.poll_arrival() {
            self.pulled_repairs.note_arrival(want);
            let Some(request) = self.incomplete.request_of.remove(&want) else { continue };
            let Some(mut answer) = self.incomplete.by_request.remove(&request) else { continue };
            let Some(entries) = entries else {
                self.end_request(now, stored, request, RequestOutcome::Failed, &[]);
                continue;
            };
            answer.entries.extend(entries);
            answer.wants.retain(|open| *open != want);
            if !answer.wants.is_empty() {
                self.incomplete.by_request.insert(request, answer);
            } else if answer.entries.iter().all(|named| self.still_has(stored, *named)) {
                self.end_request(now, stored, request, RequestOutcome::Body(&answer.body), &answer.entries);
            } else {
                self.end_request(now, stored, request, RequestOutcome::Failed, &[]);
            }
        }
    }

    /// During the pull, the store may have dropped an entry, or staged an earlier version from another source.
    fn still_has(&self, stored: &Stored<W>, Named { version, is_deleted }: Named) -> bool {
        let staged = self.transfers.staging.get(version).map(Entry::version);
        let held = stored.entries.get_by_number(version.group.into(), version.key).map(Entry::version);
        staged.max(held).map_or(is_deleted, |latest| latest >= version.version)
    }

    /// Has the effect of a message with these entries. Fails if the store has refused any.
    pub(super) fn merge_named(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        named: &[Named],
        source: Source,
    ) -> Result<(), Full> {
        let mut outcome = Ok(());
        let mut bytes_by_key_hash = BTreeMap::new();
        for Named { version, .. } in named {
            let Some(staged) = self.transfers.staging.take(*version).map(Entry::into_change) else {
                if let Some(holder) = source.holder {
                    self.note_confirmed(now, stored, *version, holder);
                }
                continue;
            };
            let bytes = bytes_by_key_hash.entry(staged.place).or_insert(0);
            stored.entries.log.defers = *bytes > LOGGED_AT_ONCE_BYTES;
            *bytes += staged.content.bytes();
            let holder = source.holder.filter(|_| staged.version == version.version);
            let merge = |stored: &mut Stored<W>| self.merge_staged(now, stored, staged, Source { holder, ..source });
            outcome = stored.log_beyond_limit(merge).and(outcome);
        }
        stored.entries.log.defers = false;
        outcome
    }
}
