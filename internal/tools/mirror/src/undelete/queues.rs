//! Brings back the queues of the topic: their settings, and their finished jobs.
//!
//! A queue is paused while its records arrive, because its workers would otherwise get the finished jobs.

use std::ops::Range;

use ottla_cli_shared::{
    failure::Result,
    terminal::{self, quoted},
};
use ottla_client::{Kafka, admin::ConfigResource};
use ottla_records::crc::crc32c;

use super::{calls::Calls, mark::Mark, placement::Placement};
use crate::{
    group_settings::{OwnSettings, own_settings},
    mirror::{Mirror, in_source},
    settings,
    topic::Topic,
};

const PAUSED: &str = "share.delivery.paused";

/// A queue as it was.
pub struct Queue {
    pub name: String,
    settings: OwnSettings,
    /// The finished offsets of each partition.
    pub finished: Vec<Vec<Range<i64>>>,
}

impl Queue {
    pub async fn read(mirror: &Mirror, topic: &Topic, name: &str) -> Result<Self> {
        let calls = Calls::to(mirror.source.admin()).await?;
        let mut finished = Vec::new();
        for partition in 0..topic.source.partitions {
            finished.push(calls.finished_jobs(name, &topic.source, partition).await.map_err(in_source)?);
        }
        Ok(Self { name: name.into(), settings: settings_of(&mirror.source, name).await?, finished })
    }

    /// Its entry in [`Mark::paused`], if an operator has paused it. A queue without settings was deleted, so its old ones decide.
    pub async fn own_pause(&self, mirror: &Mirror) -> Result<Option<u32>> {
        let present = settings_of(&mirror.target, &self.name).await?;
        let settings = if present.is_empty() { &self.settings } else { &present };
        Ok(settings.get(PAUSED).filter(|it| it.eq_ignore_ascii_case("true")).map(|_| self.crc()))
    }

    /// The settings come before the offsets create the queue again. Without its settings, a queue would drop the jobs that fail.
    pub async fn prepare(
        &self,
        mirror: &Mirror,
        calls: Option<&Calls>,
        topic: &Topic,
        mark: &Mark,
    ) -> Result {
        let name = quoted(&self.name);
        let resource = ConfigResource::group(&*self.name);
        if calls.is_some() || self.stays_paused(mark) {
            settings::alter(mirror, &resource, &[(PAUSED, Some("true"))]).await?;
        }
        let present = settings_of(&mirror.target, &self.name).await?;
        let mut changes = Vec::new();
        for (setting, value) in
            self.settings.iter().filter(|it| it.0 != PAUSED && present.get(it.0) != Some(it.1))
        {
            if let Some(replaced) = present.get(setting) {
                terminal::note(&format!(
                    "Queue {name} gets its old {setting}={value} instead of {replaced}."
                ));
            }
            changes.push((&**setting, Some(&**value)));
        }
        settings::apply(mirror, &resource, changes).await?;
        let Some(calls) = calls else { return Ok(()) };
        if !self.stays_paused(mark) {
            terminal::note(&format!("Queue {name} is paused until the topic is restored."));
        }
        calls.begin(&self.name, true, &topic.target, &Vec::from_iter(0..topic.source.partitions)).await
    }

    /// A repeated record is no further job, unless compaction can remove the first one.
    pub async fn finish_jobs(
        &self,
        mirror: &Mirror,
        calls: &Calls,
        topic: &Topic,
        all: &[Placement],
    ) -> Result {
        for (partition, (finished, placement)) in (0..).zip(self.finished.iter().zip(all)) {
            let mut ranges = Vec::from_iter(finished.iter().flat_map(|it| placement.translate(it.clone())));
            ranges.extend(placement.repeated.iter().filter(|_| !topic.settings.is_compacted()).cloned());
            if !calls.finish_jobs(&self.name, &topic.target, partition, &ranges).await? {
                mirror.notes.warn(format!(
                    "queue {} runs some finished jobs of partition {partition} again, because too many unfinished ones lie \
                     between them",
                    quoted(&self.name)
                ));
            }
        }
        Ok(())
    }

    pub async fn resume(&self, mirror: &Mirror, mark: &Mark) -> Result {
        if self.stays_paused(mark) {
            return Ok(());
        }
        let old = self.settings.get(PAUSED).map(String::as_str).filter(|it| it.eq_ignore_ascii_case("false"));
        Ok(settings::alter(mirror, &ConfigResource::group(&*self.name), &[(PAUSED, old)]).await?)
    }

    fn stays_paused(&self, mark: &Mark) -> bool {
        mark.paused.iter().flatten().any(|it| *it == self.crc())
    }

    fn crc(&self) -> u32 {
        crc32c(self.name.as_bytes())
    }
}

async fn settings_of(kafka: &Kafka, queue: &str) -> Result<OwnSettings> {
    Ok(own_settings(kafka.admin().describe_configs([ConfigResource::group(queue)]).await?.remove(0).1?))
}
