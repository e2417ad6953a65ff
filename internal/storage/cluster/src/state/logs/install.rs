//! Builds a log from its row, and from the runs and notes in the directories of objects.

use std::collections::VecDeque;

use ottla_records::{Offset, TimestampMs, TimestampType};
use ottla_storage::{ProducerEntry, TimeJudge, limit_of_age};

use super::{Content, Logs, Withheld};
use crate::{
    format::{LogState, Note},
    meta::LogRow,
    objects::ObjectId,
    runs::{Placed, remove_replaced},
};

pub(crate) struct FoundLog {
    pub(crate) row: LogRow,
    pub(crate) state: LogState,
    pub(crate) runs: Vec<Placed>,
    /// Each note with the time of its object.
    pub(crate) notes: Vec<(Note, TimestampMs)>,
    /// Set if its state or a directory is unreadable.
    pub(crate) withheld: Option<Withheld>,
}

impl FoundLog {
    /// The objects that have its runs, or may have them.
    pub(in crate::state) fn objects(&self) -> impl Iterator<Item = ObjectId> {
        let unreadable = self.withheld.iter().flat_map(|it| it.objects.iter().copied());
        unreadable.chain(self.runs.iter().map(|placed| placed.object))
    }
}

impl Logs {
    /// The log's objects must be registered. Any row gives valid offsets, so no input causes a failed check.
    pub(in crate::state) fn install(&mut self, found: FoundLog, time: &TimeJudge) {
        let log = found.row.id;
        assert!(self.get(log).is_none() && !self.withheld.contains_key(&log), "log {log} is loaded twice");
        if let Some(Withheld { why, .. }) = &found.withheld {
            let objects = Vec::from_iter(found.objects().inspect(|id| self.objects.count_user(*id, 1, 0)));
            return drop(self.withheld.insert(log, Withheld { objects, why: why.clone() }));
        }
        let FoundLog { row, state: saved, mut runs, mut notes, .. } = found;
        if runs.is_empty() && row.state_end.0 == 0 && row.start.0 == 0 {
            return;
        }
        remove_replaced(&mut runs);
        notes.sort_by_key(|(note, _)| note.header.base_offset);
        // A repair copies the notes of the runs that it replaces.
        notes.dedup_by_key(|(note, _)| note.header.base_offset);

        let end = row.state_end.max(row.start).max(row.cut).max(Offset::ZERO);
        let mut content = Content {
            end,
            next: end,
            saved_end: row.state_end,
            segment_bytes: row.segment_bytes,
            runs: VecDeque::with_capacity(runs.len()),
            epochs: saved.epochs,
            open: saved.open.iter().copied().collect(),
            aborted: saved.aborted,
            ..Content::default()
        };
        let limit = limit_of_age(time, self.producer_expiration);
        let is_open = |entry: &ProducerEntry| saved.open.iter().any(|it| it.producer.id == entry.producer_id);
        let producers = saved.producers.into_iter().filter(|it| it.last_timestamp >= limit || is_open(it));
        let pinned = saved.open.iter().map(|open| (log, open.producer.id));
        self.producers.restore(producers.map(|entry| (log, entry)), pinned);
        for (note @ Note { header, .. }, written_at) in &notes {
            let append_time =
                (header.timestamp_type() == TimestampType::AppendTime).then_some(header.max_timestamp);
            self.producers.replay(log, header, header.base_offset, append_time, *written_at);
            self.producers.follow_transaction(log, header);
            content.follow(note);
        }
        runs.into_iter().for_each(|placed| content.push(placed, &mut self.objects));
        content.trim(row.start, row.cut, &mut self.objects);
        self.contents.insert(log, content);
    }
}
