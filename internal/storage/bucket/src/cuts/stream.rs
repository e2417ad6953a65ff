//! The bytes of a cut, or of a whole state database: a start, frames, and an end. `Bucket` adds the checksums.

use std::ops::Range;

use bytes::{Buf, BufMut};
use ottla_records::{LogId, Offset};
use ottla_storage_local::capture::Captured;

use super::keys::Cut;
use crate::bucket::BucketError;

/// The magic bytes, and the version 1.
pub(super) const START: &[u8] = b"OTTLACUT\x01\0\0\0";
const MAGIC_BYTES: usize = 8;
/// The kind of a frame, a number, and the length of its content.
const HEADER_BYTES: usize = 1 + 8 + 4;
/// The last frame.
pub(super) const END: &[u8] = &[0; HEADER_BYTES];

const PAGES: u8 = 1;
const BATCHES: u8 = 2;
const HOLE: u8 = 3;
const LOG_START: u8 = 4;

/// The content of a frame. [`Captured`] has the details.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Item<'a> {
    /// The position 0 begins the file anew.
    File {
        kind: FileKind,
        at: u64,
        bytes: &'a [u8],
    },
    Pages(&'a [u8]),
    LogStart {
        log: LogId,
        offset: Offset,
    },
    Batches {
        log: LogId,
        bytes: &'a [u8],
    },
    Hole {
        log: LogId,
        offsets: Range<Offset>,
    },
    /// This cut is complete.
    End(&'a Cut),
}

/// The values are the kinds of their frames.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FileKind {
    Checkpoint = 5,
    Clock = 6,
    Access = 7,
}

/// Turns chunks into items. Its memory grows with the bytes that arrive, not with the length that a frame states.
pub(super) struct Decoder {
    /// Names the stream in errors.
    key: String,
    /// The start, or the current frame, as far as it has arrived.
    pending: Vec<u8>,
    has_started: bool,
    has_ended: bool,
}

impl<'a> From<Captured<'a>> for Item<'a> {
    fn from(captured: Captured<'a>) -> Self {
        match captured {
            Captured::Pages(bytes) => Self::Pages(bytes),
            Captured::LogStart { log, offset } => Self::LogStart { log, offset },
            Captured::Batches { log, bytes } => Self::Batches { log, bytes },
            Captured::Hole { log, offsets } => Self::Hole { log, offsets },
            Captured::Clock(bytes) => Self::File { kind: FileKind::Clock, at: 0, bytes },
            Captured::Access(bytes) => Self::File { kind: FileKind::Access, at: 0, bytes },
        }
    }
}

impl<'a> Item<'a> {
    /// The frame in two halves, so that a large batch is not copied.
    pub(super) fn encode(&self) -> (Vec<u8>, &'a [u8]) {
        let frame = |kind: u8, number: u64, offsets: &[Offset], bytes: &'a [u8]| {
            let mut first = vec![kind];
            first.put_u64_le(number);
            first.put_u32_le((offsets.len() * 8 + bytes.len()) as u32);
            offsets.iter().for_each(|offset| first.put_i64_le(offset.0));
            (first, bytes)
        };
        match self {
            Self::File { kind, at, bytes } => frame(*kind as u8, *at, &[], bytes),
            Self::Pages(bytes) => frame(PAGES, 0, &[], bytes),
            Self::LogStart { log, offset } => frame(LOG_START, log.0, &[*offset], &[]),
            Self::Batches { log, bytes } => frame(BATCHES, log.0, &[], bytes),
            Self::Hole { log, offsets } => frame(HOLE, log.0, &[offsets.start, offsets.end], &[]),
            Self::End(_) => (Vec::new(), END),
        }
    }

    fn decode(frame: &'a [u8]) -> Option<Self> {
        let (mut header, bytes) = frame.split_at_checked(HEADER_BYTES)?;
        let kind = header.get_u8();
        let number = header.get_u64_le();
        let offset = |at: usize| Some(Offset((&bytes[at..]).get_i64_le())).filter(|it| it.0 >= 0);
        let log = LogId(number);
        Some(match (kind, bytes.len()) {
            (PAGES, _) => Self::Pages(bytes),
            (BATCHES, _) => Self::Batches { log, bytes },
            (HOLE, 16) if offset(0)? <= offset(8)? => Self::Hole { log, offsets: offset(0)?..offset(8)? },
            (LOG_START, 8) => Self::LogStart { log, offset: offset(0)? },
            _ => {
                let mut files = [FileKind::Checkpoint, FileKind::Clock, FileKind::Access].into_iter();
                Self::File { kind: files.find(|file| *file as u8 == kind)?, at: number, bytes }
            }
        })
    }
}

