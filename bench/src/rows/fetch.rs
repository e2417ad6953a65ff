//! Fetching data from memory and from the disk.

use std::{
    collections::VecDeque,
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    disk,
    failure::{Doing, Result},
};

use crate::{
    client::{Topic, create_topic},
    frames::{self, Batch, Template},
    generator::{Outcome, Until, Work},
    rows::{Context, Figures, Used, load, produce, sorting},
};

const PARTITIONS: i32 = 4;
const BATCH: usize = 16 << 10;
const FETCH_BYTES: i32 = 1 << 20;
const LARGE_FETCH_BYTES: i32 = 16 << 20;

/// A topic whose partitions contain the same number of equal batches.
pub struct Filled {
    /// The topic.
    pub topic: Topic,
    batch: Batch,
    /// The number of connections that write.
    connections: usize,
    /// The number of records in each partition.
    pub end_offset: i64,
}

impl Filled {
    /// Creates the topic for about `bytes`. It is empty until [`Filled::write`].
    pub fn create(
        context: &Context,
        broker: &mut Broker,
        name: &str,
        partitions: i32,
        bytes: u64,
    ) -> Result<Filled> {
        let batch = Batch::filled(BATCH, 100, context.now_ms());
        // Cold data may exceed the retention of the other rows.
        let topic = Topic { retention_bytes: None, ..Topic::on(broker, name, partitions) };
        create_topic(context, broker, &topic)?;
        let end_offset = (bytes / BATCH as u64 / partitions as u64) as i64 * i64::from(batch.records);
        Ok(Filled { topic, batch, connections: partitions.min(16) as usize, end_offset })
    }

    /// The same for batches of 1 KiB in 200 partitions. Each has a connection, so that they can saturate a disk.
    pub fn of_small_batches(context: &Context, broker: &mut Broker, bytes: u64) -> Result<Filled> {
        let topic = Filled::create(context, broker, "small", 200, bytes)?.topic;
        let batch = Batch::filled(1024, 100, context.now_ms());
        let end_offset = (bytes / 1024 / topic.partitions as u64) as i64 * i64::from(batch.records);
        Ok(Filled { connections: topic.partitions as usize, topic, batch, end_offset })
    }

    /// Writes the batches as fast as the broker allows, and returns their length.
    pub fn write(&self, context: &Context, broker: &Broker) -> Result<u64> {
        let template = frames::produce(&self.topic.name, &self.batch);
        let requests = self.end_offset as u64 / self.batch.records as u64;
        produce::send_to_each(context, broker, &self.topic, template, self.connections, requests)
    }
}

/// Consumers that wait for new records. Each has a connection, and reads one partition.
#[derive(Clone, Copy)]
pub struct Followers {
    /// The number of consumers of each partition.
    pub per_partition: usize,
    /// `fetch.min.bytes`.
    pub min_bytes: i32,
    /// `fetch.max.wait.ms`.
    pub wait_ms: i32,
}

/// Fetches in which each connection reads its own partitions.
pub struct Reads {
    template: Template,
    fetch_bytes: i32,
    batch_bytes: u64,
    batch_records: i64,
    end_offset: i64,
    order: Order,
    /// For consumers that wait for new records: whether they are to end.
    done: Option<Arc<AtomicBool>>,
    verify: bool,
    /// The partitions that each connection has yet to read. The first is that of its current fetch.
    positions: Vec<VecDeque<Position>>,
}

/// The order in which a connection reads its partitions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// It reads one whole partition after the other.
    Once,
    /// The same, and it starts again after the last one.
    Endless,
    /// It moves to the next partition after each fetch, until all have ended.
    InTurn,
}

struct Position {
    partition: i32,
    offset: i64,
}

impl Reads {
    /// Reads copies of `batch` as they arrive, until `done` is set.
    pub fn following(
        topic: &Topic,
        batch: &Batch,
        followers: Followers,
        verify: bool,
        done: Arc<AtomicBool>,
    ) -> Reads {
        Reads {
            template: frames::fetch_at_least(
                &topic.name,
                followers.min_bytes,
                FETCH_BYTES,
                followers.wait_ms,
            ),
            fetch_bytes: FETCH_BYTES,
            batch_bytes: batch.bytes.len() as u64,
            batch_records: batch.records.into(),
            end_offset: i64::MAX,
            order: Order::Once,
            done: Some(done),
            verify,
            positions: (0..followers.per_partition)
                .flat_map(|_| first_positions(topic, topic.partitions))
                .collect(),
        }
    }

    fn new(filled: &Filled, connections: i32, order: Order, verify: bool) -> Reads {
        Reads {
            template: frames::fetch(&filled.topic.name, FETCH_BYTES, 1000),
            fetch_bytes: FETCH_BYTES,
            batch_bytes: filled.batch.bytes.len() as u64,
            batch_records: filled.batch.records.into(),
            end_offset: filled.end_offset,
            order,
            done: None,
            verify,
            positions: first_positions(&filled.topic, connections),
        }
    }
}

