//! Dead letters (KIP-1191). One commit finishes dead records and puts their letters into a lane, so a crash loses none.

use std::time::Duration;

use ottla_coordinator::share::{Cause, State};
use ottla_lean::SortedMap;
use ottla_records::{NewHeader, NewRecord, Record, convert::ConvertError};
use ottla_storage::{FORWARDS_MAX, Forward, Lane, QueueChange, ReadError, conditions::Case};
use tokio::time::{sleep, timeout};

use super::{Queue, QueueError, copies};
use crate::{Broker, failures::SKIPPED_RECORDS, read::Isolation};

/// The wait of a queue that has failed to store its letters.
const PAUSE: Duration = Duration::from_secs(1);
/// The beginning of the names of the headers that a letter adds.
const PREFIX: &str = "__dlq.errors.";
/// The remarks that end the message of a letter whose record cannot be decoded.
const TOO_LARGE: &str =
    " The letter has no copy, because decompressing the batch needs a larger memory.budget.";
const DAMAGED: &str = " The letter has no copy, because the batch is damaged.";

/// The cause and the number of deliveries of dead offsets.
type Dead = SortedMap<i64, (Cause, u16)>;

impl Broker {
    /// Never returns.
    pub(super) async fn write_letters(&self) {
        let (mut paused, mut next_disk_check) = (SortedMap::new(), Duration::ZERO);
        loop {
            let has_dead_records = self.queues.has_dead_records.notified();
            if paused.is_empty() {
                has_dead_records.await;
            } else {
                let _ = timeout(PAUSE, has_dead_records).await;
            }
            paused.retain(|_, until| *until > self.clock().monotonic());
            let mut queues = self.queues.all();
            queues.retain(|it| it.has_work());
            // A full disk refuses letters, and each refusal would end all locks of the queue. The metrics are too costly for each letter.
            if !queues.is_empty() && self.clock().monotonic() >= next_disk_check {
                while self.storage().metrics().is_disk_full {
                    sleep(PAUSE).await;
                }
                next_disk_check = self.clock().monotonic() + PAUSE;
            }
            for queue in queues {
                if !paused.contains_key(&queue.key)
                    && let Err(error) = queue.write_letters(self).await
                {
                    // Full lanes have their own condition.
                    if !matches!(error, QueueError::LanesFull) {
                        let Case { subject, names, .. } = queue.case(&"");
                        self.failed_for(names, "storing dead letters", &format_args!("{subject}: {error}"));
                    }
                    paused.insert(queue.key.clone(), self.clock().monotonic() + PAUSE);
                }
            }
        }
    }
}

impl Queue {
    /// Stores the letters of some dead records. If there are more, that wakes the caller again.
    async fn write_letters(&self, broker: &Broker) -> Result<(), QueueError> {
        let found = self.with(broker, |it| {
            let mut dead = Dead::new();
            for (offsets, run) in it.window.runs() {
                if let State::Dead(cause) = run.state {
                    dead.extend(
                        offsets
                            .take(FORWARDS_MAX - dead.len())
                            .map(|offset| (offset, (cause, run.deliveries))),
                    );
                }
            }
            (dead, it.settings.dead_letters.clone(), it.settings.copies_records, *it.versions.start())
        });
        let Some((mut dead, topic, copies_records, claim)) = found.ok().filter(|it| !it.0.is_empty()) else {
            return Ok(());
        };
        let mut add = None;
        // The group may have lost its topic since the records died.
        if let Some(topic) = topic {
            let lane = Lane {
                topic,
                partition: self.key.partition.partition.0,
                has_dead_letters: true,
                source: self.key.group.clone(),
            };
            // Letters leave their lane at once if their topic takes them, so only the others need room.
            if broker.waiting.is_full() && broker.target_of(&lane).is_err() {
                return Err(QueueError::LanesFull);
            }
            add = Some(QueueChange::Add(lane, self.letters(broker, &mut dead, copies_records).await?));
        }
        let written = self.with(broker, |it| {
            (*it.versions.start() == claim).then(|| {
                it.window.finish(dead.into_keys());
                self.store(broker, it, add)
            })
        });
        if let Ok(Some(written)) = written {
            written.await?;
            broker.waiting.changed.notify_one();
        }
        Ok(())
    }

    /// The letters of the first dead offsets. It removes the other offsets from `dead`. A record that is deleted or cannot be
    /// decoded gets a letter without a copy, because waiting for it would stop the queue.
    async fn letters(
        &self,
        broker: &Broker,
        dead: &mut Dead,
        copies_records: bool,
    ) -> Result<Vec<Forward>, ReadError> {
        let Some((&first, &last)) = dead.keys().next().zip(dead.keys().next_back()) else {
            return Ok(Vec::new());
        };
        let timestamp = broker.clock().wall();
        let empty = NewRecord { timestamp, key: None, value: None, headers: &[] };
        let (mut found, mut decoded, mut remark) = (SortedMap::new(), 0..0, "");
        let is_compacted = broker
            .topics()
            .with_id(self.key.partition.topic)
            .is_some_and(|it| it.settings.compaction.is_some());
        if copies_records || is_compacted {
            let keep = |record: &Record<'_>| {
                let Some((&offset, &death)) = dead.get_key_value(&record.offset.0) else { return };
                let letter = |copy: &NewRecord<'_>| {
                    self.letter(offset, death, if copies_records { copy } else { &empty }, "")
                };
                found.insert(offset, copies::renewed(record, timestamp, letter));
            };
            let reached =
                copies::read(broker, &self.log, first..last + 1, Isolation::Uncommitted, keep).await?;
            dead.split_off(&reached.undecodable.as_ref().map_or(reached.end, |(end, _)| *end));
            if let Some((_, error)) = reached.undecodable.filter(|_| copies_records)
                && let Some((offset, _)) = dead.range(reached.end..).next()
            {
                remark = if error == ConvertError::Memory { TOO_LARGE } else { DAMAGED };
                let why = format!("offset {offset} has become a dead letter.{remark}");
                broker.conditions().raise(&SKIPPED_RECORDS, self.case(&why));
            }
            decoded = self.log.bounds().log_start.0..reached.end;
        }
        let letters = dead.iter().filter_map(|(offset, death)| {
            // The offsets that compaction has emptied are delivered with their batch, and run out of deliveries with it.
            let is_gap = death.0 == Cause::Exhausted && decoded.contains(offset);
            let remark = if *offset >= decoded.start.max(decoded.end) { remark } else { "" };
            found.remove(offset).or_else(|| (!is_gap).then(|| self.letter(*offset, *death, &empty, remark)))
        });
        Ok(letters.collect())
    }

    fn letter(
        &self,
        offset: i64,
        (cause, deliveries): (Cause, u16),
        record: &NewRecord<'_>,
        remark: &str,
    ) -> Forward {
        let message = match cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let texts = [
            ("topic", self.topic_name.to_string()),
            ("partition", self.key.partition.partition.to_string()),
            ("offset", offset.to_string()),
            ("group", self.key.group.to_string()),
            ("delivery.count", deliveries.to_string()),
            ("message", [message, remark].concat()),
        ]
        .map(|(name, text)| ([PREFIX, name].concat(), text));
        let own = record.headers.iter().filter(|it| !it.key.starts_with(PREFIX)).copied();
        let added = texts.iter().map(|(key, text)| NewHeader { key, value: Some(text.as_bytes()) });
        copies::forward(&NewRecord { headers: &Vec::from_iter(own.chain(added)), ..*record })
    }
}
