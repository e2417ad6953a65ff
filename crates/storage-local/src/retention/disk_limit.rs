//! The limit for the whole disk: deletes the oldest segments of all topics when the disk holds more.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
    io,
    path::PathBuf,
    sync::Arc,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Disk, Log};

use crate::{
    log::{LocalLog, Readers},
    segment::{Segment, remover::Removals},
};

/// `log.retention.disk.percent`.
pub(crate) struct DiskLimit {
    pub(crate) disk: Arc<dyn Disk>,
    /// The directory of the logs, which may be a mount of its own.
    pub(crate) root: PathBuf,
    /// The most that the disk may hold, in percent of its size.
    pub(crate) percent: u8,
    /// Whether the log has reported that nothing is left to delete.
    pub(crate) reported: bool,
}

impl DiskLimit {
    /// The new log starts that bring the disk below its limit. Segments go in the order of their greatest
    /// timestamps. Bytes that will soon be free anyway do not count.
    ///
    /// The active segments stay, and so do topics whose `cleanup.policy` has no `delete`.
    pub(super) fn log_starts(
        &mut self,
        logs: &[Arc<LocalLog>],
        readers: &Readers,
        removals: &Removals,
    ) -> io::Result<Vec<(Arc<LocalLog>, Offset)>> {
        // The temporary bytes can grow or shrink while the disk is asked.
        let (before, (free, size)) = (removals.temporary_bytes(), self.disk.space(&self.root)?);
        let temporary = before.max(removals.temporary_bytes());
        let limit = u64::try_from(u128::from(size) * u128::from(self.percent) / 100).unwrap_or(u64::MAX);
        let mut excess = size.saturating_sub(free).saturating_sub(temporary).saturating_sub(limit);
        if excess == 0 {
            self.reported = false;
            return Ok(Vec::new());
        }
        let held = 100 - u128::from(free) * 100 / u128::from(size.max(1));
        // The oldest segment may belong to a topic that the broker has not opened yet.
        if logs.iter().any(|log| !log.is_deleted() && !log.has_settings()) {
            return Ok(Vec::new());
        }
        let logs = logs.iter().filter(|log| !log.is_deleted() && log.settings().is_expendable);
        let logs: HashMap<LogId, (&Arc<LocalLog>, Vec<Arc<Segment>>)> =
            logs.map(|log| (log.id(), (log, log.with(|view| view.segments.clone())))).collect();
        let mut oldest: BinaryHeap<Reverse<(TimestampMs, LogId, usize)>> = BinaryHeap::new();
        let mut starts = HashMap::new();
        let offer = |oldest: &mut BinaryHeap<_>, id: LogId, at: usize| -> io::Result<()> {
            let (log, segments) = &logs[&id];
            // Without a next segment, this one is still being written.
            if segments.len() > at + 1 {
                match readers.segment_time(log, &segments[at]) {
                    Ok(time) => oldest.push(Reverse((time, id, at))),
                    // Retention has just removed it.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    // The other logs can still make room.
                    Err(error) => tracing::warn!("{}: cannot tell how old a segment is: {error}", log.name()),
                }
            }
            Ok(())
        };
        for id in logs.keys() {
            offer(&mut oldest, *id, 0)?;
        }
        while excess > 0
            && let Some(Reverse((_, id, at))) = oldest.pop()
        {
            let (log, segments) = &logs[&id];
            excess = excess.saturating_sub(segments[at].len());
            starts.insert(id, ((*log).clone(), segments[at + 1].base()));
            offer(&mut oldest, id, at + 1)?;
        }
        if excess > 0 && !std::mem::replace(&mut self.reported, true) {
            tracing::warn!(
                "the disk is {held} % full, which is more than log.retention.disk.percent allows, but no old segment \
                 is left to delete"
            );
        } else if !starts.is_empty() {
            tracing::info!(
                "the disk is {held} % full, which is more than log.retention.disk.percent allows: deleting the \
                 oldest records"
            );
        }
        Ok(starts.into_values().collect())
    }
}
