//! Copies Kafka's topics into a data directory. Everything but their records is read before the first write.

mod cluster;
mod coordinators;

use std::{collections::BTreeSet, path::PathBuf};

use ottla_engine::{
    MQTT_STATE_TOPIC, PARTITIONS_MAX, acl_rows, metric_name, settings::BUDGET_BYTES_MIN, topic_bytes,
    transactions::imported_row,
};
use ottla_records::{LeaderEpoch, Offset, ProducerId};
use ottla_storage::{SecurityChange, TopicRow, TopicState};
use ottla_storage_tools::offline::{AdoptedState, Adoption, LogWriter};

use self::{cluster::Cluster, coordinators::Coordinators};
use crate::{
    Job, Result, Summary,
    TransferError::Refused,
    check_outside,
    copied::{Copied, finish_log},
    counted,
    kafka::{
        log::{Event, KafkaLog},
        log_dir,
    },
    settings,
};

/// Without a metadata log, this many producer ids after the greatest one in the logs are skipped. Kafka may have given
/// them to producers that have not written to these logs.
const UNSEEN_PRODUCERS: i64 = 1 << 32;

/// Adds the topics in `sources`, the directories of one stopped cluster, to a new or existing data directory. With
/// `accepts_loss`, damaged and missing records are reported and skipped. `brokers` has the id of each broker with its
/// number of directories. It may be empty if there is a metadata log.
///
/// # Errors
/// See [`TransferError`](crate::TransferError). The data directory then has the topics that it had before.
pub fn import(
    job: &Job<'_>,
    sources: &[PathBuf],
    brokers: &[(i32, usize)],
    accepts_loss: bool,
) -> Result<Summary> {
    sources.iter().try_for_each(|source| check_outside(job.data, source))?;
    if job.data.join(log_dir::META).exists() {
        return Err(Refused(format!(
            "{} has Kafka's files: give --data another directory",
            job.data.display()
        )));
    }
    let cluster = &Cluster::open(job, sources, brokers, accepts_loss)?;
    job.check_found(&|name| job.wants(name) && cluster.ids.contains_key(name))?;
    let mut topics = Vec::new();
    for (name, &id) in cluster.ids.iter().filter(|(name, _)| job.wants(name)) {
        let settings = settings::for_ottla(job, name, &cluster.settings(name));
        let row = TopicRow {
            id,
            name: name.clone(),
            logs: Vec::new(),
            settings,
            replicas: None,
            state: TopicState::Live,
        };
        topics.push((row, cluster.logs(name)?));
    }
    if cluster.ids.contains_key(MQTT_STATE_TOPIC) {
        job.note(crate::WITHOUT_MQTT);
    }
    let coordinators = Coordinators::new(cluster);
    coordinators.lose_share_groups()?;
    let state = AdoptedState {
        offsets: coordinators.offsets()?,
        cluster_id: cluster.dirs.first().and_then(|dir| dir.cluster_id.clone()),
        next_producer_id: cluster.metadata.next_producer_id,
        ..AdoptedState::default()
    };
    let target = Adoption::begin(job.data)?;
    let mut import =
        Import { job, cluster, coordinators, target, state, copied: Copied::default(), last_epoch: 0 };
    // If the new logs stay, the next start or import removes them.
    import.copy(topics).inspect_err(|_| drop(import.target.discard()))?;
    // The topics need their protection even if the users and ACLs stay behind.
    if cluster.metadata.has_security() {
        import.target.mark_secured()?;
        job.note("Kafka has users or ACLs, so the data is secured. To serve it without a login, start with --insecure");
    }
    let keeps_records = import.target.keep_records_if_unknown()?;
    import.target.commit(&import.state, LeaderEpoch(import.last_epoch + 1))?;
    if keeps_records {
        job.note(
            "Kafka's files do not tell its log.retention.* and log.cleanup.policy. Until you configure a retention, the new \
             broker keeps all records of topics without retention.ms",
        );
    } else {
        settings::note_default_retention(job, &mut import.state.topics.iter().map(|topic| &topic.settings));
    }
    crate::registry::note_imported(job, &import.state.topics);
    Ok(import.copied.summary)
}

/// A topic that has no log ids yet, and the sources of its partitions.
type PlannedTopic = (TopicRow, Vec<Option<KafkaLog>>);

