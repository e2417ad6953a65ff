//! A share group's window in one partition as a row, and back. `docs/internals/formats/state.md` describes the bytes.
//!
//! Locks are not stored. After a crash, their records are available with the count of deliveries that they had before.

use std::time::Duration;

use bytes::{Buf, BufMut};
use ottla_coordinator::share::{Cause, Run, State, Window};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Clock, Random, ShareKey, ShareRow};

const FORMAT: u8 = 2;
const AVAILABLE: u8 = 0;
const WAITING: u8 = 1;
const REJECTED: u8 = 2;
const EXHAUSTED: u8 = 3;
const FINISHED: u8 = 4;
/// The kind shares a number with the count of deliveries, or with the count of gaps in a finished run.
const KIND_BITS: u32 = 3;
/// A finished run counts at most this many records and gaps together.
const COUNT_MAX: i64 = u16::MAX as i64;

/// How a row began.
#[derive(Clone, Copy)]
pub struct Origin {
    /// The topic's number of partitions when the row was made.
    pub(crate) partitions: u32,
    /// When a leader first used the row. `NONE` until then.
    pub(crate) time: TimestampMs,
}

/// A random version that is small enough never to overflow.
pub(crate) fn new_version(random: &dyn Random) -> i64 {
    (random.next_u64() >> 2) as i64
}

/// The row of a group that starts at an offset. `partitions` is the topic's number of them now.
pub fn start_at(key: ShareKey, start: Offset, partitions: usize, random: &dyn Random) -> ShareRow {
    let state =
        head(Origin { partitions: partitions as u32, time: TimestampMs::NONE }, start.0, TimestampMs(0))
            .into();
    ShareRow { key, version: new_version(random), start, finished: 0, log: (Offset(-1), Offset(-1)), state }
}

fn head(Origin { partitions, time }: Origin, accepted_end: i64, now: TimestampMs) -> Vec<u8> {
    [
        &[FORMAT][..],
        &partitions.to_be_bytes(),
        &time.0.to_be_bytes(),
        &accepted_end.to_be_bytes(),
        &now.0.to_be_bytes(),
    ]
    .concat()
}

pub fn origin_of(row: &ShareRow) -> Option<Origin> {
    let mut bytes = row.state.strip_prefix(&[FORMAT])?;
    Some(Origin { partitions: bytes.try_get_u32().ok()?, time: TimestampMs(bytes.try_get_i64().ok()?) })
}

pub fn encode(window: &Window, origin: Origin, clock: &dyn Clock) -> Vec<u8> {
    let (mut bytes, now) = (head(origin, window.accepted_end(), clock.wall()), clock.monotonic());
    for (offsets, Run { state, deliveries, .. }) in window.runs() {
        let (length, deliveries) = (offsets.end - offsets.start, i64::from(deliveries));
        let (kind, count) = match state {
            State::Available => (AVAILABLE, deliveries),
            State::Held(..) => (AVAILABLE, (deliveries - 1).max(0)),
            State::Waiting(_) => (WAITING, deliveries),
            State::Dead(Cause::Rejected) => (REJECTED, deliveries),
            State::Dead(Cause::Exhausted) => (EXHAUSTED, deliveries),
            State::Finished(records) => (FINISHED, length.min(COUNT_MAX) - i64::from(records)),
        };
        put_number(&mut bytes, length);
        put_number(&mut bytes, (count << KIND_BITS) | i64::from(kind));
        if let State::Waiting(until) = state {
            put_number(&mut bytes, until.saturating_sub(now).as_millis() as i64);
        }
    }
    bytes
}

/// No wait becomes longer than `wait_max`, even if the clock was set back.
pub fn decode(row: &ShareRow, wait_max: Duration, clock: &dyn Clock) -> Option<Window> {
    let (mut bytes, mut runs) = (row.state.strip_prefix(&[FORMAT])?.get(12..)?, Vec::new());
    let (accepted_end, written_at, mut end) =
        (bytes.try_get_i64().ok()?, bytes.try_get_i64().ok()?, row.start.0);
    while !bytes.is_empty() {
        let length = get_number(&mut bytes)?;
        end = end.checked_add(length)?;
        let both = get_number(&mut bytes)?;
        let count = u16::try_from(both >> KIND_BITS).ok()?;
        let kind = (both % (1 << KIND_BITS)) as u8;
        let state = match kind {
            AVAILABLE => State::Available,
            WAITING => {
                let wait = until(TimestampMs(written_at.saturating_add(get_number(&mut bytes)?)), clock);
                State::Waiting(clock.monotonic() + wait.min(wait_max))
            }
            REJECTED => State::Dead(Cause::Rejected),
            EXHAUSTED => State::Dead(Cause::Exhausted),
            FINISHED => State::Finished((length.min(COUNT_MAX) as u16).checked_sub(count)?),
            _ => return None,
        };
        runs.push(Run { end, state, deliveries: if kind == FINISHED { 0 } else { count } });
    }
    Window::new(row.start.0, accepted_end, runs)
}

/// How long it is until a time.
fn until(time: TimestampMs, clock: &dyn Clock) -> Duration {
    Duration::from_millis(time.0.saturating_sub(clock.wall().0).max(0).unsigned_abs())
}

/// Writes a number that is not negative as LEB128.
fn put_number(bytes: &mut Vec<u8>, mut number: i64) {
    while number >= 0x80 {
        bytes.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.put_u8(number as u8);
}

fn get_number(bytes: &mut &[u8]) -> Option<i64> {
    let last = bytes.iter().take(9).position(|byte| *byte < 0x80)?;
    Some(bytes.split_off(..=last)?.iter().rfold(0, |number, byte| (number << 7) | i64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use ottla_records::{PartitionIndex, TopicId};
    use ottla_storage::{ManualClock, OffsetKey, SeededRandom};

    use super::*;

    #[test]
    fn a_row_keeps_the_count_of_finished_records() {
        let partition = OffsetKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        let mut row =
            start_at(ShareKey { group: "g".into(), partition }, Offset(0), 1, &SeededRandom::new(1));
        let (clock, run) = (ManualClock::default(), |end, state| Run { end, state, deliveries: 0 });
        for (length, records) in [(10, 0), (10, 3), (10, 10), (1 << 20, 3), (1 << 20, u16::MAX)] {
            let runs = vec![run(1, State::Available), run(1 + length, State::Finished(records))];
            let window = Window::new(0, 0, runs).unwrap();
            row.state = encode(&window, origin_of(&row).unwrap(), &clock).into();
            assert_eq!(decode(&row, Duration::ZERO, &clock), Some(window));
        }
    }
}
