//! The numbers, lists and places of which the journal's values consist.

use bytes::{Buf, BufMut};
use ottla_mqtt_protocol::{QoS, names};
use ottla_records::{LogId, Offset};

use crate::{
    backlog::{Backlog, Positions, Span},
    record::Location,
};

/// Offsets and counters stay below this, so that sums cannot overflow.
pub(crate) const NUMBER_END: u64 = 1 << 62;

pub(crate) fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    let at = out.len();
    let mut count = 0u32;
    out.put_u32(0);
    for item in items {
        put(out, item);
        count += 1;
    }
    out[at..at + 4].copy_from_slice(&count.to_be_bytes());
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

/// Seven bits in each byte, the lowest first.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

pub(crate) fn put_location(out: &mut Vec<u8>, location: &Location) {
    out.put_u64(location.log.0);
    out.put_i64(location.offset.0);
}

/// A location as its distance from the last one, which it then becomes.
pub(crate) fn put_step(out: &mut Vec<u8>, last: &mut Location, location: Location) {
    if location.log == last.log && location.offset >= last.offset {
        put_varint(out, location.offset.0.abs_diff(last.offset.0) << 1);
    } else {
        put_varint(out, location.offset.0.cast_unsigned() << 1 | 1);
        put_varint(out, location.log.0);
    }
    *last = location;
}

pub(crate) fn put_positions(out: &mut Vec<u8>, positions: &Positions) {
    let mut last = Location::NONE;
    put_list(out, positions.locations(), |out, location| put_step(out, &mut last, *location));
}

pub(crate) fn put_backlog(out: &mut Vec<u8>, backlog: &Backlog) {
    let mut last = Location::NONE;
    put_list(out, backlog.spans(), |out, span| {
        put_step(out, &mut last, span.first());
        put_varint(out, span.end.0.abs_diff(span.start.0));
        put_varint(out, span.messages);
    });
}

/// Each item takes some bytes, so the count decides no allocation.
pub(crate) fn list<'a, T>(
    rest: &mut &'a [u8],
    mut item: impl FnMut(&mut &'a [u8]) -> Option<T>,
) -> Option<Vec<T>> {
    (0..rest.try_get_u32().ok()?).map(|_| item(rest)).collect()
}

pub(crate) fn bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = rest.try_get_u32().ok()?;
    rest.split_off(..len as usize)
}

pub(crate) fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    str::from_utf8(bytes(rest)?).ok().filter(|text| names::is_text(text))
}

pub(crate) fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = rest.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// The offset that comes this much later.
pub(crate) fn offset_after(start: Offset, distance: u64) -> Option<Offset> {
    let offset = start.0.cast_unsigned().checked_add(distance).filter(|offset| *offset < NUMBER_END)?;
    Some(Offset(offset.cast_signed()))
}

pub(crate) fn location(rest: &mut &[u8]) -> Option<Location> {
    let log = LogId(rest.try_get_u64().ok()?);
    Some(Location { log, offset: offset_after(Offset::ZERO, rest.try_get_u64().ok()?)? })
}

pub(crate) fn step(rest: &mut &[u8], last: &mut Location) -> Option<Location> {
    let number = varint(rest)?;
    if number & 1 == 1 {
        *last = Location { log: LogId(varint(rest)?), offset: Offset::ZERO };
    }
    last.offset = offset_after(last.offset, number >> 1)?;
    Some(*last)
}

pub(crate) fn positions(rest: &mut &[u8]) -> Option<Positions> {
    let mut last = Location::NONE;
    Some(list(rest, |rest| step(rest, &mut last))?.into_iter().collect())
}

pub(crate) fn backlog(rest: &mut &[u8]) -> Option<Backlog> {
    let mut last = Location::NONE;
    let spans = list(rest, |rest| {
        let Location { log, offset: start } = step(rest, &mut last)?;
        Some(Span { log, start, end: offset_after(start, varint(rest)?)?, messages: varint(rest)? })
    });
    Some(spans?.into_iter().collect())
}

pub(crate) fn qos(rest: &mut &[u8]) -> Option<QoS> {
    QoS::from_number(rest.try_get_u8().ok()?)
}

pub(crate) fn flag(rest: &mut &[u8]) -> Option<bool> {
    rest.try_get_u8().ok().map(|byte| byte != 0)
}
