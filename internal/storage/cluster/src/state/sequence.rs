//! The transitions that take a batch: they give it its offsets, park it, queue it for its owner, or refuse it. They run on the
//! caller's thread.

use std::mem;

use bytes::{Bytes, BytesMut};
use ottla_records::{BatchHeader, BatchMut, LeaderEpoch, LogId, Offset, ProducerInstance, TimestampMs};
use ottla_storage::{Admission, AppendError, Appended, Produced, Sender, Sequenced, Shard, Ticket};

use super::{
    Append, Content, Owners, State,
    append::Answer,
    pending::{Relayed, Way},
};

/// The facts about the bucket, the database and the broker that decide whether a batch is accepted now.
pub(crate) struct Capacity {
    pub(crate) now: TimestampMs,
    pub(crate) started_at: TimestampMs,
    pub(crate) is_closed: bool,
    pub(crate) is_database_full: bool,
    pub(crate) is_read_only: bool,
    pub(crate) has_bucket: bool,
    pub(crate) is_bucket_failing: bool,
    pub(crate) upload_max: usize,
}

impl State {
    /// Takes a batch, unless `obstacle` returns an error for it. Returns whether producers were forgotten to make room.
    pub(crate) fn admit(
        &self,
        append: Append,
        capacity: &Capacity,
        obstacle: impl FnOnce(&Owners) -> Option<AppendError>,
    ) -> bool {
        self.change_quietly("admit", |state| {
            if let Some(error) = obstacle(state) {
                state.pending.refuse(append, error);
            } else if state.must_park(append.log, &append.header) {
                state.pending.park(append);
            } else {
                state.sequence(append, capacity);
            }
            self.forget_excess_producers(state)
        })
    }

    /// Appends or refuses parked batches. `asked` says how many each log had when the database was asked, and `answer` gives its
    /// decision for a producer. The result is that of [`admit`](Self::admit).
    pub(crate) fn admit_parked(
        &self,
        asked: &[(LogId, usize)],
        answer: impl Fn(LogId, ProducerInstance) -> Option<Admission>,
        capacity: &Capacity,
    ) -> bool {
        self.change("admit_parked", |state| {
            for &(log, mut asked) in asked {
                while let Some(header) = state.pending.first_parked(log) {
                    let admission = match answer(log, ProducerInstance::of(&header)) {
                        _ if !state.needs_admission(log, &header) => Admission::Admitted,
                        Some(admission) if asked > 0 || admission == Admission::Admitted => admission,
                        // It came after the question, and waits for the next one.
                        _ => break,
                    };
                    asked = asked.saturating_sub(1);
                    let Some(append) = state.pending.unpark(log) else { break };
                    match admission.append_error(&header) {
                        None => state.sequence(append, capacity),
                        Some(error) => state.pending.refuse(append, error),
                    }
                }
            }
            self.forget_excess_producers(state)
        })
    }

    fn forget_excess_producers(&self, state: &mut Owners) -> bool {
        let forgotten = state.logs.forget_excess_producers();
        (forgotten > 0).then(|| self.counters.forgotten_producers.add(forgotten as u64)).is_some()
    }

    /// Queues a batch for the broker that owns its log in this epoch.
    pub(crate) fn relay(
        &self,
        (owner, epoch): (i32, LeaderEpoch),
        log: LogId,
        batch: &Produced,
        capacity: &Capacity,
    ) -> Result<Ticket, AppendError> {
        let relayed = Relayed::new(owner, epoch, log, batch);
        self.change_quietly("relay", |state| {
            // While this broker holds the shard, earlier batches may be pending in its own drafts.
            if state.shards.held_epoch(Shard::of_log(log)).is_some() || state.shards.incarnation().is_none() {
                return Err(AppendError::NotLeader);
            }
            if capacity.is_read_only {
                return Err(AppendError::ReadOnly);
            }
            // If it has withdrawn, its clients must look for another broker, even with acks=0.
            let refusal =
                if state.shards.served().is_empty() { AppendError::Moved } else { AppendError::Unavailable };
            state.pending.add_relayed(relayed, &state.logs, capacity).ok_or(refusal)
        })
    }

    /// Notes the refusal of a batch, so that its producer's later batches do not overtake it. Without an error, the engine has
    /// refused it.
    pub(crate) fn note_refusal(&self, log: LogId, header: &BatchHeader, error: Option<&AppendError>) {
        self.change_quietly("note_refusal", |state| state.pending.note_refusal(log, header, error));
    }
}

impl Owners {
    /// Gives a batch its offsets, or refuses it.
    fn sequence(&mut self, mut append: Append, capacity: &Capacity) {
        let (appended, until) = match self.place(&mut append, capacity) {
            Ok(placed) => placed,
            Err(error) => return self.pending.refuse(append, error),
        };
        let Append { log, header, reply, .. } = append;
        match self.logs.get(log).filter(|content| content.end < until) {
            Some(content) => self.pending.add_answer(
                log,
                content,
                Answer { until, reply, appended, sender: Sender::of(&header) },
            ),
            None => drop(reply.ticket.send(Ok(appended))),
        }
    }

