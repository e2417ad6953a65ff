//! The cost of the view of an ordered topic, and the gain of a group from its partitions.

use std::{
    fs,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    disk,
    failure::{Doing, Result},
};

use crate::{
    client::{Client, Topic, await_groups, create_topic, latest_offsets},
    frames::{
        self, Batch,
        groups::{self, Who, expect_none},
    },
    rows::{
        Context, Figures,
        produce::{self, Case},
        rebalance::{self, Member},
    },
};

const TOPIC: &str = "orders";
const VIEW: &str = "all-orders";
/// The two topics that the row `ordered-costs` compares: the prefix of their figures, and their view.
const SIDES: [(&str, Option<&str>); 2] = [("plain", None), ("view", Some(VIEW))];
const GROUP: &str = "workers";
const MEMBERS: usize = 12;
const TIME_PER_RECORD: Duration = Duration::from_millis(1);
/// The records in a batch of the row `ordered-group`. This is the default of Java's `max.poll.records`.
const POLL_RECORDS: i32 = 500;
/// How long a response may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// The row `ordered-costs`.
pub fn costs(context: &Context, kind: Kind) -> Result<Figures> {
    // There is an odd number of cases, so the order also changes from pass to pass.
    static VIEW_FIRST: AtomicBool = AtomicBool::new(false);
    let mut figures = Figures::default();
    for (name, case) in [
        ("one", Case::small(context).with_connections(1)),
        ("100b", Case::small(context)),
        ("16k", Case::usual(context, "")),
    ] {
        let mut sides = SIDES;
        if VIEW_FIRST.fetch_not(Ordering::Relaxed) {
            sides.reverse();
        }
        for (side, view) in sides {
            let mut own = Figures::default();
            context.with_broker(kind, |broker| {
                let topic = Topic { view, ..Topic::new(TOPIC, case.partitions) };
                create_topic(context, broker, &topic)?;
                produce::rounds(context, broker, &topic, &case, &mut own)?;
                check_view_end(broker, &topic)
            })?;
            own.0
                .into_iter()
                .for_each(|(figure, value)| figures.set(format!("{side}.{name}.{figure}"), value));
        }
    }
    for (side, view) in SIDES {
        let stored = context.with_broker(kind, |broker| stored_per_byte(context, broker, view))?;
        figures.set(format!("{side}.stored_per_byte"), stored);
    }
    figures.set_ratios("ratio.", "view.", "plain.");
    Ok(figures)
}

/// Produces 256 MiB and stops the broker. Returns the length of all segments per byte produced.
fn stored_per_byte(context: &Context, broker: &mut Broker, view: Option<&'static str>) -> Result<f64> {
    let topic = Topic { view, retention_bytes: None, ..Topic::new(TOPIC, 16) };
    let batch = Batch::filled(16 << 10, 100, context.now_ms());
    produce::fill(context, broker, &topic, frames::produce(TOPIC, &batch), 1024)?;
    broker.terminate()?;
    let mut stored = 0;
    for path in disk::files(&broker.data()).doing("list the segments")? {
        if path.extension().is_some_and(|extension| extension == "log") {
            stored += fs::metadata(path).doing("measure a segment")?.len();
        }
    }
    Ok(stored as f64 / f64::from(256 << 20))
}

/// Fails if the topic has a view that does not end at the sum of the ends of all partitions.
fn check_view_end(broker: &Broker, topic: &Topic) -> Result<()> {
    let Some(view) = topic.view else { return Ok(()) };
    let due: i64 = latest_offsets(broker.addr(), topic)?.iter().sum();
    let found = latest_offsets(broker.addr(), &Topic::new(view, 1))?[0];
    if found == due { Ok(()) } else { Err(format!("the view has {found} of {due} records").into()) }
}

