//! Recognises idempotent producers that cannot send until they get an answer.
//!
//! A producer's *window* is the five requests that it may have in flight on its connection. librdkafka puts one batch into each
//! request, so five batches for any logs fill its window. A connection answers in order, so only the oldest batch matters.
//!
//! While such a producer waits for an upload, its next batches grow, and need an upload too. That would never end by itself. So
//! it may *catch up*: a limited amount of its larger batches goes into the database.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use ottla_records::{BatchHeader, LogId, Offset, ProducerId};
use ottla_storage::REMEMBERED_BATCHES;
use tokio::time::Instant;

use super::BatchKey;

/// How many producers are watched. Only those count that have needed an upload.
const COUNT_MAX: usize = 1024;
/// A producer with a sixth batch in flight has several in a request. Its window does not count as full for this long.
const EXCEEDED_TIME: Duration = Duration::from_secs(5);
/// Five batches may also be one request. So a producer that is new or was idle first has this time to send a sixth.
const TRIAL_TIME: Duration = Duration::from_millis(250);
const IDLE_TIME: Duration = Duration::from_secs(3);
/// A producer may catch up for this long after its window was full.
const FULL_TIME: Duration = Duration::from_secs(1);
/// A larger batch is close to the clients' default limit of 1 MB, so quicker answers would not make it smaller.
const CATCH_UP_BATCH_MAX: usize = 768 << 10;
/// How many bytes a producer may catch up in each period. Its small batches earn them back sooner.
const CREDIT: usize = 256 << 20;
const CREDIT_PERIOD: Duration = Duration::from_secs(300);

/// The event that lets a batch get its answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Awaited {
    /// Its log reaches this end.
    End(Offset),
    /// The owner answers for this relayed batch.
    Owner(BatchKey),
}

/// A batch in a window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    pub(super) log: LogId,
    pub(super) awaited: Awaited,
    /// When it came, if it waits for an upload.
    pub(super) gathered_at: Option<Instant>,
}

impl Sent {
    pub(crate) fn new(log: LogId, awaited: Awaited, needs_upload: bool) -> Self {
        Self { log, awaited, gathered_at: needs_upload.then(Instant::now) }
    }
}

#[derive(Debug, Default)]
struct Window {
    /// The producer's last five batches.
    batches: VecDeque<Sent>,
    /// When its last batch came, and when the first one after an idle time.
    sent_at: Option<Instant>,
    resumed_at: Option<Instant>,
    exceeded_at: Option<Instant>,
    /// When batches for several logs last filled it. A single log catches up through its held batches.
    full_at: Option<Instant>,
    credit: usize,
    credited_at: Option<Instant>,
}

/// The windows of producers.
#[derive(Debug, Default)]
pub(super) struct Windows(BTreeMap<ProducerId, Window>);

impl Windows {
    /// Notes a batch. If that fills its producer's window, returns the batch whose answer the producer needs.
    pub(super) fn add(
        &mut self,
        header: &BatchHeader,
        sent: Sent,
        is_pending: &dyn Fn(&Sent) -> bool,
    ) -> Option<Sent> {
        if header.has_sequence() && sent.gathered_at.is_some() && !self.0.contains_key(&header.producer_id) {
            if self.0.len() >= COUNT_MAX {
                self.0.pop_first();
            }
            self.0.insert(header.producer_id, Window::default());
        }
        let window = self.0.get_mut(&header.producer_id).filter(|_| header.has_sequence())?;
        if window.batches.len() == REMEMBERED_BATCHES
            && window.batches.pop_front().is_some_and(|it| is_pending(&it))
        {
            window.exceeded_at = Some(Instant::now());
            window.full_at = None;
        }
        if !is_within(window.sent_at.replace(Instant::now()), IDLE_TIME) {
            window.resumed_at = window.sent_at;
        }
        window.batches.push_back(sent);
        let oldest = window.batches[0];
        let is_full = window.batches.len() == REMEMBERED_BATCHES
            && !is_within(window.exceeded_at, EXCEEDED_TIME)
            && !is_within(window.resumed_at, TRIAL_TIME)
            && is_pending(&oldest);
        if is_full && window.batches.iter().any(|it| it.log != sent.log) {
            window.full_at = Some(Instant::now());
        }
        is_full.then_some(oldest)
    }

    /// Lets a large batch catch up, if its producer may do that and `take` finds room for it.
    pub(super) fn catch_up(&mut self, header: &BatchHeader, take: impl FnOnce() -> bool) -> bool {
        let Some(window) = self.0.get_mut(&header.producer_id) else { return false };
        if !is_within(window.credited_at, CREDIT_PERIOD) {
            window.credit = CREDIT;
            window.credited_at = Some(Instant::now());
        }
        let is_taken = header.record_count > 1
            && header.length <= CATCH_UP_BATCH_MAX.min(window.credit)
            && is_within(window.full_at, FULL_TIME)
            && take();
        if is_taken {
            window.credit -= header.length;
        }
        is_taken
    }

    /// Adds a small batch to its producer's credit.
    pub(super) fn earn(&mut self, header: &BatchHeader) {
        if let Some(window) = self.0.get_mut(&header.producer_id) {
            window.credit = (window.credit + header.length).min(CREDIT);
        }
    }
}

fn is_within(event: Option<Instant>, time: Duration) -> bool {
    event.is_some_and(|at| at.elapsed() < time)
}

#[cfg(test)]
mod tests {
    use ottla_records::{BatchBuilder, NewRecord};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_credit_ends_and_returns_with_small_batches_or_with_time() {
        let mut builder = BatchBuilder::new();
        (0..2).for_each(|_| _ = builder.push(&NewRecord::default()));
        let header =
            BatchHeader { length: CREDIT / 1024, ..BatchHeader::parse(&builder.build().unwrap()).unwrap() };
        let count = |windows: &mut Windows| {
            windows.0.entry(header.producer_id).or_default().full_at = Some(Instant::now());
            (0..2000).filter(|_| windows.catch_up(&header, || true)).count()
        };
        let mut windows = Windows::default();
        assert_eq!(count(&mut windows), 1024);
        (0..4).for_each(|_| windows.earn(&BatchHeader { length: header.length / 4, ..header }));
        assert_eq!(count(&mut windows), 1);
        tokio::time::advance(CREDIT_PERIOD).await;
        assert_eq!(count(&mut windows), 1024);
    }
}
