//! The rules that keep one client of a shared batch from delaying or failing the others.

use bytes::Bytes;
use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;
use swimring_values::encode;

use crate::commands::reply::Reply;
use crate::commands::reply_size::Expected;

/// Whether the replies of a step, or the copies of its values, are so large that they would keep other clients waiting.
pub(super) fn is_large(Expected { reply_bytes, value_bytes }: Expected) -> bool {
    reply_bytes.max(value_bytes) > LANE_BODY_BYTES_MAX
}

/// Encodes answers. Those that do not fit into `bytes_max` become errors, so that the others arrive.
pub(super) fn encode_within(mut replies: Vec<Option<Reply>>, bytes_max: usize) -> Bytes {
    let body = encode(&Some(&replies));
    if body.len() <= bytes_max {
        return body;
    }
    let too_long = Some(Reply::error("the answer is too long"));
    let error_bytes = encode(&Some([&too_long].as_slice())).len();
    // Room for an error is set aside for each reply.
    let mut left = bytes_max.saturating_sub(replies.len() * error_bytes);
    for reply in &mut replies {
        match left.checked_sub(encode(reply).len().saturating_sub(error_bytes)) {
            Some(rest) => left = rest,
            None => reply.clone_from(&too_long),
        }
    }
    encode(&Some(replies))
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec;

    use super::*;
    use crate::wire::BatchReplies;

    #[test]
    fn an_answer_that_does_not_fit_fails_without_the_others() {
        let text = |bytes| Some(Reply::text(vec![0; bytes]));
        let too_long = Some(Reply::error("the answer is too long"));
        let replies = vec![text(500), Some(Reply::ok()), text(600), Some(Reply::Integer(7)), None];
        let within = |bytes_max| {
            let body = encode_within(replies.clone(), bytes_max);
            assert!(body.len() <= bytes_max);
            codec::decode_long::<BatchReplies>(&body).unwrap().unwrap()
        };
        assert_eq!(within(1_200), replies);
        assert_eq!(within(1_000), [text(500), Some(Reply::ok()), too_long, Some(Reply::Integer(7)), None]);
    }
}