    /// Puts a batch into a draft, unless it is a duplicate. Returns its answer, and the end at which that is due.
    fn place(&mut self, append: &mut Append, capacity: &Capacity) -> Result<(Appended, Offset), AppendError> {
        let log = append.log;
        let mut header = append.header;
        let epoch = self.epoch(log).ok_or_else(|| match capacity.is_closed {
            false => AppendError::NotLeader,
            true => AppendError::Failed("it was shut down".into()),
        })?;
        // The batches of an ordered topic must commit in the order of its view. Otherwise the view would have a hole.
        let queue = append.view_batch.as_ref().map_or(log, |view_batch| view_batch.log);
        let view = Some(queue).filter(|queue| *queue != log);
        if view.is_some_and(|it| self.epoch(it).is_none()) || append.terms.epoch.is_some_and(|it| it != epoch)
        {
            return Err(AppendError::NotLeader);
        }
        view.into_iter().chain([log]).try_for_each(|it| self.pending.check_queue(it, queue))?;
        if let Some(error) = append.terms.gap_error.take().filter(|_| self.lacks_previous(log, &header)) {
            return Err(error);
        }
        let empty = Content::default();
        let content = self.logs.get(log).unwrap_or(&empty);
        let producers = self.logs.producers();
        let base_offset = content.next;
        let log_start = content.start;
        if Sender::of(&header).is_some()
            && let Sequenced::Duplicate { base_offset, append_time } =
                self.pending.check_sequence(producers, log, &header, append.terms.may_overtake)?
        {
            return Ok((Appended { base_offset, log_start, append_time, duplicate: true }, content.next));
        }
        // A producer continues its sequence in a topic that was created again.
        if !self.open.may_replace_deleted(log) {
            self.logs.check_first_batch(log, &header, capacity.started_at, capacity.now)?;
        }
        match () {
            // Markers go on, because an open transaction hides acknowledged records.
            () if header.is_control() => {}
            () if capacity.is_database_full => return Err(AppendError::DiskFull),
            () if capacity.is_read_only => return Err(AppendError::ReadOnly),
            () if content.is_blocked() => return Err(AppendError::Unavailable),
            () => {}
        }
        let queued = view.map_or(content, |view| self.logs.get(view).unwrap_or(&empty));
        let way = self.pending.choose_way(append, queued, self.logs.objects().runs(), capacity)?;
        self.logs.check_copy(log, &header, append.stamp, base_offset)?;

        let is_window_full = self.pending.fills_window(log);
        let stamp = append.stamp;
        let add = |state: &mut Self, log, header: &mut BatchHeader, bytes| {
            header.leader_epoch = epoch;
            state.logs.assign_offsets(log, header, way == Way::Large, stamp, capacity.now);
            let batch =
                state.pending.count(log, queue, *header, with_offsets(bytes, header), view == Some(log));
            state.pending.add(way, queue, batch, is_window_full, capacity.upload_max);
        };
        add(self, log, &mut header, mem::take(&mut append.bytes));
        self.pending.watch_own_window(&self.logs, log, &header, way);
        if let Some(mut batch) = append.view_batch.take() {
            add(self, batch.log, &mut batch.header, batch.bytes);
        }
        let append_time = stamp.append_time();
        Ok((Appended { base_offset, log_start, append_time, duplicate: false }, header.next_offset()))
    }

    /// Whether a batch is neither a duplicate nor the next one of a producer that its log knows.
    fn lacks_previous(&self, log: LogId, header: &BatchHeader) -> bool {
        match self.logs.producers().check(log, header) {
            Ok(Sequenced::New) => self.logs.producers().epoch(log, header.producer_id).is_none(),
            checked => matches!(checked, Err(AppendError::OutOfOrderSequence { .. })),
        }
    }

    /// Whether a batch begins a transaction in its log, or would overtake such a batch. A batch without a producer id may
    /// overtake: only an immediate refusal keeps its sender from adding the next one.
    fn must_park(&self, log: LogId, header: &BatchHeader) -> bool {
        !header.is_control()
            && (header.is_transactional() || header.producer_id.0 >= 0)
            && (self.needs_admission(log, header) || self.pending.first_parked(log).is_some())
            && self.epoch(log).is_some()
    }

    /// Whether a batch is transactional, and the log has no open transaction of its producer in its epoch.
    fn needs_admission(&self, log: LogId, header: &BatchHeader) -> bool {
        let ProducerInstance { id, epoch } = ProducerInstance::of(header);
        let producers = self.logs.producers();
        header.is_transactional()
            && !(producers.is_pinned(log, id) && producers.epoch(log, id) == Some(epoch))
    }
}

fn with_offsets(mut bytes: BytesMut, header: &BatchHeader) -> Bytes {
    if let Ok(mut batch) = BatchMut::parse(&mut bytes) {
        batch.set_base_offset(header.base_offset);
        batch.set_leader_epoch(header.leader_epoch);
    }
    bytes.freeze()
}
