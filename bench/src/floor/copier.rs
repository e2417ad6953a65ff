//! The floor's second write of each byte. It stands for a broker's copy from its WAL to the segments.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::mpsc::{self, Sender},
    thread,
    time::Duration,
};

use ottla_bench_harness::disk::{self, Aligned};
use rustix::fs::OFlags;

const FILES: usize = 16;
/// The bytes of one write.
const PIECE: usize = 256 << 10;
/// A file gets this many pieces before the next file has its turn.
const PIECES_PER_TURN: usize = 4;
/// The least time between two pieces, in which commits have the disk.
const PAUSE: Duration = Duration::from_micros(300);

/// A thread that appends as many bytes to its files as the log has committed.
pub struct Copier {
    /// Each message asks for a piece.
    pieces: Sender<()>,
    /// The committed bytes that do not fill a piece yet.
    rest: usize,
}

impl Copier {
    /// Creates the files in `dir`, and starts the thread.
    pub fn start(dir: &Path) -> io::Result<Copier> {
        let mut files = Vec::new();
        for path in (0..FILES).map(|number| dir.join(format!("copy-{number}"))) {
            File::create(&path)?;
            files.push(disk::open_direct(&path, OFlags::empty())?.0);
        }
        let (pieces, due) = mpsc::channel();
        thread::Builder::new().name("copier".to_owned()).spawn(move || {
            let mut piece = Aligned::noise(PIECE);
            for (number, ()) in due.iter().enumerate() {
                if let Err(error) = files[number / PIECES_PER_TURN % FILES].write_all(piece.bytes()) {
                    return eprintln!("write the second copy: {error}");
                }
                thread::sleep(PAUSE);
            }
        })?;
        Ok(Copier { pieces, rest: 0 })
    }

    /// Notes committed bytes. Fails if the thread has failed.
    pub fn add(&mut self, bytes: usize) -> io::Result<()> {
        self.rest += bytes;
        while self.rest >= PIECE {
            self.rest -= PIECE;
            self.pieces.send(()).map_err(|_| io::Error::other("the copier has ended"))?;
        }
        Ok(())
    }
}
