//! Applies new metadata to the partitions that are being read.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    epochs::ReadEpochs,
    partition::{Key, NO_ID, NO_LEADER, Partition, Phase},
    state::ConsumerState,
};
use crate::{
    error::{Error, ErrorKind},
    metadata::cluster::{Cluster, Leadership},
    net::cluster_id::Incarnation,
};

/// How long a partition may be missing from the metadata before the reader gets an error. It may have been
/// created only recently.
const UNKNOWN_MAX: Duration = Duration::from_secs(5);

impl ConsumerState {
    /// The cluster that the positions and sessions belong to. `None` before the first snapshot.
    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.cluster.as_ref().map(|cluster| cluster.incarnation)
    }

    /// Applies a new snapshot of the metadata. If it is from another cluster, the driver must drop all steps under way.
    pub(super) fn set_cluster(&mut self, cluster: Arc<Cluster>, now: Instant) {
        let keys: Vec<Key> = self.partitions.keys().cloned().collect();
        if self.incarnation().is_some_and(|known| known != cluster.incarnation) {
            self.forget_steps();
            keys.iter()
                .for_each(|key| self.replaced(key, "another cluster has replaced the one that was read"));
        }
        keys.iter().for_each(|key| self.lead(key, &cluster, now));
        let is_there = |id: &i32| cluster.brokers.contains_key(id);
        self.brokers.retain(|id, broker| is_there(id) || broker.is_fetching || broker.is_asked);
        for partition in self.partitions.values_mut() {
            partition.replica = partition.replica.filter(|(replica, _)| is_there(replica));
        }
        self.cluster = Some(cluster);
    }

    /// Applies a snapshot to one partition.
    pub(super) fn lead(&mut self, key: &Key, cluster: &Cluster, now: Instant) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        let Some(described) = cluster.topics.get(&key.topic) else {
            // The snapshot was requested before the topic was in use.
            return self.want_new_topics();
        };
        let led = cluster.leader(&key.topic, key.partition);
        let of_topic = described.as_ref().ok();
        let id = of_topic.map_or(NO_ID, |topic| topic.id);
        let epoch =
            of_topic.and_then(|topic| topic.partitions.get(&key.partition)).map_or(-1, |led| led.epoch);
        if partition.is_of_another(id) {
            self.replaced(key, &format!("topic {} was deleted and created again", key.topic));
            return self.lead(key, cluster, now);
        }
        if id != NO_ID && partition.topic_id == NO_ID {
            partition.topic_id = id;
            partition.progress.iter().for_each(|progress| progress.name_topic(id));
        }
        match led {
            Ok(leader) => {
                partition.unknown_since = None;
                partition.led_by(Leadership { leader: Some(leader), epoch });
            }
            Err(error) => self.has_no_leader(key, error, now),
        }
    }

    fn has_no_leader(&mut self, key: &Key, error: Error, now: Instant) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        partition.leadership.leader = None;
        let is_unknown = error.kind() == ErrorKind::UnknownTopic;
        let since = partition.unknown_since.filter(|_| is_unknown).unwrap_or(now);
        partition.unknown_since = is_unknown.then_some(since);
        let patience = if is_unknown { UNKNOWN_MAX.min(self.client.call_timeout) } else { Duration::ZERO };
        if error.kind() != ErrorKind::Retriable && now >= since + patience {
            self.tell(key, error);
        }
        self.want_refresh();
    }

    /// The name of the topic now leads to another log, in which nothing that is known about the partition holds.
    fn replaced(&mut self, key: &Key, why: &str) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        self.last_generation += 1;
        partition.generation = self.last_generation;
        partition.is_asking = false;
        partition.topic_id = NO_ID;
        partition.leadership = NO_LEADER;
        partition.epochs = ReadEpochs::default();
        partition.replica = None;
        partition.watermarks = None;
        partition.unknown_since = None;
        partition.succeeded();
        partition.restart_progress();
        partition.change_log(None);
        match partition.phase {
            Phase::Locating(_) => partition.catch_up(),
            // The program has had an error, and must seek anyway.
            Phase::Stopped => {}
            _ => {
                let offset = partition.position.offset;
                let number = key.partition;
                let topic = &key.topic;
                let what =
                    format!("{why}: offset {offset} of partition {number} belongs to the old topic {topic}");
                self.reset(key, self.position_error(what, "seek to continue in the new one"));
            }
        }
    }
}

impl Partition {
    /// Whether the position belongs to a topic with another id.
    fn is_of_another(&self, id: [u8; 16]) -> bool {
        self.topic_id != NO_ID && id != NO_ID && self.topic_id != id
    }

    /// Updates the leader. Records that were read from the previous leader may have been lost.
    fn led_by(&mut self, leadership: Leadership) {
        let before = std::mem::replace(&mut self.leadership, leadership);
        if before == leadership {
            return;
        }
        if leadership.epoch >= 0 && leadership.epoch != before.epoch {
            self.has_gone_back = leadership.epoch < before.epoch;
            if self.position.epoch.is_some() && self.phase == Phase::Fetching {
                self.phase = Phase::Validating;
            }
        }
        if before.leader != leadership.leader {
            self.failures = 0;
            self.not_before = None;
            self.replica = None;
            // Ignore pending requests to the previous leader.
            self.is_asking = false;
        }
    }
}
