//! Buffers records for the standard output.
//!
//! Invariant: a record is acknowledged only after the output has accepted all of its bytes. In a group, the reader of a pipe
//! must also have read them.

use std::{
    fs::File,
    io::{self, IsTerminal, Write},
    ops::Range,
    os::{fd::AsFd, unix::fs::FileTypeExt},
    thread,
    time::{Duration, Instant},
};

use ottla_client::consumer::Record;
use ottla_search::{Query, export};
use ottla_text::amounts::counted;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{
    Flags, Sink,
    decode::Decoder,
    matching,
    template::{Appearance, Template},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    table::Format,
    terminal,
};

const FLUSH_BYTES: usize = 128 << 10;
/// A search flushes after this many records, so that a rare match appears soon.
const FLUSH_RECORDS: u64 = 1 << 14;
/// A group writes its first records into a pipe one by one, so that it commits exactly those that `head` prints.
const SINGLE_RECORDS: u64 = 1000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The first and the longest pause between two looks at a pipe. No event tells that a pipe is empty.
const PIPE_PAUSE_MIN: Duration = Duration::from_micros(50);
const PIPE_PAUSE_MAX: Duration = Duration::from_millis(10);
/// A program that has read nothing for this long may wait for the command to end, so the user gets a hint.
const FIRST_READ_TIME: Duration = Duration::from_secs(5);
/// After a signal, a reader has this long to take a write.
const LAST_READ_TIME: Duration = Duration::from_secs(1);

/// The standard output.
pub struct Output<'a> {
    /// Not `Stdout`, which would search the bytes for newlines.
    file: File,
    buffer: Vec<u8>,
    /// How many bytes the file has taken, including those of a write that has failed halfway.
    written: u64,
    /// The last record since the last flush. All are from one partition, so its acknowledgement covers them.
    last: Option<Record>,
    /// Where the buffer's last record begins.
    last_start: usize,
    /// Whether a group prints to a pipe.
    awaits_reader: bool,
    /// Ends the wait of a group for the reader.
    pub interrupt: Option<Interrupt>,
    pub decoder: Decoder<'a>,
    /// `None` for JSON.
    template: Option<Template>,
    appearance: Appearance<'a>,
    query: Query,
    /// How many records were read, and how many printed.
    read: u64,
    count: u64,
    pub skipped: matching::Skipped,
    /// `None` if there is no progress line.
    shown_at: Option<Instant>,
    /// Whether the output ends with a newline, so that a progress line overwrites nothing.
    is_at_line_start: bool,
}

