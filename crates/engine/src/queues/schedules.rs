//! Schedules. The leader reads the committed records of a topic with `schedule.target`. One commit puts their copies into lanes and
//! moves its position, which is the row of the empty group. Retention and compaction stop at that position.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use ottla_records::{Offset, Record, TimestampMs, convert::ConvertError};
use ottla_storage::{Log, QueueChange, ReadError, ShareKey, ShareRow};
use tokio::time::sleep;

use super::{QueueError, copies, rows, targets::Sorter};
use crate::{Broker, BrokerHandle, Topic, cluster::ShardWatch, read::Isolation};

/// The header with the due time of a record, in milliseconds since 1970.
pub const DELIVER_AT: &str = "deliver-at";
/// The wait after a failure, and the least time between two looks at all topics while none has a schedule.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_millis(50);
const READING: &str = "reading scheduled records";

/// A partition with scheduled records that this broker leads.
struct Source {
    topic: Arc<Topic>,
    partition: i32,
    target: Arc<str>,
}

impl BrokerHandle {
    /// Never returns.
    pub(super) async fn read_schedules(&self) {
        let broker = &self.broker;
        let (mut topics, mut shards, mut positions) =
            (broker.topic_changes(), ShardWatch::new(broker), BTreeMap::new());
        loop {
            let sources = sources(broker);
            positions.retain(|key, _| sources.binary_search_by_key(&key, |it| &it.0).is_ok());
            if sources.is_empty() {
                sleep(IDLE_INTERVAL).await;
            }
            let watch = self.watch(sources.iter().map(|(_, it)| it.log()));
            let mut paused = BTreeMap::new();
            loop {
                let mut has_more = false;
                paused.retain(|_, until| *until > broker.clock().monotonic());
                for (key, source) in &sources {
                    if paused.contains_key(key) {
                        continue;
                    }
                    match source.step(broker, key, positions.remove(key)).await {
                        Ok(position) => {
                            has_more |= position.start < source.log().bounds().last_stable;
                            positions.insert(key.clone(), position);
                        }
                        Err(error) => {
                            broker.notices().failed(READING, &format!("{}: {error}", source.log().name()));
                            paused.insert(key, broker.clock().monotonic() + PAUSE);
                        }
                    }
                }
                let pause = has_more.then_some(Duration::ZERO).or((!paused.is_empty()).then_some(PAUSE));
                tokio::select! {
                    biased;
                    _ = topics.changed() => break,
                    () = shards.changed() => break,
                    _ = watch.advanced() => {}
                    () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                }
            }
        }
    }
}

/// Sorted by their keys.
fn sources(broker: &Broker) -> Vec<(ShareKey, Source)> {
    let mut sources = Vec::new();
    for topic in broker.topics().all() {
        let Some(target) = &topic.settings.schedule_target else { continue };
        for (partition, _) in (0..).zip(&topic.partitions).filter(|(_, log)| broker.leads(log)) {
            let key = ShareKey { group: Arc::default(), partition: topic.offset_key(partition) };
            sources.push((key, Source { topic: topic.clone(), partition, target: target.clone() }));
        }
    }
    sources.sort_by(|one, other| one.0.cmp(&other.0));
    sources
}

