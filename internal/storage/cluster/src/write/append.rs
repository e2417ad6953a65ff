//! Appends to the logs that this broker leads.

use ottla_health::catalogue::TOO_MANY_PRODUCERS;
use ottla_records::LogId;
use ottla_storage::{
    AppendError, Clock, Produced, Stamp, Ticket,
    conditions::{Case, FORGOTTEN_PRODUCERS},
};

use super::Writer;
use crate::{
    state::{Append, Capacity, Opened, Owners, Terms},
    status::StopPhase,
};

impl Writer {
    /// While the bucket fails, nobody waits: large batches are refused, and small ones need little memory.
    pub(crate) async fn ready(&self, bytes: usize) {
        let has_space =
            |it: &Owners| it.pending.has_space(bytes) && it.logs.objects().runs() < self.limits.runs;
        self.bucket.unless_failing(self.state.wait_for(has_space)).await;
    }

    /// Appends a batch for the engine.
    pub(crate) fn append(
        &self,
        appender: Option<usize>,
        log: &Opened,
        batch: &Produced,
        terms: Terms,
    ) -> Ticket {
        if let Err(error) = batch.check_size(self.limits.pending) {
            return Ticket::done(Err(error));
        }
        let view = batch.order_view.as_ref();
        let obstacle = |_: &Owners| {
            (log.is_deleted() || view.is_some_and(|view| view.is_deleted())).then_some(AppendError::Deleted)
        };
        let view = view.map(|view| view.id());
        self.admit(Append::new(appender, log.id, view, &batch.bytes, batch.stamp, terms), obstacle)
    }

    /// Appends a batch that another broker has checked. A log that is not open may be new or deleted, so the producer must retry.
    pub(super) fn append_relayed(
        &self,
        log: LogId,
        view: Option<LogId>,
        batch: &[u8],
        stamp: Stamp,
        terms: Terms,
    ) -> Ticket {
        let obstacle = |state: &Owners| {
            view.into_iter()
                .chain([log])
                .any(|log| state.open.get(log).is_none())
                .then_some(AppendError::NotLeader)
        };
        self.admit(Append::new(None, log, view, batch, stamp, terms), obstacle)
    }

    /// Appends a marker to a log that the engine may not have opened yet.
    pub(super) fn append_marker(&self, log: LogId, order_view: Option<LogId>, marker: &[u8]) -> Ticket {
        self.admit(Append::new(None, log, order_view, marker, Stamp::Keep, Terms::default()), |_| None)
    }

    fn admit(
        &self,
        append: Option<(Append, Ticket)>,
        obstacle: impl FnOnce(&Owners) -> Option<AppendError>,
    ) -> Ticket {
        let Some((append, answer)) = append else {
            return Ticket::done(Err(AppendError::Failed("the appended bytes are no record batch".into())));
        };
        self.report_forgotten(self.state.admit(append, &self.capacity(), obstacle));
        answer
    }

    pub(super) fn report_forgotten(&self, has_forgotten_producers: bool) {
        if has_forgotten_producers {
            self.conditions.raise(&TOO_MANY_PRODUCERS, Case::of_broker(&FORGOTTEN_PRODUCERS));
        }
    }

    pub(super) fn capacity(&self) -> Capacity {
        Capacity {
            started_at: self.started_at,
            now: self.time.wall(),
            is_closed: self.status.has_reached(StopPhase::Closing),
            is_database_full: self.database.is_full(),
            is_read_only: self.database.is_read_only(),
            has_bucket: !self.bucket.is_database(),
            is_bucket_failing: self.bucket.is_failing(),
            upload_max: self.bucket.upload_max(),
        }
    }
}
