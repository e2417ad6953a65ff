//! A share group's window in one partition as a row with pages, and back. `docs/internals/formats/state.md` describes the bytes.
//!
//! Locks are not stored. After a crash, their records are available with the count of deliveries that they had before.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ottla_coordinator::share::{Cause, Counts, History, Page, Run, State, Window};
use ottla_records::{BatchBuilder, NewRecord, Offset, RecordBatch, TimestampMs};
use ottla_storage::{Clock, Random, ShareKey, ShareRow, gaps::Gaps};

const FORMAT: u8 = 3;
/// A format without counts and pages, which is only read. The next write of such a row migrates it.
const OLD_FORMAT: u8 = 2;
const AVAILABLE: i64 = 0;
const WAITING: i64 = 1;
const REJECTED: i64 = 2;
const EXHAUSTED: i64 = 3;
const FINISHED: i64 = 4;
const DELAYED: i64 = 5;
const PAGED: i64 = 6;
/// The kind shares a number with the count of deliveries.
const KIND_BITS: u32 = 3;

/// The fields of a row that are not part of its window.
#[derive(Clone, Copy)]
pub struct Origin {
    /// The topic's number of partitions when the row was made.
    pub(crate) partitions: u32,
    /// When a leader first used the row. `NONE` until then.
    pub(crate) time: TimestampMs,
    /// The random id of the route that has the row's pages, or 0 if it has none.
    pub(crate) pages_id: i64,
    pub(crate) next_page: u32,
    /// When the count of deleted jobs last grew, or 0.
    pub(crate) deleted_at: TimestampMs,
}

/// The fields before the runs.
struct Head {
    origin: Origin,
    history: History,
    written_at: TimestampMs,
}

/// A random version that is small enough never to overflow.
pub(crate) fn new_version(random: &dyn Random) -> i64 {
    (random.next_u64() >> 2) as i64
}

/// The row of a group that starts at an offset. `partitions` is the topic's number of them now.
pub fn start_at(key: ShareKey, start: Offset, partitions: usize, random: &dyn Random) -> ShareRow {
    let partitions = partitions as u32;
    let time = TimestampMs::NONE;
    let origin = Origin { partitions, time, pages_id: 0, next_page: 0, deleted_at: TimestampMs(0) };
    let history = History { accepted_end: start.0, ..History::default() };
    let state = Head { origin, history, written_at: TimestampMs(0) }.encode().into();
    ShareRow { key, version: new_version(random), start, finished: 0, log: (Offset(-1), Offset(-1)), state }
}

pub fn origin_of(row: &ShareRow) -> Option<Origin> {
    Some(Head::decode(&mut &row.state[..])?.origin)
}

/// The counts of a row, with the deletions that no leader has noted yet. `None` if the row is unreadable, or was used in format 2.
pub fn counts_of(row: &ShareRow, log_start: Offset, gaps: &Gaps) -> Option<Counts> {
    origin_of(row).filter(|it| !has_old_format(&row.state) || it.time == TimestampMs::NONE)?;
    let mut window = decode_at(row, TimestampMs(0), Duration::ZERO)?;
    delete_before(&mut window, log_start, gaps);
    let mut counts = window.counts();
    for page in window.runs().filter_map(|(_, run)| run.page().filter(|_| run.end <= log_start.0)) {
        counts.deleted = counts.deleted.saturating_add_signed(page.unfinished);
    }
    Some(counts)
}

/// Like [`Window::delete_before`], but the gaps of restores do not count as deleted jobs. The result tells whether a job was deleted.
pub(crate) fn delete_before(window: &mut Window, log_start: Offset, gaps: &Gaps) -> bool {
    let mut has_deleted = false;
    for gap in gaps.ranges().iter().filter(|gap| gap.start < log_start.0) {
        has_deleted |= window.delete_before(gap.start);
        window.skip(gap.start..gap.end.min(log_start.0));
    }
    window.delete_before(log_start.0) || has_deleted
}

pub fn encode(window: &Window, origin: Origin, clock: &dyn Clock) -> Vec<u8> {
    let mut bytes = Head { origin, history: window.history(), written_at: clock.wall() }.encode();
    let now = clock.monotonic();
    for (offsets, run) in window.runs() {
        put_run(&mut bytes, offsets.start, &run, now);
    }
    bytes
}

pub fn decode(row: &ShareRow, clock: &dyn Clock) -> Option<Window> {
    decode_at(row, clock.wall(), clock.monotonic())
}

