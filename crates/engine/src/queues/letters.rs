//! Dead letters (KIP-1191). One commit finishes dead records and puts their letters into a lane, so a crash loses none.

use std::{collections::BTreeMap, time::Duration};

use ottla_coordinator::share::{Cause, State};
use ottla_records::{NewHeader, NewRecord};
use ottla_storage::{FORWARDS_MAX, Lane, QueueChange};
use tokio::time::sleep;

use super::{Queue, QueueError, copies};
use crate::{Broker, read::Isolation};

/// The wait after a failure, and while the lanes are full.
const PAUSE: Duration = Duration::from_secs(1);

impl Broker {
    /// Never returns.
    pub(super) async fn write_letters(&self) {
        loop {
            self.queues.has_dead_records.notified().await;
            while self.queues.are_lanes_full() {
                sleep(PAUSE).await;
            }
            let mut has_failed = false;
            for queue in self.queues.all().iter().filter(|it| it.has_work()) {
                if let Err(error) = queue.write_letters(self).await {
                    self.notices().failed("storing dead letters", &error);
                    has_failed = true;
                }
            }
            if has_failed {
                sleep(PAUSE).await;
                self.queues.has_dead_records.notify_one();
            }
        }
    }
}

impl Queue {
    /// Stores the letters of some dead records. If there are more, that wakes the caller again.
    async fn write_letters(&self, broker: &Broker) -> Result<(), QueueError> {
        let found = self.with(broker, |it| {
            let mut dead = BTreeMap::new();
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
        let Ok((mut dead, topic, copies_records, claim)) = found else { return Ok(()) };
        let Some((&first, &last)) = dead.keys().next().zip(dead.keys().last()) else { return Ok(()) };
        let mut contents = BTreeMap::new();
        if copies_records {
            let keep = |record: &ottla_records::Record<'_>| {
                if dead.contains_key(&record.offset.0) {
                    contents
                        .insert(record.offset.0, [record.key, record.value].map(|it| it.map(<[u8]>::to_vec)));
                }
            };
            let end = copies::read(broker, &self.log, first..last + 1, Isolation::Uncommitted, keep).await?;
            dead.split_off(&end);
        }
        let letters = dead.iter().map(|(offset, (cause, deliveries))| {
            let message = match cause {
                Cause::Rejected => "Offset rejected by client.",
                Cause::Exhausted => "Offset delivery count exceeded the threshold.",
            };
            let texts = [
                ("__dlq.errors.topic", self.topic_name.to_string()),
                ("__dlq.errors.partition", self.key.partition.partition.to_string()),
                ("__dlq.errors.offset", offset.to_string()),
                ("__dlq.errors.group", self.key.group.to_string()),
                ("__dlq.errors.delivery.count", deliveries.to_string()),
                ("__dlq.errors.message", message.into()),
            ];
            let headers = texts.each_ref().map(|(key, text)| NewHeader { key, value: Some(text.as_bytes()) });
            let [key, value] = contents.remove(offset).unwrap_or_default();
            let (timestamp, key, value) = (broker.clock().wall(), key.as_deref(), value.as_deref());
            copies::forward(&NewRecord { timestamp, key, value, headers: &headers })
        });
        // The group may have lost its topic since the records died.
        let lane = topic.map(|topic| Lane {
            topic,
            partition: self.key.partition.partition.0,
            has_dead_letters: true,
        });
        let add = lane.map(|lane| QueueChange::Add(lane, letters.collect()));
        let written = self.with(broker, |it| {
            (*it.versions.start() == claim).then(|| {
                dead.keys().for_each(|offset| _ = it.window.finish(*offset..offset + 1));
                self.store(broker, it, add)
            })
        });
        if let Ok(Some(written)) = written {
            written.await?;
            broker.queues.lanes_changed.notify_one();
        }
        Ok(())
    }
}
