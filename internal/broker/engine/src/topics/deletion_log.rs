//! Logs each deletion that somebody has asked for, and each setting that keeps fewer records. An operator needs its time to undo
//! it from a backup. The lines for groups are in `groups/deletions.rs`, and the line for a purged queue is in `admin/queues/purge.rs`.
//!
//! The broker that got the request writes the line, at a level that is on by default. Retention logs its deletions itself.

use std::{fmt, net::SocketAddr, ops::Range, sync::Arc};

use jiff::Timestamp;
use ottla_health::retention::{PAUSED, keeps_less};
use ottla_records::Offset;
use ottla_storage::{AppendError, BoxFuture, Log, log_deletion};

use crate::{
    Env, NoRestorePoint, Topic, quoted,
    settings::{BrokerSettings, TopicSettings, describe_topic_with},
};

/// The line for a deleted topic has the offsets of this many partitions.
const LISTED_PARTITIONS_MAX: usize = 100;

/// The origin of a request.
#[derive(Clone, Debug)]
pub struct Requester {
    origin: Arc<str>,
    /// The last moment before the request began to act. The time of a line is too late for a restore.
    before: Option<Timestamp>,
    /// Whether it may delete topics and records that the backup lacks. Kafka's requests have no way to say so, and always may.
    accepts_loss: bool,
}

impl Requester {
    pub fn client(user: &str, peer: SocketAddr) -> Self {
        Self { origin: format!("a request of {} from {peer}", quoted(&user)).into(), ..Self::program() }
    }

    /// The same request. Unless it accepts the loss, its deletions of topics and records fail with [`NoRestorePoint`] if the backup
    /// cannot copy their records first.
    pub fn accepting_loss(self, accepts_loss: bool) -> Self {
        Self { accepts_loss, ..self }
    }

    /// The program that runs the broker, or its configuration.
    pub(crate) fn program() -> Self {
        Self { origin: "a request of the broker's own program".into(), before: None, accepts_loss: true }
    }

    /// The same request, which deletes something through this part, such as a setting.
    pub(crate) fn through(&self, part: &str) -> Self {
        Self { origin: format!("{part} in {}", self.origin).into(), ..*self }
    }

    /// The same request, which begins to act now, unless it has already begun.
    pub(crate) fn beginning(&self, env: &Env) -> Self {
        let now = || Timestamp::from_millisecond(env.clock.wall().0.saturating_sub(1)).ok();
        Self { origin: self.origin.clone(), before: self.before.or_else(now), ..*self }
    }

    /// The same request, which begins to act after an attempt to make its restore point, or must not act.
    pub(crate) fn after(
        &self,
        env: &Env,
        attempt: Result<(), NoRestorePoint>,
    ) -> Result<Self, NoRestorePoint> {
        match attempt {
            Err(error) if !self.accepts_loss => Err(error),
            _ => Ok(self.beginning(env)),
        }
    }
}

impl fmt::Display for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.origin)?;
        self.before
            .map_or(Ok(()), |time| write!(f, " (to get records back: ottla storage undelete --at {time:.3})"))
    }
}

/// Has the leader of a partition delete its records before an offset, or all. Returns the new log start. The deletion begins at once,
/// and is logged even if the future is dropped.
pub(crate) fn delete_records(
    env: &Arc<Env>,
    requester: &Requester,
    (topic, log): (&Topic, &Arc<dyn Log>),
    before: Option<Offset>,
) -> BoxFuture<Result<Offset, AppendError>> {
    let bounds = log.bounds();
    let cause = requester.beginning(env);
    let is_led = env.ownership.leads(log) && bounds.high_watermark >= Offset::ZERO;
    let deletion = if is_led {
        env.storage.delete_records(log, before.unwrap_or(bounds.high_watermark))
    } else {
        env.ownership.peers().delete_records_at_leader(log.id(), before)
    };
    let env = env.clone();
    let name = log.name();
    let is_routine = is_repartition(&topic.name);
    let task = tokio::spawn(async move {
        let result = deletion.await;
        let is_due = || !is_routine || env.notices.due("purged a repartition topic").is_some();
        match result {
            Ok(start) if is_led && start <= bounds.log_start => {}
            Ok(start) if !is_due() => {
                tracing::debug!("{name}: deleted the records before offset {start}, because of {cause}")
            }
            Ok(start) if is_led => log_deletion(&name, bounds.log_start..start, &cause.to_string()),
            // Only the leader knows the earlier start.
            Ok(start) => {
                tracing::info!("{name}: deleted the records before offset {start}, because of {cause}")
            }
            Err(AppendError::Moved) if is_due() => {
                let records = before
                    .map_or_else(|| "all records".into(), |it| format!("the records before offset {it}"));
                tracing::info!("{name}: its leader may have deleted {records}, because of {cause}");
            }
            Err(_) => {}
        }
        result
    });
    Box::pin(async { task.await.unwrap_or_else(|_| Err(stopping())) })
}

