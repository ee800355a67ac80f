//! Commands on streams, without consumer groups. `XREAD` is a [blocking](super::blocking) command.

use std::ops::Range;

use std::collections::BTreeSet;

use swimring_membership::codec::Slice;
use swimring_values::replica::stored::collection::{Collection, Edit, Element, Kind, encode_edits};

use self::entry::StreamId;
use self::trimming::{Threshold, Trimming};
use super::collections::count;
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, integer, syntax_error, wrong_number};

pub(crate) mod entry;
mod trimming;

/// The position of the first entry, after the header.
const FIRST: usize = 1;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    match (name, arguments) {
        ("XADD", _) => add(database, key, arguments),
        ("XLEN", []) => Ok(count(Stream::at(database, key)?.len())),
        ("XRANGE" | "XREVRANGE", _) => select(database, command).map(Selection::into_reply),
        ("XDEL", ids) => delete(database, key, ids),
        ("XTRIM", options) => trim(database, key, options),
        _ => Err(syntax_error()),
    }
}

/// Without elements if the key has no value.
pub(crate) struct Stream(pub(crate) Collection);

impl Stream {
    fn at<W>(database: &mut Database<'_, W>, key: &[u8]) -> Result<Self, Reply> {
        database.collection(key, Kind::Stream).map(Self)
    }

    fn exists(&self) -> bool {
        self.0.len() > 0
    }

    fn len(&self) -> usize {
        self.0.len().saturating_sub(FIRST)
    }

    fn id_at(&self, position: usize) -> Option<StreamId> {
        self.0.at(position).map(|element| StreamId::of(element.value()))
    }

    pub(crate) fn newest_entry(&self) -> Option<StreamId> {
        self.id_at(self.len()).filter(|_| self.len() > 0)
    }

    /// The highest id that the stream has ever had.
    fn last_id(&self) -> StreamId {
        self.id_at(0).max(self.newest_entry()).unwrap_or_default()
    }

    /// The position of the first entry for whose id `is_before` is false.
    fn position(&self, is_before: impl Fn(StreamId) -> bool) -> usize {
        let is_header = |element: &[u8]| element.len() == size_of::<StreamId>();
        self.0.partition_point(|element| is_header(element.value()) || is_before(StreamId::of(element.value())))
    }

    /// How many of the oldest entries have to go, after one with the id `added` has been appended.
    fn count_trimmed(&self, trimming: &Trimming, added: Option<StreamId>) -> usize {
        let length = self.len() + usize::from(added.is_some());
        let surplus = match trimming.threshold {
            None => 0,
            Some(Threshold::MaxLength(most)) => length.saturating_sub(most),
            Some(Threshold::MinId(least)) if added.is_some_and(|added| added < least) => length,
            Some(Threshold::MinId(least)) => self.position(|id| id < least).saturating_sub(FIRST),
        };
        trimming.removed(surplus, length)
    }
}

/// The edits that keep the last id although its entry is removed. Other removals add nothing, so they fit into a full store.
fn keep_last_id(last: StreamId) -> Vec<u8> {
    encode_edits([Edit::Insert(0, Slice(&entry::header(last))), Edit::Cut(1, 1)])
}

fn remove_oldest(removed: usize, length: usize, last: StreamId) -> Vec<u8> {
    let mut edits = encode_edits((removed > 0).then_some(Edit::Cut(FIRST, removed)));
    if removed > 0 && removed == length {
        edits.extend(keep_last_id(last));
    }
    edits
}

/// The id argument of `XADD`.
#[derive(Copy, Clone, PartialEq)]
enum WantedId {
    Any,
    InMillisecond(u64),
    Exact(StreamId),
}

impl WantedId {
    fn parse(text: &[u8]) -> Result<Self, Reply> {
        Ok(match text.strip_suffix(b"-*") {
            _ if text == b"*" => Self::Any,
            Some(ms) if !ms.contains(&b'-') => Self::InMillisecond(StreamId::parse(ms, 0)?.ms()),
            _ => Self::Exact(StreamId::parse(text, 0)?),
        })
    }

    /// Ids rise even if this clock is behind that of an earlier owner.
    fn after(self, last: StreamId, unix_ms: u64) -> Result<StreamId, Reply> {
        let exhausted = || Reply::error("The stream has exhausted the last possible ID, unable to add more items");
        let least = last.next().ok_or_else(exhausted)?;
        match self {
            Self::Any => Ok(least.max(StreamId::new(unix_ms, 0))),
            Self::InMillisecond(ms) if ms >= least.ms() => Ok(least.max(StreamId::new(ms, 0))),
            Self::Exact(id) if id >= least => Ok(id),
            _ => Err(Reply::error("The ID specified in XADD is equal or smaller than the target stream top item")),
        }
    }
}

