//! Keeps the partitions of other brokers readable on this one.

use std::{collections::HashMap, time::Duration};

use ottla_records::LogId;
use ottla_storage::Following;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{Ownership, Topic};

/// The pause before a leader that has refused is asked again. It may be taking the partition over.
const PAUSE: Duration = Duration::from_millis(100);

/// Its logs are readable until it is dropped, or their leader changes.
#[derive(Debug, Default)]
pub struct Followed(HashMap<LogId, Following>);

impl Followed {
    /// Makes these partitions readable, with all records that were acknowledged before. Returns those for which that has failed.
    pub async fn reach(
        &mut self,
        ownership: &Ownership,
        topic: &Topic,
        partitions: &[usize],
        wait_max: Duration,
    ) -> Vec<usize> {
        let cluster = ownership.peers();
        let deadline = Instant::now() + wait_max;
        let mut pause = Duration::ZERO;
        loop {
            let lacking = self.lacking(ownership, topic, partitions);
            let logs = Vec::from_iter(lacking.iter().map(|it| topic.partitions[*it].id()));
            if logs.is_empty() || Instant::now() + pause >= deadline {
                return lacking;
            }
            sleep(pause).await;
            // The following of a log that this broker leads would not end when the log moves away.
            let foreign = logs.into_iter().filter(|log| cluster.epoch_of_log(*log).is_none());
            for (log, call) in Vec::from_iter(foreign.map(|log| (log, cluster.follow(log)))) {
                if let Ok(Ok(following)) = timeout_at(deadline, call).await {
                    self.0.insert(log, following);
                }
            }
            pause = PAUSE;
        }
    }

    /// The partitions that are not readable now.
    pub fn lacking(&self, ownership: &Ownership, topic: &Topic, partitions: &[usize]) -> Vec<usize> {
        let is_readable = |partition: usize| {
            let log = &topic.partitions[partition];
            let is_followed = || self.0.get(&log.id()).is_some_and(|it| !it.is_over());
            (ownership.leads(log) || is_followed()) && log.bounds().high_watermark.0 >= 0
        };
        partitions.iter().copied().filter(|it| !is_readable(*it)).collect()
    }
}