/// The error of a deletion whose task was cancelled.
pub(super) fn stopping() -> AppendError {
    AppendError::Failed("the broker is stopping".into())
}

/// Call this while the topic still has its logs.
pub(crate) fn log_deleted_topic(topic: &Topic, requester: &Requester) {
    let ranges = topic.partitions.iter().map(|log| log.bounds()).map(|it| it.log_start..it.high_watermark);
    let name = &topic.name;
    let partitions = topic.partitions.len();
    tracing::info!(id = %topic.id, partitions, offsets = %describe(ranges), "deleted the topic {name}, because of {requester}");
}

/// Describes the settings that keep fewer records after a change.
pub(crate) fn shortened_settings(
    old: (&TopicSettings, &BrokerSettings),
    new: (&TopicSettings, &BrokerSettings),
) -> Vec<String> {
    let values = |(topic, broker): (&TopicSettings, &BrokerSettings)| {
        let paused = (PAUSED, Some(topic.resolve(broker).is_retention_paused.to_string()));
        let described = describe_topic_with(topic, broker, &|_| true).map(|it| (it.name, it.value));
        Vec::from_iter(described.chain([paused]))
    };
    let shown = |value: Option<&str>| match value.unwrap_or_default() {
        number if number.parse::<i64>().is_ok() => number.to_owned(),
        text => quoted(&text),
    };
    let old = values(old);
    let mut changes = Vec::new();
    for (name, value) in values(new) {
        let earlier = old.iter().find(|it| it.0 == name).and_then(|it| it.1.as_deref());
        if keeps_less(name, earlier, value.as_deref()) {
            changes.push(format!("{name}={} (was {})", shown(value.as_deref()), shown(earlier)));
        }
    }
    changes
}

/// Logs the [`shortened_settings`], if there are any. `owner` names the topics that have them.
pub(crate) fn log_shortened(owner: &str, changes: &[String], requester: &Requester) {
    if !changes.is_empty() {
        tracing::info!("shortened the retention of {owner}: {}, because of {requester}", changes.join(", "));
    }
}

/// Whether Kafka Streams has named the topic. It deletes the processed records of such a topic again and again.
pub(crate) fn is_repartition(topic: &str) -> bool {
    let is_of_join = || {
        let name = topic.to_ascii_lowercase();
        name.contains("-subscription-registration-") || name.contains("-subscription-response-")
    };
    topic.ends_with("-repartition") || (topic.ends_with("-topic") && is_of_join())
}

/// The start and the end of each partition. A cluster's broker knows only those of the partitions that it serves.
fn describe(ranges: impl ExactSizeIterator<Item = Range<Offset>>) -> String {
    let is_cut = ranges.len() > LISTED_PARTITIONS_MAX;
    let listed = ranges.take(LISTED_PARTITIONS_MAX).enumerate().map(|(partition, Range { start, end })| {
        if end < Offset::ZERO {
            format!("{partition}:unknown")
        } else {
            format!("{partition}:{start}..{end}")
        }
    });
    Vec::from_iter(listed.chain(is_cut.then(|| "…".into()))).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_offsets_are_not_zero_and_the_list_is_bounded() {
        let ranges = [Offset(3)..Offset(7), Offset(-1)..Offset(-1)];
        assert_eq!(describe(ranges.into_iter()), "0:3..7,1:unknown");
        assert!(describe((0..5000).map(|_| Offset(0)..Offset(1))).ends_with(",99:0..1,…"));
    }

    #[test]
    fn only_the_names_of_kafka_streams_count_as_repartition_topics() {
        for name in [
            "app-counts-repartition",
            "app-orders-subscription-response-topic",
            "app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
        ] {
            assert!(is_repartition(name), "{name}");
        }
        assert!(!is_repartition("orders-topic") && !is_repartition("app-counts-changelog"));
    }
}