/// A page is a batch with one record, like every pending record. So it has a checksum, and the tools for the store can check it.
pub(crate) fn encode_page(mut start: i64, runs: &[Run], clock: &dyn Clock) -> Bytes {
    let mut bytes = vec![FORMAT];
    let mut batch = BatchBuilder::new();
    let now = clock.monotonic();
    bytes.put_i64(clock.wall().0);
    for run in runs {
        put_run(&mut bytes, start, run, now);
        start = run.end;
    }
    let record = NewRecord { value: Some(&bytes), ..NewRecord::default() };
    batch.push(&record).and_then(|()| batch.build()).expect("a page has only a few kilobytes")
}

pub(crate) fn decode_page(start: i64, batch: Bytes, clock: &dyn Clock) -> Option<Vec<Run>> {
    let batch = RecordBatch::parse(batch).ok().filter(|it| it.check_crc().is_ok())?;
    let mut bytes = batch.records().ok()?.next()?.ok()?.value?.strip_prefix(&[FORMAT])?;
    let age_ms = clock.wall().0.saturating_sub(bytes.try_get_i64().ok()?);
    get_runs(bytes, start, false, age_ms, clock.monotonic())
}

fn decode_at(row: &ShareRow, wall: TimestampMs, now: Duration) -> Option<Window> {
    let mut bytes = &row.state[..];
    let Head { history, written_at, .. } = Head::decode(&mut bytes)?;
    let age_ms = wall.0.saturating_sub(written_at.0);
    let runs = get_runs(bytes, row.start.0, has_old_format(&row.state), age_ms, now)?;
    Window::new(row.start.0, history, runs)
}

fn has_old_format(state: &[u8]) -> bool {
    state.starts_with(&[OLD_FORMAT])
}

impl Head {
    fn encode(&self) -> Vec<u8> {
        let Self { origin, history, written_at } = self;
        let mut bytes = Vec::with_capacity(64);
        bytes.put_u8(FORMAT);
        bytes.put_u32(origin.partitions);
        for number in [origin.time.0, history.accepted_end, written_at.0] {
            bytes.put_i64(number);
        }
        let Counts { accepted, retried, dead, dropped, deleted } = history.counts;
        for count in [accepted, retried, dead, dropped, deleted] {
            put_number(&mut bytes, count.try_into().unwrap_or(i64::MAX));
        }
        for number in [history.failures, origin.pages_id, origin.next_page.into(), origin.deleted_at.0.max(0)]
        {
            put_number(&mut bytes, number);
        }
        bytes
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let is_old_format =
            bytes.try_get_u8().ok().filter(|it| [OLD_FORMAT, FORMAT].contains(it))? == OLD_FORMAT;
        let partitions = bytes.try_get_u32().ok()?;
        let time = TimestampMs(bytes.try_get_i64().ok()?);
        let accepted_end = bytes.try_get_i64().ok()?;
        let written_at = TimestampMs(bytes.try_get_i64().ok()?);
        let mut numbers = [0; 9];
        if !is_old_format {
            for number in &mut numbers {
                *number = get_number(bytes)?;
            }
        }
        let [counts @ .., failures, pages_id, next_page, deleted_at] = numbers;
        let [accepted, retried, dead, dropped, deleted] = counts.map(i64::unsigned_abs);
        let counts = Counts { accepted, retried, dead, dropped, deleted };
        let next_page = next_page.try_into().ok()?;
        let deleted_at = TimestampMs(deleted_at);
        let origin = Origin { partitions, time, pages_id, next_page, deleted_at };
        Some(Self { origin, history: History { counts, accepted_end, failures }, written_at })
    }
}

fn put_run(bytes: &mut Vec<u8>, start: i64, run: &Run, now: Duration) {
    let (kind, due) = match run.state {
        State::Available | State::Held(..) => (AVAILABLE, None),
        State::Delayed(due) => (DELAYED, Some(due)),
        State::Waiting(due) => (WAITING, Some(due)),
        State::Dead(Cause::Rejected) => (REJECTED, None),
        State::Dead(Cause::Exhausted) => (EXHAUSTED, None),
        State::Finished => (FINISHED, None),
        State::Paged(page) => (PAGED, Some(page.due)),
    };
    let deliveries = run.deliveries.saturating_sub(matches!(run.state, State::Held(..)).into());
    let count = i64::from(deliveries) * 2 + i64::from(run.is_unanswered);
    put_number(bytes, run.end - start);
    put_number(bytes, (count << KIND_BITS) | kind);
    if let Some(due) = due {
        put_number(bytes, due.saturating_sub(now).as_millis() as i64);
    }
    if let Some(page) = run.page() {
        for number in [page.number.into(), page.level.into(), page.unfinished] {
            put_number(bytes, number);
        }
    }
}

