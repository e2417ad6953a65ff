//! Downloads the batches of a segment, checks them, and leaves out those that are aborted or deleted.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use ottla_budget::CompactionPlan;
use ottla_records::{Batches, LeaderEpoch, Offset, RecordBatch, crc::crc32c};
use ottla_storage::{AbortedSearch, CleanerPace, Log, compaction::BatchVisibility};
use tokio::time::Instant;

use super::{Served, Stop};
use crate::{
    bucket::FetchError, format::Run, incarnation::Incarnation, meta::SegmentRow, objects::ObjectId,
    read::ClusterLog, upkeep::Upkeep,
};

/// The state that the steps of a round share.
pub(super) struct Round<'a> {
    pub(super) upkeep: &'a Upkeep,
    pub(super) incarnation: &'a Incarnation,
    pub(super) served: &'a Served,
    pub(super) sizes: CompactionPlan,
    /// When the last download or upload was allowed.
    pub(super) allowed_at: Instant,
}

impl Round<'_> {
    /// Waits until this many bytes may be read or written.
    pub(super) async fn allow(&mut self, bytes: usize) -> Result<(), Stop> {
        let wait = |pace: CleanerPace| pace.time_for(bytes).saturating_sub(self.allowed_at.elapsed());
        self.upkeep.cleaning.pause(wait).await;
        self.allowed_at = Instant::now();
        self.served.look(|_| ())
    }

    /// Whether the segment with this end is deleted. A round can take so long that its object is gone too.
    pub(super) fn is_deleted(&self, end: Offset) -> Result<bool, Stop> {
        self.served.look(|content| end <= content.start)
    }
}

/// The runs of a segment that are left to download.
pub(super) struct Source {
    object: ObjectId,
    /// The end of the segment.
    end: Offset,
    pub(super) runs: VecDeque<Run>,
    /// The leader epoch of the segment's last batch.
    pub(super) epoch: LeaderEpoch,
}

/// Consecutive runs with their bytes, which are not checked yet.
pub(super) struct Chunk {
    log: Arc<ClusterLog>,
    object: ObjectId,
    runs: Vec<Run>,
    bytes: Bytes,
}

impl Source {
    /// Opens a segment at the run that has this offset.
    pub(super) async fn open(
        round: &Round<'_>,
        row: &SegmentRow,
        from: Offset,
    ) -> Result<(Self, BatchVisibility), Stop> {
        let log_start = round.served.look(|content| content.start)?;
        let directory = round.upkeep.reader.open_segment(round.incarnation, *row).await?.directory;
        let epoch = directory.runs.last().map_or(LeaderEpoch(0), |(_, run)| run.epoch);
        let runs = directory.runs.into_iter().map(|(_, run)| run);
        let runs = VecDeque::from_iter(runs.filter(|run| run.next > from.max(log_start)));
        let mut aborted = Vec::new();
        // A segment that compaction wrote has no aborted records.
        if let Some(first) = runs.front().filter(|_| row.clean_end.is_none()) {
            let search = AbortedSearch::new(first.base.max(log_start)..row.end, usize::MAX);
            aborted = round.served.log.clone().find_aborted(search).await?.into_found();
        }
        let visibility = BatchVisibility::new(log_start, aborted);
        Ok((Self { object: row.object, end: row.end, runs, epoch }, visibility))
    }

    /// Downloads the next runs, unless they begin at `end` or later, or the segment is deleted.
    pub(super) async fn next(&mut self, round: &mut Round<'_>, end: Offset) -> Result<Option<Chunk>, Stop> {
        let Some(first) = self.runs.pop_front_if(|run| run.base < end) else { return Ok(None) };
        let mut runs = vec![first];
        let mut range = first.range();
        while let Some(run) =
            self.runs.pop_front_if(|run| range.len() + run.len as usize <= round.sizes.chunk)
        {
            range.end = run.range().end;
            runs.push(run);
        }
        let log = round.served.log.clone();
        runs.iter().try_for_each(|run| log.reader.suspects.check(log.id(), run.base))?;
        round.allow(range.len()).await?;
        if round.is_deleted(self.end)? {
            return Ok(None);
        }
        let bytes = round.upkeep.bucket.download(round.incarnation, self.object, false, range).await?;
        Ok(Some(Chunk { log, object: self.object, runs, bytes }))
    }
}

impl Chunk {
    /// Calls `each` with the batches that a consumer of committed records gets, and with the markers.
    pub(super) fn for_each(
        mut self,
        visibility: &mut BatchVisibility,
        mut each: impl FnMut(&RecordBatch) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        for run in self.runs {
            let damaged =
                || FetchError::Invalid(self.object, format!("has a damaged run at byte {}", run.at));
            let bytes = self.bytes.split_to(run.len as usize);
            if crc32c(&bytes) != run.crc {
                self.log.reader.suspects.add(self.log.id(), run.next.plus(-1));
                return Err(damaged().into());
            }
            for batch in Batches::new(bytes) {
                // A rewritten batch gets a new CRC, which would hide damage.
                let batch = batch.ok().filter(|batch| batch.check_crc().is_ok()).ok_or_else(damaged)?;
                if visibility.shows(batch.header()) {
                    each(&batch)?;
                }
            }
        }
        Ok(())
    }
}
