//! Takes a moment through the logs and the state database, and sends the changes up to it.
//!
//! At a moment, the writer of the database is between two commits, and the WAL thread is not publishing one. Each of them answers
//! a request only after its change is visible. So a moment that has a change also has all changes that led to it.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Clock, Log};

use super::{
    Capture, CaptureError, Captured, Sink, StateVersion,
    backlog::KeptMoment,
    pages::{LastPages, failed},
};
use crate::{
    log::{CopyRead, LocalLog, LogEnd},
    work_queues::LogChange,
};

/// The data that a cut builds on.
#[derive(Clone, Copy)]
pub enum Since<'a> {
    /// The last confirmed moment.
    LastCut,
    /// The last [step](Capture::confirm_step) after that moment, or else the moment itself.
    LastStep,
    /// A whole database, and the end of each log in a checkpoint. Both must be complete before the cut begins.
    Base { state: StateVersion, ends: &'a dyn Fn(LogId) -> Offset },
}

/// A state that a crash could have left.
#[derive(Clone, Debug)]
pub struct Moment {
    pub time: TimestampMs,
    /// The same on the monotonic clock.
    pub at: Duration,
    /// Whether it was [kept](Capture::keep_moment), so that changes from before its cut are still uncopied.
    pub is_earlier: bool,
    /// A later moment has a higher number.
    pub(super) number: u64,
    pub(super) commit: u64,
    pub(super) appended_bytes: u64,
    /// How often the logs had changed.
    pub(super) log_changes: u64,
    /// The ends that readers may see once the bucket has this moment.
    pub(super) hidden: Vec<(Arc<LocalLog>, LogEnd)>,
    pub(super) access: Option<Vec<u8>>,
    /// The start and the end of each log of the cut.
    pub(super) logs: HashMap<LogId, Range<Offset>>,
}

impl Moment {
    /// The end of each log of the cut.
    pub fn ends(&self) -> impl Iterator<Item = (LogId, Offset)> {
        self.logs.iter().map(|(log, offsets)| (*log, offsets.end))
    }
}

impl Capture {
    /// Sends all changes up to the present moment. `each` may block for long, because nothing waits for it. Only one cut may be
    /// open at a time: from this call until its moment is [confirmed](Self::confirm) or dropped.
    pub fn cut<E: From<CaptureError>>(&self, since: Since<'_>, each: Sink<'_, E>) -> Result<Moment, E> {
        self.cut_through(since, (&[], 0), each)
    }

    /// Continues the last cut, like [`cut`](Self::cut). If more than `bytes_max` of batches are uncopied, it ends at the last
    /// [kept moment](Self::keep_moment) within that length, or else at the first one that it can reach.
    pub fn cut_oldest<E: From<CaptureError>>(&self, bytes_max: u64, each: Sink<'_, E>) -> Result<Moment, E> {
        let (confirmed, kept) = self.moments().ok_or(CaptureError::Gap)?;
        let kept = if self.uncopied_bytes() > bytes_max { kept } else { Vec::new() };
        let fitting =
            kept.partition_point(|it| it.moment.appended_bytes - confirmed.appended_bytes <= bytes_max);
        self.cut_through(Since::LastCut, (&kept, fitting.saturating_sub(1)), each)
    }

    /// Ends at the `kept` moment with the index `wanted`, or at a later one. The present moment follows the last.
    fn cut_through<E: From<CaptureError>>(
        &self,
        since: Since<'_>,
        (kept, wanted): (&[Arc<KeptMoment>], usize),
        each: Sink<'_, E>,
    ) -> Result<Moment, E> {
        let step = self.last_step.lock().clone().filter(|_| matches!(since, Since::LastStep));
        let (mut commit, mut earlier) = match since {
            Since::LastCut | Since::LastStep => {
                let confirmed = self.confirmed.lock().as_ref().ok_or(CaptureError::Gap)?.commit;
                (step.as_ref().map_or(confirmed, |it| it.commit), Vec::new())
            }
            Since::Base { state, .. } => {
                // This waits for a commit that began before the tracking.
                self.sync_wal()?;
                let whole = |log| LogChange::new(log, Offset::ZERO..Offset::ZERO);
                (state.0, self.live_logs().into_iter().map(whole).collect())
            }
        };
        kept[..wanted].iter().try_for_each(|it| self.send_kept_pages(it, each))?;
        let mut kept = kept[wanted..].iter();
        let mut sent = HashMap::new();
        loop {
            let next = kept.next();
            let (moment, changed, mut is_complete) = match next {
                Some(kept) => {
                    self.send_kept_pages(kept, each)?;
                    let (changed, has_all_logs) = self.changes_until(kept)?;
                    (Moment { is_earlier: true, ..kept.moment.clone() }, changed, has_all_logs)
                }
                None => {
                    let (moment, changed, pages) =
                        self.take_moment(self.send_most_pages(commit + 1, each)?)?;
                    pages.send(each)?;
                    (moment, changed, true)
                }
            };
            // With `durability = "os"`, the copy could otherwise have records that a power cut takes from the disk.
            self.sync_wal()?;
            let mut logs = BTreeMap::new();
            logs.extend(earlier.drain(..).chain(changed).map(|it| (it.log.id(), it)));
            for (id, LogChange { log, copied, present, .. }) in logs {
                let sent = sent.entry(id).or_insert(match since {
                    Since::LastCut | Since::LastStep => {
                        step.as_ref().and_then(|it| it.logs.get(&id).cloned()).unwrap_or(copied)
                    }
                    Since::Base { ends, .. } => Offset::ZERO..ends(id),
                });
                is_complete &= send_log(&log, sent, &present, each)?;
            }
            if is_complete {
                let (access, clock) = match next {
                    Some(kept) => (kept.moment.access.clone(), kept.clock.clone()),
                    None => (self.access(), self.logs.time().to_stored()),
                };
                access.iter().try_for_each(|bytes| each(Captured::Access(bytes)))?;
                each(Captured::Clock(&clock))?;
                return Ok(Moment { access, logs: sent, ..moment });
            }
            // A deleted log cannot be read any more. So the cut goes on to a later moment, which has the deletion.
            commit = moment.commit;
        }
    }

