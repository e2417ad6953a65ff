//! Copies the error output of a job to the worker's, and keeps its end.

use std::{
    io::{self, Read, Write},
    process::Command,
    thread,
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use super::job::OUTPUT_BYTES_MAX;

/// How long a job that has ended waits for the rest of its output. A child in the background may keep the pipe open.
const END_PATIENCE: Duration = Duration::from_millis(500);

/// The last bytes so far. The channel closes with the pipe.
pub struct ErrorOutput(watch::Receiver<Vec<u8>>);

impl ErrorOutput {
    /// A thread does the copying, so that a slow reader cannot delay the renewal of locks.
    pub fn of(command: &mut Command) -> io::Result<Self> {
        let (mut pipe, writer) = io::pipe()?;
        let (sender, last_bytes) = watch::channel(Vec::new());
        command.stderr(writer);
        thread::Builder::new().name("error-output".into()).spawn(move || {
            let mut buffer = [0; 8192];
            while let Ok(len @ 1..) = pipe.read(&mut buffer) {
                sender.send_modify(|last| {
                    last.extend_from_slice(&buffer[..len]);
                    last.drain(..last.len().saturating_sub(OUTPUT_BYTES_MAX));
                });
                let _ = io::stderr().write_all(&buffer[..len]);
            }
        })?;
        Ok(Self(last_bytes))
    }

    pub async fn end(mut self) -> Vec<u8> {
        let _ = timeout(END_PATIENCE, self.0.wait_for(|_| false)).await;
        self.0.borrow().clone()
    }
}
