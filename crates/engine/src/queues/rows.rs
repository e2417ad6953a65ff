//! A window as a row, and back. `docs/internals/formats/state.md` describes the bytes.
//!
//! Locks are not stored. After a crash, their records are available with the count of deliveries that they had before.

use std::time::Duration;

use bytes::{Buf, BufMut};
use ottla_coordinator::share::{Cause, Run, State, Window};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Clock, Random, ShareKey, ShareRow};

const FORMAT: u8 = 1;
const AVAILABLE: u8 = 0;
const WAITING: u8 = 1;
const REJECTED: u8 = 2;
const EXHAUSTED: u8 = 3;
const FINISHED: u8 = 4;

/// A version that leaves room to count on.
pub(super) fn new_version(random: &dyn Random) -> i64 {
    (random.next_u64() >> 2) as i64
}

/// The row of a group that starts at an offset. `partitions` is the topic's number of them now.
pub fn start_at(key: ShareKey, start: Offset, partitions: usize, random: &dyn Random) -> ShareRow {
    let state = head(partitions as u32).into();
    ShareRow { key, version: new_version(random), start, finished: 0, log: (Offset(-1), Offset(-1)), state }
}

fn head(partitions: u32) -> Vec<u8> {
    [&[FORMAT][..], &partitions.to_be_bytes()].concat()
}

/// The number of partitions that the topic had when the row was made.
pub(super) fn partitions_of(row: &ShareRow) -> Option<u32> {
    row.state.strip_prefix(&[FORMAT])?.try_get_u32().ok()
}

pub(super) fn encode(window: &Window, partitions: u32, clock: &dyn Clock) -> Vec<u8> {
    let mut bytes = head(partitions);
    for (offsets, Run { state, deliveries, .. }) in window.runs() {
        let (kind, deliveries) = match state {
            State::Available => (AVAILABLE, deliveries),
            State::Held(..) => (AVAILABLE, deliveries.saturating_sub(1)),
            State::Waiting(_) => (WAITING, deliveries),
            State::Dead(Cause::Rejected) => (REJECTED, deliveries),
            State::Dead(Cause::Exhausted) => (EXHAUSTED, deliveries),
            State::Finished => (FINISHED, 0),
        };
        bytes.put_i64(offsets.end);
        bytes.put_u8(kind);
        bytes.put_u16(deliveries);
        if let State::Waiting(until) = state {
            bytes.put_i64(
                clock.wall().0.saturating_add(until.saturating_sub(clock.monotonic()).as_millis() as i64),
            );
        }
    }
    bytes
}

/// No wait becomes longer than `wait_max`, even if the clock was set back.
pub(super) fn decode(row: &ShareRow, wait_max: Duration, clock: &dyn Clock) -> Option<Window> {
    let (mut bytes, mut runs) = (row.state.strip_prefix(&[FORMAT])?.get(4..)?, Vec::new());
    while !bytes.is_empty() {
        let (end, kind, deliveries) =
            (bytes.try_get_i64().ok()?, bytes.try_get_u8().ok()?, bytes.try_get_u16().ok()?);
        let state = match kind {
            AVAILABLE => State::Available,
            WAITING => {
                let wait = until(TimestampMs(bytes.try_get_i64().ok()?), clock);
                State::Waiting(clock.monotonic() + wait.min(wait_max))
            }
            REJECTED => State::Dead(Cause::Rejected),
            EXHAUSTED => State::Dead(Cause::Exhausted),
            FINISHED => State::Finished,
            _ => return None,
        };
        runs.push(Run { end, state, deliveries });
    }
    Window::new(row.start.0, runs)
}

/// How long it is until a time.
pub(super) fn until(time: TimestampMs, clock: &dyn Clock) -> Duration {
    Duration::from_millis(time.0.saturating_sub(clock.wall().0).max(0).unsigned_abs())
}
