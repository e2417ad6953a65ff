//! Writes and reads the headers of a dead letter (KIP-1191).

use std::str::FromStr;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ottla_coordinator::share::Cause;
use ottla_operator::{Letter, LetterSource};
use ottla_records::{NewHeader, NewRecord, Record, RecordBatch, TimestampMs};

use super::copies;
use crate::queues::{FailureNote, Queue};

/// The beginning of the names of the headers that a letter adds.
const PREFIX: &str = "__dlq.errors.";
/// How many bytes of a text a [`Letter`] keeps. No name of a topic is longer.
const SHOWN_BYTES: usize = 256;
const SHOWN_OUTPUT_BYTES: usize = 2048;

/// The observations of a failed job's record.
#[derive(Default)]
pub(super) struct Job<'a> {
    /// The key, the value and the headers for the letter, and the letter's own timestamp.
    pub(super) copy: NewRecord<'a>,
    /// `None` if the record is unreadable.
    pub(super) time: Option<TimestampMs>,
    /// See [`path`].
    pub(super) path: Option<String>,
    /// The other topics on which a reader of the job needs `Read`, with commas between them.
    pub(super) origins: &'a str,
}

/// `None` if the record is no letter of this group. Several groups can share a topic, and clients can write anything to it.
pub(super) fn read(record: &Record<'_>, partition: usize, group: &str) -> Option<Letter> {
    header(record, "group").filter(|it| *it == group.as_bytes())?;
    let topic = shown(header(record, "topic")?);
    let source =
        LetterSource { topic, partition: number(record, "partition")?, offset: number(record, "offset")? };
    Some(Letter {
        partition,
        offset: record.offset.0,
        time: record.timestamp.0,
        source,
        deliveries: number(record, "delivery.count"),
        reason: header(record, "message").map(shown),
        has_copy: has_copy(record),
        preview: record.value.map(shown),
        preview_base64: record
            .value
            .map(|it| cut(it, SHOWN_BYTES))
            .filter(|it| str::from_utf8(it).is_err())
            .map(|it| STANDARD.encode(it)),
        error: header(record, "error").map(shown),
        output: header(record, "output").map(|it| beginning(it, SHOWN_OUTPUT_BYTES)),
        source_id: number(record, "topic.id"),
        job_time: number(record, "timestamp").map(TimestampMs),
    })
}

/// A batch with the letter for the job at an offset of a queue. `remark` ends the letter's message.
pub(super) fn build(
    queue: &Queue,
    offset: i64,
    (cause, deliveries): (Cause, u16),
    note: Option<&FailureNote>,
    Job { copy, time, path, origins }: Job<'_>,
    remark: &str,
) -> Bytes {
    let message = match cause {
        Cause::Rejected => "Offset rejected by client.",
        Cause::Exhausted => "Offset delivery count exceeded the threshold.",
    };
    let texts = [
        ("topic", queue.topic_name.to_string()),
        ("partition", queue.key.partition.partition.to_string()),
        ("offset", offset.to_string()),
        ("group", queue.key.group.to_string()),
        ("delivery.count", deliveries.to_string()),
        ("message", [message, remark].concat()),
    ];
    let FailureNote { error, output, .. } = note.cloned().unwrap_or_default();
    let is_empty = copy.key.is_none()
        && copy.value.is_none()
        && copy.headers.iter().all(|it| it.key.starts_with(PREFIX));
    let optional = [
        ("error", error),
        ("output", output),
        ("path", path),
        ("origins", (!origins.is_empty()).then(|| origins.into())),
        ("topic.id", is_empty.then(|| queue.key.partition.topic.to_string())),
        ("timestamp", time.filter(|_| is_empty).map(|it| it.0.to_string())),
    ];
    let texts = texts.into_iter().chain(optional.into_iter().filter_map(|(name, text)| Some((name, text?))));
    with_letter_headers(&copy, texts)
}

