//! Decides how long a broker waits from one commit to the next.
//!
//! Idempotent librdkafka puts one batch into each request, and has five requests in flight. So a commit takes only five of its
//! batches. With few partitions, its batches grow instead. With many, it is *held back*: its records wait for seconds until their
//! partition has a turn. Only such a producer makes commits more frequent.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use ottla_records::{LogId, ProducerId};
use ottla_storage::REMEMBERED_BATCHES;
use tokio::time::Instant;

/// The least time from one commit to the next: normally, and for [`QUICK_FOR`] after a producer was held back.
const INTERVAL: Duration = Duration::from_millis(10);
const QUICK_INTERVAL: Duration = Duration::from_millis(2);
const QUICK_FOR: Duration = Duration::from_secs(2);
/// A producer is held back when a streak has reached this many logs. With fewer, each has a turn about every 100 ms.
const HELD_BACK_LOGS: usize = 50;
/// A streak survives at most this many commits with fewer batches. The five may arrive on both sides of a commit.
const LEAD_MAX: u8 = 4;

/// A series of commits, most of which had exactly five batches of a producer. None had more.
#[derive(Default)]
struct Streak {
    /// The commits with five batches, minus those with fewer.
    lead: u8,
    logs: BTreeSet<LogId>,
}

#[derive(Default)]
pub(super) struct CommitPace {
    streaks: BTreeMap<ProducerId, Streak>,
    held_back_at: Option<Instant>,
}

impl CommitPace {
    /// Notes the small idempotent batches of a commit. Returns the least time from its beginning to the next one.
    pub(super) fn interval_after(&mut self, batches: impl Iterator<Item = (ProducerId, LogId)>) -> Duration {
        let mut batches = Vec::from_iter(batches);
        batches.sort();
        let mut earlier = mem::take(&mut self.streaks);
        for own in batches.chunk_by(|a, b| a.0 == b.0).filter(|own| own.len() >= REMEMBERED_BATCHES) {
            let mut streak = earlier.remove(&own[0].0).unwrap_or_default();
            if own.len() > REMEMBERED_BATCHES {
                continue;
            }
            streak.lead = (streak.lead + 1).min(LEAD_MAX);
            streak.logs.extend(own.iter().map(|(_, log)| *log));
            if streak.logs.len() >= HELD_BACK_LOGS {
                self.held_back_at = Some(Instant::now());
            } else {
                self.streaks.insert(own[0].0, streak);
            }
        }
        for (producer, streak) in earlier.into_iter().filter(|(_, streak)| streak.lead > 1) {
            self.streaks.insert(producer, Streak { lead: streak.lead - 1, ..streak });
        }
        if self.held_back_at.is_some_and(|at| at.elapsed() < QUICK_FOR) { QUICK_INTERVAL } else { INTERVAL }
    }
}
