//! The memory into which a large body is read.

use bytes::Bytes;
use memmap2::MmapMut;

/// How much memory a body gets before it has arrived. It then gets all, because a buffer that grows is copied.
const RESERVED_BYTES_MAX: usize = 1 << 20;
/// From this length on, a body has its own pages. The allocator would keep them resident for a second after their use.
const OWN_PAGES_FROM: usize = 2 << 20;

pub(super) enum BodyBuffer {
    Allocated {
        bytes: Vec<u8>,
        length: usize,
    },
    /// They take memory only once they are filled.
    Pages {
        pages: MmapMut,
        filled: usize,
    },
}

impl BodyBuffer {
    /// For a body of this length.
    pub(super) fn new(length: usize) -> Self {
        // Without a free mapping, the body gets ordinary memory.
        match (length >= OWN_PAGES_FROM).then(|| MmapMut::map_anon(length)) {
            Some(Ok(pages)) => Self::Pages { pages, filled: 0 },
            _ => Self::Allocated { bytes: Vec::with_capacity(length.min(RESERVED_BYTES_MAX)), length },
        }
    }

    pub(super) fn missing_bytes(&self) -> usize {
        match self {
            Self::Allocated { bytes, length } => length - bytes.len(),
            Self::Pages { pages, filled } => pages.len() - filled,
        }
    }

    /// Takes at most the missing bytes.
    pub(super) fn append(&mut self, part: &[u8]) {
        match self {
            Self::Allocated { bytes, length } => {
                if bytes.len() + part.len() > bytes.capacity() {
                    bytes.reserve_exact(*length - bytes.len());
                }
                bytes.extend_from_slice(part);
            }
            Self::Pages { pages, filled } => {
                pages[*filled..][..part.len()].copy_from_slice(part);
                *filled += part.len();
            }
        }
    }

    pub(super) fn finish(self) -> Bytes {
        match self {
            Self::Allocated { bytes, .. } => bytes.into(),
            Self::Pages { pages, .. } => Bytes::from_owner(pages),
        }
    }
}
