//! `ottla produce --spool`. One thread reads the input into the `intake`, another moves it to the `backlog` on the disk,
//! and the main thread sends it to the `destination`. A fourth thread syncs the files. `folder` and `frame` define the files.
//!
//! After the start, no failure ends the command, because the program before the pipe would die of SIGPIPE.

mod backlog;
mod destination;
mod folder;
mod frame;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod intake;
mod multiline;
pub(super) mod warning;

use std::{
    cell::Cell,
    io, mem,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    pin::pin,
    process,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use ottla_client::producer::partitioner::KeyHash;
use ottla_text::amounts::counted;
use rustix::process::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, oneshot},
    time::{sleep, timeout},
};

use self::{
    backlog::Backlog,
    destination::{Destination, Layout},
    intake::Intake,
    multiline::Joiner,
    warning::Warning,
};
use super::{
    Flags,
    input::{self, Splitter},
    parser::Parser,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    table::{Table, row},
    terminal, units,
};

const SIZE_DEFAULT: u64 = 1 << 30;
/// How long the reading waits for the checks of the spool and the settings.
const START_TIME: Duration = Duration::from_secs(2);
/// How long to send after the end of the input. With `ANSWER_TIME`, this is less than the 10 s of `docker stop`.
const END_TIME: Duration = Duration::from_secs(5);
/// How much longer to wait for a pending batch, which the next start would repeat.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// How much longer a hanging disk or a blocked output may delay the exit.
const EXIT_TIME: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two syncs. A power cut loses or repeats the lines since the last one.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// How often the input from a file looks for room in a full spool.
const ROOM_INTERVAL: Duration = Duration::from_millis(20);
/// Lets lines accumulate between two batches.
const LINGER: Duration = Duration::from_millis(10);

/// Parses `--spool-size`.
pub fn size(text: &str) -> Result<u64, String> {
    let bytes = units::plain("bytes", text)?.parse().ok();
    bytes.filter(|it| *it >= 1 << 20).ok_or_else(|| "must be at least 1MiB".into())
}

/// Sends the lines that earlier commands have left in the directory, and then the standard input.
pub async fn run(directory: &Path, flags: &Flags, context: &Context) -> Result {
    let standard = Path::new(input::STANDARD);
    let file = input::open(standard).map_err(|error| super::unreadable(standard, error))?;
    // The pipe holds the lines while this process waits for a CPU. Linux allows this size to all users by default.
    #[cfg(target_os = "linux")]
    let _ = rustix::pipe::fcntl_setpipe_size(&file, 1 << 20);
    let interrupt = Interrupt::listen()?;
    // The handlers outlive their streams, so these signals no longer end the process.
    for ignored in [Signal::HUP, Signal::XFSZ] {
        drop(signal(SignalKind::from_raw(ignored.as_raw())));
    }
    terminal::take_over_progress();

    let spool = topic_directory(directory, &flags.topic)?;
    let fixed = Parser::new(flags, None, Vec::new()).fixed;
    let layout = Layout {
        fixed,
        compression: flags.compression.clone(),
        request_bytes_max: super::record_bytes_max(context),
    };
    let line_bytes_max = layout.line_bytes_max()?;
    let can_wait = file.metadata().is_ok_and(|it| it.is_file());
    let splitter = Splitter::any_lines(flags.delimiter.as_ref(), flags.exact, line_bytes_max);
    let joiner = flags.multiline.clone().map(|pattern| Joiner::new(pattern, line_bytes_max));
    let end_time = if context.has_own_timeout() { context.timeout() } else { END_TIME };

    // If the start fails, the lines must stay in the pipe for the supervisor. But the disk may also hang.
    let (report_start, start) = mpsc::channel();
    let intake = Arc::new(Intake::default());
    let has_waited = Arc::new(AtomicBool::new(false));
    let filled = intake.clone();
    let signals = interrupt.clone();
    let is_alive = has_waited.clone();
    spawn("input", move || {
        if start.recv_timeout(START_TIME) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
        filled.fill(file, splitter, joiner, &signals);
        exit_after(end_time + ANSWER_TIME + EXIT_TIME, &is_alive)
    })?;
    let own = Backlog::create(&spool, flags.spool_size.unwrap_or(SIZE_DEFAULT))
        .map_err(|error| Failure::usage(format!("cannot use the spool {}: {error}", directory.display())))?;
    let command = Spooler {
        spool,
        own: Arc::new(own),
        arrived: Arc::default(),
        stage: Cell::new(Stage::Reading),
        is_pending: Cell::new(false),
    };
    let mut destination =
        Destination::new(context, layout, seed(&command.spool), &command.own, &command.is_pending)
            .inspect_err(|_| drop(command.own.close()))?;
    let _ = report_start.send(());

    let own = command.own.clone();
    spawn("sync", move || {
        loop {
            thread::sleep(SYNC_INTERVAL);
            own.sync();
        }
    })?;
    let own = command.own.clone();
    let arrived = command.arrived.clone();
    let signals = interrupt.clone();
    let (report_end, end) = oneshot::channel();
    spawn("disk", move || {
        // Returns false if the input must not wait.
        let wait = || {
            let waits = can_wait && !signals.has_arrived();
            if waits {
                has_waited.store(true, Ordering::Relaxed);
                thread::sleep(ROOM_INTERVAL);
            }
            waits
        };
        let outcome = intake.drain(|chunk| {
            while !(can_wait && own.try_append(&chunk.frames, chunk.lines)) {
                if !wait() {
                    own.append(&chunk.frames, chunk.lines);
                    break;
                }
            }
            own.skip(chunk.dropped);
            arrived.notify_one();
        });
        while own.has_lines_in_memory() && wait() {}
        drop(report_end.send(outcome));
    })?;
    let is_all_sent = tokio::select! {
        biased;
        is_all_sent = command.send(&mut destination) => is_all_sent,
        () = command.watch(end, end_time, &interrupt, context) => false,
    };
    context.check(command.own.close().map_err(|error| Failure::other(command.write_problem(&error))));
    warning::flush();

    let written = destination.written;
    let dropped = destination.refused + command.own.dropped() as usize;
    let left = if is_all_sent { 0 } else { folder::bytes(&command.spool, None) as usize };
    if flags.quiet && dropped + left == 0 {
        return Ok(());
    }
    let table = Table::of(
        &["topic", "written", "dropped", "spool_bytes"],
        [row![&*flags.topic, written, dropped, left]],
    );
    context.print_changes(&table, |row| {
        let mut text = format!("Wrote {} to {}", counted(written, "record"), row[0]);
        text.extend((dropped > 0).then(|| format!("; {dropped} dropped")));
        text.extend((left > 0).then(|| format!("; the spool keeps {left} bytes for the next start")));
        text + "."
    })
}

