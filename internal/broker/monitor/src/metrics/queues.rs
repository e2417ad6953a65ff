//! The state of share groups and of waiting records, and their metrics. In a cluster, each record counts on one broker.

use std::{sync::Arc, time::Duration};

use ottla_engine::{
    Broker,
    coordinator::share::Counts,
    lag::{oldest_ms, positions},
    queues::{delivery::Waiting, named_outcomes, sum_outcomes},
};
use ottla_storage::GroupKind;
use tokio::time::{Instant, timeout, timeout_at};

use super::exposition::Exposition;
use crate::{
    history::rates::OTHER,
    lag::{LAG_TIMEOUT, LagSnapshot},
};

/// How long a scrape reads the rows of share groups and the times of their records.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct QueueFacts {
    pairs: Vec<Pair>,
    /// Whether no pair is missing.
    is_complete: bool,
    waiting: Option<Vec<Waiting>>,
}

/// A share group in this broker's partitions of a topic.
struct Pair {
    group: Arc<str>,
    topic: Arc<str>,
    in_flight: i64,
    outcomes: Option<Counts>,
    oldest_ms: Option<i64>,
}

/// `None` while the store hangs or fails.
pub(super) async fn waiting(broker: &Broker) -> Option<Vec<Waiting>> {
    timeout(LAG_TIMEOUT, broker.delivery().waiting()).await.ok()?.ok()
}

impl QueueFacts {
    pub(super) async fn of(
        broker: &Broker,
        lag: Option<&LagSnapshot>,
        mut waiting: Option<Vec<Waiting>>,
    ) -> Self {
        waiting.iter_mut().for_each(|all| all.retain(|it| broker.ownership().coordinates(&it.topic)));
        let mut facts =
            Self { pairs: Vec::new(), is_complete: lag.is_some_and(|it| !it.is_incomplete), waiting };
        let deadline = Instant::now() + READ_TIMEOUT;
        let groups = lag.iter().flat_map(|it| &it.groups).map(|it| &it.overview);
        for group in groups.filter(|it| it.kind == GroupKind::Share) {
            let Ok(Ok(mut positions)) = timeout_at(deadline, positions(broker, &group.id, true)).await else {
                facts.is_complete = false;
                break;
            };
            positions.retain(|it| it.is_led);
            for positions in positions.chunk_by(|one, other| one.topic == other.topic) {
                facts.pairs.push(Pair {
                    group: group.id.clone(),
                    topic: positions[0].topic.clone(),
                    in_flight: positions.iter().filter_map(|it| it.backlog?.in_flight).sum(),
                    outcomes: sum_outcomes(positions.iter().map(|it| it.outcomes)),
                    oldest_ms: oldest_ms(broker, positions.iter(), deadline).await,
                });
            }
        }
        facts
    }

    /// `has_series` tells whether a group and a topic have series of their own.
    pub(super) fn write(&self, out: &mut Exposition, has_series: &dyn Fn(&str, &str) -> bool) {
        let (own, other): (Vec<_>, Vec<_>) =
            self.pairs.iter().partition(|it| has_series(&it.group, &it.topic));
        let other = Pair {
            group: OTHER.into(),
            topic: OTHER.into(),
            in_flight: other.iter().map(|it| it.in_flight).sum(),
            outcomes: sum_outcomes(other.iter().map(|it| it.outcomes)),
            oldest_ms: other.iter().try_fold(0, |most: i64, it| Some(most.max(it.oldest_ms?))),
        };
        let pairs = || own.iter().copied().chain(self.is_complete.then_some(&other));
        out.gauge("ottla_queue_in_flight_records", "The records that the members of a share group hold.");
        for it in pairs() {
            out.sample(&[("group", &it.group), ("topic", &it.topic)], &it.in_flight);
        }
        // The counts move with their partitions, so a broker's sum can fall.
        out.gauge(
            "ottla_queue_outcomes",
            "The outcomes of a share group's jobs: accepted, retried, dead, dropped or deleted.",
        );
        for it in pairs() {
            for (outcome, count) in it.outcomes.into_iter().flat_map(named_outcomes) {
                out.sample(&[("group", &it.group), ("topic", &it.topic), ("outcome", outcome)], &count);
            }
        }
        out.gauge("ottla_queue_oldest_seconds", "The age of a share group's oldest unfinished record, or 0.");
        for (it, ms) in pairs().filter_map(|it| Some((it, it.oldest_ms?))) {
            out.sample(&[("group", &it.group), ("topic", &it.topic)], &(ms as f64 / 1e3));
        }
        out.gauge(
            "ottla_queue_waiting_records",
            "Scheduled records and dead letters that have not reached their topics.",
        );
        self.write_kinds(out, &|_| true);
        out.gauge("ottla_queue_held_records", "The waiting records whose topics cannot take them.");
        self.write_kinds(out, &|it| it.obstacle.is_some());
        out.gauge("ottla_queue_waiting_bytes", "The space that counts against queue.waiting.bytes.")
            .known(self.waiting.as_ref().map(|all| all.iter().map(|it| it.bytes).sum()));
    }

    fn write_kinds(&self, out: &mut Exposition, counts: &dyn Fn(&Waiting) -> bool) {
        let Some(waiting) = &self.waiting else { return };
        for kind in [false, true] {
            let counted = waiting.iter().filter(|it| it.has_dead_letters == kind && counts(it));
            out.sample(&[("kind", waiting_kind(kind))], &counted.map(|it| it.records).sum::<u64>());
        }
    }
}

/// The word for a kind of waiting records in the API and in labels.
pub fn waiting_kind(has_dead_letters: bool) -> &'static str {
    if has_dead_letters { "dead_letters" } else { "scheduled" }
}
