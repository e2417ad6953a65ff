//! The broker as a process, which writes in another way after each start.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

use ottla_testing_internal::{Process, Signal};

use crate::serve::process::{Ottla, binary, http_address};

pub struct Broker {
    ottla: Ottla,
    pub address: SocketAddr,
}

impl Broker {
    /// Starts the broker and waits until it listens.
    pub fn start(data: &Path) -> Self {
        let ottla = Ottla::spawn(data, &mut command(data));
        Self { address: ottla.addresses[0], ottla }
    }

    /// Also returns the address of HTTP.
    pub fn start_with_http(data: &Path) -> (Self, SocketAddr) {
        let ottla = Ottla::spawn(data, command(data).args(["--set", "http.listen=127.0.0.1:0"]));
        let http = http_address(&ottla.block).unwrap();
        (Self { address: ottla.addresses[0], ottla }, http)
    }

    /// Starts the broker and kills it after this time, while it may still be starting.
    pub fn start_and_kill(data: &Path, after: Duration) {
        let _killed_on_drop = Process::spawn(&mut command(data)).unwrap();
        // A fixed wait, because the broker may be killed at any moment.
        thread::park_timeout(after);
    }

    pub fn kill(self) {
        self.ottla.kill();
    }

    /// Ends the broker with SIGTERM, and checks that it shuts down cleanly and in time.
    pub fn terminate(self) {
        self.ottla.stop(Signal::TERM);
    }
}

fn command(data: &Path) -> Command {
    let mut command = binary();
    command.args(["serve", "--listen", "127.0.0.1:0", "--memory", "64MiB", "--set", "wal.max=32MiB"]);
    // Each way of writing must survive a kill, and recover what the others have left.
    static STARTS: AtomicUsize = AtomicUsize::new(0);
    let ways = ["durability=fsync", "wal.bypass.bytes=8192", "durability=os"];
    command.args(["--set", ways[STARTS.fetch_add(1, Ordering::Relaxed) % ways.len()]]);
    command.arg("--data").arg(data).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}