impl Decoder {
    pub(super) fn new(key: String) -> Self {
        Self { key, pending: Vec::new(), has_started: false, has_ended: false }
    }

    pub(super) fn push<E: From<BucketError>>(
        &mut self,
        mut chunk: &[u8],
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        while !chunk.is_empty() {
            if self.has_ended {
                return Err(self.damaged().into());
            }
            let (taken, rest) = chunk.split_at(self.lacking().min(chunk.len()));
            self.pending.extend_from_slice(taken);
            chunk = rest;
            if self.lacking() > 0 {
                continue;
            }
            if !self.has_started {
                self.check_start()?;
                self.has_started = true;
            } else if self.pending == END {
                self.has_ended = true;
            } else {
                each(Item::decode(&self.pending).ok_or_else(|| self.damaged())?)?;
            }
            self.pending.clear();
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<(), BucketError> {
        if self.has_ended { Ok(()) } else { Err(self.damaged()) }
    }

    /// The bytes that complete the start, the header or the frame.
    fn lacking(&self) -> usize {
        let content = self.pending.get(HEADER_BYTES - 4..HEADER_BYTES).map_or(0, |mut len| len.get_u32_le());
        let whole =
            if self.has_started { HEADER_BYTES.saturating_add(content as usize) } else { START.len() };
        whole - self.pending.len()
    }

    fn check_start(&self) -> Result<(), BucketError> {
        if self.pending == START {
            Ok(())
        } else if self.pending.starts_with(&START[..MAGIC_BYTES]) {
            Err(BucketError::Unavailable(
                format!("a newer Ottla has written {}: use that version", self.key).into(),
            ))
        } else {
            Err(self.damaged())
        }
    }

    fn damaged(&self) -> BucketError {
        BucketError::Damaged(self.key.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ITEMS: [Item<'_>; 6] = [
        Item::File { kind: FileKind::Checkpoint, at: 9, bytes: b"checkpoint" },
        Item::File { kind: FileKind::Access, at: 0, bytes: b"" },
        Item::Pages(b"pages"),
        Item::Batches { log: LogId(3), bytes: b"batches" },
        Item::Hole { log: LogId(3), offsets: Offset(4)..Offset(8) },
        Item::LogStart { log: LogId(3), offset: Offset(2) },
    ];

    fn encoded() -> Vec<u8> {
        let frames = ITEMS.map(|item| [&item.encode().0, item.encode().1].concat());
        [START, &frames.concat(), END].concat()
    }

    /// Returns the number of items.
    fn check(bytes: &[u8], chunk_bytes: usize) -> Result<usize, BucketError> {
        let mut decoder = Decoder::new("key".into());
        let mut count = 0;
        for chunk in bytes.chunks(chunk_bytes) {
            decoder.push::<BucketError>(chunk, &mut |item| {
                assert_eq!(item, ITEMS[count]);
                count += 1;
                Ok(())
            })?;
        }
        decoder.finish().map(|()| count)
    }

    #[test]
    fn objects_can_end_anywhere_but_a_stream_cannot() {
        let bytes = encoded();
        for len in 0..bytes.len() {
            assert_eq!(check(&bytes, len + 1).unwrap(), ITEMS.len());
            assert!(matches!(check(&bytes[..len], 7), Err(BucketError::Damaged(_))));
        }
        assert!(matches!(check(&[&bytes, END].concat(), 7), Err(BucketError::Damaged(_))));
    }

    #[test]
    fn a_newer_version_is_no_damage() {
        let mut bytes = encoded();
        bytes[MAGIC_BYTES] = 2;
        assert!(check(&bytes, 7).unwrap_err().to_string().contains("a newer Ottla"));
    }
}