/// The state that the two tasks of the main thread share.
struct Spooler {
    spool: PathBuf,
    own: Arc<Backlog>,
    /// Signals new lines, and the end of the input.
    arrived: Arc<Notify>,
    stage: Cell<Stage>,
    is_pending: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Reading,
    InputEnded,
    OutOfTime,
}

impl Spooler {
    /// Sends until the input has ended. Returns whether nothing is left.
    async fn send(&self, destination: &mut Destination<'_>) -> bool {
        // Connecting first gives the previous command of a restarted service the time to leave its folder.
        destination.connect().await;
        let mut unreadable = Warning::default();
        let mut unremoved = Warning::default();
        // A backlog stays locked until it is closed, so the lines on a read-only disk are sent only once.
        let mut adopted = Vec::new();
        loop {
            let is_last = self.stage.get() != Stage::Reading;
            let mut is_all_sent = true;
            let mut check = |result: io::Result<()>, path: &Path| {
                if let Err(error) = result {
                    is_all_sent = false;
                    unreadable.print(format_args!("cannot send the lines in {}: {error}", path.display()));
                }
            };
            match folder::folders(&self.spool) {
                Ok(folders) => {
                    for (_, path) in folders {
                        let sent = self.send_folder(path.clone(), destination).await;
                        check(sent.map(|backlog| adopted.extend(backlog)), &path);
                    }
                }
                Err(error) => check(Err(error), &self.spool),
            }
            adopted.retain(|backlog| {
                let Err(error) = backlog.close() else { return false };
                let problem = self.write_problem(&error);
                unremoved.print(format_args!(
                    "{problem}; if sent lines stay there, the next start sends them again"
                ));
                true
            });
            if is_last {
                check(self.send_all(&self.own, destination).await, &self.spool);
                return is_all_sent && adopted.is_empty() && self.stage.get() != Stage::OutOfTime;
            }
            let since = Instant::now();
            while since.elapsed() < CHECK_INTERVAL && self.stage.get() == Stage::Reading {
                let sent = self.send_batch(&self.own, destination).await;
                if !matches!(sent, Ok(true)) {
                    let _ = timeout(CHECK_INTERVAL, self.arrived.notified()).await;
                }
                check(sent.map(drop), &self.spool);
                sleep(LINGER).await;
            }
        }
    }

