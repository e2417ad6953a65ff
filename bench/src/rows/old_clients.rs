//! Clients from before Kafka 0.11. The broker converts their messages to record batches and back.

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    client::{Topic, create_topic},
    frames::{
        self, Batch, Template,
        messages::{self, MESSAGE_LEN, MessageSet, VALUE_LEN},
    },
    generator::{Until, Work},
    rows::{
        Context, Figures, load,
        produce::{Spread, Writes, fill},
    },
};

/// A version of Apache Kafka that supports these clients. Kafka 4.0 and later refuse them.
pub const KAFKA: &str = "3.9.1";
const PARTITIONS: i32 = 4;
/// One connection per partition.
const CONNECTIONS: usize = PARTITIONS as usize;
const SET: usize = 16 << 10;
/// The number of messages in a set, and of records in a batch.
const MESSAGES: i64 = (SET / MESSAGE_LEN) as i64;
const FETCH_BYTES: i32 = 1 << 20;

/// The data to produce, and then to fetch as messages.
struct Case<'a> {
    name: &'static str,
    /// The Produce request for a topic.
    produce: &'a dyn Fn(&str) -> Template,
    /// The number of messages in each wrapper, if the data is fetched as gzip.
    wrapped: Option<i64>,
}

/// The row `old-clients`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start_for_old_clients(kind)?, |broker, figures| {
        let now = context.now_ms();
        let plain = MessageSet::filled(SET, now);
        let gzip = plain.gzipped(now);
        let batch = Batch::equal(MESSAGES as i32, VALUE_LEN, now);
        let plain = Case { name: "plain", produce: &|topic| messages::produce(topic, &plain), wrapped: None };
        let wrapped = Some(MESSAGES);
        let gzip = Case { name: "gzip", produce: &|topic| messages::produce(topic, &gzip), wrapped };
        let batches =
            Case { name: "batches", produce: &|topic| frames::produce(topic, &batch), wrapped: None };
        for case in [&plain, &gzip] {
            produce(context, broker, case, figures)?;
        }
        for case in [&plain, &gzip, &batches] {
            fetch(context, broker, case, figures)?;
        }
        Ok(())
    })
}

fn produce(context: &Context, broker: &mut Broker, case: &Case<'_>, figures: &mut Figures) -> Result<()> {
    let topic = Topic::new(&format!("produce-{}", case.name), PARTITIONS);
    create_topic(context, broker, &topic)?;
    let template = (case.produce)(&topic.name);
    for time in context.rounds(broker, false) {
        context.settle()?;
        let work = Writes::new(template.clone(), PARTITIONS as u64, CONNECTIONS as u64, Spread::Rotating);
        let (outcome, used) = load(context, broker, CONNECTIONS, 5, work, Until::Elapsed(time))?;
        figures.set_round(&format!("produce.{}.", case.name), &outcome, &used);
    }
    Ok(())
}

fn fetch(context: &Context, broker: &mut Broker, case: &Case<'_>, figures: &mut Figures) -> Result<()> {
    let topic = Topic { retention_bytes: None, ..Topic::new(&format!("fetch-{}", case.name), PARTITIONS) };
    let template = (case.produce)(&topic.name);
    let requests = context.options.hot_bytes / 4 / SET as u64 / PARTITIONS as u64;
    let end_offset = requests as i64 * MESSAGES;
    fill(context, broker, &topic, template, requests)?;
    for time in context.rounds(broker, false) {
        context.settle()?;
        let work = Reads {
            template: messages::fetch(&topic.name, FETCH_BYTES, 1000),
            wrapped: case.wrapped,
            end_offset,
            verify: context.options.verify,
            offsets: [0; CONNECTIONS],
        };
        let (outcome, used) = load(context, broker, CONNECTIONS, 1, work, Until::Elapsed(time))?;
        figures.set_round(&format!("fetch.{}.", case.name), &outcome, &used);
    }
    Ok(())
}

/// Fetches in which each connection repeatedly reads one partition from beginning to end.
struct Reads {
    template: Template,
    wrapped: Option<i64>,
    end_offset: i64,
    verify: bool,
    /// The next offset of each connection.
    offsets: [i64; CONNECTIONS],
}

