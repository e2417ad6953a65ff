//! Gives batches their offsets, and chooses their draft. This runs on the caller's thread, under the storage's lock.

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use ottla_records::{BatchHeader, BatchMut, LogId, Offset, ProducerInstance};
use ottla_storage::{
    AppendError, Appended, Produced, Sender, Sequenced, Stamp, Ticket,
    conditions::{
        Case,
        causes::{FORGOTTEN_PRODUCERS, TOO_MANY_PRODUCERS},
    },
};

use crate::{
    append::{Answer, Append, Terms},
    content::{Content, Opened},
    intake::{
        Pending, Way,
        windows::{Awaited, Sent},
    },
    shared::{Shared, StopPhase, StorageState},
};

impl Shared {
    /// Appends a batch for the engine.
    pub(crate) fn append(&self, appender: Option<usize>, log: &Opened, batch: &Produced) -> Ticket {
        self.append_on_terms(appender, log, batch, Terms::default())
    }

    pub(super) fn append_on_terms(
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
        let obstacle = |_: &StorageState| {
            let is_deleted =
                log.is_deleted.load(Ordering::SeqCst) || view.is_some_and(|view| view.is_deleted());
            is_deleted.then_some(AppendError::Deleted)
        };
        let view = view.map(|view| view.id());
        self.admit(Append::new(appender, log.id, view, &batch.bytes, batch.stamp, terms), obstacle)
    }

    /// Appends a batch that another broker has checked. A log that is not open may be new or deleted, so the producer must retry.
    pub(super) fn append_relayed(
        &self,
        log: LogId,
        order_view: Option<LogId>,
        batch: &[u8],
        stamp: Stamp,
        terms: Terms,
    ) -> Ticket {
        let obstacle = |state: &StorageState| {
            let are_open = order_view.iter().chain([&log]).all(|log| state.opened.contains_key(log));
            (!are_open).then_some(AppendError::NotLeader)
        };
        self.admit(Append::new(None, log, order_view, batch, stamp, terms), obstacle)
    }

    /// Appends a marker to a log that the engine may not have opened yet.
    pub(super) fn append_marker(&self, log: LogId, order_view: Option<LogId>, marker: &[u8]) -> Ticket {
        self.admit(Append::new(None, log, order_view, marker, Stamp::Keep, Terms::default()), |_| None)
    }

    fn admit(
        &self,
        append: Option<(Append, Ticket)>,
        obstacle: impl FnOnce(&StorageState) -> Option<AppendError>,
    ) -> Ticket {
        let Some((append, answer)) = append else {
            return Ticket::done(Err(AppendError::Failed("the appended bytes are no record batch".into())));
        };
        let (id, header, mut state) = (append.log, append.header, self.state.lock());
        if let Some(error) = obstacle(&state) {
            state.refuse(append, error);
        } else if !header.is_control() && state.must_park(id, &header) {
            state.intake.pending_bytes += append.memory();
            state.intake.parked.insert(id);
            state.logs.entry(id).or_insert_with(Content::empty).parked.push_back(append);
            self.to_verify.notify_one();
        } else {
            self.sequence(&mut state, append);
        }
        answer
    }

    /// Gives a batch its offsets, or refuses it.
    pub(super) fn sequence(&self, state: &mut StorageState, mut append: Append) {
        let (appended, until) = match self.place(state, &mut append) {
            Ok(placed) => placed,
            Err(error) => return state.refuse(append, error),
        };
        let sender = Sender::of(&append.header);
        match state.logs.get_mut(&append.log).filter(|content| content.end < until) {
            Some(content) => {
                content.answers.push_back((until, Answer { reply: append.reply, appended, sender }))
            }
            None => drop(append.reply.ticket.send(Ok(appended))),
        }
    }

