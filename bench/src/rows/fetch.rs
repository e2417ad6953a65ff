//! Fetching data from memory and from the disk.

use std::{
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
    client::Topic,
    frames::{self, Batch, Template},
    generator::{Outcome, Until, Work},
    rows::{Context, Figures, Used, blame, load, produce},
};

const PARTITIONS: i32 = 4;
const BATCH: usize = 16 << 10;
const FETCH_BYTES: i32 = 1 << 20;

/// A topic whose partitions contain the same number of equal batches.
pub struct Filled {
    /// The topic.
    pub topic: Topic,
    batch_bytes: usize,
    batch_records: i64,
    /// The number of records in each partition.
    pub end_offset: i64,
}

/// Fetches in which each connection reads its own partitions one after the other.
pub struct Reads {
    template: Template,
    batch_bytes: u64,
    batch_records: i64,
    end_offset: i64,
    /// Whether a connection starts again after its last partition.
    endless: bool,
    /// For consumers that wait for new records: whether they are to end.
    done: Option<Arc<AtomicBool>>,
    verify: bool,
    positions: Vec<Position>,
}

/// The position of a connection.
struct Position {
    partition: i32,
    last_partition: i32,
    first_partition: i32,
    offset: i64,
}

impl Reads {
    /// A connection for each partition, which reads copies of `batch` as they arrive, until `done` is set.
    pub fn following(topic: &Topic, batch: &Batch, verify: bool, done: Arc<AtomicBool>) -> Reads {
        let start = |partition| Position {
            partition,
            first_partition: partition,
            last_partition: partition,
            offset: 0,
        };
        Reads {
            template: frames::fetch(&topic.name, FETCH_BYTES, 100),
            batch_bytes: batch.bytes.len() as u64,
            batch_records: batch.records.into(),
            end_offset: i64::MAX,
            endless: false,
            done: Some(done),
            verify,
            positions: (0..topic.partitions).map(start).collect(),
        }
    }

    fn new(filled: &Filled, connections: i32, endless: bool, verify: bool) -> Reads {
        let share = PARTITIONS / connections;
        let positions = (0..connections)
            .map(|connection| Position {
                partition: connection * share,
                first_partition: connection * share,
                last_partition: (connection + 1) * share - 1,
                offset: 0,
            })
            .collect();
        Reads {
            template: frames::fetch(&filled.topic.name, FETCH_BYTES, 1000),
            batch_bytes: filled.batch_bytes as u64,
            batch_records: filled.batch_records,
            end_offset: filled.end_offset,
            endless,
            done: None,
            verify,
            positions,
        }
    }
}

impl Work for Reads {
    fn template(&self, _connection: usize) -> &Template {
        &self.template
    }

    fn prepare(&mut self, connection: usize, sequence: u64, head: &mut [u8]) -> bool {
        let position = &mut self.positions[connection];
        if position.offset >= self.end_offset {
            if position.partition < position.last_partition {
                position.partition += 1;
            } else if self.endless {
                position.partition = position.first_partition;
            } else {
                return false;
            }
            position.offset = 0;
        }
        self.template.patch(head, sequence as i32, position.partition);
        self.template.patch_offset(head, position.offset);
        !self.done.as_ref().is_some_and(|done| done.load(Ordering::Relaxed))
    }

    fn check(&mut self, connection: usize, _sequence: u64, seen: &[u8]) -> std::result::Result<u64, String> {
        let position = &mut self.positions[connection];
        let (partition, offset) = (position.partition, position.offset);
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
        if self.verify { FETCH_BYTES as usize + BATCH + 4096 } else { 256 }
    }
}

/// The row `hot-fetch`.
pub fn hot(context: &Context, kind: Kind) -> Result<Figures> {
    let mut broker = context.start(kind)?;
    let mut figures = Figures::default();
    measure_hot(context, &mut broker, &[(1, "1."), (4, "4.")], &mut figures)?;
    figures.set_totals(&broker)?;
    Ok(figures)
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
    let mut run = || -> Result<()> {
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
    };
    run().map_err(|failure| blame(broker, failure))
}

