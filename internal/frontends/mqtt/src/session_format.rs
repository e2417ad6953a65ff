//! The journal's values for a session, and for the parts of its subscriptions.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use bytes::{Buf, BufMut};
use ottla_mqtt_protocol::{Options, Properties, QoS, names};
use ottla_records::{Offset, TimestampMs};

use crate::{
    backlog::{Positions, Span},
    format::{
        VERSION,
        values::{
            NUMBER_END, backlog, bytes, flag, list, location, offset_after, positions, put_backlog,
            put_bytes, put_list, put_positions, put_step, qos, step, text,
        },
        version,
    },
    hub::{
        Entry, FIRST_ENDED_PART, History, Proof, Receipt, SavedScans, SavedSession, Session, Stage,
        Subscription, Will, WillOwner, share_topic,
    },
    memory::Memory,
    record::Location,
};

/// The flags of an entry, above its QoS.
const RETAIN: u8 = 1 << 2;
const RELEASE: u8 = 1 << 3;
const FOR_NEW_SUBSCRIPTION: u8 = 1 << 4;
const HAS_ID: u8 = 1 << 5;
const HAS_TEXT: u8 = 1 << 6;
const FOR_ONE_IDENTIFIER: u8 = 1 << 7;

/// In the text of an entry, this comes between the topic and the identifier. Versions before 0.7.0 take all of it for the topic
/// of a retained message, find none, and read the record.
const BEFORE_IDENTIFIER: char = '#';
const IDENTIFIERS: Range<u32> = 1..1 << 28;

/// The topic of the entry that precedes a will, and describes its owner. Versions before 0.6.0 read it as a will, and use only the
/// last one of the list.
const OWNER: &str = "$owner";

/// `left_at` is a time of the wall clock. `entries` replace those of the queue.
pub(crate) fn encode_session(
    session: &Session,
    left_at: Option<TimestampMs>,
    entries: &[&Entry],
    seen: &Positions,
) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.put_u64(session.token);
    out.put_u32(session.expiry);
    put_list(&mut out, left_at, |out, time| out.put_i64(time.0));
    let owner = session.will.as_deref().and_then(owner_entry);
    put_list(&mut out, owner.iter().chain(session.will.as_deref()), |out, will| {
        put_bytes(out, will.topic.as_bytes());
        out.put_slice(&[will.qos as u8, will.retain.into()]);
        put_bytes(out, &will.properties);
        put_bytes(out, &will.payload);
    });
    if !session.is_persistent() {
        return out;
    }
    out.put_u16(session.queue.last_id);
    let mut last = Location::NONE;
    put_list(&mut out, entries, |out, entry| put_entry(out, &mut last, entry));
    put_list(
        &mut out,
        session.returned.iter().copied().chain(session.borrowed_ids()),
        |out, (location, id)| {
            put_step(out, &mut last, location);
            out.put_u16(id);
        },
    );
    put_backlog(&mut out, &session.queue.backlog);
    put_positions(&mut out, seen);
    put_list(&mut out, session.saved_scans(), |out, SavedScans { began, first }| {
        put_positions(out, &began);
        put_list(out, first, |out, (filter, from)| {
            [filter, from].iter().for_each(|it| put_bytes(out, it.as_bytes()))
        });
    });
    out.put_u64(session.receipts.next);
    put_list(&mut out, &session.receipts.open, |out, (id, receipt)| {
        out.put_u16(*id);
        out.put_u64(receipt.number);
        out.put_u8(matches!(receipt.proof, Proof::Durable).into());
    });
    out
}

/// Its `left_at` is a time of the wall clock. Only version 1 includes the subscriptions.
pub(crate) fn decode_session(key: &str, value: &[u8], memory: &Memory) -> Option<SavedSession> {
    let (version, rest) = &mut version(value)?;
    let mut session = Session::new(key.into(), rest.try_get_u64().ok()?, memory);
    session.is_stored = true;
    session.expiry = rest.try_get_u32().ok()?;
    session.left_at = list(rest, |rest| rest.try_get_i64().ok().map(TimestampMs))?.pop();
    let mut wills = list(rest, |rest| will(rest, &session.key))?;
    session.will = wills.pop();
    if let Some((will, entry)) = session.will.as_mut().zip(wills.pop()) {
        will.owner.address = Some(str::from_utf8(&entry.payload).ok()?.parse().ok()?);
        will.owner.has_password = entry.retain;
    }
    let mut saved =
        SavedSession { session, subscriptions: Vec::new(), scans: None, seen: Positions::default() };
    if saved.session.is_persistent() {
        if *version == 1 { queue_of_version_1(rest, &mut saved) } else { queue(rest, &mut saved, memory) }?;
        saved.session.queue.entries.shrink_to_fit();
        let counter = |rest: &mut &[u8]| rest.try_get_u64().ok().filter(|number| *number < NUMBER_END);
        saved.session.receipts.next = counter(rest)?;
        let receipts = list(rest, |rest| {
            let id = rest.try_get_u16().ok()?;
            let number = counter(rest)?;
            Some((id, Receipt { number, proof: if flag(rest)? { Proof::Durable } else { Proof::Unknown } }))
        })?;
        saved.session.receipts.open = receipts.into_iter().collect();
    }
    rest.is_empty().then_some(saved)
}