    /// Sends the lines of another command, if that has ended. Returns their backlog if it cannot be closed yet.
    async fn send_folder(
        &self,
        path: PathBuf,
        destination: &mut Destination<'_>,
    ) -> io::Result<Option<Backlog>> {
        if self.stage.get() == Stage::OutOfTime {
            return Ok(None);
        }
        let Some(backlog) = Backlog::adopt(path)? else { return Ok(None) };
        let mut synced_at = Instant::now();
        while self.stage.get() != Stage::OutOfTime && self.send_batch(&backlog, destination).await? {
            if synced_at.elapsed() >= SYNC_INTERVAL {
                backlog.sync();
                synced_at = Instant::now();
            }
        }
        Ok(backlog.close().is_err().then_some(backlog))
    }

    async fn send_all(&self, backlog: &Backlog, destination: &mut Destination<'_>) -> io::Result<()> {
        while self.stage.get() != Stage::OutOfTime && self.send_batch(backlog, destination).await? {}
        Ok(())
    }

    /// Returns false if the backlog is empty.
    async fn send_batch(&self, backlog: &Backlog, destination: &mut Destination<'_>) -> io::Result<bool> {
        let Some(mut batch) = backlog.peek(destination.batch_limit())? else { return Ok(false) };
        destination.report_dropped(batch.missing, "the spool was full, slow or damaged").await;
        if !batch.lines.is_empty() {
            destination.send(mem::take(&mut batch.lines)).await;
        }
        backlog.remove(&batch);
        Ok(true)
    }

    /// Reports problems until the input ends, and returns when the time for sending is over.
    async fn watch(
        &self,
        end: oneshot::Receiver<Result>,
        end_time: Duration,
        interrupt: &Interrupt,
        context: &Context,
    ) {
        let mut end = pin!(end);
        let mut warning = Warning::default();
        let mut is_interrupted = false;
        let read = loop {
            let ended = timeout(CHECK_INTERVAL, &mut end).await;
            if let Some(error) = self.own.take_problem() {
                let problem = self.write_problem(&error);
                warning.print(format_args!("{problem}; lines dropped so far: {}", self.own.dropped()));
            }
            if let Ok(read) = ended {
                break read.unwrap_or_else(|_| Err(Failure::other("the thread for the disk has failed")));
            }
            if interrupt.has_arrived() && !mem::replace(&mut is_interrupted, true) {
                warning::note("Waiting for the end of the input. A second signal ends the command at once.");
            }
            self.own.measure_others();
        };
        context.check(read);
        self.stage.set(Stage::InputEnded);
        self.arrived.notify_one();
        sleep(end_time).await;
        self.stage.set(Stage::OutOfTime);
        if self.is_pending.get() {
            sleep(ANSWER_TIME).await;
        }
    }

    fn write_problem(&self, error: &io::Error) -> String {
        format!("cannot write to the spool {}: {error}", self.spool.display())
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result {
    let thread = thread::Builder::new().name(name.into()).spawn(work);
    thread.map(drop).map_err(|error| Failure::other(format!("cannot start: {error}")))
}

/// Ends the process even if the main thread is blocked. The time starts again if a file has waited for room meanwhile.
fn exit_after(time: Duration, has_waited: &AtomicBool) -> ! {
    thread::sleep(time);
    while has_waited.swap(false, Ordering::Relaxed) {
        thread::sleep(time);
    }
    warning::note("ottla: the spool's disk or the output hangs; lines that are still in memory are lost");
    warning::flush();
    process::exit(Exit::Failed as i32)
}

/// Each topic has its own directory, so that lines never go to another topic.
fn topic_directory(directory: &Path, topic: &str) -> Result<PathBuf> {
    let is_legal = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
    if matches!(topic, "" | "." | "..") || !topic.chars().all(is_legal) {
        return Err(Failure::usage(format!("{topic:?} is not a valid topic name")));
    }
    Ok(directory.join(topic))
}

/// A number that differs between spools, and stays the same after a restart.
fn seed(spool: &Path) -> usize {
    let Ok(metadata) = spool.metadata() else { return 0 };
    let created =
        metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    KeyHash::Murmur2.of(&(metadata.ino() ^ created.as_nanos() as u64).to_be_bytes()) as usize
}
