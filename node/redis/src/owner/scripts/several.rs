//! The programs of several key hashes that one call has brought. None may delay the others, so one that would have to wait gets no
//! replies, and the client's node sends it again in a call of its own.

use bytes::Bytes;
use swimring_membership::codec;
use swimring_runtime::service::HandlerError;
use swimring_values::store::Mode;

use super::running::Ending;
use super::{Commit, Finished, Program, Runner, STEPS_AT_ONCE, Tier, finish};
use crate::commands::reply::Reply;
use crate::wire::ANSWER_BYTES_MAX;
use crate::wire::delays::Timing;
use crate::wire::replies::Refusals;

impl Runner {
    /// Returns the encoded replies to the steps of all programs, once their changes have their copies.
    pub(crate) async fn run_several(&self, programs: &[Program]) -> Result<Bytes, HandlerError> {
        let steps: usize = programs.iter().map(|program| program.steps.len()).sum();
        let mut answer = Vec::new();
        codec::encode(&Some(steps), &mut answer);
        let mut endings = Vec::with_capacity(programs.len());
        let mut refusals = Refusals::new();
        let mut steps_so_far = 0;
        for few in programs.chunks(STEPS_AT_ONCE) {
            for program in few {
                let first_step = steps_so_far;
                steps_so_far += program.steps.len();
                let has_room = answer.len() < ANSWER_BYTES_MAX.min(program.allowance);
                let finished = if has_room { self.run_without_waiting(program).await } else { None };
                let Some(finished) = finished else {
                    leave_out(program, &mut answer);
                    continue;
                };
                program.count_in_load(&self.store);
                answer.extend_from_slice(without_count(&finished.answer));
                refusals.extend(finished.refusals.iter().map(|(step, refusal)| (first_step + step, *refusal)));
                endings.push(finish(&self.store, &self.channels, finished.copied, finished.messages));
            }
            tokio::task::yield_now().await;
        }
        let calls = self.store.calls().ok_or("the node has ended")?;
        let timing = Timing { received: programs[0].request.received, ran: calls.clock.now() };
        for ending in endings {
            ending.await?;
        }
        Ok(self.parcels.wrap(&calls, timing.explain(&self.store, &calls, answer.into(), Some(refusals))))
    }

    /// `None`: it has had no effect.
    async fn run_without_waiting(&self, program: &Program) -> Option<Finished> {
        let attempt = self.first_attempt(program);
        if attempt.tier != Tier::Quick {
            return None;
        }
        let _turn = self.turns.take_if_free(program.request.hash)?;
        let done = self.run_quick(program, &attempt).await;
        if matches!(done.ending, Ending::Refused { .. }) || done.reply_bytes > program.allowance {
            return None;
        }
        let (commit, copied) = self.try_commit(program, Mode::Normal, &done).ok()?;
        match (commit, done.ending) {
            (Commit::Instead(replies), _) => Some(Finished::instead(replies, copied)),
            (Commit::Stored, Ending::Answer(completion)) => Some(Finished::with(completion, copied)),
            (Commit::Conflict, _) | (_, Ending::Refused { .. }) => None,
        }
    }
}

fn leave_out(program: &Program, answer: &mut Vec<u8>) {
    for _ in &program.steps {
        codec::encode(&None::<Reply>, answer);
    }
}

/// The replies of one program, without their number.
fn without_count(answer: &[u8]) -> &[u8] {
    let (_, replies) = codec::decode_prefix::<Option<usize>>(answer).expect("this node has encoded it");
    replies
}
