//! The fallback for events that Kafka does not accept.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tracing::Level;

use crate::circuit_breaker::CircuitBreaker;

/// How long to pause after the fallback has failed: at first, and at most.
const REST: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Where to write events that Kafka does not accept, one per line.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Fallback {
    /// Standard error. By default, only for `WARN` and `ERROR`.
    #[default]
    Stderr,
    /// A file, which is created if necessary and appended to. By default, for all levels. When it has reached
    /// `bytes_max`, nothing more is written.
    File {
        /// The path.
        path: PathBuf,
        /// The maximum size in bytes.
        bytes_max: u64,
    },
    /// No fallback: events stay in the queue as long as there is space.
    Nowhere,
}

impl Fallback {
    /// A file with a maximum size of 1 GiB.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::File { path: path.into(), bytes_max: 1 << 30 }
    }

    /// The default for the lowest level that goes to this fallback.
    pub(crate) fn least(&self) -> Level {
        match self {
            Self::Stderr => Level::WARN,
            Self::File { .. } | Self::Nowhere => Level::TRACE,
        }
    }
}

/// An open fallback.
pub(crate) struct Outlet {
    target: Target,
    least: Level,
    circuit: CircuitBreaker,
    /// A buffer for assembling a line.
    line: Vec<u8>,
}

enum Target {
    Nowhere,
    Writer(Box<dyn Write + Send>),
    File(LogFile),
}

impl Outlet {
    /// # Errors
    /// The file cannot be opened or created.
    pub(crate) fn open(fallback: &Fallback, least: Level) -> io::Result<Self> {
        let target = match fallback {
            Fallback::Stderr => Target::Writer(Box::new(io::stderr())),
            Fallback::File { path, bytes_max } => Target::File(LogFile::open(path, *bytes_max)?),
            Fallback::Nowhere => Target::Nowhere,
        };
        Ok(Self::new(target, least))
    }

    fn new(target: Target, least: Level) -> Self {
        Self { target, least, circuit: CircuitBreaker::closed(REST.0, REST.1), line: Vec::new() }
    }

    /// Whether there is a fallback.
    pub(crate) fn is_somewhere(&self) -> bool {
        !matches!(self.target, Target::Nowhere)
    }

    /// Whether writing is worth trying: there is a fallback, it has space, and it has not failed recently.
    pub(crate) fn is_able(&self, now: Instant) -> bool {
        let has_space = match &self.target {
            Target::Nowhere => false,
            Target::Writer(_) => true,
            Target::File(file) => file.has_space(),
        };
        has_space && self.circuit.allows(now)
    }

    /// Whether events of this level go to the fallback.
    pub(crate) fn takes(&self, level: Level) -> bool {
        // `Level` is ordered by verbosity, so `ERROR` is the lowest.
        level <= self.least && self.is_somewhere()
    }

    /// Writes a line, whatever its level. Returns whether it was written.
    pub(crate) fn write(&mut self, line: &[u8], now: Instant) -> bool {
        if !self.is_able(now) {
            return false;
        }
        // Use a single call if possible, so that lines of several writers do not mix.
        self.line.clear();
        self.line.extend_from_slice(line);
        self.line.push(b'\n');
        let written = match &mut self.target {
            Target::Nowhere => return false,
            Target::Writer(writer) => writer.write_all(&self.line),
            Target::File(file) => file.write(&self.line),
        };
        match written {
            Ok(()) => self.circuit.worked(),
            Err(_) => self.circuit.failed(now),
        }
        written.is_ok()
    }
}

/// A log file with a maximum size. It only grows by whole lines.
struct LogFile {
    file: File,
    bytes: u64,
    bytes_max: u64,
}

