//! The records of the journal. `docs/internals/formats/mqtt-state.md` describes them.

mod routes;
pub(crate) mod values;

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut};
use ottla_records::{LogId, Offset, Record, TimestampMs};

pub(crate) use self::routes::{decode_routes, encode_routes};
use self::values::{
    backlog, list, location, offset_after, put_backlog, put_bytes, put_list, put_location, put_varint, qos,
    text, varint,
};
use crate::{
    backlog::Backlog,
    record::{Location, Message},
};

/// The first byte of each value, except that of a retained message.
pub(crate) const VERSION: u8 = 2;
const RETAINED_VERSION: u8 = 1;
/// The starts of the keys.
pub(crate) const SESSION: &str = "session:";
pub(crate) const SUBSCRIPTIONS: &str = "subscriptions:";
pub(crate) const RETAINED: &str = "retained:";
pub(crate) const MATCHES: &str = "matches:";
pub(crate) const CHECKPOINT: &str = "checkpoint";
pub(crate) const IMPORTED: &str = "imported";
pub(crate) const ROUTES: &str = "routes";
/// The header with the time of a retained message. The index appends that time to the value instead.
pub(crate) const TIME_HEADER: &str = "time";

/// The follower's position in one log, as a checkpoint has it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Followed {
    pub(crate) topic: Arc<str>,
    pub(crate) next: Location,
    /// See [`Position::checked_from`](crate::hub::Position::checked_from).
    pub(crate) checked_from: Offset,
}

pub(crate) fn subscriptions_key(session: &str, part: u32) -> String {
    format!("{SUBSCRIPTIONS}{session}\0{part}")
}

/// The key of the session, and the part.
pub(crate) fn split_subscriptions_key(key: &str) -> Option<(&str, u32)> {
    let (session, part) = key.strip_prefix(SUBSCRIPTIONS)?.rsplit_once('\0')?;
    Some((session, part.parse().ok()?))
}

pub(crate) fn matches_key(hash: u64) -> String {
    format!("{MATCHES}{hash:016x}")
}

pub(crate) fn hash_of_key(key: &str) -> Option<u64> {
    u64::from_str_radix(key.strip_prefix(MATCHES)?, 16).ok()
}

pub(crate) fn encode_matches(matches: &Backlog) -> Vec<u8> {
    let mut out = vec![VERSION];
    put_backlog(&mut out, matches);
    out
}

pub(crate) fn decode_matches(value: &[u8]) -> Option<Backlog> {
    let rest = &mut value.strip_prefix(&[VERSION])?;
    backlog(rest).filter(|_| rest.is_empty())
}

pub(crate) fn encode_retained(message: &Message) -> Vec<u8> {
    let mut out = Vec::with_capacity(34 + message.body.len() + size_of::<i64>());
    out.put_u8(RETAINED_VERSION);
    put_location(&mut out, &message.location);
    out.put_u8(message.qos as u8);
    put_list(&mut out, message.expires, |out, time| out.put_i64(time.0));
    put_bytes(&mut out, &message.body[..message.payload_at]);
    out.put_slice(message.payload());
    out
}

pub(crate) fn decode_retained(topic: &str, value: &[u8]) -> Option<Message> {
    let (message, body) = retained_head(value)?;
    Some(Message { topic: topic.into(), body: body.into(), ..message })
}

/// A retained message, as the index has it.
pub(crate) fn encode_indexed(message: &Message) -> Vec<u8> {
    let mut out = encode_retained(message);
    out.put_i64(message.time.0);
    out
}

pub(crate) fn decode_indexed(topic: &str, indexed: &[u8]) -> Option<Message> {
    let (value, time) = indexed.split_last_chunk()?;
    Some(Message { time: TimestampMs(i64::from_be_bytes(*time)), ..decode_retained(topic, value)? })
}