    /// The changes of logs between the confirmed moment and a kept one, and whether all these logs still exist.
    fn changes_until(&self, kept: &KeptMoment) -> Result<(Vec<LogChange>, bool), CaptureError> {
        let mut changed = Vec::new();
        let mut has_all_logs = true;
        for (id, present) in self.kept_bounds(kept)? {
            let change = self.changes.lock().of(id);
            // A live log is unlisted if an earlier cut has all its changes.
            has_all_logs &= change.is_some() || self.logs.logs.live(id).is_some();
            changed.extend(change.map(|it| LogChange { present, ..it }));
        }
        Ok((changed, has_all_logs))
    }

    pub(super) fn take_moment(
        &self,
        first_commit: u64,
    ) -> Result<(Moment, Vec<LogChange>, LastPages), CaptureError> {
        let changes = self.changes.clone();
        let clock = self.logs.time().clone();
        let dir = self.dir.clone();
        let taken = self.state.between_commits(move |pages| {
            let last_pages = LastPages::read(pages, first_commit, &dir)?;
            let commit = pages.versions.last_commit();
            let at = clock.monotonic();
            let mut changes = changes.lock();
            changes.moments += 1;
            changes.upload_room.iter().for_each(|room| room.empty());
            let changed = changes.list();
            let hidden =
                changed.iter().filter(|_| changes.hides_batches()).map(|it| (it.log.clone(), it.end));
            let moment = Moment {
                time: clock.wall(),
                at,
                is_earlier: false,
                number: changes.moments,
                commit,
                appended_bytes: changes.appended_bytes,
                log_changes: changes.count,
                hidden: hidden.collect(),
                access: None,
                logs: HashMap::new(),
            };
            Ok((moment, changed, last_pages))
        });
        taken.map_err(failed)
    }

    /// Makes all records durable.
    pub fn sync_wal(&self) -> Result<(), CaptureError> {
        // The WAL thread syncs before it tells the state of any log.
        match self.logs.inbox.states(vec![LogId(0)], None).is_empty() {
            true => Err(CaptureError::Failed("the write-ahead log has failed".into())),
            false => Ok(()),
        }
    }
}

/// Advances `sent` to `present`. Returns `false` if the log was deleted first.
fn send_log<E: From<CaptureError>>(
    log: &LocalLog,
    sent: &mut Range<Offset>,
    present: &Range<Offset>,
    each: Sink<'_, E>,
) -> Result<bool, E> {
    let unreadable = |error| CaptureError::Failed(format!("cannot back up {}: {error}", log.name()));
    while sent.end < present.end {
        sent.end = match log.read_for_copy(&(sent.end..present.end)).map_err(unreadable)? {
            CopyRead::Batches { bytes, next } => {
                each(Captured::Batches { log: log.id(), bytes: &bytes }).map(|()| next)?
            }
            CopyRead::Damaged { next } => {
                each(Captured::Hole { log: log.id(), offsets: sent.end..next }).map(|()| next)?
            }
            CopyRead::Gone if log.is_deleted() => return Ok(false),
            CopyRead::Gone => return Err(CaptureError::Gap.into()),
        };
    }
    if sent.start < present.start {
        each(Captured::LogStart { log: log.id(), offset: present.start })?;
        sent.start = present.start;
    }
    Ok(true)
}