impl Source {
    fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.partition as usize]
    }

    /// Copies the next records. Returns the new position.
    async fn step(
        &self,
        broker: &Broker,
        key: &ShareKey,
        known: Option<ShareRow>,
    ) -> Result<ShareRow, QueueError> {
        let (store, log) = (broker.storage().groups(), self.log());
        let mut row = match known {
            Some(row) => row,
            None => {
                let new =
                    rows::start_at(key.clone(), Offset(0), self.topic.partitions.len(), &**broker.random());
                store.claim_share(key.clone(), new.version, Some(new)).await?.ok_or(QueueError::NoGroup)?
            }
        };
        let bounds = log.bounds();
        // A repair may have cut the log. The records that come next must not count as copied.
        let is_ahead = (0..row.start.0).contains(&bounds.high_watermark.0);
        let mut sorter = Sorter::new(broker, &self.topic.name, &self.target);
        if is_ahead {
            row.start = bounds.high_watermark;
        } else {
            log.release_before(row.start);
            if row.start >= bounds.last_stable {
                return Ok(row);
            }
            row.start = Offset(self.copy(broker, row.start.0..bounds.last_stable.0, &mut sorter).await?);
        }
        row.version += 1;
        store
            .change_queues([QueueChange::Advance(row.clone())].into_iter().chain(sorter.changes()).collect())
            .await?;
        log.release_before(row.start);
        broker.queues.lanes_changed.notify_one();
        Ok(row)
    }

    /// Returns the offset at which to go on.
    async fn copy(
        &self,
        broker: &Broker,
        offsets: Range<i64>,
        sorter: &mut Sorter,
    ) -> Result<i64, QueueError> {
        if broker.queues.are_lanes_full() {
            return Err(QueueError::LanesFull);
        }
        let add = |record: &Record<'_>| {
            let forward = copies::renewed(record, self.due(broker, record), copies::forward);
            sorter.add(record.key, record.offset.0 + i64::from(self.partition), forward);
        };
        let reached = copies::read(broker, self.log(), offsets.clone(), Isolation::Committed, add).await?;
        // Producers cannot write such batches to a topic with a schedule, but the topic may have had them before.
        match reached.undecodable.filter(|_| reached.end == offsets.start) {
            None => Ok(reached.end),
            Some((end, ConvertError::Memory)) => {
                let why = format!(
                    "a batch needs more memory; raise memory.budget, or delete the records before offset {end}"
                );
                Err(ReadError::Failed(why.into()).into())
            }
            Some((end, error)) => {
                let why =
                    format!("{}: skipped the invalid batch before offset {end}: {error}", self.log().name());
                broker.notices().failed("decoding scheduled records", &why);
                Ok(end)
            }
        }
    }

    /// Without a valid header, a record is due at once.
    fn due(&self, broker: &Broker, record: &Record<'_>) -> TimestampMs {
        let header = record.headers.clone().filter(|it| it.key == DELIVER_AT.as_bytes()).last();
        let Some(bytes) = header.and_then(|it| it.value) else { return broker.clock().wall() };
        parse_time(bytes).unwrap_or_else(|| {
            let why = format!(
                "{DELIVER_AT} at offset {} of {} is neither a time since 1970 nor a date with a time zone, so the record is due at once",
                record.offset, self.topic.name
            );
            broker.notices().failed("scheduling a record", &why);
            broker.clock().wall()
        })
    }
}

/// Reads a date of RFC 3339, a decimal number or eight big-endian bytes. The size of a number tells its unit, from seconds to
/// nanoseconds: only one of them gives a year from 1978 to 10209.
fn parse_time(bytes: &[u8]) -> Option<TimestampMs> {
    let text = str::from_utf8(bytes).unwrap_or_default().trim().trim_matches('"');
    let decimal = text.parse::<f64>().ok();
    if decimal.is_none()
        && let Ok(date) = text.parse::<jiff::Timestamp>()
    {
        return Some(TimestampMs(date.as_millisecond().max(0)));
    }
    // Programs write the last day of this year for "never", and that is just beyond the range of `jiff`.
    if text.starts_with("9999-12-3") {
        return Some(TimestampMs(jiff::Timestamp::MAX.as_millisecond()));
    }
    let binary = bytes.try_into().ok().filter(|it: &[u8; 8]| it[0] < b' ').map(i64::from_be_bytes);
    let number = decimal.or(binary.map(|it| it as f64))?;
    let in_units = [number * 1e3, number, number / 1e3, number / 1e6];
    in_units
        .into_iter()
        .find(|ms| *ms == 0.0 || (2.6e11..2.6e14).contains(ms))
        .map(|ms| TimestampMs(ms.round() as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_needs_its_offset() {
        for date in ["2027-01-15T08:00:00.25Z", "2027-01-15 09:00:00.250+01:00"] {
            assert_eq!(parse_time(date.as_bytes()), Some(TimestampMs(1_800_000_000_250)), "{date}");
        }
        assert!(parse_time(b"9999-12-31T23:59:59Z") > parse_time(b"9999-01-01T00:00:00Z"));
        assert_eq!(parse_time(b"2027-01-15T08:00:00"), None);
    }

    #[test]
    fn the_size_of_a_time_tells_its_unit() {
        let time = 1_800_000_000_250;
        for number in [time, time * 1000, time * 1_000_000] {
            assert_eq!(parse_time(&i64::to_be_bytes(number)), Some(TimestampMs(time)));
            assert_eq!(parse_time(number.to_string().as_bytes()), Some(TimestampMs(time)));
        }
        assert_eq!(parse_time(b"1800000000.25"), Some(TimestampMs(time)));
        for year_9999 in ["253402300799", "253402300799000"] {
            assert_eq!(parse_time(year_9999.as_bytes()), Some(TimestampMs(253_402_300_799_000)));
        }
        for wrong in ["60000", "tomorrow", "-1", "NaN", "1e30", ""] {
            assert_eq!(parse_time(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