/// The value that the index has for a record of the journal. Up to 0.6.0, the broker wrote no header, so the record's own time must do.
pub(crate) fn to_index(key: &str, record: &Record<'_>) -> Option<Vec<u8>> {
    let value = record.value?;
    if !key.starts_with(RETAINED) {
        return Some(value.to_vec());
    }
    let header = record.headers.clone().find(|it| it.key == TIME_HEADER.as_bytes());
    let time = header.and_then(|it| it.value?.try_into().ok());
    Some([value, &time.unwrap_or(record.timestamp.0.to_be_bytes())].concat())
}

/// The value that the journal has for a row of the index, and its [`TIME_HEADER`].
pub(crate) fn to_journal<'a>(key: &str, indexed: &'a [u8]) -> (&'a [u8], Option<&'a [u8]>) {
    match indexed.split_last_chunk::<{ size_of::<i64>() }>() {
        Some((value, time)) if key.starts_with(RETAINED) => (value, Some(time)),
        _ => (indexed, None),
    }
}

/// It takes the value of the journal or of the index.
pub(crate) fn expiry_of_retained(value: &[u8]) -> Option<TimestampMs> {
    retained_head(value)?.0.expires
}

/// A retained message without its topic and its body, and that body.
pub(crate) fn retained_head(value: &[u8]) -> Option<(Message, &[u8])> {
    let rest = &mut value.strip_prefix(&[RETAINED_VERSION])?;
    let location = location(rest)?;
    let qos = qos(rest)?;
    let expires = list(rest, |rest| rest.try_get_i64().ok().map(TimestampMs))?.pop();
    let payload_at = rest.try_get_u32().ok().map(|len| len as usize).filter(|len| *len <= rest.len())?;
    Some((Message { payload_at, expires, ..Message::retained(location, "", qos, b"") }, rest))
}

pub(crate) fn encode_checkpoint(checkpoint: &[Followed]) -> Vec<u8> {
    let mut out = vec![VERSION];
    put_list(&mut out, checkpoint.chunk_by(|one, other| one.topic == other.topic), |out, logs| {
        put_bytes(out, logs[0].topic.as_bytes());
        put_list(out, logs, |out, log| {
            put_location(out, &log.next);
            put_varint(out, log.checked_from.0.cast_unsigned());
        });
    });
    out
}

pub(crate) fn decode_checkpoint(value: &[u8]) -> Option<Vec<Followed>> {
    let (version, rest) = &mut version(value)?;
    let topics = list(rest, |rest| {
        let topic = Arc::<str>::from(text(rest)?);
        list(rest, |rest| {
            let next = location(rest)?;
            let checked_from =
                if *version == 1 { next.offset } else { offset_after(Offset::ZERO, varint(rest)?)? };
            Some(Followed { topic: topic.clone(), next, checked_from })
        })
    })?;
    rest.is_empty().then(|| topics.concat())
}

pub(crate) fn encode_imported(old_ids: &BTreeMap<LogId, LogId>) -> Vec<u8> {
    let mut out = vec![VERSION];
    put_list(&mut out, old_ids, |out, (new, old)| {
        put_varint(out, new.0);
        put_varint(out, old.0);
    });
    out
}

pub(crate) fn decode_imported(value: &[u8]) -> Option<BTreeMap<LogId, LogId>> {
    let rest = &mut value.strip_prefix(&[VERSION])?;
    let pairs = list(rest, |rest| Some((LogId(varint(rest)?), LogId(varint(rest)?))))?;
    rest.is_empty().then(|| pairs.into_iter().collect())
}

/// The version of a value that has more than one, and the rest.
pub(crate) fn version(value: &[u8]) -> Option<(u8, &[u8])> {
    value
        .split_first()
        .map(|(version, rest)| (*version, rest))
        .filter(|(version, _)| (1..=VERSION).contains(version))
}

#[cfg(test)]
mod tests {
    use ottla_mqtt_protocol::QoS;

    use super::*;
    use crate::{
        hub::{SavedSession, Stage},
        journal::load::is_valid,
        memory::Memory,
        session_format::{decode_session, decode_subscriptions, encode_session, encode_subscriptions},
    };

