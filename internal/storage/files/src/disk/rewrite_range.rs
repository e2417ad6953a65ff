//! Rewrites data that a start found and will build on.
//!
//! After a failed sync, the system treats the pages as written. A start can still read them from memory, and
//! another sync succeeds without writing them. A later power cut would then remove them from under everything
//! written since. Only a new write brings them to the disk.

use std::{
    io::{self, IoSlice},
    ops::Range,
};

use ottla_storage::DiskFile;

use super::aligned::AlignedBuffer;

/// Bytes to write at a time.
const STEP: usize = 1 << 20;

/// Writes the bytes of this range again, to the same place. The caller must sync the file. In a durable file,
/// the range must consist of whole blocks.
pub fn rewrite_range(file: &dyn DiskFile, mut range: Range<u64>) -> io::Result<()> {
    let mut piece = AlignedBuffer::new(STEP);
    while !range.is_empty() {
        let len = usize::try_from(range.end - range.start).unwrap_or(STEP).min(STEP);
        let bytes = &mut piece[..len];
        if file.read_at(bytes, range.start)? != len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_all_at(&[IoSlice::new(bytes)], range.start)?;
        range.start += len as u64;
    }
    Ok(())
}
