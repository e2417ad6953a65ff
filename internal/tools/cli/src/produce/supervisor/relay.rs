//! Copies the program's output to its readers. A reader that hangs loses bytes, and does not stop the program.

use std::{
    fs::File,
    io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write},
    os::fd::{AsFd, OwnedFd},
    sync::{Arc, OnceLock, mpsc},
    thread,
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::produce::{input, spool::warning::Warning};

const READ_BYTES: usize = 64 << 10;
/// The size of each pipe. Linux allows it to all users by default.
#[cfg(target_os = "linux")]
const PIPE_BYTES: usize = 1 << 20;
/// How long children that outlive the program may go on writing.
const AFTERMATH_MAX: Duration = Duration::from_secs(2);
/// How long the exit waits for the reader of the standard output.
const PRINT_PATIENCE: Duration = Duration::from_secs(3);

/// A pipe to one reader.
pub struct Outlet {
    pipe: PipeWriter,
    patience: Duration,
    /// Whether the last write has lost bytes. The next one then does not wait.
    is_stuck: bool,
}

/// Has the time at which the program has ended.
pub struct Relay(Arc<OnceLock<Instant>>);

/// Copies a pipe to the standard output. The channel closes at the pipe's end.
pub struct Printer(mpsc::Receiver<()>);

impl Outlet {
    pub fn new(patience: Duration) -> io::Result<(PipeReader, Self)> {
        let (reader, pipe) = io::pipe()?;
        enlarge(&reader);
        rustix::io::ioctl_fionbio(&pipe, true)?;
        Ok((reader, Self { pipe, patience, is_stuck: false }))
    }

    /// Returns whether the reader hangs. One that has ended wants no more bytes.
    fn write(&mut self, mut bytes: &[u8]) -> bool {
        let deadline = Instant::now() + if self.is_stuck { Duration::ZERO } else { self.patience };
        while !bytes.is_empty() {
            match (self.pipe.write(bytes), deadline.checked_duration_since(Instant::now())) {
                (Ok(written), _) => bytes = &bytes[written..],
                (Err(error), _) if error.kind() == ErrorKind::BrokenPipe => return false,
                (Err(_), Some(left)) => {
                    _ = poll(
                        &mut [PollFd::new(&self.pipe, PollFlags::OUT)],
                        Timespec::try_from(left).ok().as_ref(),
                    );
                }
                (Err(_), None) => break,
            }
        }
        self.is_stuck = !bytes.is_empty();
        self.is_stuck
    }
}

impl Relay {
    /// The outlets close when the output ends, or soon after [`finish`](Self::finish).
    pub fn start(output: PipeReader, mut outlets: Vec<Outlet>) -> io::Result<Self> {
        enlarge(&output);
        let ended_at = Arc::new(OnceLock::<Instant>::new());
        let relay = Self(ended_at.clone());
        thread::Builder::new().name("relay".into()).spawn(move || {
            let mut output = input::reader(File::from(OwnedFd::from(output)), false);
            let mut buffer = vec![0; READ_BYTES];
            let mut warning = Warning::default();
            while ended_at.get().is_none_or(|it| it.elapsed() < AFTERMATH_MAX) {
                match output.read(&mut buffer) {
                    Ok(0) => return,
                    Ok(len) => {
                        if outlets.iter_mut().fold(false, |hangs, it| it.write(&buffer[..len]) | hangs) {
                            warning.print("the logger or the standard output is too slow, and misses lines");
                        }
                    }
                    Err(_) => {}
                }
            }
        })?;
        Ok(relay)
    }

    /// Notes that the program has ended.
    pub fn finish(&self) {
        let _ = self.0.set(Instant::now());
    }
}

impl Printer {
    pub fn start(mut pipe: PipeReader) -> io::Result<Self> {
        let (is_running, end) = mpsc::channel();
        let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        thread::Builder::new().name("printer".into()).spawn(move || {
            // `io::copy` would use splice, which locks the pipe while the output hangs.
            let mut buffer = vec![0; READ_BYTES];
            while let Ok(len @ 1..) = pipe.read(&mut buffer)
                && output.write_all(&buffer[..len]).is_ok()
            {}
            drop(is_running);
        })?;
        Ok(Self(end))
    }

    pub fn finish(self) {
        let _ = self.0.recv_timeout(PRINT_PATIENCE);
    }
}

fn enlarge(_pipe: &PipeReader) {
    #[cfg(target_os = "linux")]
    let _ = rustix::pipe::fcntl_setpipe_size(_pipe, PIPE_BYTES);
}
