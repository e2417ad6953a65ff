//! The floor: a server that does the least that a durable broker can do.
//!
//! One thread reads produce requests, computes their checksums, writes them durably to one file, and answers.
//! It has no topics, no index and no readers. The benchmark starts its own program with [`FLAG`] to run it.
//!
//! Invariant: a request gets its response only when its commit and all earlier ones are durable.

mod aio;
mod copier;
mod log;

use std::{
    convert::Infallible,
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    thread,
    time::Duration,
};

use rustix::{
    buffer::spare_capacity,
    event::epoll::{self, EventData, EventFlags},
    io::retry_on_intr,
};

use self::log::{Log, Settings};
use crate::frames;

/// The first argument of the floor's process. The mode, the address and the directory follow.
pub const FLAG: &str = "--serve-floor";
/// A connection's buffer doubles from the first size to the second, which limits the length of a request.
const INPUT_MIN: usize = 16 << 10;
const INPUT_MAX: usize = 2 << 20;
/// The tokens of epoll that are not the index of a connection.
const LISTENER: u64 = u64::MAX;
const COMPLETIONS: u64 = u64::MAX - 1;

/// How the floor writes. Each kind of load has a best way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// For clients that wait for each response.
    Ring,
    /// For a fixed rate.
    Spaced,
    /// For the highest throughput.
    Append,
}

impl Mode {
    /// All modes.
    pub const ALL: [Mode; 3] = [Mode::Ring, Mode::Spaced, Mode::Append];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Ring => "ring",
            Mode::Spaced => "spaced",
            Mode::Append => "append",
        }
    }

    fn settings(self) -> Settings {
        let ring = Settings {
            file_bytes: 256 << 20,
            appends: false,
            in_flight_max: 1,
            gap: Duration::ZERO,
            blocking_bytes_max: 0,
            copies: false,
        };
        match self {
            Mode::Ring => ring,
            Mode::Spaced => Settings {
                gap: Duration::from_micros(500),
                blocking_bytes_max: 32 << 10,
                copies: true,
                ..ring
            },
            Mode::Append => Settings { file_bytes: 8 << 30, appends: true, in_flight_max: 3, ..ring },
        }
    }
}

/// Serves until the process is killed. It listens only when its file is ready.
pub fn run(mode: &str, addr: &str, dir: &Path) -> io::Result<Infallible> {
    let mode = Mode::ALL.into_iter().find(|it| it.name() == mode);
    let mode = mode.ok_or_else(|| io::Error::other("the mode must be ring, spaced or append"))?;
    rustix::thread::set_name(c"floor")?;
    let log = Log::create(dir, mode.settings())?;
    serve(&TcpListener::bind(addr)?, log)
}

/// A response that waits for its commit, with the index of its connection.
type Response = (usize, [u8; frames::PRODUCED_LEN]);

fn serve(listener: &TcpListener, mut log: Log<Response>) -> io::Result<Infallible> {
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&poll, listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
    epoll::add(&poll, log.completions(), EventData::new_u64(COMPLETIONS), EventFlags::IN | EventFlags::ET)?;
    // An index is never reused, because a closed connection may still have responses in a commit.
    let mut connections: Vec<Option<Connection>> = Vec::new();
    let mut events = Vec::with_capacity(256);
    let mut durable = Vec::new();
    let mut output = Vec::new();
    loop {
        thread::sleep(log.rest_of_gap());
        events.clear();
        retry_on_intr(|| epoll::wait(&poll, spare_capacity(&mut events), None))?;
        for (number, event) in events.iter().enumerate() {
            match event.data.u64() {
                LISTENER => {
                    let (stream, _) = listener.accept()?;
                    stream.set_nodelay(true)?;
                    epoll::add(&poll, &stream, EventData::new_u64(connections.len() as u64), EventFlags::IN)?;
                    connections.push(Some(Connection { stream, input: vec![0; INPUT_MIN], len: 0 }));
                }
                COMPLETIONS => log.collect(&mut durable)?,
                index if log.has_space(INPUT_MAX) => {
                    let index = index as usize;
                    connections[index].take_if(|it| it.receive(index, &mut log).is_err());
                }
                // epoll reports the connection again.
                _ => {}
            }
            if number + 1 == events.len() || log.has_large_commit() {
                log.commit(&mut durable)?;
            }
            // The sort is stable, so each connection gets its responses in order, with one write.
            durable.sort_by_key(|(index, _)| *index);
            for responses in durable.chunk_by(|a, b| a.0 == b.0) {
                output.clear();
                responses.iter().for_each(|(_, bytes)| output.extend_from_slice(bytes));
                connections[responses[0].0].take_if(|it| it.stream.write_all(&output).is_err());
            }
            durable.clear();
        }
    }
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    /// The number of bytes in `input`.
    len: usize,
}

impl Connection {
    /// Reads once, and adds the complete requests to the next commit. An error closes the connection.
    fn receive(&mut self, index: usize, log: &mut Log<Response>) -> io::Result<()> {
        match self.stream.read(&mut self.input[self.len..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => self.len += read,
        }
        if self.len == self.input.len() {
            self.input.resize(INPUT_MAX.min(2 * self.len), 0);
        }
        let mut rest = &self.input[..self.len];
        while let Some(&length) = rest.first_chunk()
            && let Some(request) = rest.split_off(..4 + u32::from_be_bytes(length) as usize)
        {
            std::hint::black_box(crc32c::crc32c(request));
            log.add(request, (index, frames::produced(request).map_err(io::Error::other)?));
        }
        let used = self.len - rest.len();
        if used > 0 {
            self.input.copy_within(used..self.len, 0);
            self.len -= used;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::atomic::AtomicBool};

    use super::*;
    use crate::{
        frames::Batch,
        generator::{Generator, Until},
        rows::produce::{Spread, Writes},
    };

    /// Sends 40 requests on each of three connections. Returns how many of them the floor's file then has.
    fn check(mode: Mode, file_bytes: u64) -> usize {
        let name = format!("ottla-bench-{}-{file_bytes}-{}", mode.name(), std::process::id());
        let dir = std::env::temp_dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        let log = Log::create(&dir, Settings { file_bytes, ..mode.settings() }).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        thread::spawn(move || serve(&listener, log));
        let template = frames::produce("a-topic", &Batch::filled(16 << 10, 100, 0));
        let work = Writes::new(template, 9, 3, Spread::Own { requests: 40 });
        let interrupted = AtomicBool::new(false);
        let outcome = Generator::connect(addr, 3, 5, work, &interrupted).unwrap().run(Until::Done);
        let stored = fs::read(dir.join(log::FILE)).unwrap();
        fs::remove_dir_all(dir).unwrap();
        assert_eq!((outcome.unwrap().requests, stored.len() as u64), (120, file_bytes));
        stored.windows(7).filter(|window| window == b"a-topic").count()
    }

    #[test]
    fn every_acknowledged_request_is_in_the_file() {
        assert_eq!(Mode::ALL.map(|mode| check(mode, 3 << 20)), [120; 3]);
    }

    #[test]
    fn a_full_file_begins_again() {
        assert!(Mode::ALL.into_iter().all(|mode| check(mode, 1 << 20) < 120));
    }
}
