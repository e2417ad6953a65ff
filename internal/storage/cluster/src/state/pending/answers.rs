//! The producers that wait: for the verification of their transaction, or for the commit of their batch.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_records::{BatchHeader, LogId};
use ottla_storage::{AppendError, Producers, REMEMBERED_BATCHES, Sender, Sequenced};

use super::{Pending, PendingBatches};
use crate::{
    format::Run,
    meta::{ObjectRow, ShardSet},
    state::{APPEND_BYTES, Append, Content, Logs, OpenLogs, append::Answer},
};

/// The batches of one log that have their offsets.
#[derive(Default)]
pub(super) struct Unacknowledged {
    /// The log whose order they follow: their own, or the view of their topic.
    queue: Option<LogId>,
    bytes: usize,
    /// In the order in which they are due.
    answers: VecDeque<Answer>,
    /// The batches of a log that is gone may still be committed, but reach nobody.
    is_gone: bool,
}

impl PendingBatches {
    /// Whether a batch of these shards has its offsets, and waits for its commit.
    pub(crate) fn has_batches_of(&self, shards: &ShardSet) -> bool {
        self.unacknowledged.keys().any(|log| shards.has_log(*log))
    }

    /// The headers of the parked batches of each log that has any.
    pub(crate) fn parked(
        &self,
    ) -> impl Iterator<Item = (LogId, impl ExactSizeIterator<Item = &BatchHeader>)> {
        self.parked.iter().map(|(log, appends)| (*log, appends.iter().map(|(append, _)| &append.header)))
    }

    pub(in crate::state) fn logs_of(&self, shards: &ShardSet) -> Vec<LogId> {
        self.unacknowledged
            .keys()
            .chain(self.parked.keys())
            .copied()
            .filter(|it| shards.has_log(*it))
            .collect()
    }

    /// Fails if a batch in this queue cannot follow those of its log. After a deletion, it would begin the log again at offset 0.
    /// In another queue, it could overtake them.
    pub(in crate::state) fn check_queue(&self, log: LogId, queue: LogId) -> Result<(), AppendError> {
        match self.unacknowledged.get(&log) {
            Some(waiting) if waiting.is_gone => Err(AppendError::Deleted),
            Some(waiting) if waiting.queue != Some(queue) => Err(AppendError::Moved),
            _ => Ok(()),
        }
    }

    /// Whether a producer could send nothing after one more batch for this log.
    pub(in crate::state) fn fills_window(&self, log: LogId) -> bool {
        self.unacknowledged.get(&log).is_some_and(|it| it.answers.len() + 1 >= REMEMBERED_BATCHES)
    }

    pub(in crate::state) fn park(&mut self, append: Append) {
        let memory = self.own.count(append.memory());
        self.parked.entry(append.log).or_default().push_back((append, memory));
        self.signals.to_verify.notify_one();
    }

    pub(in crate::state) fn first_parked(&self, log: LogId) -> Option<BatchHeader> {
        Some(self.parked.get(&log)?.front()?.0.header)
    }

    pub(in crate::state) fn unpark(&mut self, log: LogId) -> Option<Append> {
        let parked = self.parked.get_mut(&log)?;
        let (append, _memory) = parked.pop_front()?;
        if parked.is_empty() {
            self.parked.remove(&log);
        }
        Some(append)
    }

    /// Checks a batch with a sequence. If it `may_overtake`, earlier batches of its producer can be with another relay.
    pub(in crate::state) fn check_sequence(
        &mut self,
        producers: &Producers,
        log: LogId,
        header: &BatchHeader,
        may_overtake: bool,
    ) -> Result<Sequenced, AppendError> {
        let sequenced = self.refusals.check(producers, log, header)?;
        let may_be_early = may_overtake
            && matches!(sequenced, Sequenced::New)
            && producers.epoch(log, header.producer_id).is_none();
        if may_be_early && !self.first_batches.admit(log, header) {
            Err(AppendError::Moved)
        } else {
            Ok(sequenced)
        }
    }

    /// Counts a batch that has its offsets now.
    pub(in crate::state) fn count(
        &mut self,
        log: LogId,
        queue: LogId,
        header: BatchHeader,
        bytes: Bytes,
        is_view_batch: bool,
    ) -> Pending {
        let waiting = self.unacknowledged.entry(log).or_default();
        waiting.queue = Some(queue);
        waiting.bytes += bytes.len();
        Pending { log, header, memory: self.own.count(bytes.len() + APPEND_BYTES), bytes, is_view_batch }
    }

    pub(in crate::state) fn add_answer(&mut self, log: LogId, content: &Content, answer: Answer) {
        let waiting = self.unacknowledged.get_mut(&log).expect("an answer waits for no batch");
        waiting.answers.push_back(answer);
        waiting.check(log, content);
    }

    /// Adds a committed run to its log, and answers its producers. Returns `false` if the log was deleted.
    pub(in crate::state) fn acknowledge(
        &mut self,
        log: LogId,
        run: &Run,
        row: &ObjectRow,
        logs: &mut Logs,
        open: &mut OpenLogs,
    ) -> bool {
        let waiting = self.unacknowledged.get_mut(&log).expect("a committed run was not pending");
        waiting.bytes = waiting.bytes.strict_sub(run.len as usize);
        let exists = !waiting.is_gone;
        if exists {
            logs.acknowledge(log, row, *run);
            while let Some(answer) = waiting.answers.pop_front_if(|answer| answer.until <= run.next) {
                open.answer(answer.reply, Ok(answer.appended));
            }
            logs.get(log).inspect(|content| waiting.check(log, content));
        }
        if waiting.bytes == 0 {
            self.unacknowledged.remove(&log);
        }
        exists
    }

    /// Answers all producers of a log that is deleted or has moved.
    pub(in crate::state) fn fail(&mut self, log: LogId, error: &AppendError, open: &mut OpenLogs) {
        if let Some(waiting) = self.unacknowledged.get_mut(&log) {
            waiting.is_gone = true;
            for answer in waiting.answers.drain(..) {
                self.refusals.note(log, answer.sender, error);
                open.answer(answer.reply, Err(error.clone()));
            }
        }
        while let Some(append) = self.unpark(log) {
            self.refuse(append, error.clone());
        }
    }

    pub(in crate::state) fn refuse(&mut self, append: Append, error: AppendError) {
        self.note_refusal(append.log, &append.header, Some(&error));
        // The connection may be gone.
        let _ = append.reply.ticket.send(Err(error));
    }

    pub(in crate::state) fn note_refusal(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        error: Option<&AppendError>,
    ) {
        match error {
            Some(error) => self.refusals.note(log, Sender::of(header), error),
            None => self.refusals.note_early(log, header),
        }
    }

    pub(in crate::state) fn check(&self, log: LogId, content: &Content) {
        self.unacknowledged.get(&log).unwrap_or(&Unacknowledged::default()).check(log, content);
    }
}

impl Unacknowledged {
    fn check(&self, log: LogId, content: &Content) {
        let is_due_later = self.answers.front().is_none_or(|first| first.until > content.end);
        let becomes_due = self.answers.back().is_none_or(|last| last.until <= content.next);
        assert!(is_due_later && becomes_due, "a producer of log {log} would wait for ever");
        assert!(self.bytes > 0 || content.end == content.next, "log {log} has lost a pending batch");
    }
}
