//! What an owner appends to the [replies](BatchReplies) of a batch, and how the client's node reads both.
//!
//! Since 0.1.6, the cause of a [delay](super::delays) may follow. Since 0.1.7, the refusals among the replies follow that.

use bytes::Bytes;
use swimring_membership::codec::{self, Malformed};
use swimring_proto::requests::Cause;

use super::BatchReplies;
use crate::commands::refusal::{Answer, OwnerRefusal, Refusal};
use crate::commands::reply::Reply;

/// [`BatchReplies`] whose refusals are types.
pub(crate) type BatchAnswers = Option<Vec<Option<Answer>>>;

/// Each with its position among the replies, in their order.
pub(crate) type Refusals = Vec<(usize, OwnerRefusal)>;

#[derive(PartialEq, Debug, Default)]
pub(crate) struct Appendix {
    pub(crate) delay: Option<Cause>,
    /// `None` if no reply is an error, or the owner runs an earlier release.
    pub(crate) refusals: Option<Refusals>,
}

impl Appendix {
    pub(crate) fn append_to(self, replies: Bytes) -> Bytes {
        if self == Self::default() {
            return replies;
        }
        let mut body = Vec::from(replies);
        codec::encode(&self.delay, &mut body);
        if self.refusals.is_some() {
            codec::encode(&self.refusals, &mut body);
        }
        body.into()
    }
}

/// Turns the refusals of an owner into replies. Also returns what its [`Appendix`] has to say of them.
pub(crate) fn to_replies(answers: Vec<Option<Answer>>) -> (Vec<Option<Reply>>, Option<Refusals>) {
    let by_owner = |(at, answer): (usize, &Option<Answer>)| match answer {
        Some(Answer::Refused(Refusal::ByOwner(refusal))) => Some((at, *refusal)),
        _ => None,
    };
    let has_errors = answers.iter().flatten().any(Answer::is_error);
    let refusals = has_errors.then(|| answers.iter().enumerate().filter_map(by_owner).collect());
    (answers.into_iter().map(|answer| answer.map(Answer::into_reply)).collect(), refusals)
}

/// Also returns the cause of a delay.
pub(crate) fn decode(body: &[u8]) -> Result<(BatchAnswers, Option<Cause>), Malformed> {
    let (replies, mut rest): (BatchReplies, _) = codec::decode_huge_prefix(body)?;
    let delay = codec::decode_appended(&mut rest);
    let refusals: Option<Refusals> = codec::decode_appended(&mut rest);
    let answer_of = |position: usize, reply| match &refusals {
        None => Answer::by_text(reply),
        Some(refusals) => match refusals.binary_search_by_key(&position, |(at, _)| *at) {
            Ok(found) => refusals[found].1.into(),
            Err(_) => Answer::Given(reply),
        },
    };
    let answers_of = |replies: Vec<Option<Reply>>| {
        replies.into_iter().enumerate().map(|(at, reply)| Some(answer_of(at, reply?))).collect()
    };
    Ok((replies.map(answers_of), delay))
}

#[cfg(test)]
mod tests {
    use swimring_values::encode;

    use super::*;

    #[test]
    fn an_error_of_a_script_is_no_refusal_even_with_the_text_of_one() {
        let answers = vec![Some(Answer::Given(OwnerRefusal::Full.reply())), None, Some(OwnerRefusal::Full.into())];
        let (replies, refusals) = to_replies(answers.clone());
        let body = Appendix { delay: None, refusals }.append_to(encode(&Some(replies)));
        assert_eq!(decode(&body), Ok((Some(answers), None)));
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_appendix_keeps_its_bytes() {
        use OwnerRefusal::{Busy, Full, MayBeMissing, NeedsMemory, ReplyLost, ReplyTooLong, TooMuch};
        let refusals =
            Some((5..).zip([Full, TooMuch, MayBeMissing, Busy, ReplyLost, NeedsMemory(7), ReplyTooLong]).collect());
        let body = Appendix { delay: Some(Cause::Disk), refusals }.append_to(Bytes::new());
        assert_eq!(*body, [1, 2, 1, 7, 5, 0, 6, 1, 7, 2, 8, 3, 9, 4, 10, 5, 7, 11, 6]);
    }
}