    /// Puts a batch into a draft, unless it is a duplicate. Returns its answer, and the end at which that is due.
    fn place(
        &self,
        state: &mut StorageState,
        append: &mut Append,
    ) -> Result<(Appended, Offset), AppendError> {
        let (log, header) = (append.log, append.header);
        let epoch = state.epoch(log).ok_or_else(|| match *self.stop_phase.borrow() {
            StopPhase::Serving | StopPhase::Leaving => AppendError::NotLeader,
            StopPhase::Closing | StopPhase::Closed => AppendError::Failed("it was shut down".into()),
        })?;
        let lacks_view = append.view_batch.as_ref().is_some_and(|it| state.withheld.contains_key(&it.log));
        if lacks_view || append.terms.epoch.is_some_and(|seen| seen != epoch) {
            return Err(AppendError::NotLeader);
        }
        if let Some(error) = append.terms.gap_error.take().filter(|_| state.lacks_previous(log, &header)) {
            return Err(error);
        }
        let content = state.logs.entry(log).or_insert_with(Content::empty);
        let (base_offset, log_start) = (content.next, content.start);
        let sender = Sender::of(&header);
        if sender.is_some()
            && let Sequenced::Duplicate { base_offset, append_time } =
                state.intake.refusals.check(&state.producers, log, &header)?
        {
            return Ok((Appended { base_offset, log_start, append_time, duplicate: true }, content.next));
        }
        if append.terms.may_overtake
            && sender.is_some()
            && state.producers.epoch(log, header.producer_id).is_none()
            && !state.intake.relay.first_batches.admit(log, &header)
        {
            return Err(AppendError::Moved);
        }
        // Markers go on, because an open transaction hides acknowledged records.
        if !header.is_control() && self.environment.database.is_full() {
            return Err(AppendError::DiskFull);
        }
        if !header.is_control() && self.environment.database.is_read_only() {
            return Err(AppendError::ReadOnly);
        }
        if !header.is_control() && content.blocked_at == Some(content.runs_start()) {
            return Err(AppendError::Unavailable);
        }
        // The batches of an ordered topic must commit in the order of its view. Otherwise the view would have a hole.
        let (queue, answers) =
            (append.view_batch.as_ref().map_or(log, |view_batch| view_batch.log), content.answers.len());
        let queued =
            if queue == log { content } else { state.logs.entry(queue).or_insert_with(Content::empty) };
        let way = if append.terms.must_upload {
            Way::Large
        } else {
            state.intake.choose_way(queued, &header, append.copies(), self.limits.inline, &self.bucket)
        };
        if self.bucket.is_failing() && (way != Way::Small || state.runs >= self.limits.runs) {
            return Err(AppendError::Unavailable);
        }
        let upload_max = self.bucket.upload_max();
        if way == Way::Large && append.memory() > upload_max {
            return Err(AppendError::Unavailable);
        }
        state.copies.check(log, &header, append.stamp, || base_offset)?;

        let append_time = append.stamp.append_time();
        let header = BatchHeader { base_offset, leader_epoch: epoch, ..header };
        if sender.is_some() {
            let _stays =
                state.producers.apply(log, &header, base_offset, append_time, self.environment.clock.wall());
        }
        state.intake.pending_bytes += append.memory();
        let batch = state.take_offsets(log, header, std::mem::take(&mut append.bytes), way);
        if let forgotten @ 1.. = state.producers.forget_excess() {
            state.forgotten_producers += forgotten as u64;
            self.conditions.raise(&TOO_MANY_PRODUCERS, Case::of_broker(&FORGOTTEN_PRODUCERS));
        }
        state.intake.add(&self.writer, way, queue, batch, answers, upload_max);
        let sent = Sent::new(log, Awaited::End(header.next_offset()), way != Way::Small);
        state.intake.watch_window(&self.writer, &state.logs, &header, sent);
        if let Some(view_batch) = append.view_batch.take() {
            let view_batch = state.take_offsets(
                view_batch.log,
                BatchHeader { leader_epoch: epoch, ..view_batch.header },
                view_batch.bytes,
                way,
            );
            state.intake.add(
                &self.writer,
                way,
                queue,
                Pending { is_view_batch: true, ..view_batch },
                answers,
                upload_max,
            );
        }
        Ok((Appended { base_offset, log_start, append_time, duplicate: false }, header.next_offset()))
    }
}

impl StorageState {
    /// Gives a batch the next offsets of its log.
    fn take_offsets(&mut self, log: LogId, header: BatchHeader, mut bytes: BytesMut, way: Way) -> Pending {
        let content = self.logs.entry(log).or_insert_with(Content::empty);
        let header = BatchHeader { base_offset: content.next, ..header };
        content.next = header.next_offset();
        if way == Way::Large {
            content.uploading_until = content.next;
        }
        if let Ok(mut batch) = BatchMut::parse(&mut bytes) {
            batch.set_base_offset(header.base_offset);
            batch.set_leader_epoch(header.leader_epoch);
        }
        self.producers.follow_transaction(log, &header);
        Pending { log, header, bytes: bytes.freeze(), is_view_batch: false }
    }

    /// Whether a batch is neither a duplicate nor the next one of a producer that its log knows.
    fn lacks_previous(&self, log: LogId, header: &BatchHeader) -> bool {
        match self.producers.check(log, header) {
            Ok(Sequenced::New) => self.producers.epoch(log, header.producer_id).is_none(),
            checked => matches!(checked, Err(AppendError::OutOfOrderSequence { .. })),
        }
    }

    /// Whether a batch begins a transaction in its log, or would overtake such a batch.
    fn must_park(&self, log: LogId, header: &BatchHeader) -> bool {
        let is_behind_parked = || self.logs.get(&log).is_some_and(|content| !content.parked.is_empty());
        self.epoch(log).is_some() && (self.needs_admission(log, header) || is_behind_parked())
    }

    /// Whether a batch is transactional, and the log has no open transaction of its producer in its epoch.
    pub(super) fn needs_admission(&self, log: LogId, header: &BatchHeader) -> bool {
        let ProducerInstance { id, epoch } = ProducerInstance::of(header);
        header.is_transactional()
            && !(self.producers.is_pinned(log, id) && self.producers.epoch(log, id) == Some(epoch))
    }
}
