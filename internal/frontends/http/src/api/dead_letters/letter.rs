//! Finds the letters of a group in a dead-letter topic. Several groups can share the topic, and clients can write anything to it.

use std::{ops::Range, str::FromStr, sync::Arc};

use ottla_engine::{Broker, Topic, read::Isolation};
use ottla_lean::task::{JoinHandle, spawn_blocking};
use ottla_records::{Record, TimestampMs};
use ottla_storage::Reservation;
use serde_json::{Value, json};

use crate::{
    api::{
        UNCOUNTED_BYTES,
        records::{reader::Reader, room::too_large},
    },
    reply::Error,
};

/// One search ends with the letter that exceeds this many bytes. The same holds for the records that are sent at a time.
pub(super) const STEP_BYTES: usize = 512 << 10;
/// How many bytes of a text a list shows. No name of a topic is longer.
const SHOWN_BYTES: usize = 256;
/// The start of the names of a letter's own headers.
const PREFIX: &[u8] = b"__dlq.errors.";

type CopiedHeader = (String, Option<Vec<u8>>);

pub(super) struct Letter {
    pub(super) offset: i64,
    pub(super) time: TimestampMs,
    pub(super) source: Source,
    deliveries: Option<u16>,
    reason: Option<String>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    /// The headers of the record that has died.
    pub(super) headers: Vec<CopiedHeader>,
}

/// The place of the record that has died.
pub(super) struct Source {
    pub(super) topic: String,
    pub(super) partition: usize,
    pub(super) offset: i64,
}

pub(super) struct Found {
    pub(super) letters: Vec<Letter>,
    /// The offset at which to go on.
    pub(super) next: i64,
    _memory: Vec<Reservation>,
}

/// Reads once from the start of `offsets`, on another thread. Returns at most `max` letters. It ends before a letter that
/// cannot be read, and fails if that is the first.
pub(super) fn find(
    broker: &Broker,
    group: &str,
    topic: &Arc<Topic>,
    partition: usize,
    offsets: Range<i64>,
    max: usize,
) -> JoinHandle<Result<Found, Error>> {
    let (memory, group, topic) = (broker.memory().clone(), group.to_owned(), topic.clone());
    spawn_blocking(move || {
        let (mut letters, mut bytes, mut left_out) = (Vec::new(), 0_usize, None);
        let mut reader = Reader::new(&topic, Isolation::Committed, &memory)?;
        let (mut held, mut failure) = (Vec::new(), None);
        let covered = reader.read(partition, offsets.clone(), &mut |record, _, room| {
            if left_out.is_some() || failure.is_some() || !offsets.contains(&record.offset.0) {
                return;
            }
            let Some(mut letter) = Letter::of(record, &group) else { return };
            if letters.len() == max || bytes > STEP_BYTES {
                left_out = Some(letter.offset);
                return;
            }
            let counted = UNCOUNTED_BYTES.max(bytes);
            bytes += copy_size(record);
            let reserved = room.reserve(&memory, bytes.saturating_sub(counted));
            match reserved.and_then(|it| it.ok_or_else(|| too_large(&topic, partition, letter.offset))) {
                Ok(reserved) => {
                    held.push(reserved);
                    letter.copy(record);
                    letters.push(letter);
                }
                Err(error) => failure = Some(error),
            }
        });
        let next = match (failure.map_or(covered, Err), letters.last()) {
            (Ok(covered), _) => left_out.unwrap_or(covered.offsets.end),
            (Err(_), Some(last)) => last.offset + 1,
            (Err(error), None) => return Err(error),
        };
        Ok(Found { letters, next, _memory: held })
    })
}

impl Letter {
    /// Whether it has the key, the value and the headers of its record.
    pub(super) fn has_copy(&self) -> bool {
        self.key.is_some() || self.value.is_some() || !self.headers.is_empty()
    }

    pub(super) fn to_json(&self, partition: usize) -> Value {
        let Source { topic, partition: source_partition, offset } = &self.source;
        json!({
            "partition": partition,
            "offset": self.offset,
            "time": self.time.0,
            "source": { "topic": topic, "partition": source_partition, "offset": offset },
            "deliveries": self.deliveries,
            "reason": self.reason,
            "has_copy": self.has_copy(),
            "preview": self.value.as_deref().map(shown),
        })
    }

    /// A letter without its [copy](Self::copy). `None` if the record is no letter of this group.
    fn of(record: &Record<'_>, group: &str) -> Option<Self> {
        header(record, "group").filter(|it| *it == group.as_bytes())?;
        let source = Source {
            topic: shown(header(record, "topic")?),
            partition: number(record, "partition")?,
            offset: number(record, "offset")?,
        };
        Some(Self {
            offset: record.offset.0,
            time: record.timestamp,
            source,
            deliveries: number(record, "delivery.count"),
            reason: header(record, "message").map(shown),
            key: None,
            value: None,
            headers: Vec::new(),
        })
    }

    fn copy(&mut self, record: &Record<'_>) {
        [self.key, self.value] = [record.key, record.value].map(|it| it.map(<[u8]>::to_vec));
        self.headers = copied_headers(record)
            .map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), value.map(<[u8]>::to_vec)))
            .collect();
    }
}

fn copied_headers<'a>(record: &Record<'a>) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
    record.headers.clone().filter(|it| !it.key.starts_with(PREFIX)).map(|it| (it.key, it.value))
}

/// The memory of a copy. Small headers need much more of it than they do in a batch.
fn copy_size(record: &Record<'_>) -> usize {
    let size = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
    let headers =
        copied_headers(record).map(|(name, value)| size_of::<CopiedHeader>() + name.len() + size(value));
    size(record.key) + size(record.value) + headers.sum::<usize>()
}

fn header<'a>(record: &Record<'a>, name: &str) -> Option<&'a [u8]> {
    record.headers.clone().find(|it| it.key.strip_prefix(PREFIX) == Some(name.as_bytes()))?.value
}

fn number<T: FromStr>(record: &Record<'_>, name: &str) -> Option<T> {
    str::from_utf8(header(record, name)?).ok()?.parse().ok()
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES)]).into()
}
