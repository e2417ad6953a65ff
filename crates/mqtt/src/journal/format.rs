//! The records of the journal. `docs/formats/mqtt-state.md` describes them.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use ottla_mqtt_protocol::{Options, Properties, QoS, names};
use ottla_records::{LogId, Offset, TimestampMs};

use crate::{
    hub::{Entry, Proof, Receipt, Session, Stage, Subscription, Will},
    memory::Memory,
    record::{Message, Origin, Place},
};

/// The first byte of each value.
const VERSION: u8 = 1;
/// The starts of the keys.
pub(super) const SESSION: &str = "session:";
pub(super) const RETAINED: &str = "retained:";
pub(super) const CHECKPOINT: &str = "checkpoint";

/// A session as it was saved. Its subscriptions are not installed yet, and `left_at` is a time of the wall clock.
pub(super) struct SavedSession {
    pub(super) session: Session,
    pub(super) subscriptions: Vec<Subscription>,
    /// The follower's position at that time, in the logs where it was ahead of the checkpoint.
    pub(super) saved_at: Vec<Place>,
}

/// `left_at` is a time of the wall clock. `entries` replace those of the queue.
pub(super) fn encode_session(
    session: &Session,
    left_at: Option<TimestampMs>,
    entries: &[&Entry],
    saved_at: &[Place],
) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.put_u64(session.token);
    out.put_u32(session.expiry);
    put_list(&mut out, left_at.iter(), |out, time| out.put_i64(time.0));
    put_list(&mut out, session.will.iter(), |out, will| {
        put_bytes(out, will.topic.as_bytes());
        out.put_slice(&[will.qos as u8, will.retain.into()]);
        put_bytes(out, &will.properties);
        put_bytes(out, &will.payload);
    });
    if !session.is_persistent() {
        return out;
    }
    put_list(&mut out, session.subscriptions.iter(), |out, subscription| {
        put_bytes(out, subscription.text.as_bytes());
        out.put_u8(subscription.options.to_byte());
        out.put_u32(subscription.identifier.unwrap_or(0));
        put_list(out, subscription.since.iter(), put_place);
    });
    out.put_u16(session.queue.last_id);
    put_list(&mut out, entries.iter(), |out, entry| {
        put_place(out, &entry.place);
        // A borrowed entry is saved as its group has it.
        let (id, (qos, retain)) =
            entry.group.map_or((entry.id, (entry.qos, entry.retain)), |_| (0, entry.original));
        out.put_u16(id);
        out.put_u8(qos as u8 | u8::from(retain) << 2 | u8::from(entry.stage == Stage::Release) << 3);
    });
    put_list(&mut out, session.queue.behind.iter(), put_place);
    put_list(&mut out, saved_at.iter(), put_place);
    out.put_u64(session.receipts.next);
    put_list(&mut out, session.receipts.open.iter(), |out, (id, receipt)| {
        out.put_u16(*id);
        out.put_u64(receipt.number);
        out.put_u8(matches!(receipt.proof, Proof::Durable).into());
    });
    out
}

pub(super) fn decode_session(key: &str, value: &[u8], memory: &Memory) -> Option<SavedSession> {
    let rest = &mut value.strip_prefix(&[VERSION])?;
    let mut session = Session::new(key.into(), rest.try_get_u64().ok()?, memory);
    session.is_stored = true;
    session.expiry = rest.try_get_u32().ok()?;
    session.left_at = list(rest, |rest| rest.try_get_i64().ok().map(TimestampMs))?.pop();
    session.will = list(rest, |rest| {
        let (topic, qos, retain) =
            (text(rest).filter(|it| names::is_name(it))?.into(), qos(rest)?, flag(rest)?);
        let properties = bytes(rest).filter(|it| Properties::of_will(it).is_ok())?.into();
        Some(Box::new(Will { topic, qos, retain, properties, payload: bytes(rest)?.into(), saved: None }))
    })?
    .pop();
    if !session.is_persistent() {
        return rest.is_empty().then(|| SavedSession {
            session,
            subscriptions: Vec::new(),
            saved_at: Vec::new(),
        });
    }
    let subscriptions = list(rest, |rest| {
        Some(Subscription {
            text: text(rest)?.into(),
            options: Options::from_byte(rest.try_get_u8().ok()?)?,
            identifier: Some(rest.try_get_u32().ok().filter(|id| *id < 1 << 28)?).filter(|id| *id != 0),
            since: list(rest, place)?.into(),
            group: None,
        })
    })?;
    session.queue.last_id = rest.try_get_u16().ok()?;
    session.queue.entries = list(rest, |rest| {
        let (place, id, flags) = (place(rest)?, rest.try_get_u16().ok()?, rest.try_get_u8().ok()?);
        let stage = if flags & 8 == 0 { Stage::Publish } else { Stage::Release };
        Some(Entry { id, stage, ..Entry::new(place, None, QoS::from_number(flags & 3)?, flags & 4 != 0) })
    })?
    .into();
    session.queue.entries.shrink_to_fit();
    session.queue.behind = list(rest, place)?;
    session.queue.recount();
    let saved_at = list(rest, place)?;
    session.receipts.next = rest.try_get_u64().ok().filter(|next| *next < 1 << 62)?;
    let receipts = list(rest, |rest| {
        let (id, number) = (rest.try_get_u16().ok()?, rest.try_get_u64().ok().filter(|it| *it < 1 << 62)?);
        Some((id, Receipt { number, proof: if flag(rest)? { Proof::Durable } else { Proof::Unknown } }))
    })?;
    session.receipts.open = receipts.into_iter().collect();
    rest.is_empty().then_some(SavedSession { session, subscriptions, saved_at })
}