impl LogFile {
    fn open(path: &Path, bytes_max: u64) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { file, bytes, bytes_max })
    }

    fn has_space(&self) -> bool {
        self.bytes < self.bytes_max
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let bytes = self.bytes + line.len() as u64;
        if bytes > self.bytes_max {
            // Treat the file as full from now on, even for shorter lines.
            self.bytes = self.bytes_max;
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let written = self.file.write_all(line);
        match written {
            Ok(()) => self.bytes = bytes,
            Err(_) => self.cut_half_a_line(bytes),
        }
        written
    }

    /// Removes an incomplete line after a failure, because it would spoil the next one. Does nothing if
    /// another program may have appended to the file.
    fn cut_half_a_line(&mut self, whole: u64) {
        let Ok(metadata) = self.file.metadata() else { return };
        if (self.bytes..whole).contains(&metadata.len()) {
            // If this fails as well, the next line is spoilt.
            let _ = self.file.set_len(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use parking_lot::Mutex;

    use super::*;
    use crate::clock::deadline;

    const SECOND: Duration = Duration::from_secs(1);

    /// A disk with limited free space.
    struct Disk {
        space: Arc<Mutex<usize>>,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut space = self.space.lock();
            let taken = bytes.len().min(*space);
            *space -= taken;
            if taken == 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(taken) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_full_disk_is_retried_with_growing_pauses() {
        let space = Arc::new(Mutex::new(10));
        let mut outlet = Outlet::new(Target::Writer(Box::new(Disk { space: space.clone() })), Level::TRACE);
        let mut now = deadline(Duration::ZERO);
        assert!(outlet.write(b"tea", now));
        for rest in [1, 2, 4, 8, 16, 30, 30] {
            assert!(outlet.is_able(now));
            assert!(!outlet.write(b"a long line", now));
            assert!(!outlet.is_able(now) && !outlet.write(b"", now));
            now += rest * SECOND;
        }
        *space.lock() = 100;
        assert!(outlet.write(b"coffee", now) && outlet.write(b"tea", now));
    }

    #[test]
    fn the_fallback_only_takes_its_levels() {
        let outlet = Outlet::new(Target::Writer(Box::new(io::sink())), Level::WARN);
        assert!(outlet.takes(Level::ERROR) && outlet.takes(Level::WARN));
        assert!(!outlet.takes(Level::INFO) && !outlet.takes(Level::TRACE));
        let outlet = Outlet::open(&Fallback::Nowhere, Level::TRACE).unwrap();
        assert!(!outlet.takes(Level::ERROR) && !outlet.is_able(deadline(Duration::ZERO)));
    }

    #[test]
    fn a_fallback_file_grows_up_to_its_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("fallback.log");
        fs::write(&path, "before\n").unwrap();
        let fallback = Fallback::File { path: path.clone(), bytes_max: 20 };
        let mut outlet = Outlet::open(&fallback, fallback.least()).unwrap();
        let mut now = deadline(Duration::ZERO);
        assert!(outlet.write(b"tea", now) && outlet.write(b"coffee", now));
        assert!(!outlet.write(b"more", now));
        now += 60 * SECOND;
        assert!(!outlet.is_able(now) && !outlet.write(b"", now));
        assert_eq!(fs::read_to_string(&path).unwrap(), "before\ntea\ncoffee\n");
    }

    #[test]
    fn an_incomplete_line_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("fallback.log");
        fs::write(&path, "whole\nhal").unwrap();
        let mut file = LogFile::open(&path, 1000).unwrap();
        file.bytes = 6;
        file.cut_half_a_line(12);
        assert_eq!(fs::read_to_string(&path).unwrap(), "whole\n");
        fs::write(&path, "whole\nhalf\nof another program\n").unwrap();
        file.cut_half_a_line(12);
        assert_eq!(fs::read_to_string(&path).unwrap(), "whole\nhalf\nof another program\n");
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_an_error() {
        let error = Outlet::open(&Fallback::file("/"), Level::TRACE).err().unwrap();
        assert_ne!(error.kind(), io::ErrorKind::NotFound);
    }
}