/// The values of these parts of a session's subscriptions. An empty part has none.
pub(crate) fn encode_subscriptions(session: &Session, parts: &BTreeSet<u32>) -> Vec<(u32, Option<Vec<u8>>)> {
    let mut parts = BTreeMap::from_iter(parts.iter().map(|part| (*part, Vec::new())));
    if session.is_persistent() && !parts.is_empty() {
        session
            .subscriptions
            .iter()
            .for_each(|it| parts.get_mut(&it.part()).into_iter().for_each(|part| part.push(it)));
    }
    let encode = |part, subscriptions| {
        let mut out = vec![VERSION];
        out.put_u64(part_token(session, part >= FIRST_ENDED_PART));
        put_list(&mut out, subscriptions, put_subscription);
        out
    };
    parts.into_iter().map(|(part, all)| (part, (!all.is_empty()).then(|| encode(part, all)))).collect()
}

/// The token in a part. Ended subscriptions have the inverse of their session's, so that versions before 0.7.0 ignore them.
pub(crate) fn part_token(session: &Session, has_ended: bool) -> u64 {
    if has_ended { !session.token } else { session.token }
}

/// The subscriptions of a part, with its token.
pub(crate) fn decode_subscriptions(value: &[u8]) -> Option<(u64, Vec<Subscription>)> {
    let rest = &mut value.strip_prefix(&[VERSION])?;
    let token = rest.try_get_u64().ok()?;
    let subscriptions = list(rest, |rest| {
        let subscription = subscription(rest)?;
        let number = rest.try_get_u32().ok()?;
        let is_scanning = flag(rest)?;
        let history = list(rest, |rest| {
            let since = positions(rest)?;
            let mut periods = list(rest, |rest| qos(rest).zip(positions(rest)))?;
            let earlier = periods.pop();
            Some(Box::new(History { since, earlier, resumed: periods.pop().map(|(_, until)| until) }))
        });
        Some(Subscription { number, is_scanning, history: history?.pop(), ..subscription })
    })?;
    rest.is_empty().then_some((token, subscriptions))
}

fn put_entry(out: &mut Vec<u8>, last: &mut Location, entry: &Entry) {
    // A borrowed entry is saved as its group has it.
    let (id, (qos, retain)) =
        entry.group.map_or((entry.id, (entry.qos, entry.retain)), |_| (0, entry.original));
    let mut text = entry.topic.as_ref().map_or_else(String::new, |topic| String::from(&****topic));
    if let Some(identifier) = entry.identifier.filter(|_| entry.group.is_none()) {
        text = format!("{text}{BEFORE_IDENTIFIER}{identifier}");
    }
    let has_text = !text.is_empty() && entry.stage != Stage::Release;
    let flags = [
        (retain, RETAIN),
        (entry.stage == Stage::Release, RELEASE),
        (entry.stage == Stage::PublishRetained, FOR_NEW_SUBSCRIPTION),
        (id != 0, HAS_ID),
        (has_text, HAS_TEXT),
        (!entry.is_for_all, FOR_ONE_IDENTIFIER),
    ];
    out.put_u8(
        flags.into_iter().fold(qos as u8, |flags, (is_set, flag)| if is_set { flags | flag } else { flags }),
    );
    put_step(out, last, entry.location);
    if id != 0 {
        out.put_u16(id);
    }
    if has_text {
        put_bytes(out, text.as_bytes());
    }
}

fn put_subscription(out: &mut Vec<u8>, subscription: &Subscription) {
    put_bytes(out, subscription.text.as_bytes());
    out.put_u8(subscription.options.to_byte());
    out.put_u32(subscription.identifier.unwrap_or(0));
    out.put_u32(subscription.number);
    out.put_u8(subscription.is_scanning.into());
    put_list(out, &subscription.history, |out, history| {
        put_positions(out, &history.since);
        // The time without the subscription is a period of QoS 0. Versions before 0.7.0 use only the last period.
        let gap = history.resumed.iter().map(|until| (QoS::AtMostOnce, until));
        let earlier = history.earlier.iter().map(|(qos, until)| (*qos, until));
        put_list(out, gap.chain(earlier), |out, (qos, until)| {
            out.put_u8(qos as u8);
            put_positions(out, until);
        });
    });
}