    /// Values of version 1. Every later version must read them.
    const SESSION_V1: &str = "01 00000000000000aa 0000003c  00000001 00000000000003e8  00000001 00000001 77 0101 00000000 00000002 6279
        00000001 00000003 612f23 06 00000009 00000001 0000000000000002 0000000000000028
        0007 00000002 0000000000000002 0000000000000005 0007 0a  0000000000000002 0000000000000006 0000 05
        00000001 0000000000000002 0000000000000008  00000001 0000000000000002 0000000000000029
        0000000000000004 00000001 0009 0000000000000003 01";
    const RETAINED_V1: &str =
        "01 0000000000000002 0000000000000005 01 00000001 00000000000003e8 00000002 0101 6f6e";
    const CHECKPOINT_V1: &str = "01 00000001 00000001 74 00000001 0000000000000002 0000000000000005";
    /// The same for version 2.
    const SESSION_V2: &str = "02 00000000000000aa 0000003c  00000001 00000000000003e8  00000001 00000001 77 0101 00000000 00000002 6279
        0007 00000002 2a 0b02 0007  55 02 00000001 74  00000001 0702 0004  00000001 1102 03 02  00000001 5302  00000000
        0000000000000004 00000001 0009 0000000000000003 01";
    const SUBSCRIPTIONS_V2: &str = "02 00000000000000aa 00000001 00000003 612f23 06 00000009 00000011 01 00000001 00000001 5102 00000001 01 00000001 5302";
    const MATCHES_V2: &str = "02 00000002 1102 03 02  d00f 01 01";
    const CHECKPOINT_V2: &str = "02 00000001 00000001 74 00000001 0000000000000002 0000000000000005 03";
    const ROUTES_V2: &str = "02 00000000 00000001 6d
        00000001 00000001 00000001 23 00000001 74 00000001 00000001 6b  00000001 6d  00000001 0000000000000002 0000000000000005";

    fn unhex(text: &str) -> Vec<u8> {
        let digits = Vec::from_iter(text.chars().filter_map(|char| char.to_digit(16)));
        digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
    }

    fn at(offset: i64) -> Location {
        Location { log: LogId(2), offset: Offset(offset) }
    }

    fn session(value: &str) -> SavedSession {
        let saved = decode_session("u\0c", &unhex(value), &Memory::new(0)).unwrap();
        let SavedSession { session, seen, .. } = &saved;
        assert_eq!((session.token, session.expiry, session.left_at), (0xaa, 60, Some(TimestampMs(1000))));
        assert_eq!(session.will.as_ref().map(|it| (&*it.topic, &*it.payload)), Some(("w", &b"by"[..])));
        let entries = Vec::from_iter(session.queue.entries.iter().map(|it| (it.location, it.id, it.retain)));
        assert_eq!(
            (entries, session.queue.entries[0].stage),
            (vec![(at(5), 7, false), (at(6), 0, true)], Stage::Release)
        );
        assert_eq!((session.queue.backlog.firsts().next(), seen.locations()), (Some(at(8)), &[at(41)][..]));
        assert_eq!((session.receipts.next, session.receipts.open[&9].number), (4, 3));
        saved
    }

    #[test]
    fn a_session_of_version_1_has_its_subscriptions_and_an_endless_backlog() {
        let SavedSession { session, subscriptions, .. } = session(SESSION_V1);
        let it = &subscriptions[0];
        assert_eq!((&*it.text, it.options.no_local, it.identifier), ("a/#", true, Some(9)));
        assert_eq!(it.history.as_ref().unwrap().since.locations(), [at(40)]);
        assert!(!session.has_stored_parts && session.queue.backlog.spans()[0].end > Offset(1 << 61));
    }

