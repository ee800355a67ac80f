//! For `tests/fuzz`: decodes any bytes as each message between stores, as an outbox, and as the notes in saved files.

use swimring_membership::codec::Slice;
use swimring_proto::fuzzing::assert_round_trip;

use super::moving::barrier::StageReport;
use super::moving::message::{Appended, Response, decode_request, decode_with_appended};
use super::outages::Losses;
use super::saving::notes::Stamp;
use super::saving::start::StartStatus;
use super::stored::encoding::encode;
use super::stored::entity::{Entity, Notes, Timer};
use super::stored::outbox::{ITEM, NEVER, Outbox};

/// Panics if a decoder does, or if a message changes in a round trip.
pub fn check_decoders(input: &[u8]) {
    let buffer = &mut Vec::new();
    assert_round_trip::<StageReport>(input, buffer);
    assert_round_trip::<Stamp>(input, buffer);
    assert_round_trip::<Losses>(input, buffer);
    if let Ok(request) = decode_request(input) {
        assert_eq!(decode_request(&encode(&request)), Ok(request));
    }
    if let Ok((response, appended)) = decode_with_appended(input) {
        check_response(response, appended);
    }
    if let Some(status) = StartStatus::decode(input) {
        assert_eq!(StartStatus::decode(&status.encode()), Some(status));
    }
    super::transfer::check_decoders(input);
    super::epochs::check_decoders(input);
    check_outbox(Entity::of(input).notes());
    // A fuzzer would take long to find the timer around an item.
    let timer = Timer { at: NEVER, set_by: (1, 2), method: ITEM, argument: Slice(input) };
    check_outbox(Notes { timers: vec![timer], ..Notes::default() });
}

/// The answer to copies has its own encoder, which appends only conflicts, the vacancy and the continued copies.
fn check_response(response: Response<'_>, mut appended: Appended) {
    let vacancy = std::mem::take(&mut appended.vacancy);
    let continued = std::mem::take(&mut appended.continued);
    appended.unreplicated = 0;
    let both = (response, appended);
    assert_eq!(decode_with_appended(&encode(&both)).as_ref(), Ok(&both));

    let (response, Appended { conflicts, .. }) = both;
    let mut bytes = encode(&response);
    Appended::encode_for_copies(conflicts.clone(), vacancy, &continued, &mut bytes);
    let appended = Appended { conflicts, vacancy, continued, ..Appended::default() };
    assert_eq!(decode_with_appended(&bytes), Ok((response, appended)));
}

fn check_outbox(mut notes: Notes<'_>) {
    let outbox = Outbox::take_from(&mut notes.timers);
    // An expiry is only stored beside other items.
    if outbox.is_empty() {
        return;
    }
    let bytes = outbox.encode_with(notes.clone(), (1, 2));
    let mut decoded = Entity::of(&bytes).notes();
    assert_eq!(Outbox::take_from(&mut decoded.timers), outbox);
    assert_eq!(decoded, notes);
}
