//! Reads the positions and the waiting records of a schedule, and stores them again. An undelete moves them from a backup to the
//! broker, before the topic gets its `schedule.target`.

use std::{fmt::Display, mem};

use base64::{Engine, engine::general_purpose::STANDARD};
use ottla_operator::{OperatorError, WaitingCursor, WaitingPage, WaitingPiece};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{PendingRecord, QueueChange, RouteRow, ShareRow};
use serde_json::json;

use super::{
    agenda::Additions,
    context::Delivery,
    copies::{STEP_BYTES, open},
};
use crate::{Topic, names};

/// The text of a page is this as JSON: a target, its partition, and due times with batches in Base64.
type PageContents = (String, i32, Vec<(i64, String)>);

impl Delivery {
    /// For each partition, the first offset that the schedule has not copied.
    pub(crate) async fn schedule_positions(&self, topic: &Topic) -> Result<Vec<i64>, OperatorError> {
        let mut positions = vec![0; topic.partitions.len()];
        for ShareRow { key, start, .. } in self.env.storage.groups().shares("", None).await.map_err(failed)? {
            if key.partition.topic == topic.id
                && let Some(position) = positions.get_mut(key.partition.partition.0 as usize)
            {
                *position = start.0;
            }
        }
        Ok(positions)
    }

    /// The next waiting records of one route. The pages are the same in each run, because nothing is delivered from a backup.
    pub(crate) async fn waiting_page(
        &self,
        topic: &Topic,
        after: Option<WaitingCursor>,
    ) -> Result<Option<WaitingPage>, OperatorError> {
        let store = self.env.storage.groups();
        let routes = self.routes_from(&topic.name).await.map_err(failed)?;
        let first = after.map_or(0, |it| it.route);
        for (index, summary) in routes.iter().enumerate().skip(first) {
            let from = after.filter(|_| index == first);
            let from = from.map_or((TimestampMs(i64::MIN), 0), |it| (TimestampMs(it.due), it.number));
            let found =
                store.pending_records_after(&summary.route, from, STEP_BYTES).await.map_err(failed)?;
            let Some((number, last)) = found.last() else { continue };
            let end = WaitingCursor { route: index, due: last.due.0, number: *number };
            let row = summary.route.to_row();
            let records = found.iter().map(|(_, it)| (it.due.0, STANDARD.encode(&it.batch))).collect();
            let contents: PageContents = (row.topic.to_string(), row.partition, records);
            return Ok(Some(WaitingPage { text: json!(contents).to_string(), records: found.len(), end }));
        }
        Ok(None)
    }

    /// Moves the positions of a schedule forward, unless it runs already.
    pub(crate) async fn begin_schedule(
        &self,
        topic: &Topic,
        positions: &[(i32, i64)],
    ) -> Result<(), OperatorError> {
        if topic.settings.schedule_target.is_some() {
            return Ok(());
        }
        let mut changes = Vec::new();
        for &(partition, position) in positions {
            if topic.partition(partition).is_none() {
                return Err(OperatorError::Invalid(format!("the topic has no partition {partition}")));
            }
            let row = self.claim_position(topic, partition).await.map_err(failed)?;
            let start = row.start.max(Offset(position));
            changes.push(QueueChange::Advance(ShareRow { start, version: row.version + 1, ..row }));
        }
        self.env.storage.groups().change_queues(changes).await.map_err(failed)
    }

    /// Stores the records of a page when its last piece arrives. The same commit counts the page in the row of the first
    /// partition, so no run stores a page twice.
    pub(crate) async fn restore_waiting(
        &self,
        topic: &Topic,
        piece: &WaitingPiece,
    ) -> Result<(), OperatorError> {
        let Some(text) = self.join_pieces(topic, piece)? else { return Ok(()) };
        let addition = addition_of(topic, &text)
            .ok_or_else(|| OperatorError::Invalid("the page of waiting records is damaged".into()))?;
        let row = self.claim_position(topic, 0).await.map_err(failed)?;
        if piece.page < row.finished {
            return Ok(());
        }
        if piece.page > row.finished {
            return Err(OperatorError::Invalid(format!("page {} must come first", row.finished)));
        }
        let row = ShareRow { finished: row.finished + 1, version: row.version + 1, ..row };
        let changes = vec![QueueChange::Advance(row), addition];
        let added = Additions::of(&changes);
        self.env.storage.groups().change_queues(changes).await.map_err(failed)?;
        self.additions.note(added);
        Ok(())
    }

    /// Returns the text of the page once it is complete.
    fn join_pieces(&self, topic: &Topic, piece: &WaitingPiece) -> Result<Option<Vec<u8>>, OperatorError> {
        // The last record may exceed the step, and text takes less than twice the space.
        let bytes_max = 2 * (STEP_BYTES + self.writer.batch_bytes_max(topic));
        let mut incoming = self.incoming_page.lock();
        let (page, text) = &mut *incoming;
        if piece.at == 0 {
            *page = Some((topic.id, piece.page));
        }
        if *page != Some((topic.id, piece.page)) || piece.at > text.len() {
            return Err(failed(
                "the broker lacks the start of a page of waiting records; run the command again",
            ));
        }
        if piece.at + piece.text.len() > bytes_max {
            *text = Vec::new();
            return Err(OperatorError::Refused("a waiting record is too large for memory.budget".into()));
        }
        text.truncate(piece.at);
        text.extend_from_slice(piece.text.as_bytes());
        Ok(piece.is_last.then(|| mem::take(text)))
    }
}

/// The change that stores the records of a page. `None` if the page is invalid.
fn addition_of(topic: &Topic, text: &[u8]) -> Option<QueueChange> {
    let (target, partition, encoded): PageContents = serde_json::from_slice(text).ok()?;
    let mut records = Vec::new();
    for (due, batch) in encoded {
        let record = PendingRecord { due: TimestampMs(due), batch: STANDARD.decode(batch).ok()?.into() };
        open(&record, |_| ())?;
        records.push(record);
    }
    let is_valid = names::validate(&target).is_ok() && partition >= -1 && !records.is_empty();
    let route =
        RouteRow { topic: target.into(), partition, has_dead_letters: false, source: topic.name.clone() };
    is_valid.then_some(QueueChange::Add(route, records))
}

fn failed(error: impl Display) -> OperatorError {
    OperatorError::Unavailable(error.to_string())
}
