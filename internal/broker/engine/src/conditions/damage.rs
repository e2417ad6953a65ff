//! Describes a storage's known damage by topic, partition and offsets, and notices if the search for damage is late.

use std::{collections::BTreeMap, time::Duration};

use ottla_health::catalogue::{SCRUB_LATE, STORAGE_DAMAGED};
use ottla_records::TimestampMs;
use ottla_storage::{
    Damage,
    conditions::{Case, Named},
};

use super::ConditionChecks;
use crate::Topics;

const DAY: Duration = Duration::from_hours(24);

pub(super) fn measure(checks: &ConditionChecks) {
    if let Some(report) = checks.env.storage.damage() {
        checks.env.conditions.set(&STORAGE_DAMAGED, cases(report.damage, &checks.catalog.topics()));
        measure_scrubber(checks, report.scrubbed_at);
    }
}

/// Only the time since the broker's start counts, because a stopped broker cannot scrub.
fn measure_scrubber(checks: &ConditionChecks, scrubbed_at: Option<TimestampMs>) {
    let clock = &checks.env.clock;
    let age = scrubbed_at.map_or(Duration::MAX, |it| {
        Duration::from_millis(clock.wall().0.saturating_sub(it.0).max(0).unsigned_abs())
    });
    let waited = age.min(clock.monotonic().saturating_sub(checks.started));
    let is_late = checks.env.settings().scrub_interval.is_some_and(|it| waited > 2 * it + DAY);
    let hours = waited.as_secs() / 3600;
    let case = || Case::of_broker(&format_args!("it has finished no round for at least {hours} hours"));
    checks.set_case(&SCRUB_LATE, is_late.then(case));
}

/// One case for each damaged range of records, and for each other damaged file.
fn cases(damage: Vec<Damage>, topics: &Topics) -> Vec<Case> {
    if damage.is_empty() {
        return Vec::new();
    }
    let mut owners = BTreeMap::from_iter(damage.iter().filter_map(|it| Some((it.records.as_ref()?.0, None))));
    for topic in topics.all() {
        for (partition, log) in topic.partitions.iter().enumerate() {
            if let Some(owner) = owners.get_mut(&log.id()) {
                *owner = Some((&*topic.name, partition));
            }
        }
    }
    let case = |Damage { file, records, what }| {
        let owned = records.and_then(|(log, offsets)| Some(((*owners.get(&log)?)?, offsets)));
        let Some(((topic, partition), offsets)) = owned else {
            let mut case = Case::new(&file, &what);
            case.labels = vec![("file", file)];
            return case;
        };
        let offsets = format!("{}-{}", offsets.start.0, offsets.end.0.saturating_sub(1));
        let subject = format!("topic {topic}, partition {partition}, offsets {offsets}");
        let mut case =
            Case::new(&subject, &format_args!("in {file}: {what}")).naming(Named::Topic(topic.into()));
        case.labels = vec![
            ("topic", topic.into()),
            ("partition", partition.to_string()),
            ("offsets", offsets),
            ("file", file),
        ];
        case
    };
    damage.into_iter().map(case).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_storage::{Clock, ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;
    use crate::{Broker, settings::BrokerSettings};

    #[tokio::test]
    async fn the_scrubber_is_late_only_after_the_broker_has_run_for_two_intervals_and_a_day() {
        for (interval, has_rounds) in [("604800000", true), ("-1", false)] {
            let clock = Arc::new(ManualClock::default());
            let before_stop = clock.wall();
            clock.advance(100 * DAY);
            let mut settings = BrokerSettings::default();
            settings.apply("scrub.interval.ms", interval).unwrap();
            let storage = Arc::new(MemoryStorage::new(MemoryOptions::default()));
            let broker = Broker::start(storage, settings, clock.clone(), Arc::new(SeededRandom::new(1)))
                .await
                .unwrap();
            let is_late = |scrubbed_at| {
                measure_scrubber(broker.condition_checks(), scrubbed_at);
                !broker.conditions().cases("scrub-late").is_empty()
            };
            clock.advance(15 * DAY);
            assert_eq!([None, Some(before_stop)].map(is_late), [false; 2]);
            clock.advance(Duration::from_secs(1));
            assert_eq!([None, Some(before_stop)].map(is_late), [has_rounds; 2]);
            assert!(!is_late(Some(clock.wall())));
        }
    }
}
