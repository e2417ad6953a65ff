//! Finds the intact batches in a damaged run or segment. A batch's own CRC covers all but its offset, length and epoch.

use std::{mem, ops::Range};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, RecordBatch};

use super::RepairError;
use crate::{format::Run, meta::SegmentRow, objects::ObjectId, offline::check::Checker};

pub(super) enum Piece {
    Kept(RecordBatch),
    Lost(Range<Offset>),
}

impl Piece {
    pub(super) fn lost(&self) -> Option<Range<Offset>> {
        if let Self::Lost(offsets) = self { Some(offsets.clone()) } else { None }
    }
}

/// The pieces of a run that is known to be damaged. It is lost as a whole if no batch shows the damage.
pub(super) async fn of_run(
    checker: &Checker<'_>,
    object: ObjectId,
    is_inline: bool,
    run: Run,
) -> Result<Vec<Piece>, RepairError> {
    let pieces = of_present_run(checker, object, is_inline, run).await?.unwrap_or_default();
    let is_found = pieces.iter().any(|piece| piece.lost().is_some());
    Ok(if is_found { pieces } else { vec![Piece::Lost(run.base..run.next)] })
}

/// The pieces of any run. `None` if its object is missing.
pub(super) async fn of_present_run(
    checker: &Checker<'_>,
    object: ObjectId,
    is_inline: bool,
    run: Run,
) -> Result<Option<Vec<Piece>>, RepairError> {
    let bytes = if is_inline {
        let body = checker.meta.body(object).await?;
        body.map(|body| body.slice(body.len().min(run.at as usize)..body.len().min(run.range().end)))
    } else {
        checker.get(object, run.at, run.len).await?
    };
    Ok(bytes.map(|bytes| split(&bytes, run.len, run.base..run.next, run.epoch)))
}

/// The pieces of a segment, without the help of its directory.
pub(super) async fn of_segment(checker: &Checker<'_>, row: &SegmentRow) -> Result<Vec<Piece>, RepairError> {
    let bytes = checker.get(row.object, 0, row.size.max(1)).await?.unwrap_or_default();
    Ok(split(&bytes, row.size, row.base..row.end, LeaderEpoch(i32::MAX)))
}

/// `bytes` should have the length `len`, and batches with these offsets.
fn split(bytes: &Bytes, len: u32, offsets: Range<Offset>, epoch_max: LeaderEpoch) -> Vec<Piece> {
    let header_at = |at: usize| BatchHeader::parse(bytes.get(at..)?).ok();
    let batch_at = |at: usize, from: Offset| {
        let header = header_at(at).filter(|it| {
            (from..offsets.end).contains(&it.base_offset)
                && (0..offsets.end.0 - it.base_offset.0).contains(&it.last_offset_delta.into())
                && it.leader_epoch <= epoch_max
                && it.length <= bytes.len() - at
        })?;
        // Compaction leaves gaps. A damaged offset also leaves one, but overlaps the next batch.
        let overlaps = header.base_offset != from
            && header_at(at + header.length).is_some_and(|it| it.base_offset < header.next_offset());
        RecordBatch::parse(bytes.slice(at..at + header.length))
            .ok()
            .filter(|it| !overlaps && it.check_crc().is_ok())
    };
    let mut pieces = Vec::new();
    let mut at = 0;
    let mut next = offsets.start;
    let mut is_broken = false;
    while at < bytes.len() {
        let Some(batch) = batch_at(at, next) else {
            // A record may contain a batch, so the search goes byte by byte only if the length is useless.
            let end = header_at(at).map(|it| at + it.length);
            at = end.filter(|end| *end == len as usize || batch_at(*end, next).is_some()).unwrap_or(at + 1);
            is_broken = true;
            continue;
        };
        let header = *batch.header();
        if mem::take(&mut is_broken) && next < header.base_offset {
            pieces.push(Piece::Lost(next..header.base_offset));
        }
        at += header.length;
        next = header.next_offset();
        pieces.push(Piece::Kept(batch));
    }
    pieces.extend((next < offsets.end).then_some(Piece::Lost(next..offsets.end)));
    pieces
}