fn owner_entry(Will { owner, .. }: &Will) -> Option<Will> {
    Some(Will {
        topic: OWNER.into(),
        qos: QoS::AtMostOnce,
        retain: owner.has_password,
        properties: Box::default(),
        payload: owner.address?.to_string().into_bytes().into(),
        saved: None,
        owner: owner.clone(),
    })
}

fn will(rest: &mut &[u8], key: &Arc<str>) -> Option<Box<Will>> {
    let topic = text(rest).filter(|it| names::is_name(it))?.into();
    let qos = qos(rest)?;
    let retain = flag(rest)?;
    let properties = bytes(rest).filter(|it| Properties::of_will(it).is_ok())?.into();
    Some(Box::new(Will {
        topic,
        qos,
        retain,
        properties,
        payload: bytes(rest)?.into(),
        saved: None,
        owner: WillOwner { key: key.clone(), address: None, has_password: false },
    }))
}

/// The fields that both versions have.
fn subscription(rest: &mut &[u8]) -> Option<Subscription> {
    let filter = text(rest).filter(|text| names::is_filter(text) || names::split_shared(text).is_some())?;
    let options = Options::from_byte(rest.try_get_u8().ok()?)?;
    let identifier = rest.try_get_u32().ok().filter(|id| *id < IDENTIFIERS.end)?;
    Some(Subscription::new(filter, options, Some(identifier).filter(|id| *id != 0)))
}

fn entry(location: Location, id: u16, flags: u8) -> Option<Entry> {
    let stage = match flags {
        _ if flags & RELEASE != 0 => Stage::Release,
        _ if flags & FOR_NEW_SUBSCRIPTION != 0 => Stage::PublishRetained,
        _ => Stage::Publish,
    };
    let is_for_all = flags & FOR_ONE_IDENTIFIER == 0;
    Some(Entry {
        is_for_all,
        id,
        stage,
        ..Entry::new(location, None, QoS::from_number(flags & 3)?, flags & RETAIN != 0)
    })
}

fn queue(rest: &mut &[u8], saved: &mut SavedSession, memory: &Memory) -> Option<()> {
    let session = &mut saved.session;
    let mut last = Location::NONE;
    session.has_stored_parts = true;
    session.queue.last_id = rest.try_get_u16().ok()?;
    let entries = list(rest, |rest| {
        let flags = rest.try_get_u8().ok()?;
        let location = step(rest, &mut last)?;
        let id = if flags & HAS_ID == 0 { 0 } else { rest.try_get_u16().ok()? };
        let text = if flags & HAS_TEXT == 0 { "" } else { text(rest)? };
        let (topic, identifier) = match text.split_once(BEFORE_IDENTIFIER) {
            Some((topic, digits)) => {
                (topic, Some(digits.parse().ok().filter(|it| IDENTIFIERS.contains(it))?))
            }
            None => (text, None),
        };
        let topic = (!topic.is_empty()).then(|| share_topic(topic, memory));
        Some(Entry { topic, identifier, ..entry(location, id, flags)? })
    });
    session.queue.entries = entries?.into();
    session.returned = list(rest, |rest| step(rest, &mut last).zip(rest.try_get_u16().ok()))?.into();
    session.queue.backlog = backlog(rest)?;
    saved.seen = positions(rest)?;
    let scans = list(rest, |rest| {
        let began = positions(rest)?;
        Some(SavedScans {
            began,
            first: list(rest, |rest| Some((text(rest)?.into(), text(rest)?.into())))?.pop(),
        })
    });
    saved.scans = scans?.pop();
    Some(())
}

/// Version 1 names only the first record of each backlog, and only those positions that differed from the checkpoint. No
/// matches are older than that checkpoint, so the others are not needed.
fn queue_of_version_1(rest: &mut &[u8], saved: &mut SavedSession) -> Option<()> {
    let mut numbers = 0..;
    saved.subscriptions = list(rest, |rest| {
        let subscription = subscription(rest)?;
        let since = list(rest, location)?;
        let history = (!since.is_empty()).then(|| History::since(since.into_iter().collect()));
        Some(Subscription { number: numbers.next()?, history, ..subscription })
    })?;
    let queue = &mut saved.session.queue;
    queue.last_id = rest.try_get_u16().ok()?;
    queue.entries =
        list(rest, |rest| entry(location(rest)?, rest.try_get_u16().ok()?, rest.try_get_u8().ok()?))?.into();
    let end = offset_after(Offset::ZERO, NUMBER_END - 1)?;
    let endless =
        |Location { log, offset }| Span { log, start: offset, end, messages: end.0.abs_diff(offset.0) };
    queue.backlog = list(rest, location)?.into_iter().map(endless).collect();
    saved.seen = list(rest, location)?.into_iter().collect();
    Some(())
}
