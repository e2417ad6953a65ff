//! The row `schedule`: how late Ottla delivers scheduled records, and its memory while a million of them wait.

use std::{
    collections::HashMap,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use hdrhistogram::Histogram;
use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    calls::Calls,
    client::{Topic, create_topic},
    frames::{self, groups, schedule},
    generator::latencies,
    rows::{Context, Figures, mib},
};

const SOURCE: &str = "later";
const TARGET: &str = "jobs";
/// The numbers of the two connections, which are also the tags of their requests.
const PRODUCER: usize = 0;
const CONSUMER: usize = 1;
/// The time between two measured records.
const INTERVAL: Duration = Duration::from_millis(1);
const WAITING: i64 = 1_000_000;
/// This many records fill a batch of almost 16 KiB.
const BATCH_RECORDS: i64 = 120;
const DAY_MS: i64 = 86_400_000;
/// A prime. Its multiples scatter the due times, so records are not due in the order of their offsets.
const STRIDE: i64 = 7_368_787;
/// How long the broker may take for the outstanding acknowledgements and records.
const PATIENCE: Duration = Duration::from_secs(300);

/// The row `schedule`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    context.with_broker(kind, |broker| {
        create_topic(context, broker, &Topic::new(TARGET, 1))?;
        create_topic(context, broker, &Topic { schedule_target: Some(TARGET), ..Topic::new(SOURCE, 1) })?;
        let mut clients = Clients::connect(context, broker)?;
        let mut figures = Figures::default();
        for time in context.rounds(broker, false) {
            let mark = context.sleeper.mark()?;
            figures.set_latencies("few.", clients.measure(time)?);
            figures.set_stops("few.", context.sleeper.since(mark)?);
        }
        set_memory(context, broker, "few.", &mut figures)?;
        let started = Instant::now();
        clients.fill()?;
        figures.set("million.records_per_s", WAITING as f64 / started.elapsed().as_secs_f64());
        set_memory(context, broker, "million.", &mut figures)?;
        let mark = context.sleeper.mark()?;
        figures.set_latencies("million.", clients.measure(context.round())?);
        figures.set_stops("million.", context.sleeper.since(mark)?);
        figures.set_totals(broker)?;
        Ok(figures)
    })
}

fn set_memory(context: &Context, broker: &Broker, prefix: &str, figures: &mut Figures) -> Result<()> {
    figures.set(format!("{prefix}resident_mib"), mib(context.resident_at_rest(broker)?));
    figures.set(format!("{prefix}anonymous_mib"), mib(broker.memory()?.0.anonymous));
    Ok(())
}

/// A producer of the source, and a consumer whose fetch waits at the end of the target.
struct Clients<'a> {
    context: &'a Context,
    calls: Calls<'a>,
    unacknowledged: usize,
    next_number: i64,
    next_offset: i64,
    /// The due times of the records that must still arrive, by number.
    expected: HashMap<i64, SystemTime>,
    lateness: Histogram<u64>,
}

impl<'a> Clients<'a> {
    fn connect(context: &'a Context, broker: &Broker) -> Result<Clients<'a>> {
        let mut clients = Clients {
            context,
            calls: Calls::connect(broker.addr(), 2, &context.interrupted)?,
            unacknowledged: 0,
            next_number: 0,
            next_offset: 0,
            expected: HashMap::new(),
            lateness: latencies(),
        };
        clients.fetch()?;
        Ok(clients)
    }

    /// Schedules records at a fixed rate, and returns how late they have arrived.
    fn measure(&mut self, time: Duration) -> Result<&Histogram<u64>> {
        self.context.settle()?;
        self.lateness.reset();
        let started = Instant::now();
        let mut next = started;
        while next < started + time {
            if Instant::now() >= next {
                self.schedule(250 + self.next_number * STRIDE % 500)?;
                next += INTERVAL;
            }
            self.receive(next)?;
        }
        self.drain(0)?;
        Ok(&self.lateness)
    }

    /// Schedules a million records for the next day, and waits until the broker has stored them for delivery.
    fn fill(&mut self) -> Result<()> {
        let tomorrow_ms = self.context.now_ms() + DAY_MS;
        for first in (0..WAITING).step_by(BATCH_RECORDS as usize) {
            let indexes = first..WAITING.min(first + BATCH_RECORDS);
            self.produce(indexes.map(|index| (-1, tomorrow_ms + index * STRIDE % DAY_MS)))?;
            self.drain(4)?;
        }
        // The broker reads the source in order, so this record arrives after it has read all others.
        self.schedule(0)?;
        self.drain(0)
    }

    fn schedule(&mut self, delay_ms: i64) -> Result<()> {
        let number = self.next_number;
        let due_ms = self.context.now_ms() + delay_ms;
        self.next_number += 1;
        self.expected.insert(number, UNIX_EPOCH + Duration::from_millis(due_ms as u64));
        self.produce([(number, due_ms)])
    }

    fn produce(&mut self, records: impl IntoIterator<Item = (i64, i64)>) -> Result<()> {
        let batch = schedule::batch(records, self.context.now_ms());
        self.unacknowledged += 1;
        self.calls.send(PRODUCER, PRODUCER, &frames::produce(SOURCE, &batch).frame())
    }

    fn fetch(&mut self) -> Result<()> {
        let template = frames::fetch(TARGET, 1 << 20, 500);
        let mut frame = template.frame();
        template.patch_offset(&mut frame, self.next_offset);
        self.calls.send(CONSUMER, CONSUMER, &frame)
    }

    /// Waits for all expected records, and until at most `in_flight` produce requests lack their response.
    fn drain(&mut self, in_flight: usize) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        while self.unacknowledged > in_flight || !self.expected.is_empty() {
            if Instant::now() >= deadline {
                let records = self.expected.len();
                let requests = self.unacknowledged;
                return Err(
                    format!("{records} records and {requests} acknowledgements did not arrive").into()
                );
            }
            self.receive(deadline)?;
        }
        Ok(())
    }

    fn receive(&mut self, until: Instant) -> Result<()> {
        for answer in self.calls.wait_exactly(until)? {
            if answer.tag == PRODUCER {
                groups::expect_none("produce", frames::read_produced(&answer.frame).doing("produce")?.1)?;
                self.unacknowledged -= 1;
            } else {
                self.check_records(&answer.frame)?;
                self.fetch()?;
            }
        }
        Ok(())
    }

    fn check_records(&mut self, response: &[u8]) -> Result<()> {
        let now = SystemTime::now();
        let fetched = frames::read_fetched(response).doing("fetch")?;
        groups::expect_none("fetch", fetched.error_code)?;
        let records =
            response[fetched.records_at..].get(..fetched.records_len).ok_or("fetch: records are missing")?;
        frames::verify(records, self.next_offset)?;
        for number in schedule::read_numbers(records).doing("fetch")? {
            let late = self.expected.remove(&number).and_then(|due| now.duration_since(due).ok());
            let late = late.ok_or_else(|| format!("scheduled record {number} arrived early or twice"))?;
            self.lateness.saturating_record(late.as_nanos() as u64);
            self.next_offset += 1;
        }
        Ok(())
    }
}