pub(super) fn encode_retained(message: &Message) -> Vec<u8> {
    let mut out = vec![VERSION];
    put_place(&mut out, &message.place);
    out.put_u8(message.qos as u8);
    put_list(&mut out, message.expires.iter(), |out, time| out.put_i64(time.0));
    put_bytes(&mut out, &message.body[..message.payload_at]);
    out.put_slice(message.payload());
    out
}

pub(super) fn decode_retained(topic: &str, value: &[u8]) -> Option<Message> {
    let rest =
        &mut value.strip_prefix(&[VERSION]).filter(|_| names::is_text(topic) && names::is_name(topic))?;
    let (place, qos) = (place(rest)?, qos(rest)?);
    let expires = list(rest, |rest| rest.try_get_i64().ok().map(TimestampMs))?.pop();
    let payload_at = rest.try_get_u32().ok().map(|len| len as usize).filter(|len| *len <= rest.len())?;
    let (topic, body, origin) = (topic.into(), (*rest).into(), Origin::default());
    Some(Message { place, topic, body, payload_at, qos, retain: true, expires, origin })
}

/// The follower's position in each log, with the log's topic.
pub(super) type Checkpoint = Vec<(Arc<str>, Place)>;

pub(super) fn encode_checkpoint(checkpoint: &Checkpoint) -> Vec<u8> {
    let (mut out, topics) =
        (vec![VERSION], Vec::from_iter(checkpoint.chunk_by(|one, other| one.0 == other.0)));
    put_list(&mut out, topics.into_iter(), |out, logs| {
        put_bytes(out, logs[0].0.as_bytes());
        put_list(out, logs.iter().map(|(_, place)| place), put_place);
    });
    out
}

pub(super) fn decode_checkpoint(value: &[u8]) -> Option<Checkpoint> {
    let rest = &mut value.strip_prefix(&[VERSION])?;
    let topics = list(rest, |rest| Some((Arc::<str>::from(text(rest)?), list(rest, place)?)))?;
    let logs =
        topics.into_iter().flat_map(|(topic, places)| places.into_iter().map(move |it| (topic.clone(), it)));
    rest.is_empty().then(|| logs.collect())
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    out.put_u32(items.len() as u32);
    items.for_each(|item| put(out, item));
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn put_place(out: &mut Vec<u8>, place: &Place) {
    out.put_u64(place.log.0);
    out.put_i64(place.offset.0);
}

/// Each item takes some bytes, so the count decides no allocation.
fn list<'a, T>(rest: &mut &'a [u8], mut item: impl FnMut(&mut &'a [u8]) -> Option<T>) -> Option<Vec<T>> {
    (0..rest.try_get_u32().ok()?).map(|_| item(rest)).collect()
}

fn bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = rest.try_get_u32().ok()?;
    rest.split_off(..len as usize)
}

fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    str::from_utf8(bytes(rest)?).ok().filter(|text| names::is_text(text))
}

fn place(rest: &mut &[u8]) -> Option<Place> {
    let log = LogId(rest.try_get_u64().ok()?);
    Some(Place {
        log,
        offset: Offset(rest.try_get_i64().ok().filter(|offset| (0..1 << 62).contains(offset))?),
    })
}

