//! The encodings that Redis nests in one string: LZF, ziplists, listpacks and sets of integers. `None` means damage.

/// An element of a packed collection.
pub(super) enum Element<'a> {
    String(&'a [u8]),
    Integer(i64),
}

/// Passes each element of a packed collection to a function.
pub(super) type Unpack = fn(&[u8], &mut dyn FnMut(Element<'_>)) -> Option<()>;

const END: u8 = 0xff;

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    bytes.split_off(..count)
}

fn array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    take(bytes, N)?.try_into().ok()
}

fn byte(bytes: &mut &[u8]) -> Option<u8> {
    bytes.split_off_first().copied()
}

fn string<'a>(length: usize, bytes: &mut &'a [u8]) -> Option<Element<'a>> {
    take(bytes, length).map(Element::String)
}

/// A signed little-endian number of 1 to 8 bytes.
fn integer(bytes: &mut &[u8], width: usize) -> Option<Element<'static>> {
    let mut wide = [0; 8];
    wide[8 - width..].copy_from_slice(take(bytes, width)?);
    Some(Element::Integer(i64::from_le_bytes(wide) >> (64 - 8 * width)))
}

/// Whether a header agrees with the elements after it. The highest count stands for any.
fn is_whole(rest: &[u8], announced: u16, count: usize) -> Option<()> {
    (rest == [END] && (announced == u16::MAX || usize::from(announced) == count)).then_some(())
}

/// Decompresses a string of `length` bytes.
pub(super) fn lzf(mut bytes: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    while let Some(control) = byte(&mut bytes).map(usize::from) {
        if control < 32 {
            out.extend_from_slice(take(&mut bytes, control + 1)?);
        } else {
            let more = if control >> 5 == 7 { byte(&mut bytes)? } else { 0 };
            let distance = ((control & 0x1f) << 8 | usize::from(byte(&mut bytes)?)) + 1;
            let from = out.len().checked_sub(distance)?;
            // Byte by byte, because the source may overlap what is being written.
            for at in from..from + (control >> 5) + usize::from(more) + 2 {
                out.push(out[at]);
            }
        }
        if out.len() > length {
            return None;
        }
    }
    (out.len() == length).then_some(out)
}

pub(super) fn intset(mut bytes: &[u8], each: &mut dyn FnMut(Element<'_>)) -> Option<()> {
    let bytes = &mut bytes;
    let width = Some(u32::from_le_bytes(array(bytes)?)).filter(|width| matches!(width, 2 | 4 | 8))?;
    for _ in 0..u32::from_le_bytes(array(bytes)?) {
        each(integer(bytes, width as usize)?);
    }
    bytes.is_empty().then_some(())
}

pub(super) fn ziplist(mut bytes: &[u8], each: &mut dyn FnMut(Element<'_>)) -> Option<()> {
    let bytes = &mut bytes;
    // The length in bytes, and the offset of the last element.
    take(bytes, 8)?;
    let announced = u16::from_le_bytes(array(bytes)?);
    let mut count = 0;
    while *bytes.first()? != END {
        // The length of the previous element.
        if byte(bytes)? == 0xfe {
            take(bytes, 4)?;
        }
        each(match byte(bytes)? {
            first @ ..0x40 => string(first.into(), bytes)?,
            first @ 0x40..0x80 => string(u16::from_be_bytes([first & 0x3f, byte(bytes)?]).into(), bytes)?,
            0x80..0xc0 => string(u32::from_be_bytes(array(bytes)?) as usize, bytes)?,
            0xc0 => integer(bytes, 2)?,
            0xd0 => integer(bytes, 4)?,
            0xe0 => integer(bytes, 8)?,
            0xf0 => integer(bytes, 3)?,
            0xfe => integer(bytes, 1)?,
            first @ 0xf1..0xfe => Element::Integer((first - 0xf1).into()),
            _ => return None,
        });
        count += 1;
    }
    is_whole(bytes, announced, count)
}

pub(super) fn listpack(mut bytes: &[u8], each: &mut dyn FnMut(Element<'_>)) -> Option<()> {
    let bytes = &mut bytes;
    // The length in bytes.
    take(bytes, 4)?;
    let announced = u16::from_le_bytes(array(bytes)?);
    let mut count = 0;
    while *bytes.first()? != END {
        let before = bytes.len();
        each(match byte(bytes)? {
            first @ ..0x80 => Element::Integer(first.into()),
            first @ 0x80..0xc0 => string((first & 0x3f).into(), bytes)?,
            // 13 bits with a sign.
            first @ 0xc0..0xe0 => Element::Integer((i16::from_be_bytes([first, byte(bytes)?]) << 3 >> 3).into()),
            first @ 0xe0..0xf0 => string(u16::from_be_bytes([first & 0x0f, byte(bytes)?]).into(), bytes)?,
            0xf0 => string(u32::from_le_bytes(array(bytes)?) as usize, bytes)?,
            0xf1 => integer(bytes, 2)?,
            0xf2 => integer(bytes, 3)?,
            0xf3 => integer(bytes, 4)?,
            0xf4 => integer(bytes, 8)?,
            _ => return None,
        });
        skip_back_length(before - bytes.len(), bytes)?;
        count += 1;
    }
    is_whole(bytes, announced, count)
}

/// Skips the length that follows an element, in groups of 7 bits. For 2^14 - 1 and 2^21 - 1, Redis may write a leading zero.
fn skip_back_length(length: usize, bytes: &mut &[u8]) -> Option<()> {
    let mut read = 0;
    while read < length {
        read = read.checked_mul(128)? | usize::from(byte(bytes)? & 0x7f);
    }
    (read == length).then_some(())
}

/// Builds a listpack.
#[derive(Default)]
pub(super) struct Listpack {
    elements: Vec<u8>,
    count: usize,
}

impl Listpack {
    pub(super) fn integer(&mut self, number: i64) {
        match number {
            0..0x80 => self.push(&[number as u8], &[]),
            _ => self.push(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        match string.len() {
            length @ ..0x40 => self.push(&[0x80 | length as u8], string),
            length => self.push(&[&[0xf0], &(length as u32).to_le_bytes()[..]].concat(), string),
        }
    }

    fn push(&mut self, head: &[u8], body: &[u8]) {
        self.elements.extend_from_slice(head);
        self.elements.extend_from_slice(body);
        self.count += 1;
        let length = head.len() + body.len();
        // The thresholds of Redis's `lpEncodeBacklen`.
        let groups = 1 + [128, 16_383, 2_097_151, 268_435_455].iter().filter(|from| length >= **from).count();
        for group in (0..groups).rev() {
            let continues = if group + 1 < groups { 0x80 } else { 0 };
            self.elements.push((length >> (7 * group)) as u8 & 0x7f | continues);
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        let bytes = (size_of::<u32>() + size_of::<u16>() + self.elements.len() + 1) as u32;
        [&bytes.to_le_bytes()[..], &count.to_le_bytes(), &self.elements, &[END]].concat()
    }
}