struct Import<'a> {
    job: &'a Job<'a>,
    cluster: &'a Cluster<'a>,
    coordinators: Coordinators<'a>,
    target: Adoption,
    state: AdoptedState,
    copied: Copied,
    /// The greatest leader epoch that a client can have seen.
    last_epoch: i32,
}

impl Import<'_> {
    fn copy(&mut self, topics: Vec<PlannedTopic>) -> Result<()> {
        let partitions = check_fit(&self.target.topics()?, &topics)?;
        // Only the broker knows its budget and its host. It opens the topics even if they exceed its limit.
        let bytes: usize =
            topics.iter().map(|(topic, sources)| topic_bytes(&topic.name, sources.len())).sum();
        if bytes as u64 > BUDGET_BYTES_MIN {
            self.job.note(&format!(
                "the broker needs up to {} MiB beside memory.budget for these topics",
                bytes >> 20
            ));
        }
        let mut ids = self.target.reserve(partitions)?.into_iter();
        for (mut topic, sources) in topics {
            topic.logs.extend(ids.by_ref().take(sources.len()));
            self.copy_topic(&topic, &sources)?;
            self.state.topics.push(topic);
        }
        if self.cluster.metadata.next_producer_id == 0 && self.state.next_producer_id > 0 {
            self.state.next_producer_id += UNSEEN_PRODUCERS;
        }
        for id in self.target.share_groups()? {
            if self.state.offsets.remove(&id).is_some() {
                self.job.note(&format!("the offsets of group {id:?} stay behind, because the data directory has a share group with this id"));
            }
        }
        self.copied.fit_offsets(self.job, &mut self.state.offsets);
        self.copy_transactional_ids()?;
        self.copy_security()?;
        // Without a lock file, nothing has kept Kafka from starting meanwhile.
        self.cluster.dirs.iter().try_for_each(|dir| log_dir::lock(&dir.path).map(drop))
    }

    fn copy_topic(&mut self, topic: &TopicRow, sources: &[Option<KafkaLog>]) -> Result<()> {
        let interval = topic.settings.get("index.interval.bytes").and_then(|bytes| bytes.parse().ok());
        let is_compacted =
            topic.settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let mut logs = Vec::new();
        for (index, (&id, source)) in topic.logs.iter().zip(sources).enumerate() {
            let name = format!("{}-{index}", topic.name);
            let mut log =
                self.target.create_log(id, source.as_ref().map_or(Offset::ZERO, |it| it.start), interval)?;
            let missing =
                source.as_ref().map_or(Ok(0), |source| self.copy_batches(source, &mut log, is_compacted))?;
            if missing > 0 && !is_compacted {
                let missing = counted(missing, "offset");
                self.job.note(&format!("{name} lacks {missing}: it was compacted, or has lost records"));
            }
            let log =
                finish_log(self.job, &name, log, &|producer| self.coordinators.is_committed(producer.id))?;
            let listed = self.cluster.metadata.topics[&topic.id].partitions[&index].leader_epoch;
            self.last_epoch = self.last_epoch.max(listed).max(log.last_epoch().0);
            self.target.add_log(id, &log);
            logs.push(log);
        }
        self.copied.add(self.job, &topic.name, topic.id, logs);
        Ok(())
    }

    /// Returns the number of offsets between the batches.
    fn copy_batches(&mut self, source: &KafkaLog, log: &mut LogWriter, is_compacted: bool) -> Result<u64> {
        let mut missing = 0;
        let mut last_base = Offset::ZERO;
        let mut follows_damage = false;
        let cluster = self.cluster;
        let mut fill = |log: &mut LogWriter, next: Offset, follows_damage: bool| -> Result<()> {
            let end = log.end();
            // Kafka's configuration file can make a topic compacted, without a trace in its settings.
            if next > end && !is_compacted && end >= source.cleaned_end && !follows_damage {
                let harm = match log.open_transactions().is_empty() {
                    true => "",
                    false => ". The gap is inside a transaction, so aborted records may become visible",
                };
                cluster.lose(format!(
                    "{} lacks the records from offset {end} to {}, which Kafka has not compacted{harm}",
                    source.dir.display(),
                    next.0 - 1
                ))?;
            }
            missing += u64::try_from(next.0 - end.0).unwrap_or(0);
            Ok(log.fill_to(next)?)
        };
        source.read(&mut |event| {
            match event {
                Event::Segment(base) => {
                    last_base = base;
                    log.roll();
                }
                Event::Batch(batch) => {
                    let header = batch.header();
                    self.state.next_producer_id = self.state.next_producer_id.max(header.producer_id.0 + 1);
                    fill(log, header.base_offset, std::mem::take(&mut follows_damage))?;
                    log.append(header, batch.bytes())?;
                }
                fault => {
                    follows_damage |= matches!(fault, Event::Damage(_));
                    cluster.report(fault)?;
                }
            }
            Ok(())
        })?;
        // The offsets of lost records at the end are not used again, as far as the last segment could have had them.
        fill(log, source.recovery_point.clamp(last_base, last_base.plus(i32::MAX.into())), follows_damage)?;
        Ok(missing)
    }

    fn copy_transactional_ids(&mut self) -> Result<()> {
        // No record depends on them any more: an open transaction would have failed earlier.
        let ids = match self.coordinators.transactional_ids() {
            Ok(ids) => &ids.all,
            Err(error) => {
                self.job.note(&format!(
                    "transactional ids, which an exactly-once Flink job needs, stay behind: {error}"
                ));
                return Ok(());
            }
        };
        let mut next = self.state.next_producer_id.max(self.target.next_producer_id()?);
        let mut in_use = Vec::new();
        for (id, imported) in ids {
            let known = self.target.transaction(id)?;
            match imported_row(id, *imported, known.as_ref(), ProducerId(next), self.job.now) {
                Some(row) => self.state.transactions.push(row),
                None => in_use.push(id),
            }
            next = next.saturating_add(1);
        }
        self.state.next_producer_id = next;
        if let Some(id) = in_use.first() {
            let count = counted(in_use.len(), "transactional id");
            self.job.note(&format!("the data directory keeps its own state of {count}, such as {id:?}"));
        }
        Ok(())
    }

    fn copy_security(&mut self) -> Result<()> {
        let metadata = &self.cluster.metadata;
        if metadata.has_more {
            self.job.note("quotas, delegation tokens, and settings of groups and client metrics stay behind");
        }
        if !metadata.has_security() {
            return Ok(());
        }
        if !self.job.topics.is_empty() {
            self.job.note("users and ACLs stay behind, because of --topic");
        } else if self.target.has_security()? {
            self.job.note("users and ACLs stay behind, because the data directory has its own");
        } else {
            self.state.security.extend(metadata.users.values().cloned().map(SecurityChange::SetUser));
            let acls = Vec::from_iter(metadata.acls.values().cloned());
            for (acl, flaw) in acl_rows::load(&acls).unwrap_or_default().flaws() {
                self.job.note(&format!("{acl} matches no request: {flaw}"));
            }
            self.state.security.extend(acls.into_iter().map(SecurityChange::AddAcl));
            self.copied.summary.passwords = metadata.users.len() as u64;
            self.copied.summary.acls = metadata.acls.len() as u64;
        }
        Ok(())
    }
}

/// Checks that a broker could create the `new` topics beside the `present` ones. Returns their number of partitions.
fn check_fit(present: &[TopicRow], new: &[PlannedTopic]) -> Result<u32> {
    // A topic takes its name and its id. No name has a space.
    let keys = |topic: &TopicRow| [metric_name(&topic.name), format!("id {}", topic.id)];
    let mut taken = BTreeSet::new();
    taken.extend(new.iter().flat_map(|(topic, _)| keys(topic)));
    let live = || present.iter().filter(|topic| topic.state == TopicState::Live);
    if let Some(TopicRow { name, .. }) =
        live().find(|topic| keys(topic).iter().any(|key| taken.contains(key)))
    {
        return Err(Refused(format!(
            "the data directory already has the topic {name}: delete it, or choose others with --topic"
        )));
    }
    let partitions = new.iter().map(|(_, sources)| sources.len()).sum::<usize>();
    if partitions + live().map(|topic| topic.logs.len()).sum::<usize>() > PARTITIONS_MAX {
        return Err(Refused(format!(
            "a broker has at most {PARTITIONS_MAX} partitions: choose topics with --topic"
        )));
    }
    Ok(partitions as u32)
}
