//! Groups the parts of a client's commands by owner, and sends one such batch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use smallvec::SmallVec;
use swimring_membership::NodeId;
use swimring_membership::codec::Slice;
use swimring_ring::KeyHash;

use super::Keyed;
use crate::clients::calling::{Failure, batch_of, call};
use crate::clients::context::Redis;
use crate::clients::repeating::Repetition;
use crate::clients::sharing::{self, Route};
use crate::commands::split::Command;
use crate::wire::replies::BatchAnswers;
use crate::wire::{Batch, COMMANDS_MAX, ProgramStart, Senders, Tickets};

/// Soft limit for one batch, like [`COMMANDS_MAX`]. Beyond it, only commands at the same key hash are added.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Few batches have to grow beyond this.
const USUAL_PARTS: usize = 16;

/// A command for one key.
#[derive(Copy, Clone)]
pub(crate) struct Part<'a> {
    pub(super) key_hash: KeyHash,
    pub(super) command: &'a Command,
    pub(super) of: &'a Keyed,
    /// The same for all parts at its key hash.
    pub(super) repetition: Repetition,
    /// The position of its reply among those of all parts.
    pub(super) answer: usize,
    /// See [`signals`](crate::owner::signals). The same for all parts at its key hash.
    pub(super) is_early: bool,
    /// For the replies of its step, if its owner has asked for an allowance.
    pub(super) needed_bytes: usize,
}

impl<'a> Part<'a> {
    pub(crate) fn new(of: &'a Keyed, part: usize, key_hash: KeyHash, answer: usize, is_early: bool) -> Self {
        Self {
            key_hash,
            command: &of.parts[part],
            of,
            repetition: Repetition::Never,
            answer,
            is_early,
            needed_bytes: 0,
        }
    }

    pub(super) fn is_read(&self) -> bool {
        self.of.definition.spec.is_read
    }

    pub(super) fn is_beside(&self, next: &Self) -> bool {
        self.key_hash == next.key_hash
    }
}

/// The commands that one owner gets together.
pub(super) struct OwnerBatch<'a> {
    pub(super) owner: Option<NodeId>,
    pub(super) parts: Vec<Part<'a>>,
    /// Whether the commands of each key hash run in a workspace, as scripts do.
    is_program: bool,
    bytes: usize,
}

/// Those at one key hash stay in one batch. Without `may_share`, each program gets a batch of its own, in which it may wait.
pub(super) fn group_by_owner<'a>(redis: &Redis, parts: &[Part<'a>], may_share: bool) -> Vec<OwnerBatch<'a>> {
    let joins_programs = may_share && redis.has_patches();
    let view = redis.host().view();
    let mut batches: Vec<OwnerBatch<'a>> = Vec::new();
    // The position of each owner's last batch.
    let mut last_batches = BTreeMap::new();
    // Each lookup misses the cache. In a loop of their own, the lookups wait for the memory at the same time.
    let ring = view.value_ring();
    let owners: SmallVec<[_; USUAL_PARTS]> =
        parts.chunk_by(Part::is_beside).map(|together| ring.owner(together[0].key_hash).ok()).collect();
    for (together, owner) in parts.chunk_by(Part::is_beside).zip(owners) {
        let is_program = together.iter().any(|part| part.of.step.is_some());
        let at = last_batches.entry((owner, together[0].is_early, is_program)).or_insert(batches.len());
        if is_program && !joins_programs || batches.get(*at).is_none_or(OwnerBatch::is_full) {
            *at = batches.len();
            let parts = Vec::with_capacity(parts.len().min(USUAL_PARTS));
            batches.push(OwnerBatch { owner, parts, is_program, bytes: 0 });
        }
        let batch = &mut batches[*at];
        batch.bytes += together.iter().flat_map(|part| part.command).map(Bytes::len).sum::<usize>();
        batch.parts.extend_from_slice(together);
    }
    batches
}