    #[test]
    fn a_session_of_version_2_is_read_and_written_again() {
        let SavedSession { mut session, seen, .. } = session(SESSION_V2);
        let topic = session.queue.entries[1].topic.as_ref().map(|topic| &****topic);
        assert_eq!(
            (topic, &*session.returned, session.queue.backlog.messages()),
            (Some("t"), &[(at(3), 4)][..], 2)
        );
        let entries = Vec::from_iter(&session.queue.entries);
        assert_eq!(encode_session(&session, session.left_at, &entries, &seen), unhex(SESSION_V2));
        session.subscriptions = decode_subscriptions(&unhex(SUBSCRIPTIONS_V2)).unwrap().1;
        let history = session.subscriptions[0].history.as_ref().unwrap();
        assert_eq!(history.earlier, Some((QoS::AtLeastOnce, [at(41)].into_iter().collect())));
        assert_eq!(
            encode_subscriptions(&session, &[0, 1].into()),
            [(0, None), (1, Some(unhex(SUBSCRIPTIONS_V2)))]
        );
    }

    #[test]
    fn an_entry_keeps_its_identifier() {
        let SavedSession { session: mut old, seen, .. } = session(SESSION_V2);
        assert!(old.queue.entries.iter().all(|entry| entry.is_for_all));
        let retained = old.queue.entries.iter_mut().find(|entry| entry.topic.is_some()).unwrap();
        retained.identifier = Some(7);
        retained.is_for_all = false;
        let value = encode_session(&old, None, &[&old.queue.entries[1]], &seen);
        let new = decode_session("u\0c", &value, &Memory::new(0)).unwrap().session;
        let entry = &new.queue.entries[0];
        let topic = entry.topic.as_ref().map(|topic| &****topic);
        assert_eq!((topic, entry.identifier, entry.is_for_all), (Some("t"), Some(7), false));
    }

    #[test]
    fn the_other_values_are_read_and_written_again() {
        let message = decode_retained("a", &unhex(RETAINED_V1)).unwrap();
        assert_eq!(
            (message.location, message.expires, message.payload()),
            (at(5), Some(TimestampMs(1000)), &b"on"[..])
        );
        assert_eq!(encode_retained(&message), unhex(RETAINED_V1));
        let checkpoint =
            |checked| vec![Followed { topic: "t".into(), next: at(5), checked_from: Offset(checked) }];
        assert_eq!(decode_checkpoint(&unhex(CHECKPOINT_V1)), Some(checkpoint(5)));
        assert_eq!(decode_checkpoint(&unhex(CHECKPOINT_V2)), Some(checkpoint(3)));
        assert_eq!(encode_checkpoint(&checkpoint(3)), unhex(CHECKPOINT_V2));
        let history = decode_routes(&unhex(ROUTES_V2)).unwrap();
        let routes_at = |offset| Vec::from_iter(history.at(at(offset)).map(ToString::to_string));
        assert_eq!(routes_at(4), ["everything to m", "\"#\" to t with the key \"k\", the rest to m"]);
        assert_eq!(routes_at(5), ["everything to m"]);
        assert_eq!(encode_routes(&history), unhex(ROUTES_V2));
        let matches = decode_matches(&unhex(MATCHES_V2)).unwrap();
        assert_eq!(
            Vec::from_iter(matches.spans().iter().map(|it| (it.start.0, it.end.0))),
            [(8, 11), (1008, 1009)]
        );
        assert_eq!(encode_matches(&matches), unhex(MATCHES_V2));
    }

    #[test]
    fn cut_values_are_refused_and_changed_ones_cause_no_panic() {
        for (key, value) in [
            ("session:u\0c", SESSION_V1),
            ("session:u\0c", SESSION_V2),
            ("subscriptions:u\0c\x001", SUBSCRIPTIONS_V2),
            ("matches:00000000000000ff", MATCHES_V2),
            ("checkpoint", CHECKPOINT_V1),
            ("checkpoint", CHECKPOINT_V2),
            ("routes", ROUTES_V2),
            ("retained:a", RETAINED_V1),
        ] {
            let value = unhex(value);
            assert!(is_valid(key, &value) && !is_valid("other", &value));
            for at in 0..value.len() {
                assert!(!is_valid(key, &value[..at]) || key.starts_with(RETAINED), "{key} {at}");
                let changed = [&value[..at], &[0xff], &value[at + 1..]].concat();
                assert!(!is_valid(key, &changed) || at > 0, "another version is refused");
            }
        }
    }
}
