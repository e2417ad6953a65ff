//! Waits for a file descriptor when the process or the machine has none left. A failed `open` has changed nothing, so it need
//! not stop the broker.

use std::{io, thread, time::Duration};

const PAUSE: Duration = Duration::from_millis(50);
/// After a minute, the error counts. A restart then fits the number of open files to the limit.
const PAUSES_MAX: u32 = 1200;
/// A wait of a second is logged.
const PAUSES_BEFORE_WARNING: u32 = 20;

/// Calls `open` until it gets a descriptor, or fails for another reason.
#[expect(clippy::disallowed_methods, reason = "nothing tells when a descriptor is free")]
pub(crate) fn with_descriptor<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for pauses in 0..PAUSES_MAX {
        match open() {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => {
                if pauses == PAUSES_BEFORE_WARNING {
                    // No condition: `open-files` is measured, and the error counts if the wait is in vain.
                    tracing::warn!("storage waits to open a file: {error}; raise the limit of open files");
                }
                thread::sleep(PAUSE);
            }
            opened => return opened,
        }
    }
    open()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_is_retried() {
        let mut errors =
            [libc::EMFILE, libc::ENFILE, libc::EIO].map(io::Error::from_raw_os_error).into_iter();
        let opened = with_descriptor(|| errors.next().map_or(Ok(()), Err));
        assert_eq!(opened.unwrap_err().raw_os_error(), Some(libc::EIO));
    }
}
