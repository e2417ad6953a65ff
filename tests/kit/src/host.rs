//! Directories, ports and open files that behave the same on any machine.

use std::{
    env,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process,
    sync::LazyLock,
};

use rustix::{
    fs::statvfs,
    process::{Resource, Rlimit, getrlimit, setrlimit},
};
use tempfile::TempDir;

const MEMORY_DIR: &str = "/dev/shm";
/// The tests that run at the same time would fill a smaller [`MEMORY_DIR`]. Docker's has 64 MiB.
const MEMORY_DIR_BYTES_MIN: u64 = 1 << 30;

/// A temporary directory for a test in which syncs would only cost time. It is in memory if the machine has the space.
pub fn scratch_dir() -> TempDir {
    // Simulations with the same seed draw the same random names. A collision would change the run.
    let prefix = format!(".ottla-{:010}-", process::id());
    let is_large = statvfs(MEMORY_DIR).is_ok_and(|it| it.f_blocks * it.f_frsize >= MEMORY_DIR_BYTES_MIN);
    let parent = if is_large { MEMORY_DIR.into() } else { env::temp_dir() };
    TempDir::with_prefix_in(&prefix, parent).or_else(|_| TempDir::with_prefix(&prefix)).expect("a directory")
}

/// An address that refuses connections. Unlike a port that is merely free, the system gives it to no other test.
pub fn refusing_address() -> SocketAddr {
    // The connection keeps the port in use after its listener has closed.
    static CONNECTION: LazyLock<[TcpStream; 2]> = LazyLock::new(|| {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let client = listener.local_addr().and_then(TcpStream::connect).expect("the port listens");
        [listener.accept().expect("a client waits").0, client]
    });
    CONNECTION[0].local_addr().expect("a connection has an address")
}

/// Raises the open-file limit as far as the system allows, and returns it. All tests of a program share it, and it often starts at 1,024.
pub fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    // macOS reports no maximum, but may refuse more than 10,240.
    let current = limit.maximum.or(limit.current.map(|files| files.max(10_240)));
    setrlimit(Resource::Nofile, Rlimit { current, ..limit }).map_or(limit.current, |()| current)
}