/// Divides the partitions among the connections.
fn first_positions(topic: &Topic, connections: i32) -> Vec<VecDeque<Position>> {
    let share = topic.partitions / connections;
    let start = |partition| Position { partition, offset: 0 };
    (0..connections).map(|at| (at * share..(at + 1) * share).map(start).collect()).collect()
}

impl Work for Reads {
    fn template(&self, _connection: usize) -> &Template {
        &self.template
    }

    fn prepare(&mut self, connection: usize, sequence: u64, head: &mut [u8]) -> bool {
        let positions = &mut self.positions[connection];
        if let Some(ended) = positions.pop_front_if(|position| position.offset >= self.end_offset) {
            positions.extend((self.order == Order::Endless).then_some(Position { offset: 0, ..ended }));
        } else if self.order == Order::InTurn && sequence > 0 && !positions.is_empty() {
            positions.rotate_left(1);
        }
        let Some(position) = positions.front() else { return false };
        self.template.patch(head, sequence as i32, position.partition);
        self.template.patch_offset(head, position.offset);
        !self.done.as_ref().is_some_and(|done| done.load(Ordering::Relaxed))
    }

    fn check(&mut self, connection: usize, _sequence: u64, seen: &[u8]) -> std::result::Result<u64, String> {
        let position = &mut self.positions[connection][0];
        let partition = position.partition;
        let offset = position.offset;
        let wrong = |what: String| format!("fetch of partition {partition} at offset {offset}: {what}");
        let fetched = frames::read_fetched(seen).map_err(|error| wrong(error.to_string()))?;
        if fetched.error_code != frames::NONE {
            let name = frames::error_name(fetched.error_code);
            return Err(wrong(format!("error {} ({name})", fetched.error_code)));
        }
        if fetched.partition != partition {
            return Err(wrong(format!("partition {} answered", fetched.partition)));
        }
        if fetched.records_len == 0 && self.done.is_some() {
            return Ok(0);
        }
        let whole = fetched.records_len as u64 / self.batch_bytes;
        if whole == 0 {
            return Err(wrong(format!("{} bytes, which is no whole batch", fetched.records_len)));
        }
        let records = seen.get(fetched.records_at..).unwrap_or_default();
        if frames::first_base_offset(records) != Some(offset) {
            return Err(wrong("the first batch has another base offset".to_owned()));
        }
        if self.verify {
            let records = records.get(..fetched.records_len).unwrap_or_default();
            let batches = frames::verify(records, offset).map_err(wrong)?;
            if batches as u64 != whole {
                return Err(format!(
                    "partition {partition} at offset {offset}: {batches} batches where {whole} belong"
                ));
            }
        }
        position.offset += whole as i64 * self.batch_records;
        if position.offset > self.end_offset {
            return Err(format!(
                "partition {partition} returned records up to offset {}, which is after its end",
                position.offset
            ));
        }
        Ok(whole * self.batch_bytes)
    }

    fn seen_len(&self) -> usize {
        if self.verify { self.fetch_bytes as usize + BATCH + 4096 } else { 256 }
    }
}

/// The row `hot-fetch`.
pub fn hot(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        measure_hot(context, broker, &[(1, "1."), (4, "4.")], figures)
    })
}

/// Fills a topic, reads it once, and runs all rounds of each case. A case is a number of connections, and the
/// prefix of its figures.
pub fn measure_hot(
    context: &Context,
    broker: &mut Broker,
    cases: &[(i32, &str)],
    figures: &mut Figures,
) -> Result<()> {
    let filled = fill(context, broker, "hot", context.options.hot_bytes)?;
    context.settle()?;
    read_once(context, broker, &filled)?;
    for &(connections, prefix) in cases {
        for time in context.warm_ups(broker, broker.tls().is_some()) {
            fetch(context, broker, endless(context, &filled, connections), Until::Elapsed(time))?;
        }
        let reads = endless(context, &filled, connections);
        let (outcome, used) = fetch(context, broker, reads, Until::Elapsed(context.round()))?;
        figures.set_round(prefix, &outcome, &used);
    }
    Ok(())
}

/// The row `cold-fetch`.
pub fn cold(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let filled = fill(context, broker, "cold", context.options.cold_bytes)?;
        for _ in 0..context.options.rounds {
            evict(context, broker)?;
            figures.set("direct_mb_per_s", direct(broker)?);
            evict(context, broker)?;
            let (outcome, used) = read_once(context, broker, &filled)?;
            figures.set_round("", &outcome, &used);
            figures.set_ratio("share_of_direct", "mb_per_s", "direct_mb_per_s");
        }
        Ok(())
    })
}