/// A batch with the letter for records that a schedule cannot read. It belongs to no group.
pub(super) fn of_schedule(topic: &str, partition: i32, offset: i64, why: String, now: TimestampMs) -> Bytes {
    let texts = [
        ("topic", topic.to_string()),
        ("partition", partition.to_string()),
        ("offset", offset.to_string()),
        ("message", why),
    ];
    with_letter_headers(&NewRecord { timestamp: now, ..NewRecord::default() }, texts)
}

/// The dead-letter topics that a letter in `topic` has passed, with commas between them. `None` if the record is no letter.
pub(super) fn path(record: &Record<'_>, topic: &str) -> Option<String> {
    header(record, "group")?;
    let earlier = header(record, "path").map(String::from_utf8_lossy);
    Some(earlier.map_or_else(|| topic.into(), |earlier| format!("{earlier},{topic}")))
}

/// The topic of the job, if the letter in this batch has a copy of it.
pub(super) fn copied_topic(batch: &Bytes) -> Option<String> {
    let batch = RecordBatch::parse(batch.clone()).ok()?;
    let letter = batch.records().ok()?.next()?.ok()?;
    has_copy(&letter).then(|| shown(header(&letter, "topic").unwrap_or_default()))
}

/// All topics on which a reader of the job of the letter in this batch needs `Read`.
pub(super) fn sources(batch: &Bytes) -> Option<Vec<String>> {
    let batch = RecordBatch::parse(batch.clone()).ok()?;
    let letter = batch.records().ok()?.next()?.ok()?;
    let origins = header(&letter, "origins").into_iter().flat_map(|it| it.split(|byte| *byte == b','));
    Some([header(&letter, "topic")?].into_iter().chain(origins).map(shown).collect())
}

/// A batch with the job of which a letter has a copy.
pub(super) fn copied_job(letter: &Record<'_>, timestamp: TimestampMs) -> Bytes {
    copies::renewed(letter, timestamp, |record| with_letter_headers(record, []))
}

/// Replaces the headers whose names have the [`PREFIX`].
fn with_letter_headers(
    record: &NewRecord<'_>,
    texts: impl IntoIterator<Item = (&'static str, String)>,
) -> Bytes {
    let texts = Vec::from_iter(texts.into_iter().map(|(name, text)| ([PREFIX, name].concat(), text)));
    let own = record.headers.iter().filter(|it| !it.key.starts_with(PREFIX)).copied();
    let added = texts.iter().map(|(key, text)| NewHeader { key, value: Some(text.as_bytes()) });
    copies::batch_of(&NewRecord { headers: &Vec::from_iter(own.chain(added)), ..*record })
}

fn has_copy(letter: &Record<'_>) -> bool {
    let has_headers = letter.headers.clone().any(|it| !it.key.starts_with(PREFIX.as_bytes()));
    letter.key.is_some() || letter.value.is_some() || has_headers
}

fn header<'a>(record: &Record<'a>, name: &str) -> Option<&'a [u8]> {
    record.headers.clone().find(|it| it.key.strip_prefix(PREFIX.as_bytes()) == Some(name.as_bytes()))?.value
}

fn number<T: FromStr>(record: &Record<'_>, name: &str) -> Option<T> {
    str::from_utf8(header(record, name)?).ok()?.parse().ok()
}

fn shown(bytes: &[u8]) -> String {
    beginning(bytes, SHOWN_BYTES)
}

fn beginning(bytes: &[u8], len_max: usize) -> String {
    String::from_utf8_lossy(cut(bytes, len_max)).into()
}

/// The first bytes. A text is not cut within a character.
fn cut(bytes: &[u8], len_max: usize) -> &[u8] {
    let first = &bytes[..bytes.len().min(len_max)];
    match str::from_utf8(first) {
        Err(error) if first.len() < bytes.len() && error.error_len().is_none() => {
            &first[..error.valid_up_to()]
        }
        _ => first,
    }
}