/// The row `cold-fetch`.
pub fn cold(context: &Context, kind: Kind) -> Result<Figures> {
    let mut broker = context.start(kind)?;
    let mut figures = Figures::default();
    let filled = fill(context, &mut broker, "cold", context.options.cold_bytes)?;
    // Wait for brokers that write their segments after the acknowledgement.
    context.pause(Duration::from_secs(2))?;
    let mut run = || -> Result<()> {
        for _ in 0..context.options.rounds {
            evict(context, &broker)?;
            figures.set("direct_mb_per_s", direct(&broker)?);
            evict(context, &broker)?;
            let (outcome, used) = read_once(context, &broker, &filled)?;
            figures.set_round("", &outcome, &used);
            figures.set_ratio("share_of_direct", "mb_per_s", "direct_mb_per_s");
        }
        Ok(())
    };
    run().map_err(|failure| blame(&mut broker, failure))?;
    figures.set_totals(&broker)?;
    Ok(figures)
}

/// Reads a whole topic on one connection.
pub fn read_once(context: &Context, broker: &Broker, filled: &Filled) -> Result<(Outcome, Used)> {
    fetch(context, broker, Reads::new(filled, 1, false, context.options.verify), Until::Done)
}

fn endless(context: &Context, filled: &Filled, connections: i32) -> Reads {
    Reads::new(filled, connections, true, context.options.verify)
}

/// Creates a topic with the same number of batches in each partition, `bytes` in total.
pub fn fill(context: &Context, broker: &mut Broker, name: &str, bytes: u64) -> Result<Filled> {
    let batch = Batch::filled(BATCH, 100, context.now_ms());
    // Cold data may exceed the retention of the other rows.
    let topic = Topic { retention_bytes: None, ..Topic::on(broker, name, PARTITIONS) };
    let requests = bytes / BATCH as u64 / PARTITIONS as u64;
    produce::fill(context, broker, &topic, frames::produce(&topic.name, &batch), requests)?;
    let batch_records = i64::from(batch.records);
    Ok(Filled { topic, batch_bytes: BATCH, batch_records, end_offset: requests as i64 * batch_records })
}

fn fetch(context: &Context, broker: &Broker, reads: Reads, until: Until) -> Result<(Outcome, Used)> {
    let connections = reads.positions.len();
    load(context, broker, connections, 1, reads, until)
}

/// Removes the broker's files from the page cache.
pub fn evict(context: &Context, broker: &Broker) -> Result<()> {
    context.settle()?;
    disk::evict(&broker.data()).doing("evict the data from the page cache")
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

    fn reads(endless: bool) -> Reads {
        let topic = Topic::new("t", PARTITIONS);
        Reads::new(&Filled { topic, batch_bytes: 1000, batch_records: 10, end_offset: 20 }, 2, endless, false)
    }

    fn walk(mut reads: Reads, requests: u64) -> Vec<(i32, i64)> {
        let mut head = reads.template.head.clone();
        let mut seen = Vec::new();
        for sequence in 0..requests {
            if !reads.prepare(1, sequence, &mut head) {
                break;
            }
            let position = &mut reads.positions[1];
            seen.push((position.partition, position.offset));
            position.offset += 10;
        }
        seen
    }

    #[test]
    fn a_connection_reads_its_own_partitions_once_or_repeatedly() {
        let once = [(2, 0), (2, 10), (3, 0), (3, 10)];
        assert_eq!(walk(reads(false), 9), once);
        assert_eq!(walk(reads(true), 6), [&once[..], &once[..2]].concat());
    }

    #[test]
    fn an_error_code_in_a_response_is_an_error() {
        let mut answer = vec![0, 0, 0, 0, 0, 0, 0, 0, 0];
        answer.extend([0; 4]);
        answer.extend(56_i16.to_be_bytes());
        answer.extend([0; 4]);
        let error = reads(false).check(0, 0, &answer).unwrap_err();
        assert!(error.contains("KAFKA_STORAGE_ERROR"), "{error}");
    }
}
