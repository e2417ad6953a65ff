//! The asynchronous writes of the test disks. Each runs on a thread of its own.

use std::{
    fs::File,
    io::{self, Write},
    os::fd::BorrowedFd,
    sync::{Arc, OnceLock},
    thread,
};

use ottla_storage::StartedWrite;

/// Starts `write`, and increments the eventfd `ended` after it.
pub(crate) fn start(
    ended: BorrowedFd<'_>,
    write: impl FnOnce() -> io::Result<usize> + Send + 'static,
) -> Option<Box<dyn StartedWrite>> {
    let (mut ended, result) = (File::from(ended.try_clone_to_owned().ok()?), Arc::new(OnceLock::new()));
    let started = ThreadedWrite(result.clone());
    thread::spawn(move || {
        result.get_or_init(write);
        ended.write_all(&1_u64.to_ne_bytes()).expect("an eventfd takes a number");
    });
    Some(Box::new(started))
}

struct ThreadedWrite(Arc<OnceLock<io::Result<usize>>>);

impl StartedWrite for ThreadedWrite {
    fn has_ended(&mut self) -> bool {
        self.0.get().is_some()
    }

    fn wait(self: Box<Self>) -> io::Result<usize> {
        self.0.wait().as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string()))
    }
}

impl Drop for ThreadedWrite {
    fn drop(&mut self) {
        self.0.wait();
    }
}
