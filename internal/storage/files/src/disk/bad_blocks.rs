//! Reads files with blocks that the disk or the file system cannot read.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use ottla_storage::{BLOCK, DiskFile};

/// Whether a read has failed because of a bad sector, or a wrong checksum of the file system.
pub fn is_bad_block(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::ENODATA | libc::EILSEQ))
}

/// Like [`DiskFile::read_at`], but returns zeros for bad blocks. The file's own checksums then show what is lost.
pub fn read_around_bad_blocks(file: &dyn DiskFile, buf: &mut [u8], at: u64) -> io::Result<usize> {
    match file.read_at(buf, at) {
        Err(error) if is_bad_block(&error) => {}
        read => return read,
    }
    let len = file.len()?.saturating_sub(at).min(buf.len() as u64) as usize;
    let mut done = 0;
    while done < len {
        let position = at + done as u64;
        let end = buf.len().min(done + BLOCK - (position % BLOCK as u64) as usize);
        match file.read_at(&mut buf[done..end], position) {
            Err(error) if is_bad_block(&error) => buf[done..end].fill(0),
            read => drop(read?),
        }
        done = end;
    }
    Ok(len)
}

/// Reads bad blocks as zeros.
#[derive(Debug)]
pub struct WithoutBadBlocks(pub Arc<dyn DiskFile>);

impl DiskFile for WithoutBadBlocks {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        read_around_bad_blocks(self.0.as_ref(), buf, at)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}

/// Turns the errors that mean damage into `false`. Others, such as too many open files, say nothing about the bytes.
pub fn is_intact(checked: io::Result<bool>) -> io::Result<bool> {
    match checked {
        Err(error)
            if is_bad_block(&error)
                || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) =>
        {
            Ok(false)
        }
        checked => checked,
    }
}