fn qos(rest: &mut &[u8]) -> Option<QoS> {
    QoS::from_number(rest.try_get_u8().ok()?)
}

fn flag(rest: &mut &[u8]) -> Option<bool> {
    rest.try_get_u8().ok().map(|byte| byte != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values of version 1. Every later version must read them.
    const SESSION_V1: &str = "01 00000000000000aa 0000003c  00000001 00000000000003e8  00000001 00000001 77 0101 00000000 00000002 6279
        00000001 00000003 612f23 06 00000009 00000001 0000000000000002 0000000000000028
        0007 00000002 0000000000000002 0000000000000005 0007 0a  0000000000000002 0000000000000006 0000 05
        00000001 0000000000000002 0000000000000008  00000001 0000000000000002 0000000000000029
        0000000000000004 00000001 0009 0000000000000003 01";
    const RETAINED_V1: &str =
        "01 0000000000000002 0000000000000005 01 00000001 00000000000003e8 00000002 0101 6f6e";
    const CHECKPOINT_V1: &str = "01 00000001 00000001 74 00000001 0000000000000002 0000000000000005";

    fn unhex(text: &str) -> Vec<u8> {
        let digits = Vec::from_iter(text.chars().filter_map(|char| char.to_digit(16)));
        digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
    }

    fn at(offset: i64) -> Place {
        Place { log: LogId(2), offset: Offset(offset) }
    }

    #[test]
    fn a_session_of_version_1_is_read_and_written_again() {
        let saved = decode_session("u\0c", &unhex(SESSION_V1), &Memory::new(0)).unwrap();
        let SavedSession { mut session, subscriptions, saved_at } = saved;
        assert_eq!((session.token, session.expiry, session.left_at), (0xaa, 60, Some(TimestampMs(1000))));
        assert_eq!(session.will.as_ref().map(|it| (&*it.topic, &*it.payload)), Some(("w", &b"by"[..])));
        let Subscription { text, options, identifier, since, .. } = &subscriptions[0];
        assert_eq!((&**text, options.no_local, *identifier, &**since), ("a/#", true, Some(9), &[at(40)][..]));
        let entries =
            Vec::from_iter(session.queue.entries.iter().map(|it| (it.place, it.id, it.stage, it.retain)));
        assert_eq!(entries, [(at(5), 7, Stage::Release, false), (at(6), 0, Stage::Publish, true)]);
        assert_eq!((&session.queue.behind, &saved_at), (&vec![at(8)], &vec![at(41)]));
        assert_eq!((session.receipts.next, session.receipts.open[&9].number), (4, 3));
        session.subscriptions = subscriptions;
        let entries = Vec::from_iter(&session.queue.entries);
        assert_eq!(encode_session(&session, session.left_at, &entries, &saved_at), unhex(SESSION_V1));
    }

    #[test]
    fn a_retained_message_and_a_checkpoint_of_version_1_are_read_and_written_again() {
        let message = decode_retained("a", &unhex(RETAINED_V1)).unwrap();
        assert_eq!(
            (message.place, message.expires, message.payload()),
            (at(5), Some(TimestampMs(1000)), &b"on"[..])
        );
        assert_eq!(encode_retained(&message), unhex(RETAINED_V1));
        let checkpoint = vec![("t".into(), at(5))];
        assert_eq!(encode_checkpoint(&checkpoint), unhex(CHECKPOINT_V1));
        assert_eq!(decode_checkpoint(&unhex(CHECKPOINT_V1)), Some(checkpoint));
    }

    #[test]
    fn cut_values_are_refused_and_changed_ones_cause_no_panic() {
        let session = |value: &[u8]| decode_session("u\0c", value, &Memory::new(0)).is_some();
        let checkpoint = |value: &[u8]| decode_checkpoint(value).is_some();
        let (saved, positions) = (unhex(SESSION_V1), unhex(CHECKPOINT_V1));
        assert!((0..saved.len()).all(|at| !session(&saved[..at])));
        assert!((0..positions.len()).all(|at| !checkpoint(&positions[..at])));
        for value in [saved, unhex(RETAINED_V1), positions] {
            for at in 0..value.len() {
                let changed = [&value[..at], &[0xff], &value[at + 1..]].concat();
                let read =
                    [session(&changed), decode_retained("a", &changed).is_some(), checkpoint(&changed)];
                assert!(at > 0 || read == [false; 3], "another version is refused");
            }
        }
    }
}