impl<'a> OwnerBatch<'a> {
    fn is_full(&self) -> bool {
        self.parts.len() >= COMMANDS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// For the longest replies of one step, as far as its owner has told.
    pub(super) fn needed_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.needed_bytes).max().unwrap_or(0)
    }

    fn is_read(&self) -> bool {
        self.parts.iter().all(Part::is_read)
    }

    fn is_early(&self) -> bool {
        self.parts[0].is_early
    }

    fn commands(&self) -> impl ExactSizeIterator<Item = &'a Command> + Clone {
        self.parts.iter().map(|part| part.command)
    }

    /// Whether the owner's own node has to make a call too.
    pub(super) fn needs_call(&self) -> bool {
        self.is_program || self.is_early() || self.parts.iter().any(|part| part.repetition != Repetition::Never)
    }

    /// The position of the first command at each key hash.
    fn starts(&self) -> impl Iterator<Item = usize> {
        (0..self.parts.len()).filter(|at| *at == 0 || !self.parts[at - 1].is_beside(&self.parts[*at]))
    }

    fn tickets(&self) -> Tickets {
        self.starts().filter_map(|at| Some((at, self.parts[at].repetition.ticket()?))).collect()
    }

    fn routing_key(&self, database: u8, at: usize) -> &'a [u8] {
        self.parts[at].of.routing_key(database, self.parts[at].command)
    }

    fn further_programs(&self, database: u8) -> Vec<ProgramStart<'a>> {
        if !self.is_program {
            return Vec::new();
        }
        self.starts().skip(1).map(|at| (at, Slice(self.routing_key(database, at)))).collect()
    }

    /// Sends it in a call that it shares with other clients if possible, and otherwise in one of its own.
    pub(super) async fn send(
        &self,
        redis: &Redis,
        database: u8,
        watched: &[(Bytes, u64)],
        may_share: bool,
        allowance: Option<usize>,
    ) -> Result<BatchAnswers, Failure> {
        let is_shared = may_share && !self.is_program && !self.is_early() && sharing::takes(redis, self.commands());
        if is_shared && let Some(owner) = self.owner {
            let route = Route { owner, database, is_read: self.is_read() };
            return Ok(Some(sharing::ask(redis, route, self.commands(), &self.tickets()).await?.into_vec()));
        }
        let batch = batch_of(database, watched, self.parts.iter().map(|part| part.command));
        let replies = Box::pin(self.send_alone(redis, batch, allowance)).await?;
        let has_several_programs = self.is_program && self.starts().nth(1).is_some();
        // Without the first answer, asking again could continue forever.
        let is_valid =
            has_several_programs || replies.as_ref().is_none_or(|replies| replies.first().is_some_and(Option::is_some));
        if is_valid { Ok(replies) } else { Err(Failure::other_release()) }
    }

    async fn send_alone<'b>(
        &'b self,
        redis: &Redis,
        mut batch: Batch<'b>,
        allowance: Option<usize>,
    ) -> Result<BatchAnswers, Failure> {
        let allowance = allowance.filter(|_| redis.has_patches());
        let senders = Senders { tickets: self.tickets(), is_early: self.is_early(), allowance, ..Senders::default() };
        let tag = Bytes::copy_from_slice(self.routing_key(batch.database, 0));
        let further_programs = self.further_programs(batch.database);
        let send = |batch: &Batch<'_>| {
            let body = batch.encode_with(&redis.calls().clock, &senders, &further_programs);
            call(redis.calls(), tag.clone(), body, self.is_read())
        };
        if redis.has_queues() {
            let replies = send(&batch).await?;
            let lacks_script = replies.as_ref().is_some_and(Vec::is_empty);
            if !lacks_script {
                return Ok(replies);
            }
        }
        self.add_texts(&mut batch);
        send(&batch).await
    }

    /// Replaces the first use of each script's digest with its text.
    fn add_texts<'b>(&'b self, batch: &mut Batch<'b>) {
        let mut digests = BTreeSet::new();
        for (part, command) in self.parts.iter().zip(&mut batch.commands) {
            if let Some(text) = part.of.step.as_ref().and_then(|step| step.text.as_ref())
                && digests.insert(&part.command[1])
            {
                command[0] = Slice(if part.is_read() { b"EVAL_RO" } else { b"EVAL" });
                command[1] = Slice(text);
            }
        }
    }
}