impl<'a> Output<'a> {
    /// Checks the flags that shape the output.
    pub fn new(flags: &'a Flags, context: &'a Context) -> Result<Self> {
        let is_json = context.format == Format::Json;
        if is_json && (flags.format.is_some() || flags.key_separator.is_some() || flags.null.is_some()) {
            return Err(Failure::usage(
                "-o json cannot be combined with --format, --key-separator or --null",
            ));
        }
        let template = (!is_json)
            .then(|| flags.format.clone().unwrap_or_else(|| Template::line(flags.key_separator.as_ref())));
        let query = flags.matching.query()?;
        let file = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(Failure::output)?);
        // A larger pipe needs fewer context switches. But a group may commit what is in the pipe, even if nobody reads it.
        #[cfg(target_os = "linux")]
        if flags.group.is_none() && flags.share.is_none() {
            let _ = rustix::pipe::fcntl_setpipe_size(&file, 4 * FLUSH_BYTES);
        }
        let is_terminal = file.is_terminal();
        // The reader of a pipe probably writes to the terminal itself.
        let has_progress = !flags.quiet && (is_terminal || file.metadata().is_ok_and(|it| it.is_file()));
        let awaits_reader = flags.group.is_some() && !flags.commits_unread && is_pipe(&file);
        Ok(Self {
            file,
            last_start: 0,
            awaits_reader,
            interrupt: None,
            buffer: Vec::new(),
            written: 0,
            last: None,
            decoder: Decoder::new(flags, template.as_ref().filter(|_| query.is_empty()), context)?,
            template,
            appearance: Appearance { null: flags.null.as_deref().unwrap_or_default(), is_terminal },
            query,
            read: 0,
            count: 0,
            skipped: matching::Skipped::default(),
            shown_at: has_progress.then(Instant::now),
            is_at_line_start: true,
        })
    }

    /// Whether it has read any record, also one that does not match.
    pub fn has_read(&self) -> bool {
        self.read > 0
    }

    /// The count, for people.
    pub fn summary(&self) -> String {
        let read = format!("Read {}", counted(self.read, "record"));
        if self.query.is_empty() { read } else { format!("{read}, and found {}", self.count) }
    }

    /// Whether it is a regular file, which no reader can block or close.
    pub fn is_file(&self) -> bool {
        self.file.metadata().is_ok_and(|it| it.is_file())
    }

    pub fn written(&self) -> u64 {
        self.written
    }

    /// The value of [`written`](Self::written) from which a regular file has all records so far.
    pub fn end(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Writes a part of the buffer. Unlike `write_all`, it counts the bytes before a failure.
    fn write(&mut self, mut part: Range<usize>) -> io::Result<()> {
        while !part.is_empty() {
            match self.file.write(&self.buffer[part.start..part.end]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) => {
                    part.start += len;
                    self.written += len as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Fails if the output refuses even an empty write. A file on a full disk does not.
    pub fn check_writable(&self) -> Result {
        (&self.file).write(&[]).map(drop).map_err(Failure::output)
    }

    /// Blocks until the reader of a pipe has read all bytes, and fails if it closes the pipe before. Only Linux tells the writer.
    pub fn wait_until_read(&self) -> Result {
        if is_pipe(&self.file) { self.is_read_before(|| false).map(drop) } else { Ok(()) }
    }

    /// The same for a group, but a signal ends the wait. `is_first` tells whether the reader has yet to read anything.
    fn wait_for_reader(&self, is_first: bool) -> Result {
        let start = Instant::now();
        let is_interrupted = || {
            self.interrupt.as_ref().is_some_and(Interrupt::has_arrived) && start.elapsed() >= LAST_READ_TIME
        };
        if is_first
            && !self.is_read_before(|| is_interrupted() || start.elapsed() >= FIRST_READ_TIME)?
            && !is_interrupted()
        {
            terminal::note(
                "Waiting until the pipe is read, because the group commits only then. If your program reads after the command has ended, write to a file.",
            );
        }
        if self.is_read_before(is_interrupted)? { Ok(()) } else { Err(Failure::new(Exit::Interrupted, "")) }
    }

    fn is_read_before(&self, is_late: impl Fn() -> bool) -> Result<bool> {
        let mut pause = PIPE_PAUSE_MIN;
        loop {
            // This comes first, because the reader may read the rest and close the pipe between the two calls.
            let is_closed = self.is_closed();
            if rustix::io::ioctl_fionread(&self.file).unwrap_or(0) == 0 {
                return Ok(true);
            } else if is_closed {
                return Err(Failure::output(io::ErrorKind::BrokenPipe.into()));
            } else if is_late() {
                return Ok(false);
            }
            thread::sleep(pause);
            pause = PIPE_PAUSE_MAX.min(2 * pause);
        }
    }

    fn progress_is_due(&mut self) -> bool {
        let is_due = self.shown_at.is_some_and(|at| at.elapsed() >= PROGRESS_INTERVAL);
        if is_due {
            self.shown_at = Some(Instant::now());
        }
        is_due
    }
}

impl Sink for Output<'_> {
    /// Adds a record if it matches, and flushes if the buffer is full.
    fn take(&mut self, record: Record) -> Result {
        if self
            .last
            .as_ref()
            .is_some_and(|it| it.partition() != record.partition() || it.topic() != record.topic())
        {
            self.flush()?;
        }
        let decoded = self.decoder.decode(&record)?;
        if matching::matches(&mut self.query, &record, &decoded, &mut self.skipped) {
            let start = self.buffer.len();
            let out = &mut self.buffer;
            match &self.template {
                Some(template) => template.write(out, &record, &decoded, self.appearance, &mut self.query),
                None => export::json(out, record.topic(), &matching::view(&record), &decoded)
                    .map_err(Failure::output)?,
            }
            self.count += 1;
            if self.buffer.len() > start {
                self.last_start = start;
            }
        }
        self.last = Some(record);
        self.read += 1;
        if self.buffer.len() >= FLUSH_BYTES
            || self.awaits_reader && self.count <= SINGLE_RECORDS && !self.buffer.is_empty()
            || self.read > self.count && self.read.is_multiple_of(FLUSH_RECORDS)
        {
            self.flush()
        } else {
            Ok(())
        }
    }

    /// Writes the buffer, and acknowledges its records. After a failure, print no more.
    fn flush(&mut self) -> Result {
        let Some(last) = self.last.take() else { return Ok(()) };
        if self.appearance.is_terminal && !self.buffer.is_empty() {
            terminal::clear_progress();
            self.is_at_line_start = self.buffer.ends_with(b"\n");
            if self.template.is_none() {
                self.buffer =
                    terminal::escaped_json(&String::from_utf8_lossy(&self.buffer)).into_owned().into();
            }
        } else if self.is_at_line_start && self.progress_is_due() {
            terminal::progress(&self.summary());
        }
        // A reader such as `head` takes all that the pipe has. It comes back for the last record only if it has used the others.
        let split = if self.awaits_reader { self.last_start } else { 0 };
        for part in [0..split, split..self.buffer.len()].into_iter().filter(|it| !it.is_empty()) {
            let is_first = self.written == 0;
            self.write(part).map_err(Failure::output)?;
            if self.awaits_reader {
                self.wait_for_reader(is_first)?;
            }
        }
        self.buffer.clear();
        self.last_start = 0;
        last.ack();
        Ok(())
    }

    fn count(&self) -> u64 {
        self.count
    }

    fn is_closed(&self) -> bool {
        let mut files = [PollFd::new(&self.file, PollFlags::OUT)];
        poll(&mut files, Some(&Timespec::default())).is_ok()
            && files[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
    }

    fn show_waiting(&mut self, awaited: &str) {
        if self.is_at_line_start && self.progress_is_due() {
            terminal::progress(&format!("{}. Waiting for {awaited}; Ctrl-C stops.", self.summary()));
        }
    }
}

fn is_pipe(file: &File) -> bool {
    file.metadata().is_ok_and(|it| it.file_type().is_fifo())
}