impl Work for Reads {
    fn template(&self, _connection: usize) -> &Template {
        &self.template
    }

    fn prepare(&mut self, connection: usize, sequence: u64, head: &mut [u8]) -> bool {
        let offset = &mut self.offsets[connection];
        if *offset == self.end_offset {
            *offset = 0;
        }
        self.template.patch(head, sequence as i32, connection as i32);
        self.template.patch_offset(head, *offset);
        true
    }

    fn check(&mut self, connection: usize, _sequence: u64, seen: &[u8]) -> std::result::Result<u64, String> {
        let offset = self.offsets[connection];
        let wrong = |what: String| format!("fetch of partition {connection} at offset {offset}: {what}");
        let fetched = messages::read_fetched(seen).map_err(|error| wrong(error.to_string()))?;
        if fetched.error_code != frames::NONE {
            let name = frames::error_name(fetched.error_code);
            return Err(wrong(format!("error {} ({name})", fetched.error_code)));
        }
        if fetched.partition != connection as i32 {
            return Err(wrong(format!("partition {} answered", fetched.partition)));
        }
        let length = fetched.records_len;
        let records = seen[fetched.records_at..]
            .get(..length)
            .ok_or_else(|| wrong(format!("{length} bytes, which is more than was asked for")))?;
        let next = messages::walk(records, offset, self.wrapped, self.verify).map_err(wrong)?;
        if next == offset || next > self.end_offset {
            let end = self.end_offset;
            return Err(wrong(format!("{length} bytes up to offset {next}, of {end} in all")));
        }
        self.offsets[connection] = next;
        Ok((next - offset) as u64 * MESSAGE_LEN as u64)
    }

    /// The whole response, because it may end within a message set.
    fn seen_len(&self) -> usize {
        FETCH_BYTES as usize + 2 * SET
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response for partition 1 with this error code and these messages.
    fn answer(error_code: u8, messages: &[u8]) -> Vec<u8> {
        let fields = [0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 1, 0, error_code];
        let length = (messages.len() as u32).to_be_bytes();
        [&[0; 12][..], &fields, &[0; 8], &length, messages].concat()
    }

    fn reads(end_offset: i64) -> Reads {
        let template = messages::fetch("t", FETCH_BYTES, 500);
        Reads { template, wrapped: None, end_offset, verify: true, offsets: [0; CONNECTIONS] }
    }

    #[test]
    fn a_connection_continues_after_the_last_complete_message_and_restarts_at_the_end() {
        let set = MessageSet::filled(3 * MESSAGE_LEN, 0);
        let mut reads = reads(3);
        let mut head = reads.template.head.clone();
        let cut = &set.bytes[..3 * MESSAGE_LEN - 1];
        assert_eq!(reads.check(1, 0, &answer(0, cut)), Ok(2 * MESSAGE_LEN as u64));
        assert!(reads.prepare(1, 1, &mut head));
        assert_eq!(reads.offsets, [0, 2, 0, 0]);
        let last = &set.bytes[2 * MESSAGE_LEN..];
        assert_eq!(reads.check(1, 1, &answer(0, last)), Ok(MESSAGE_LEN as u64));
        assert!(reads.prepare(1, 2, &mut head));
        assert_eq!(reads.offsets, [0; CONNECTIONS]);
    }

    #[test]
    fn invalid_responses_are_errors() {
        let set = MessageSet::filled(3 * MESSAGE_LEN, 0).bytes;
        let check = |connection, answer: &[u8], expected: &str| {
            let error = reads(2).check(connection, 0, answer).unwrap_err();
            assert!(error.contains(expected), "{error}");
        };
        check(1, &answer(56, &[]), "KAFKA_STORAGE_ERROR");
        check(2, &answer(0, &set), "partition 1 answered");
        check(1, &answer(0, &[]), "0 bytes up to offset 0");
        check(1, &answer(0, &set), "up to offset 3, of 2 in all");
        let whole = answer(0, &set);
        check(1, &whole[..whole.len() - 1], "more than was asked for");
    }
}
