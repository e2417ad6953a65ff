//! The loop of the WAL thread: commits, runs, changes of the file, and the requests of other threads.
//!
//! Network threads never write. Even the start of an asynchronous write blocks on a frozen file system.

use std::{io, mem, time::Duration};

use ottla_storage::{AppendError, Clock, Log, limit_of_age};

use super::{group_commit::NewLogStart, inbox::Control, writer::WalWriter};
use crate::wal::NoSpace;

/// Runs until it is told to stop, or until a write fails.
pub(crate) fn run_wal_thread(mut writer: WalWriter) {
    let inbox = writer.inbox.clone();
    let mut log_starts = Vec::new();
    let why = match work(&mut writer, &mut log_starts) {
        Ok(()) => AppendError::Failed("the store was shut down".into()),
        Err(error) => {
            writer.faults.report(&format!("writing the write-ahead log failed: {error}"));
            writer.ring.stop();
            AppendError::Failed(error.to_string().into())
        }
    };
    log_starts.into_iter().for_each(|new| drop(new.done.send(Err(why.clone()))));
    inbox.refuse_all(writer.bypass.stop().into_iter().chain(writer.backlog).collect(), &why);
    // No checkpoint may count on records that are not durable.
    inbox.close(writer.active.is_none_or(|active| active.is_synced()).then_some(writer.sequencer));
}

fn work(writer: &mut WalWriter, log_starts: &mut Vec<NewLogStart>) -> io::Result<()> {
    let mut stopping = false;
    loop {
        // Requests come after the batches that were accepted before them.
        let controls = writer.inbox.take_controls();
        writer.take_batches();
        stopping |= handle_controls(writer, controls, log_starts)?;
        let advanced = writer.bypass.advance(&mut writer.backlog, &mut writer.sequencer);
        advanced.inspect_err(|error| writer.faults.report(&format!("writing a segment failed: {error}")))?;
        if has_changes(writer, log_starts) {
            commit(writer, log_starts)?;
            if !has_changes(writer, log_starts) {
                pause(writer);
            }
        } else if stopping && writer.bypass.is_idle() {
            return writer.sync();
        } else {
            writer.inbox.wakeup.sleep_unless(|| writer.inbox.has_work() || writer.bypass.has_written());
        }
    }
}

fn has_changes(writer: &WalWriter, log_starts: &[NewLogStart]) -> bool {
    !writer.backlog.is_empty() || !log_starts.is_empty() || writer.next_file_wanted
}

/// [Spaces](super::spacing) commits. A buffered commit costs the disk no operation, and a written run must not wait.
fn pause(writer: &mut WalWriter) {
    if writer.active.as_ref().is_some_and(|active| !active.is_buffered())
        && writer.bypass.is_idle()
        && let Some(pause) = writer.spacing.pause(writer.time.monotonic())
    {
        writer.inbox.pause(pause);
    }
}

/// Commits the front of the backlog, or waits for a file.
fn commit(writer: &mut WalWriter, log_starts: &mut Vec<NewLogStart>) -> io::Result<()> {
    let (count, record_len) = writer.commit_len(log_starts.len());
    let has_space = match writer.make_space(record_len) {
        Ok(()) => true,
        Err(NoSpace::DiskFull) => false,
        Err(NoSpace::Failed(error)) => return Err(error),
        Err(NoSpace::Later) => {
            // Answer control requests meanwhile: the checkpointer may need one before it can free a file.
            writer.inbox.wakeup.sleep_unless(|| writer.inbox.has_controls() || !writer.ring.must_wait());
            return Ok(());
        }
    };
    let log_starts = mem::take(log_starts);
    let runs = writer.backlog.range(..count).filter(|chunk| chunk.is_headers()).map(|run| &run.appends[0]);
    let runs = Vec::from_iter(runs.map(|append| (append.log.clone(), append.header.base_offset)));
    if has_space {
        writer.commit(count, log_starts)?;
    } else {
        writer.refuse_for_space(count, log_starts);
    }
    for (log, base) in runs {
        writer.bypass.end_run(&log, log.stored_end() > base, &mut writer.backlog);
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
                writer.inbox.notify_watchers([&log]);
                let _ = done.send(());
            }
            Control::States { logs, after, answer } => {
                writer.sync()?;
                let _ = answer.send(writer.sequencer.states(&logs, after));
            }
            Control::ExpireProducers { max_age_ms } => {
                let limit = limit_of_age(&writer.time, Duration::from_millis(max_age_ms.unsigned_abs()));
                writer.sequencer.expire_producers(limit);
                writer.count_producers();
            }
            Control::NextFile => writer.next_file_wanted = true,
            Control::Sync => writer.sync()?,
            Control::Stop => stop = true,
        }
    }
    Ok(stop)
}
