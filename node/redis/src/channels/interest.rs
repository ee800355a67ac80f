//! Which members have subscribers for a message, so that a `PUBLISH` goes only to them. Decisions only.
//!
//! With its answer to a message, a member gives the publisher a [`Summary`] of its subscriptions, which is valid for a few seconds. Before it
//! confirms a subscription that such a summary lacks, it revokes that summary.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;
use swimring_membership::{Instance, Instant, State};
use swimring_ring::KeyHash;

use super::Kind;

/// For how long a publisher relies on a summary. A `SUBSCRIBE` waits at most about as long for a publisher that is silent.
const VALID_FOR: Duration = Duration::from_secs(5);
/// The member counts from later than the publisher, and a little longer, in case their clocks run at different rates.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(50);
/// A summary has at most 2 KiB. A member with many more names than buckets gets all messages.
const BUCKETS: u64 = 1 << 14;

/// Stands for all names with a similar hash, or for all patterns.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Bucket(u16);

impl Bucket {
    const PATTERNS: Self = Self(0);

    pub(crate) fn of(kind: Kind, name_hash: KeyHash) -> Self {
        if kind == Kind::Pattern { Self::PATTERNS } else { Self(1 + (name_hash.0 % (BUCKETS - 1)) as u16) }
    }
}

/// One bit for each bucket with subscribers.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Summary(Blob);

impl Summary {
    fn has(&self, bucket: Bucket) -> bool {
        self.0.0.get(usize::from(bucket.0 / 8)).is_some_and(|byte| byte >> (bucket.0 % 8) & 1 == 1)
    }

    fn add(&mut self, bucket: Bucket) {
        let bytes = &mut self.0.0;
        let byte = usize::from(bucket.0 / 8);
        bytes.resize(bytes.len().max(byte + 1), 0);
        bytes[byte] |= 1 << (bucket.0 % 8);
    }
}

#[derive(Debug)]
struct Lease {
    summary: Summary,
    until: Instant,
}

/// Names a summary that a publisher has got.
#[derive(Copy, Clone, Debug)]
pub(super) struct Grant {
    pub(super) publisher: Instance,
    pub(super) until: Instant,
}

impl Grant {
    /// Whether the summary is out of use if the view lists a process of the publisher's node in this state. One that is listed as dead may be
    /// alive, and one that has left may be the publisher's predecessor.
    pub(super) fn has_ended_with(self, listed: Instance, state: State) -> bool {
        listed == self.publisher && state == State::Left
    }
}

/// The subscriptions of this node, and the summaries that publishers have of them.
#[derive(Debug, Default)]
pub(super) struct Interest {
    /// How many subscriptions each bucket has.
    counts: BTreeMap<Bucket, usize>,
    granted: BTreeMap<Instance, Lease>,
}

impl Interest {
    pub(super) fn add(&mut self, bucket: Bucket) {
        *self.counts.entry(bucket).or_default() += 1;
    }

    pub(super) fn remove(&mut self, bucket: Bucket) {
        let count = self.counts.get_mut(&bucket).expect("each subscription was added");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&bucket);
        }
    }

    pub(super) fn grant(&mut self, now: Instant, publisher: Instance) -> Summary {
        let mut summary = Summary::default();
        for bucket in self.counts.keys() {
            summary.add(*bucket);
        }
        self.granted.retain(|_, lease| now < lease.until);
        self.granted.insert(publisher, Lease { summary: summary.clone(), until: now + VALID_FOR + CLOCK_TOLERANCE });
        summary
    }

    /// The summaries by which publishers would hold back messages for these buckets.
    pub(super) fn to_revoke(&self, now: Instant, buckets: &BTreeSet<Bucket>) -> Vec<Grant> {
        let is_outdated = |lease: &Lease| now < lease.until && !buckets.iter().all(|bucket| lease.summary.has(*bucket));
        let outdated = self.granted.iter().filter(|(_, lease)| is_outdated(lease));
        outdated.map(|(publisher, lease)| Grant { publisher: *publisher, until: lease.until }).collect()
    }

    /// The publisher may have got a later summary meanwhile, which stays.
    pub(super) fn note_revoked(&mut self, grant: Grant) {
        let Grant { publisher, until } = grant;
        if self.granted.get(&publisher).is_some_and(|lease| lease.until == until) {
            self.granted.remove(&publisher);
        }
    }
}