/// `age_ms` is the time since the write. No wait grows if it is negative because the clock was set back.
fn get_runs(
    mut bytes: &[u8],
    mut end: i64,
    is_old_format: bool,
    age_ms: i64,
    now: Duration,
) -> Option<Vec<Run>> {
    let bytes = &mut bytes;
    let mut runs = Vec::new();
    let due = |wait_ms: i64| now + Duration::from_millis((wait_ms - age_ms.clamp(0, wait_ms)).unsigned_abs());
    while !bytes.is_empty() {
        end = end.checked_add(get_number(bytes).filter(|length| *length > 0)?)?;
        let both = get_number(bytes)?;
        let state = match both % (1 << KIND_BITS) {
            AVAILABLE => State::Available,
            WAITING => State::Waiting(due(get_number(bytes)?)),
            REJECTED => State::Dead(Cause::Rejected),
            EXHAUSTED => State::Dead(Cause::Exhausted),
            FINISHED => State::Finished,
            DELAYED if !is_old_format => State::Delayed(due(get_number(bytes)?)),
            PAGED if !is_old_format => State::Paged(Page {
                due: due(get_number(bytes)?),
                number: get_number(bytes)?.try_into().ok()?,
                level: get_number(bytes)?.try_into().ok()?,
                unfinished: get_number(bytes)?,
            }),
            _ => return None,
        };
        // The old format may count the gaps of a finished run here.
        let count = if state == State::Finished { 0 } else { both >> KIND_BITS };
        let (deliveries, is_unanswered) =
            if is_old_format { (count, false) } else { (count / 2, count % 2 == 1) };
        runs.push(Run { end, state, deliveries: deliveries.try_into().ok()?, is_unanswered });
    }
    Some(runs)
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

    /// A row of the old format with each kind of run, written at the time 4096. Its last run has three gaps.
    const FORMAT_2: &[u8] = b"\x02\0\0\0\x03\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x14\0\0\0\0\0\0\x10\0\
        \x02\x08\x01\x11\xe8\x07\x01\x0a\x01\x2b\x05\x1c";

    fn row(state: &[u8]) -> ShareRow {
        let partition = OffsetKey { topic: TopicId::ZERO, partition: PartitionIndex(0) };
        let new = start_at(ShareKey { group: "g".into(), partition }, Offset(10), 1, &SeededRandom::new(1));
        ShareRow { state: state.to_vec().into(), ..new }
    }

    fn run(end: i64, state: State, deliveries: u16) -> Run {
        Run { deliveries, ..Run::new(end, state) }
    }

    #[test]
    fn a_row_of_format_2_opens_and_is_written_in_format_3() {
        let row = row(FORMAT_2);
        let clock = ManualClock::at(4096);
        let runs = vec![
            run(12, State::Available, 1),
            run(13, State::Waiting(clock.monotonic() + Duration::from_secs(1)), 2),
            run(14, State::Dead(Cause::Rejected), 1),
            run(15, State::Dead(Cause::Exhausted), 5),
            run(20, State::Finished, 0),
        ];
        let window = Window::new(10, History { accepted_end: 20, ..History::default() }, runs).unwrap();
        assert_eq!(decode(&row, &clock).as_ref(), Some(&window));
        assert_eq!(counts_of(&row, Offset(0), &Gaps::NONE), None);
        let written = ShareRow { state: encode(&window, origin_of(&row).unwrap(), &clock).into(), ..row };
        assert_eq!((written.state[0], decode(&written, &clock)), (3, Some(window)));
        let new = start_at(written.key, Offset(10), 1, &SeededRandom::new(1));
        assert_eq!((new.state[0], counts_of(&new, Offset(0), &Gaps::NONE)), (3, Some(Counts::default())));
    }

    #[test]
    fn format_3_keeps_counts_delays_and_pages_even_if_the_clock_is_set_back() {
        let clock = ManualClock::at(4096);
        let earlier = ManualClock::at(0);
        let due = clock.monotonic() + Duration::from_secs(9);
        let runs = vec![
            Run { is_unanswered: true, ..run(12, State::Available, 1) },
            run(500, State::Paged(Page { number: 7, level: 2, unfinished: 300, due }), u16::MAX),
            run(501, State::Delayed(due), 2),
        ];
        assert_eq!(decode_page(10, encode_page(10, &runs, &clock), &earlier).as_ref(), Some(&runs));
        let counts = Counts { accepted: 1 << 40, retried: 2, dead: 3, dropped: 4, deleted: 5 };
        let window = Window::new(10, History { counts, accepted_end: 20, failures: 6 }, runs).unwrap();
        let origin = origin_of(&row(FORMAT_2)).unwrap();
        let row = row(&encode(&window, origin, &clock));
        assert_eq!(decode(&row, &earlier), Some(window));
        assert_eq!(counts_of(&row, Offset(500), &Gaps::NONE), Some(Counts { deleted: 307, ..counts }));
        let gaps = Gaps::from_iter([11..12, 600..700]);
        assert_eq!(counts_of(&row, Offset(500), &gaps), Some(Counts { deleted: 306, ..counts }));
    }
}
