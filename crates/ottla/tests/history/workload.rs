//! The topics, the clients that run in parallel, and the end of every history.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use super::{
    connection::{Connection, Failure, Outcome, Target},
    consumer::{Consumer, fetch_offset},
    events::{COMPACTED, Event, History, Isolation, ORDERED, Partition, VIEW},
    producer::Producer,
    requests::{LATEST, Protocol},
    run::Dice,
};

/// `segment.bytes` is at least 1 MiB, so only `segment.ms` can put a few batches into each segment.
const TOPICS: [(&str, &[(&str, &str)]); 3] = [
    ("plain", &[("segment.bytes", "1048576")]),
    (ORDERED, &[("segment.ms", "10"), ("order.view", VIEW.0)]),
    (
        COMPACTED.0,
        &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "10"), ("delete.retention.ms", "0")],
    ),
];
pub const PARTITIONS: [Partition; 5] = [("plain", 0), (ORDERED, 0), ("plain", 1), (ORDERED, 1), COMPACTED];
/// The partitions that consumers read.
pub const READABLE: [Partition; 6] =
    [PARTITIONS[0], PARTITIONS[1], PARTITIONS[2], PARTITIONS[3], COMPACTED, VIEW];
/// DeleteRecords removes evidence, so it spares the other partitions.
const TRIMMED: [Partition; 2] = [PARTITIONS[2], PARTITIONS[3]];
const PRODUCERS: [Protocol; 5] =
    [Protocol::V1, Protocol::V1, Protocol::V2, Protocol::V2, Protocol::Idempotent];

/// Takes one step with each call.
type Client<'a> = Box<dyn FnMut(&mut Connection<'_>, &Dice) -> Outcome + Send + 'a>;

pub fn create_topics(connection: &mut Connection<'_>) {
    for (name, settings) in TOPICS {
        let partitions = PARTITIONS.iter().filter(|(topic, _)| *topic == name).count();
        connection.create_topic(name, partitions as i32, settings).unwrap();
    }
}

/// Creates the topics and producers for [`load`].
pub fn prepare(target: Target<'_>, history: &History) {
    let connection = &mut target.connect();
    connection.set("log.cleaner.backoff.ms", "5").unwrap();
    create_topics(connection);
    for (protocol, number) in PRODUCERS.into_iter().zip(0..) {
        Producer::new(number, protocol).save(history);
    }
}

/// Runs all clients until the history has `events` more events. Calls `crash` while they still run.
pub fn load(target: Target<'_>, history: &History, dice: &Dice, events: usize, crash: impl FnOnce()) {
    let mut clients = vec![
        consumer(history, Isolation::Committed),
        consumer(history, Isolation::Uncommitted),
        operator(history),
    ];
    for mut producer in history.producers() {
        clients.push(Box::new(move |connection, dice| producer.random_step(connection, history, dice)));
    }
    let goal = history.len() + events;
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for mut client in clients {
            let mut connection = target.connect();
            let dice = Dice::new(dice.seed());
            threads.push(scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    match client(&mut connection, &dice) {
                        Err(Failure::Disconnected) => break,
                        outcome => outcome.unwrap(),
                    }
                    if history.slow_from.lock().is_some_and(|from| history.len() >= from) {
                        thread::park_timeout(Duration::from_millis(dice.below(100) as u64));
                    }
                }
            }));
        }
        let all_run = || threads.iter().all(|thread| !thread.is_finished());
        while history.len() < goal && all_run() {
            thread::park_timeout(Duration::from_millis(2));
        }
        let all_ran = all_run();
        crash();
        is_over.store(true, Ordering::Relaxed);
        assert!(all_ran, "a client ended before the crash");
    });
}

/// Lets all producers finish their plans, and ends the history with a final read.
pub fn conclude(connection: &mut Connection<'_>, history: &History) {
    for mut producer in history.producers() {
        producer.finish(connection, history);
    }
    await_stable(connection, history);
    history.record(Event::FinalRead);
    read_everything(connection, history);
}

