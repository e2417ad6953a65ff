//! The WAL thread. It does all work of the [writer](super::writer) that may wait for the disk: large commits, runs,
//! changes of the file, and the requests of other threads. It begins a commit as soon as the previous one has ended.

use std::{collections::VecDeque, io, mem, panic::resume_unwind, time::Duration};

use ottla_storage::{AppendError, Log};

use super::{
    commit::NewLogStart,
    deliveries::{deliver, deliveries_for, notify_watchers},
    inbox::Control,
    intake::Parcel,
    writer::{IdleWriter, WalWriter},
};
use crate::wal_files::ring::NoSpace;

/// About how many bytes of batches go into one record. Larger records would delay the first batches; smaller
/// ones would need more writes.
const COMMIT_BYTES: usize = 4 << 20;
/// After this time, the thread leaves small commits to a network thread again, even if it never runs out of work.
const TAKE_OVER_TIME: Duration = Duration::from_millis(2);

/// Runs until it is told to stop, or until a write fails.
pub(crate) fn run(mut writer: Box<WalWriter>, idle: &IdleWriter) {
    let (inbox, mut log_starts) = (writer.inbox.clone(), Vec::new());
    let why = loop {
        match work(&mut writer, &mut log_starts) {
            Ok(Rest::Idle) => {
                *idle.lock() = Some(writer);
                inbox.doorbell.sleep_unless(|| match inbox.work_for_task() {
                    Some(intake) if !inbox.has_controls() => {
                        intake.arrived.notify_one();
                        false
                    }
                    _ => inbox.has_work(),
                });
                let lost = || resume_unwind(Box::new("a network thread has lost the writer during a commit"));
                writer = idle.lock().take().unwrap_or_else(lost);
            }
            Ok(Rest::Stopped) => break AppendError::Failed("the store was shut down".into()),
            Err(error) => {
                writer.faults.report(&format!("writing the write-ahead log failed: {error}"));
                writer.ring.stop();
                break AppendError::Failed(error.to_string().into());
            }
        }
    };
    log_starts.into_iter().for_each(|new| drop(new.done.send(Err(why.clone()))));
    inbox.refuse_all(writer.bypass.stop().into_iter().chain(writer.backlog).collect(), &why);
    // No checkpoint may count on records that are not durable.
    inbox.close(writer.active.is_none_or(|active| active.is_synced()).then_some(writer.sequencer));
}

enum Rest {
    /// Network threads can make the next commits.
    Idle,
    Stopped,
}

fn work(writer: &mut WalWriter, log_starts: &mut Vec<NewLogStart>) -> io::Result<Rest> {
    if let Some(write) = writer.unfinished.take() {
        writer.finish(write)?;
    }
    let (mut stopping, began) = (false, writer.clock.monotonic());
    loop {
        // Requests come after the batches that were accepted before them.
        let controls = writer.inbox.take_controls();
        writer.take_batches();
        stopping |= handle_controls(writer, controls, log_starts)?;
        if writer.active.as_ref().is_none_or(|active| active.file.header.allows_runs()) {
            let advanced = writer.bypass.advance(&mut writer.backlog, &mut writer.sequencer);
            advanced
                .inspect_err(|error| writer.faults.report(&format!("writing a segment failed: {error}")))?;
        }
        if has_changes(writer, log_starts) {
            commit(writer, log_starts)?;
            let is_done = !stopping && !has_changes(writer, log_starts) && can_lend(writer);
            if is_done && writer.clock.monotonic() >= began + TAKE_OVER_TIME {
                return Ok(Rest::Idle);
            }
        } else if stopping && writer.bypass.is_idle() {
            return writer.sync().map(|()| Rest::Stopped);
        } else if can_lend(writer) {
            return Ok(Rest::Idle);
        } else {
            writer.inbox.doorbell.sleep_unless(|| writer.inbox.has_work() || writer.bypass.has_written());
        }
    }
}

fn has_changes(writer: &WalWriter, log_starts: &[NewLogStart]) -> bool {
    !writer.backlog.is_empty() || !log_starts.is_empty() || writer.next_file_wanted
}

/// Whether a commit needs nothing but one durable write, so that a network thread can make it.
fn can_lend(writer: &WalWriter) -> bool {
    let is_durable = writer.active.as_ref().is_some_and(|active| !active.is_buffered());
    is_durable && writer.bypass.is_idle() && !writer.bypass.has_refused_runs()
}

/// Commits the front of the backlog, or waits for a file.
fn commit(writer: &mut WalWriter, log_starts: &mut Vec<NewLogStart>) -> io::Result<()> {
    let count = commit_len(&writer.backlog);
    let has_space = match writer.make_space(writer.record_len(count, log_starts.len())) {
        Ok(()) => true,
        Err(NoSpace::DiskFull) => false,
        Err(NoSpace::Failed(error)) => return Err(error),
        Err(NoSpace::Later) => {
            // Answer control requests meanwhile: the keeper may need one before it can free a file.
            writer.inbox.doorbell.sleep_unless(|| writer.inbox.has_controls() || !writer.ring.must_wait());
            return Ok(());
        }
    };
    let (parcels, log_starts) = (Vec::from_iter(writer.backlog.drain(..count)), mem::take(log_starts));
    let runs = parcels.iter().flat_map(Parcel::runs).map(|run| &run[0]);
    let runs = Vec::from_iter(runs.map(|append| (append.log.clone(), append.header.base_offset)));
    if !has_space {
        writer.refuse_for_space(parcels, log_starts);
    } else if let Some(write) = writer.prepare(parcels, log_starts) {
        writer.finish(write)?;
    }
    for (log, base) in runs {
        writer.bypass.end_run(&log, log.bounds().high_watermark > base, &mut writer.backlog);
    }
    Ok(())
}

/// Executes the control requests that need no write. Adds log starts to the next commit. Returns whether
/// the thread must stop.
fn handle_controls(
    writer: &mut WalWriter,
    controls: Vec<Control>,
    log_starts: &mut Vec<NewLogStart>,
) -> io::Result<bool> {
    let mut stop = false;
    for control in controls {
        match control {
            Control::LogStart { log, offset, done } => log_starts.push(NewLogStart { log, offset, done }),
            Control::Forget { log, done } => {
                writer.sequencer.forget(log.id());
                writer.count_producers();
                let intakes = writer.inbox.intakes();
                let mut deliveries = deliveries_for(&intakes);
                notify_watchers(&log, &mut deliveries);
                deliver(&intakes, deliveries);
                let _ = done.send(());
            }
            Control::States { logs, after, answer } => {
                writer.sync()?;
                let _ = answer.send(writer.sequencer.states(&logs, after));
            }
            Control::ExpireProducers { max_age_ms } => {
                let now = writer.time.now_for_age(Duration::from_millis(max_age_ms.unsigned_abs()));
                writer.sequencer.expire_producers(now, max_age_ms);
                writer.count_producers();
            }
            Control::NextFile => writer.next_file_wanted = true,
            Control::Sync => writer.sync()?,
            Control::TakeOver => {}
            Control::Stop => stop = true,
        }
    }
    Ok(stop)
}

/// How many parcels from the front go into one commit: at least one, and at most about [`COMMIT_BYTES`].
fn commit_len(backlog: &VecDeque<Parcel>) -> usize {
    let mut bytes = 0;
    let fits = |parcel: &&Parcel| {
        let first = bytes == 0;
        bytes += parcel.piece.len();
        first || bytes <= COMMIT_BYTES
    };
    backlog.iter().take_while(fits).count()
}
