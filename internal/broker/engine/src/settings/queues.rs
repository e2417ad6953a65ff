//! The settings of share groups, dead letters and schedules.

use std::{sync::Arc, time::Duration};

use ottla_coordinator::share::{MemberSettings, Rules};

use super::{
    BrokerSettings, OwnGroupSettings,
    group::Resolved,
    value::{Value, Values},
};
use crate::read::Isolation;

/// The topic setting that lets a topic take dead letters.
pub const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The group setting that names the topic for its dead letters.
pub const DEAD_LETTERS_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The topic setting that makes a topic pass its records on when they are due.
pub const SCHEDULE_TARGET: &str = "schedule.target";

/// The broker's settings for all queues.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueLimits {
    pub sessions_max: usize,
    pub waiting_bytes_max: u64,
    pub dead_letter_prefix: Arc<str>,
    pub creates_dead_letter_topics: bool,
}

/// Where a share group starts in a partition that it has not read before.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum StartRule {
    Latest,
    Earliest,
    Ago(Duration),
}

/// The settings in effect for one share group.
#[derive(Clone, Debug)]
pub struct QueueSettings {
    pub members: MemberSettings,
    pub rules: Rules,
    pub start: StartRule,
    pub isolation: Isolation,
    pub may_renew: bool,
    /// The topic for dead letters.
    pub dead_letters: Option<Arc<str>>,
    /// Whether dead letters have the keys and values of their records.
    pub copies_records: bool,
    /// The group's own limit of unfinished records. The rules have a lower one while memory is short.
    pub(crate) record_locks_max: i64,
}

impl QueueLimits {
    pub(super) fn of(values: &impl Values) -> Self {
        Self {
            sessions_max: values.number("group.share.max.share.sessions"),
            waiting_bytes_max: values.number("queue.waiting.bytes"),
            dead_letter_prefix: text(values, "errors.deadletterqueue.topic.name.prefix").unwrap_or_default(),
            creates_dead_letter_topics: values.boolean("errors.deadletterqueue.auto.create.topics.enable"),
        }
    }

    /// Whether the operator gets a warning. `waiting_bytes` is the total of all scheduled records and dead letters.
    pub fn is_space_almost_full(&self, waiting_bytes: u64) -> bool {
        waiting_bytes > self.waiting_bytes_max / 10 * 9
    }
}

impl QueueSettings {
    /// Each acknowledgement stores the whole window, which has about 140 kB with this many overtaken records.
    pub(crate) const OVERTAKEN_MAX: i64 = 20_000;

    pub(crate) fn of(group: &OwnGroupSettings, broker: &BrokerSettings) -> Self {
        let values = Resolved { group, broker };
        let time = |name| Duration::from_millis(values.number(name));
        let dead_letters = text(&values, DEAD_LETTERS_TOPIC);
        let backoff = time("share.retry.backoff.ms");
        let record_locks_max = values.number("share.partition.max.record.locks");
        let is_committed = values.has("share.isolation.level", "read_committed");
        Self {
            members: MemberSettings {
                session_timeout: time("share.session.timeout.ms"),
                heartbeat_interval: time("share.heartbeat.interval.ms"),
                max_size: broker.number("group.share.max.size") as usize,
                epoch_min: 0,
            },
            rules: Rules {
                lock: time("share.record.lock.duration.ms"),
                deliveries_max: values.number("share.delivery.count.limit"),
                unfinished_max: record_locks_max,
                overtaken_max: Self::OVERTAKEN_MAX,
                backoff,
                backoff_max: time("share.retry.backoff.max.ms").max(backoff),
                has_dead_letters: dead_letters.is_some(),
            },
            start: text(&values, "share.auto.offset.reset")
                .and_then(|it| StartRule::parse(&it))
                .unwrap_or(StartRule::Latest),
            isolation: if is_committed { Isolation::Committed } else { Isolation::Uncommitted },
            may_renew: values.boolean("share.renew.acknowledge.enable"),
            dead_letters,
            copies_records: values.boolean("errors.deadletterqueue.copy.record.enable"),
            record_locks_max,
        }
    }
}

/// `None` if it is empty.
pub(super) fn text(values: &impl Values, name: &'static str) -> Option<Arc<str>> {
    match values.value(name) {
        Some(Value::Text(text)) if !text.is_empty() => Some(text.into()),
        _ => None,
    }
}

impl StartRule {
    /// Reads `latest`, `earliest`, or `by_duration:` with a duration of ISO 8601, such as `P1DT2H`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let Some(duration) = text.strip_prefix("by_duration:") else {
            return [("latest", Self::Latest), ("earliest", Self::Earliest)]
                .iter()
                .find(|it| it.0 == text)
                .map(|it| it.1);
        };
        let duration = duration.to_ascii_uppercase();
        let rest = duration.strip_prefix('P')?;
        let (days, time) = rest.split_once('T').unwrap_or((rest, ""));
        let mut seconds = None;
        for (mut part, units) in
            [(days, &[('D', 86_400.0)][..]), (time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)])]
        {
            for (letter, unit) in units {
                if let Some((number, after)) = part.split_once(*letter) {
                    (seconds, part) =
                        (Some(seconds.unwrap_or(0.0) + number.parse::<f64>().ok()? * unit), after);
                }
            }
            part.is_empty().then_some(())?;
        }
        Duration::try_from_secs_f64(seconds?).ok().map(Self::Ago)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_or_a_duration() {
        assert_eq!(
            StartRule::parse("by_duration:P1DT2H0.5S"),
            Some(StartRule::Ago(Duration::from_millis(93_600_500)))
        );
        for wrong in [
            "none",
            "by_duration:",
            "by_duration:P",
            "by_duration:P1M",
            "by_duration:PT-1S",
            "by_duration:1H",
        ] {
            assert_eq!(StartRule::parse(wrong), None, "{wrong}");
        }
    }
}