/// The row `large-fetch`.
pub fn large(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let filled = Filled::create(context, broker, "large", 1, 76 << 20)?;
        let mut read = |prefix| -> Result<()> {
            let reads = Reads {
                template: frames::fetch(&filled.topic.name, LARGE_FETCH_BYTES, 1000),
                fetch_bytes: LARGE_FETCH_BYTES,
                ..Reads::new(&filled, 1, Order::Once, context.options.verify)
            };
            let (outcome, used) = fetch(context, broker, reads, Until::Done)?;
            figures.set_round(prefix, &outcome, &used);
            Ok(())
        };
        context.settle()?;
        filled.write(context, broker)?;
        read("fresh.")?;
        sorting::finish(context, broker)?;
        evict(context, broker)?;
        read("evicted.")
    })
}

/// Reads a whole topic on one connection.
pub fn read_once(context: &Context, broker: &Broker, filled: &Filled) -> Result<(Outcome, Used)> {
    fetch(context, broker, Reads::new(filled, 1, Order::Once, context.options.verify), Until::Done)
}

/// The same with one fetch from each partition in turn, as a consumer of many partitions does.
pub fn read_in_turn(
    context: &Context,
    broker: &Broker,
    filled: &Filled,
    until: Until,
) -> Result<(Outcome, Used)> {
    fetch(context, broker, Reads::new(filled, 1, Order::InTurn, context.options.verify), until)
}

fn endless(context: &Context, filled: &Filled, connections: i32) -> Reads {
    Reads::new(filled, connections, Order::Endless, context.options.verify)
}

/// Creates a topic with the same number of batches in each partition, `bytes` in total. Waits until they are in segments.
pub fn fill(context: &Context, broker: &mut Broker, name: &str, bytes: u64) -> Result<Filled> {
    let filled = Filled::create(context, broker, name, PARTITIONS, bytes)?;
    filled.write(context, broker)?;
    sorting::finish(context, broker)?;
    Ok(filled)
}

fn fetch(context: &Context, broker: &Broker, reads: Reads, until: Until) -> Result<(Outcome, Used)> {
    let connections = reads.positions.len();
    load(context, broker, connections, 1, reads, until)
}

/// Removes the broker's files from the page cache, and gives their room to the filler.
pub fn evict(context: &Context, broker: &Broker) -> Result<()> {
    context.write_back()?;
    disk::evict(&broker.data()).doing("evict the data from the page cache")?;
    context.fill_cache()
}

/// The speed of O_DIRECT reads of the same segments, in MB/s.
fn direct(broker: &Broker) -> Result<f64> {
    let is_segment = |path: &std::path::PathBuf| {
        let large = fs::metadata(path).is_ok_and(|metadata| metadata.len() >= 1 << 20);
        let of_this_row = path.to_string_lossy().contains(&broker.scoped(""));
        large && of_this_row && path.extension().is_some_and(|extension| extension == "log")
    };
    let mut segments = disk::files(&broker.data()).doing("list the segments")?;
    segments.retain(is_segment);
    let (bytes, time) =
        disk::read_direct(&segments, Duration::from_secs(30)).doing("read segments with O_DIRECT")?;
    if bytes == 0 {
        return Err("there is no segment of 1 MiB or more (*.log) to read".to_owned().into());
    }
    Ok(bytes as f64 / 1e6 / time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(order: Order) -> Reads {
        let topic = Topic::new("t", PARTITIONS);
        let filled = Filled { topic, batch: Batch::equal(10, 100, 0), connections: 1, end_offset: 20 };
        Reads::new(&filled, 2, order, false)
    }

    fn walk(mut reads: Reads, requests: u64) -> Vec<(i32, i64)> {
        let mut head = reads.template.head.clone();
        let mut seen = Vec::new();
        for sequence in 0..requests {
            if !reads.prepare(1, sequence, &mut head) {
                break;
            }
            let position = &mut reads.positions[1][0];
            seen.push((position.partition, position.offset));
            position.offset += 10;
        }
        seen
    }

    #[test]
    fn a_connection_reads_its_own_partitions_in_the_given_order() {
        let once = [(2, 0), (2, 10), (3, 0), (3, 10)];
        assert_eq!(walk(reads(Order::Once), 9), once);
        assert_eq!(walk(reads(Order::Endless), 6), [&once[..], &once[..2]].concat());
        assert_eq!(walk(reads(Order::InTurn), 9), [(2, 0), (3, 0), (2, 10), (3, 10)]);
    }

    #[test]
    fn an_error_code_in_a_response_is_an_error() {
        let mut answer = vec![0, 0, 0, 0, 0, 0, 0, 0, 0];
        answer.extend([0; 4]);
        answer.extend(56_i16.to_be_bytes());
        answer.extend([0; 4]);
        let error = reads(Order::Once).check(0, 0, &answer).unwrap_err();
        assert!(error.contains("KAFKA_STORAGE_ERROR"), "{error}");
    }
}