fn add<W>(database: &mut Database<'_, W>, key: &[u8], mut words: &[&[u8]]) -> CommandResult {
    let mut trimming = Trimming::default();
    let mut creates = true;
    let wanted = loop {
        if trimming.take_option(&mut words)? {
            continue;
        }
        match words.split_off_first() {
            Some(word) if word.eq_ignore_ascii_case(b"NOMKSTREAM") => creates = false,
            Some(id) => break WantedId::parse(id)?,
            None => break WantedId::Any,
        }
    };
    trimming.check(false)?;
    if words.is_empty() || words.len() % 2 == 1 {
        return Err(wrong_number("XADD"));
    }
    if wanted == WantedId::Exact(StreamId::MIN) {
        return Err(Reply::error("The ID specified in XADD must be greater than 0-0"));
    }
    let stream = Stream::at(database, key)?;
    if !stream.exists() && !creates {
        return Ok(Reply::Null);
    }
    let id = wanted.after(stream.last_id(), database.unix_ms.max(0) as u64)?;
    let header = entry::header(StreamId::MIN);
    let element = entry::encode(id, words);
    let creation = (!stream.exists()).then_some(Edit::Insert(0, Slice(&header)));
    let mut edits = encode_edits(creation.into_iter().chain([Edit::Insert(FIRST + stream.len(), Slice(&element))]));
    edits.extend(remove_oldest(stream.count_trimmed(&trimming, Some(id)), stream.len() + 1, id));
    database.edit(key, stream.0, &edits)?;
    Ok(Reply::text(id.to_string()))
}

fn trim<W>(database: &mut Database<'_, W>, key: &[u8], mut options: &[&[u8]]) -> CommandResult {
    let mut trimming = Trimming::default();
    while !options.is_empty() {
        if !trimming.take_option(&mut options)? {
            return Err(syntax_error());
        }
    }
    trimming.check(true)?;
    let stream = Stream::at(database, key)?;
    let removed = stream.count_trimmed(&trimming, None);
    let edits = remove_oldest(removed, stream.len(), stream.last_id());
    database.edit(key, stream.0, &edits)?;
    Ok(count(removed))
}

fn delete<W>(database: &mut Database<'_, W>, key: &[u8], ids: &[&[u8]]) -> CommandResult {
    let stream = Stream::at(database, key)?;
    if !stream.exists() {
        return Ok(count(0));
    }
    let mut positions = BTreeSet::new();
    for id in ids {
        let id = StreamId::parse(id, 0)?;
        let position = stream.position(|held| held < id);
        if stream.id_at(position) == Some(id) {
            positions.insert(position);
        }
    }
    let mut edits = encode_edits(positions.iter().rev().map(|position| Edit::Cut(*position, 1)));
    if positions.contains(&stream.len()) {
        edits.extend(keep_last_id(stream.last_id()));
    }
    database.edit(key, stream.0, &edits)?;
    Ok(count(positions.len()))
}

#[derive(Copy, Clone)]
enum End {
    Lower,
    Upper,
}

/// The last id that a range includes at one end.
fn bound(text: &[u8], end: End) -> Result<StreamId, Reply> {
    let (sequence, inwards, name) = match end {
        End::Lower => (0, 1, "start"),
        End::Upper => (u64::MAX, -1, "end"),
    };
    match text {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        [b'(', excluded @ ..] => {
            let included = StreamId::parse(excluded, sequence)?.0.checked_add_signed(inwards);
            included.map(StreamId).ok_or_else(|| Reply::error(format_args!("invalid {name} ID for the interval")))
        }
        _ => StreamId::parse(text, sequence),
    }
}

/// The entries that a command has asked for.
pub(super) struct Selection {
    stream: Stream,
    pub(super) positions: Range<usize>,
    is_reversed: bool,
    /// With `COUNT 0`, Redis answers with no array.
    wants_none: bool,
}

impl Selection {
    fn into_reply(self) -> Reply {
        if self.stream.exists() && self.wants_none {
            return Reply::NullArray;
        }
        let mut entries: Vec<Reply> = self.stream.0.range(self.positions).map(reply_of).collect();
        if self.is_reversed {
            entries.reverse();
        }
        Reply::Array(entries)
    }
}

/// `XRANGE` and `XREVRANGE`.
pub(super) fn select<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> Result<Selection, Reply> {
    let KeyCommand { name, key, arguments } = command;
    let (&[from, to], options) = arguments.split_first_chunk().ok_or_else(syntax_error)?;
    let is_reversed = name == "XREVRANGE";
    let [first, last] = if is_reversed { [to, from] } else { [from, to] };
    let first = bound(first, End::Lower)?;
    let last = bound(last, End::Upper)?;
    let mut most = usize::MAX;
    for option in options.chunks(2) {
        match option {
            [name, number] if name.eq_ignore_ascii_case(b"COUNT") => most = integer(number)?.max(0) as usize,
            _ => return Err(syntax_error()),
        }
    }
    let stream = Stream::at(database, key)?;
    let all = stream.position(|id| id < first)..stream.position(|id| id <= last);
    let taken = all.len().min(most);
    let start = if is_reversed { all.end - taken } else { all.start };
    Ok(Selection { stream, positions: start..start + taken, is_reversed, wants_none: most == 0 })
}

fn reply_of(element: Element<'_>) -> Reply {
    let id = Reply::text(StreamId::of(element.value()).to_string());
    Reply::Array(vec![id, Reply::Array(entry::strings(element.value()).map(Reply::text).collect())])
}
