//! The topics that the given directories describe together, and the best replica of each partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use ottla_records::{Offset, TopicId};
use ottla_storage::StoredSettings;

use crate::{
    Job, Result,
    TransferError::{self, Refused},
    kafka::{
        log::{Event, KafkaLog},
        log_dir::{LogDir, topic_id},
        metadata::{Metadata, Partition, Topic},
        metadata_log,
    },
    settings,
};

/// A stopped Kafka cluster.
pub(super) struct Cluster<'a> {
    pub(super) job: &'a Job<'a>,
    pub(super) dirs: Vec<LogDir>,
    pub(super) metadata: Metadata,
    /// The ids of the topics, by name.
    pub(super) ids: BTreeMap<String, TopicId>,
    accepts_loss: bool,
}

impl<'a> Cluster<'a> {
    pub(super) fn open(
        job: &'a Job<'a>,
        paths: &[PathBuf],
        brokers: &[(i32, usize)],
        accepts_loss: bool,
    ) -> Result<Self> {
        let dirs = paths.iter().map(|path| LogDir::open(path)).collect::<Result<Vec<_>>>()?;
        if let Some([one, other]) = dirs.windows(2).find(|pair| pair[0].cluster_id != pair[1].cluster_id) {
            let (one, other) = (one.path.display(), other.path.display());
            return Err(Refused(format!(
                "{one} and {other} belong to different clusters: import one at a time"
            )));
        }
        let mut cluster =
            Self { job, dirs, metadata: Metadata::default(), ids: BTreeMap::new(), accepts_loss };
        cluster.check_brokers(brokers)?;
        if cluster.read_metadata()? {
            cluster.note_differences()?;
        } else {
            cluster.infer_metadata()?;
        }
        Ok(cluster)
    }

    /// Fails, unless the user accepts that records are lost.
    pub(super) fn lose(&self, what: String) -> Result<()> {
        if !self.accepts_loss {
            return Err(TransferError::Loss(what));
        }
        (self.job.print)(&format!("loss: {what}"));
        Ok(())
    }

    /// Reports an event of a log, if it is a fault.
    pub(super) fn report(&self, event: Event<'_>) -> Result<()> {
        match event {
            Event::Damage(what) => self.lose(what)?,
            Event::Torn(what) => self.job.note(&what),
            Event::Segment(_) | Event::Batch(_) => {}
        }
        Ok(())
    }

    /// The settings of a topic, with the defaults that the metadata has for it.
    pub(super) fn settings(&self, topic: &str) -> StoredSettings {
        let Metadata { topic_settings, broker_settings, .. } = &self.metadata;
        let of_broker = self.dirs.iter().find_map(|dir| broker_settings.get(&dir.broker.to_string()));
        let own = topic_settings.get(topic).cloned().unwrap_or_default();
        settings::with_defaults(own, &[of_broker, broker_settings.get("")])
    }

    /// The log of each partition of a topic; `None` for a lost one.
    pub(super) fn logs(&self, topic: &str) -> Result<Vec<Option<KafkaLog>>> {
        let Some(id) = self.ids.get(topic) else { return Ok(Vec::new()) };
        let is_tiered = self
            .settings(topic)
            .get("remote.storage.enable")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let partitions = self.metadata.topics[id].partitions.iter();
        partitions
            .map(|(index, it)| self.choose(&format!("{topic}-{index}"), *id, it.in_sync(), is_tiered))
            .collect()
    }

    /// Chooses the in-sync replica that is furthest ahead. Like a new leader, it keeps the records after its high
    /// watermark: Kafka saves that only every few seconds, so they may be acknowledged.
    fn choose(&self, name: &str, id: TopicId, in_sync: &[i32], is_tiered: bool) -> Result<Option<KafkaLog>> {
        let mut dirs = Vec::new();
        for dir in &self.dirs {
            let path = dir.path.join(name);
            if path.is_dir() && topic_id(&path)?.is_none_or(|found| found == id) {
                dirs.push(dir);
            }
        }
        // A new replica has the gaps of its leader before its own first compaction.
        let cleaned_end =
            dirs.iter().filter_map(|dir| dir.cleaned_ends.get(name)).max().copied().unwrap_or(Offset::ZERO);
        let is_in_sync = |dir: &&LogDir| in_sync.is_empty() || in_sync.contains(&dir.broker);
        if dirs.iter().any(is_in_sync) {
            dirs.retain(is_in_sync);
        } else {
            let problem =
                if dirs.is_empty() { "is missing" } else { "has only replicas that were not in sync" };
            let broker = in_sync.first().map_or("every broker".into(), |id| format!("broker {id}"));
            self.lose(format!("partition {name} {problem}: give all directories of {broker}"))?;
        }
        let mut best = None;
        let mut best_progress = None;
        let mut start = Offset::ZERO;
        for dir in &dirs {
            let mut log = KafkaLog::open(&dir.path.join(name))?;
            log.recovery_point = dir.recovery_points.get(name).copied().unwrap_or(Offset::ZERO);
            log.cleaned_end = cleaned_end;
            start = dir.log_starts.get(name).map_or(start, |it| start.max(*it));
            let progress = if dirs.len() > 1 { Some(log.progress()?) } else { None };
            if best.is_none() || progress > best_progress {
                best = Some(log);
                best_progress = progress;
            }
        }
        if let Some(log) = &mut best {
            if is_tiered && start < log.start {
                self.lose(format!(
                    "the records of {name} before offset {} are only in tiered storage",
                    log.start
                ))?;
            }
            log.start = log.start.max(start);
        }
        Ok(best)
    }

