//! Reads what is left of a damaged log, in the order of its offsets.

use std::{collections::BTreeSet, ops::Range};

use ottla_records::{Offset, ProducerId};
use ottla_storage::{Admission, OpenTransaction, Shard};

use super::{
    RepairError,
    salvage::{self, Piece},
};
use crate::{
    meta::SegmentRow,
    offline::check::{Checker, DamagedLog, Fault},
    runs::Placed,
};

/// The parts of a log that can have aborted records or their markers.
pub(super) struct Remains<'a> {
    checker: &'a Checker<'a>,
    log: &'a DamagedLog,
    places: Vec<(Range<Offset>, Place<'a>)>,
}

pub(super) enum Place<'a> {
    Segment(&'a SegmentRow),
    Run(&'a Placed),
    Gap,
}

impl<'a> Remains<'a> {
    /// `blind` includes the log's gaps.
    pub(super) fn new(
        checker: &'a Checker<'a>,
        log: &'a DamagedLog,
        segments: &'a [SegmentRow],
        blind: &[Range<Offset>],
    ) -> Self {
        let merged_end = segments.last().map_or(Offset::ZERO, |it| it.end);
        // A segment that compaction wrote has no aborted records.
        let uncleaned = segments.iter().filter(|it| it.clean_end.is_none());
        let mut places = Vec::from_iter(uncleaned.map(|it| (it.base..it.end, Place::Segment(it))));
        let runs = log.runs.iter().filter(|it| it.run.next > merged_end);
        places.extend(runs.map(|it| (it.run.base..it.run.next, Place::Run(it))));
        let gaps = blind.iter().filter(|it| !segments.iter().any(|row| row.base == it.start));
        places.extend(gaps.map(|it| (it.clone(), Place::Gap)));
        places.sort_by_key(|(offsets, _)| offsets.start);
        Self { checker, log, places }
    }

    /// The places that have some of these offsets.
    pub(super) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = &(Range<Offset>, Place<'a>)> {
        self.places.iter().filter(move |(own, _)| own.end > offsets.start && own.start < offsets.end)
    }

    /// Downloads a place.
    pub(super) async fn pieces(
        &self,
        offsets: &Range<Offset>,
        place: &Place<'_>,
    ) -> Result<Vec<Piece>, RepairError> {
        match *place {
            Place::Gap => Ok(vec![Piece::Lost(offsets.clone())]),
            Place::Segment(row) => salvage::of_segment(self.checker, row).await,
            Place::Run(placed @ &Placed { object, is_inline, run, .. }) => {
                if self.log.faults.iter().any(|(fault, _)| matches!(fault, Fault::Run(it, _) if it == placed))
                {
                    return salvage::of_run(self.checker, object, is_inline, run).await;
                }
                // A running broker may have merged it since the check.
                salvage::of_present_run(self.checker, object, is_inline, run)
                    .await?
                    .ok_or(RepairError::Changed)
            }
        }
    }

    /// The producers that have markers in these offsets, and whether none of the offsets is lost.
    pub(super) async fn producers_with_markers(
        &self,
        offsets: Range<Offset>,
    ) -> Result<(BTreeSet<ProducerId>, bool), RepairError> {
        let mut producers = BTreeSet::new();
        let mut is_whole = true;
        for (own, place) in self.within(offsets.clone()) {
            for piece in self.pieces(own, place).await? {
                match piece {
                    Piece::Lost(lost) => is_whole &= lost.end <= offsets.start || lost.start >= offsets.end,
                    Piece::Kept(batch) if offsets.contains(&batch.header().base_offset) => {
                        let header = batch.header();
                        producers.extend(header.is_control().then_some(header.producer_id));
                        // An earlier repair may have replaced markers with an empty batch.
                        is_whole &= header.record_count > 0;
                    }
                    Piece::Kept(_) => {}
                }
            }
        }
        Ok((producers, is_whole))
    }

    /// The producers whose coordinators still owe the log a marker.
    pub(super) async fn unfinished(&self, open: &[OpenTransaction]) -> Result<Vec<ProducerId>, RepairError> {
        let meta = self.checker.meta;
        let log = self.log.row.id;
        let admissions = meta.admissions(&Vec::from_iter(open.iter().map(|it| (log, it.producer)))).await?;
        let running = open.iter().zip(admissions).filter(|(_, it)| *it == Admission::Admitted);
        let pending = meta.markers([Shard::of_log(log)].into_iter().collect()).await?;
        let decided = pending.iter().filter(|it| it.log == log).map(|it| it.marker.producer.id);
        Ok(running.map(|(it, _)| it.producer.id).chain(decided).collect())
    }
}
