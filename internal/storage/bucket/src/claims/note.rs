//! The start of the data directory's file `bucket`, which notes its claim.
//!
//! The file is overwritten in place, because a full disk must not stop the copy. It has the same line twice, and the second is
//! written when the first is durable. So a torn write or one bad block loses nothing.

use std::{
    io::{self, ErrorKind, IoSlice},
    os::unix::fs::MetadataExt,
    path::Path,
};

use ottla_records::crc::crc32c;
use ottla_storage::{Access, BLOCK, Disk, FileKind};
pub use ottla_storage_files::file_names::BUCKET_FILE;

use super::ClaimError;

const FORMAT: &str = "ottla-bucket-1";

/// The content of the file.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Note {
    /// The number of the directory's last claim, or 0.
    pub(super) claim: u64,
    /// The random content of that claim.
    pub(super) token: u64,
    /// The content of a claim that was sent with an unknown outcome, or 0.
    pub(super) pending_token: u64,
    /// The claim has no cut with a higher number.
    pub(super) cut: u64,
    /// That cut has no step with a higher number.
    pub(super) step: u64,
    /// The file's inode when it was written. A copy has another one.
    pub(super) inode: u64,
    pub(super) url: String,
}

impl Note {
    /// A directory without the file has the default note.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, ClaimError> {
        let path = dir.join(BUCKET_FILE);
        let io = |error| ClaimError::Io { path: path.clone(), error };
        let file = match disk.open(&path, Access::Read, FileKind::Cached) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            opened => opened.map_err(io)?,
        };
        let read_line = |at: usize| {
            let mut line = [0; BLOCK];
            file.read_at(&mut line, at as u64).ok().and_then(|len| Self::parse(&line[..len]))
        };
        match read_line(0).or_else(|| read_line(BLOCK)) {
            Some(note) => Ok(note),
            // A crash has interrupted the first write, which precedes the first claim.
            None if file.len().map_err(io)? <= BLOCK as u64 => Ok(Self::default()),
            None => Err(ClaimError::DamagedFile { path }),
        }
    }

    /// Writes the note durably, with the file's present inode, which it returns.
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<u64, ClaimError> {
        let path = dir.join(BUCKET_FILE);
        let write = || {
            let file = match disk.open(&path, Access::Write, FileKind::Cached) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    disk.open(&path, Access::CreateNew, FileKind::Cached)
                }
                opened => opened,
            }?;
            if file.len()? == 0 {
                disk.sync_dir(dir)?;
            }
            let inode = inode(dir);
            let line = self.line(inode).ok_or_else(|| io::Error::other("the bucket's URL is too long"))?;
            for at in [0, BLOCK as u64] {
                file.write_all_at(&[IoSlice::new(line.as_bytes())], at)?;
                file.sync()?;
            }
            Ok(inode)
        };
        write().map_err(|error| ClaimError::Io { path, error })
    }

    /// The note after the pending claim has won this number.
    pub(super) fn with_pending_as(self, claim: u64) -> Self {
        Self { claim, token: self.pending_token, pending_token: 0, cut: 0, step: 0, ..self }
    }

    /// The content of the [announcement](super::announce) that follows this claim. Each clone of the directory has the same.
    pub(super) fn announcement_token(&self) -> u64 {
        !self.token
    }

    pub(super) fn has_claim(&self) -> bool {
        self.claim > 0
    }

    pub(super) fn is_copy(&self, dir: &Path) -> bool {
        self.has_claim() && self.inode != inode(dir)
    }

    fn line(&self, inode: u64) -> Option<String> {
        let Self { claim, token, pending_token, cut, step, url, .. } = self;
        let cut = if *step == 0 { cut.to_string() } else { format!("{cut}.{step}") };
        let text = format!("{FORMAT} {claim} {token} {pending_token} {cut} {inode} {url}");
        let line = format!("{text} {:08x}", crc32c(text.as_bytes()));
        Some(format!("{line}{}\n", " ".repeat(BLOCK.checked_sub(line.len() + 1)?)))
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let (text, crc) = str::from_utf8(line).ok()?.trim_end().rsplit_once(' ')?;
        let mut fields = text.splitn(7, ' ');
        if u32::from_str_radix(crc, 16) != Ok(crc32c(text.as_bytes())) || fields.next()? != FORMAT {
            return None;
        }
        let [claim, token, pending_token] = [(); 3].map(|()| fields.next()?.parse().ok());
        let cut = fields.next()?;
        let (cut, step) = cut.split_once('.').unwrap_or((cut, "0"));
        Some(Self {
            claim: claim?,
            token: token?,
            pending_token: pending_token?,
            cut: cut.parse().ok()?,
            step: step.parse().ok()?,
            inode: fields.next()?.parse().ok()?,
            url: fields.next()?.into(),
        })
    }
}

/// It is 0 on a simulated disk.
fn inode(dir: &Path) -> u64 {
    dir.join(BUCKET_FILE).metadata().map_or(0, |about| about.ino())
}