    /// With ZooKeeper, only the user knows whether the directories are complete.
    fn check_brokers(&self, expected: &[(i32, usize)]) -> Result<()> {
        if expected.is_empty() {
            if self.dirs.iter().any(|dir| !dir.uses_zookeeper) {
                return Ok(());
            }
            return self.lose(
                "Kafka used ZooKeeper, so its files do not tell whether a directory is missing: name all its brokers, as in \
                 --brokers 1,2,3. For a broker with two directories in log.dirs, write 1:2"
                    .into(),
            );
        }
        // A directory may be named twice.
        let given = |id: i32| {
            let paths = self.dirs.iter().filter(|dir| dir.broker == id).map(|dir| &dir.path);
            BTreeSet::from_iter(paths.map(|path| path.canonicalize().unwrap_or_else(|_| path.clone()))).len()
        };
        let named = |id: i32| expected.iter().filter(|it| it.0 == id).map(|it| it.1).max().unwrap_or(0);
        if let Some(id) = self.dirs.iter().map(|dir| dir.broker).find(|id| given(*id) > named(*id)) {
            return Err(Refused(format!(
                "the directories do not fit --brokers: broker {id} has at least {}, so write {id}:NUMBER",
                given(id)
            )));
        }
        for &(id, count) in expected.iter().filter(|(id, count)| given(*id) < *count) {
            self.lose(format!(
                "a directory of broker {id} is missing: it has {count}, but you gave {}",
                given(id)
            ))?;
        }
        Ok(())
    }

    /// Reads the newest copy of the metadata log. Returns whether there is one.
    fn read_metadata(&mut self) -> Result<bool> {
        let mut newest = None;
        // During a migration from ZooKeeper, a broker's copy may lack the topics.
        let paths =
            self.dirs.iter().filter(|dir| !dir.uses_zookeeper).map(|dir| dir.path.join(metadata_log::DIR));
        for path in paths.filter(|path| path.is_dir()) {
            let (metadata, progress) = metadata_log::read(&path)?;
            if Some(progress) > newest {
                self.metadata = metadata;
                newest = Some(progress);
            }
        }
        self.ids.extend(self.metadata.topics.iter().map(|(id, topic)| (topic.name.clone(), *id)));
        Ok(newest.is_some())
    }

    /// Names the partitions that the metadata lacks, and a broker that the directories lack.
    fn note_differences(&self) -> Result<()> {
        for dir in &self.dirs {
            for (topic, index) in dir.partitions()? {
                let count = self.ids.get(&topic).map_or(0, |id| self.metadata.topics[id].partitions.len());
                if index >= count && self.job.wants(&topic) {
                    let dir = dir.path.display();
                    self.job.note(&format!(
                        "ignored {topic}-{index} in {dir}, which the metadata log does not list"
                    ));
                }
            }
        }
        let mut brokers =
            self.metadata.topics.values().flat_map(|it| it.partitions.values()).flat_map(Partition::in_sync);
        if let Some(id) = brokers.find(|id| self.dirs.iter().all(|dir| dir.broker != **id)) {
            self.job.note(&format!(
                "no directory of broker {id} was given. If it stopped later, it may have newer records"
            ));
        }
        Ok(())
    }

    /// Finds the topics by the names of directories.
    fn infer_metadata(&mut self) -> Result<()> {
        if self.dirs.iter().any(|dir| !dir.uses_zookeeper) {
            self.lose(format!("no directory has {}: give Kafka's metadata.log.dir too", metadata_log::DIR))?;
        }
        self.job.note(
            "without a metadata log, as with ZooKeeper, settings, users and ACLs stay behind. All topics get \
             retention.ms=-1. Their numbers of partitions follow from the directories",
        );
        let mut found = Vec::new();
        for dir in &self.dirs {
            for (name, index) in dir.partitions()? {
                if let Some(id) = topic_id(&dir.path.join(format!("{name}-{index}")))?
                    && self.ids.insert(name.clone(), id).is_some_and(|other| other != id)
                    && self.job.wants(&name)
                {
                    return Err(Refused(format!(
                        "the partitions of {name} have different topic ids: move those of the deleted topic away"
                    )));
                }
                found.push((name, index));
            }
        }
        for (name, index) in found {
            let id = *self.ids.entry(name.clone()).or_insert_with(|| TopicId(self.job.random.next_16()));
            let new = || Topic { name: name.clone(), partitions: BTreeMap::new() };
            let Topic { name: other, partitions } = self.metadata.topics.entry(id).or_insert_with(new);
            if *other != name {
                return Err(Refused(format!(
                    "the topics {name} and {other} have the same id: move one of them away"
                )));
            }
            partitions.extend((partitions.len()..=index).map(|index| (index, Partition::default())));
            self.metadata.topic_settings.insert(name, settings::keep_everything());
        }
        Ok(())
    }
}
