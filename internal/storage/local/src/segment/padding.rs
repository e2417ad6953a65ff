//! The zeros at the end of an active segment that is written past the page cache.
//!
//! The flusher cuts them off soon after the last such write, so that other programs find only whole batches.

use std::io;

use ottla_storage::{BLOCK, DiskFile};

/// The end of a padded segment. The log's write lock guards it.
#[derive(Debug, Default)]
pub(crate) struct Padding {
    /// Where the batches of the latest write end. They may not be published yet.
    pub(crate) start: u64,
    /// The bytes between the last whole block and `start`, unless the latest write went through the page cache.
    pub(crate) last_block: Option<Vec<u8>>,
    /// Whether the segment was written past the page cache since the flusher last looked.
    pub(crate) is_in_use: bool,
}

/// Whether a file of this length has only zeros from a position on.
pub fn is_padding(file: &dyn DiskFile, from: u64, len: u64) -> io::Result<bool> {
    let mut bytes = [0; BLOCK];
    for at in (from..len).step_by(BLOCK) {
        let read = file.read_at(&mut bytes[..(len - at).min(BLOCK as u64) as usize], at)?;
        if bytes[..read].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}