/// Like [`conclude`], and makes sure that the cleaner has worked.
pub fn conclude_cleaned(connection: &mut Connection<'_>, history: &History) {
    // The cleaner waits for open transactions.
    conclude(connection, history);
    let is_cleaned = connection.wait_until(|connection| {
        Consumer { partition: COMPACTED, isolation: Isolation::Committed, position: 0 }
            .drain(connection, history)?;
        Ok(history.has_gap())
    });
    assert!(is_cleaned.unwrap(), "the cleaner has removed nothing");
    history.record(Event::FinalRead);
    read_everything(connection, history);
}

/// Waits until no partition and no group has an open transaction.
pub fn await_stable(connection: &mut Connection<'_>, history: &History) {
    let producers = history.producers();
    let mut open = Vec::new();
    let is_stable = connection.wait_until(|connection| {
        open.clear();
        for partition in READABLE {
            let stable = connection.list_offset(partition, Isolation::Committed, LATEST)?;
            if stable != connection.list_offset(partition, Isolation::Uncommitted, LATEST)? {
                open.push(format!("{partition:?} at {stable}"));
            }
        }
        for producer in producers.iter().map(|producer| producer.planner.producer) {
            if !fetch_offset(connection, history, producer, true)? {
                open.push(format!("the offset of producer {producer}"));
            }
        }
        Ok(open.is_empty())
    });
    if !is_stable.unwrap() {
        history.record(Event::StillOpen(open.join(", ")));
    }
}

fn record_view_end(connection: &mut Connection<'_>, history: &History) -> Outcome {
    let asked_at = history.len();
    history.record(Event::ViewEnds {
        at: connection.list_offset(VIEW, Isolation::Uncommitted, LATEST)?,
        asked_at,
    });
    Ok(())
}

/// Reads all partitions with each isolation, and then all offsets.
pub fn read_everything(connection: &mut Connection<'_>, history: &History) {
    record_view_end(connection, history).unwrap();
    for partition in READABLE {
        for isolation in [Isolation::Committed, Isolation::Uncommitted] {
            Consumer { partition, isolation, position: 0 }.drain(connection, history).unwrap();
        }
    }
    for producer in history.producers() {
        for require_stable in [false, true] {
            fetch_offset(connection, history, producer.planner.producer, require_stable).unwrap();
        }
    }
}

/// Follows all partitions, and sometimes seeks: back to any offset, or to the end.
fn consumer(history: &History, isolation: Isolation) -> Client<'_> {
    let mut consumers = READABLE.map(|partition| Consumer { partition, isolation, position: 0 });
    Box::new(move |connection, dice| {
        let consumer = &mut consumers[dice.below(READABLE.len())];
        match dice.below(12) {
            0 => consumer.position = dice.below(consumer.position as usize + 1) as i64,
            1 | 2 => consumer.position = connection.list_offset(consumer.partition, isolation, LATEST)?,
            _ => {}
        }
        consumer.poll(connection, history, dice.pick(&[1, 4000, 1 << 20]))
    })
}

/// Watches the offsets of the groups and the end of the view, and deletes records, also those of open transactions.
fn operator(history: &History) -> Client<'_> {
    Box::new(move |connection, dice| {
        thread::park_timeout(Duration::from_millis(3));
        if dice.one_in(10) {
            let partition = dice.pick(&TRIMMED);
            let end = connection.list_offset(partition, Isolation::Uncommitted, LATEST)?;
            let before = (end - dice.pick(&[0, 3, 10, 40])).max(0);
            history.record(Event::Deleting { partition, before });
            connection.delete_records(partition, before)?;
        }
        record_view_end(connection, history)?;
        fetch_offset(connection, history, dice.below(PRODUCERS.len()) as u32, dice.one_in(2)).map(drop)
    })
}