/// The row `ordered-group`.
pub fn group(context: &Context, kind: Kind) -> Result<Figures> {
    let topic = match kind {
        Kind::Ottla | Kind::Baseline => Topic { view: Some(VIEW), ..Topic::new(TOPIC, MEMBERS as i32) },
        _ => Topic::new(TOPIC, 1),
    };
    let topic = Topic { retention_bytes: None, ..topic };
    let batch = Batch::equal(POLL_RECORDS, 100, context.now_ms());
    let polls = context.round().div_duration_f64(TIME_PER_RECORD * POLL_RECORDS as u32).ceil() as i64;
    let rounds = i64::from(context.options.rounds);
    context.with_broker(kind, |broker| {
        produce::fill(context, broker, &topic, frames::produce(TOPIC, &batch), (rounds * polls) as u64)?;
        await_groups(context, broker)?;
        let members = rebalance::form_group(context, broker, GROUP, &topic, MEMBERS)?;
        let mut figures = Figures::default();
        for round in 0..rounds {
            context.settle()?;
            let started = Instant::now();
            let records = thread::scope(|scope| {
                let work =
                    |member| consume(context, broker, member, &batch, round * polls..(round + 1) * polls);
                let threads: Vec<_> =
                    members.iter().map(|member| scope.spawn(move || work(member))).collect();
                threads.into_iter().map(|thread| thread.join().expect("no panic")).sum::<Result<u64>>()
            })?;
            figures.set("records_per_s", records as f64 / started.elapsed().as_secs_f64());
        }
        figures.set(
            "busy_members",
            members.iter().filter(|member| !member.partitions.is_empty()).count() as f64,
        );
        if let Some(view) = topic.view {
            check_view_end(broker, &topic)?;
            let mut client = Client::connect(broker.addr(), PATIENCE).doing("connect")?;
            let batches = rounds * polls * i64::from(topic.partitions);
            (0..batches).try_for_each(|number| fetch(&mut client, view, 0, &batch, number))?;
            figures.set("view_records", (batches * i64::from(batch.records)) as f64);
        }
        figures.set_totals(broker)?;
        Ok(figures)
    })
}

/// Lets a member fetch, process and commit these batches of its partition. Returns the number of records.
fn consume(
    context: &Context,
    broker: &Broker,
    member: &Member,
    batch: &Batch,
    numbers: Range<i64>,
) -> Result<u64> {
    let who = Who { group: GROUP, member: &member.id, generation: member.generation };
    let commit = groups::offset_commit(TOPIC, who);
    let mut client = Client::connect(broker.addr(), PATIENCE).doing("connect")?;
    let mut records = 0;
    for number in numbers {
        context.check_interrupted()?;
        let answer = client.call(&groups::heartbeat(who)).doing("heartbeat")?;
        expect_none("heartbeat", groups::read_error(&answer).doing("heartbeat")?)?;
        let Some(&partition) = member.partitions.first() else {
            thread::sleep(TIME_PER_RECORD * batch.records as u32);
            continue;
        };
        fetch(&mut client, TOPIC, partition, batch, number)?;
        // A sleep ends late. With deadlines, the delays do not add up.
        let mut due = Instant::now();
        for _ in 0..batch.records {
            due += TIME_PER_RECORD;
            thread::sleep(due.saturating_duration_since(Instant::now()));
            records += 1;
        }
        let mut frame = commit.head.clone();
        commit.patch(&mut frame, 0, partition);
        commit.patch_offset(&mut frame, (number + 1) * i64::from(batch.records));
        let answer = client.call(&frame).doing("commit")?;
        expect_none("commit", groups::read_committed(&answer).doing("commit")?.1)?;
    }
    Ok(records)
}

/// Fetches one batch from a partition that contains only copies of `batch`, and checks its offset and CRC.
fn fetch(client: &mut Client, topic: &str, partition: i32, batch: &Batch, number: i64) -> Result<()> {
    let offset = number * i64::from(batch.records);
    let what = format!("fetch {topic}-{partition} at offset {offset}");
    let template = frames::fetch(topic, batch.bytes.len() as i32, 500);
    let mut frame = template.head.clone();
    template.patch(&mut frame, 0, partition);
    template.patch_offset(&mut frame, offset);
    let answer = client.call(&frame).doing(&what)?;
    let fetched = frames::read_fetched(&answer).doing(&what)?;
    expect_none(&what, fetched.error_code)?;
    let records =
        answer.get(fetched.records_at..fetched.records_at + fetched.records_len).unwrap_or_default();
    if records.len() != batch.bytes.len() || frames::verify(records, offset).doing(&what)? != 1 {
        return Err(format!("{what}: {} bytes, which is not one batch", records.len()).into());
    }
    Ok(())
}