/// The summaries that this node has of other members.
#[derive(Debug, Default)]
pub(super) struct Audiences(BTreeMap<Instance, Audience>);

#[derive(Debug)]
struct Audience {
    /// `None` while it is on its way.
    summary: Option<Summary>,
    until: Instant,
}

impl Audiences {
    pub(super) fn may_want(&self, now: Instant, member: Instance, kind: Kind, bucket: Bucket) -> bool {
        let wants = |summary: &Summary| summary.has(bucket) || kind == Kind::Channel && summary.has(Bucket::PATTERNS);
        self.summary(now, member).is_none_or(wants)
    }

    fn summary(&self, now: Instant, member: Instance) -> Option<&Summary> {
        self.0.get(&member).filter(|audience| now < audience.until)?.summary.as_ref()
    }

    /// Returns whether the next request to a member has to ask for its summary. A member has one request in flight at a time.
    pub(super) fn begin_request(&mut self, now: Instant, member: Instance) -> bool {
        let is_needed = self.summary(now, member).is_none();
        if is_needed {
            self.0.retain(|_, audience| now < audience.until);
            self.0.insert(member, Audience { summary: None, until: now + VALID_FOR });
        }
        is_needed
    }

    /// Ignores a summary that was revoked while it was on its way.
    pub(super) fn note_summary(&mut self, member: Instance, summary: Summary) {
        if let Some(audience) = self.0.get_mut(&member) {
            audience.summary = Some(summary);
        }
    }

    pub(super) fn revoke(&mut self, member: Instance) {
        self.0.remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{NodeId, codec};
    use swimring_values::encode;

    use super::*;
    use crate::channels::{PubSubRequest, PubSubResponse};

    const NOW: Instant = Instant::ORIGIN;
    const ROOM: Bucket = Bucket(7);

    fn process() -> Instance {
        Instance { node: NodeId::from_u128(1), life: 1 }
    }

    #[test]
    fn a_member_gets_no_messages_without_subscribers_until_its_summary_expires() {
        let mut interest = Interest::default();
        interest.add(Bucket(8));
        let mut audiences = Audiences::default();
        assert!(audiences.begin_request(NOW, process()));
        audiences.note_summary(process(), interest.grant(NOW, process()));
        let may_want = |now, bucket| audiences.may_want(now, process(), Kind::Channel, bucket);
        assert_eq!(
            [may_want(NOW, ROOM), may_want(NOW, Bucket(8)), may_want(NOW + VALID_FOR, ROOM)],
            [false, true, true]
        );
        assert_eq!(interest.to_revoke(NOW + VALID_FOR, &[ROOM].into()).len(), 1);
        assert!(interest.to_revoke(NOW, &[Bucket(8)].into()).is_empty());
    }

    #[test]
    fn the_departure_of_an_earlier_process_revokes_nothing() {
        let restarted = Instance { life: 2, ..process() };
        let grant = Grant { publisher: restarted, until: NOW + VALID_FOR };
        assert!(!grant.has_ended_with(process(), State::Left));
        assert!(!grant.has_ended_with(restarted, State::Down));
        assert!(grant.has_ended_with(restarted, State::Left));
    }

    #[test]
    fn a_revocation_that_overtakes_its_summary_counts() {
        let mut audiences = Audiences::default();
        assert!(audiences.begin_request(NOW, process()));
        audiences.revoke(process());
        audiences.note_summary(process(), Summary::default());
        assert!(audiences.may_want(NOW, process(), Kind::Channel, ROOM));
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_summaries_stay_the_same() {
        let mut interest = Interest::default();
        interest.add(Bucket::of(Kind::Pattern, KeyHash(3)));
        interest.add(Bucket::of(Kind::Channel, KeyHash(16_383 + 9)));
        let response = (PubSubResponse { counts: vec![5], names: Vec::new() }, Some(interest.grant(NOW, process())));
        let bytes = [1, 5, 0, 1, 2, 0b1, 0b100];
        assert_eq!(*encode(&response), bytes);
        assert_eq!(codec::decode(&bytes), Ok(response));

        assert_eq!(*encode(&PubSubRequest::Revoke), [4]);
        assert_eq!(codec::decode_borrowed(&[4]), Ok(PubSubRequest::Revoke));
    }
}
