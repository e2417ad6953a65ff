//! Finds the newest intact version of each page in a database file and its journal.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    path::Path,
    sync::Arc,
};

use ottla_storage::{Access, Disk, DiskFile, FileKind};
use ottla_storage_files::disk::read_around_bad_blocks;

use crate::database::{
    APPLICATION_ID, FRAME_HEADER, HEADER, Journal, LOCK_PAGE, PAGE, TRAILER, Trailer, beside, real_disk, term,
};

/// The first page begins with a header of this many bytes.
pub(super) const FILE_HEADER: usize = 100;
/// The position in a page at which its trailer has its number.
const NUMBER_IN_TRAILER: usize = PAGE - TRAILER + 16;

/// The pages of a database that may be damaged or missing.
#[derive(Default)]
pub(super) struct Pages {
    locations: BTreeMap<u32, Location>,
    /// Whether the pages have checksums.
    pub(super) has_trailers: bool,
    /// The highest commit number anywhere.
    pub(super) commits: u64,
    /// Whether intact pages may be older than the last commit.
    pub(super) is_outdated: bool,
    /// Whether a checksum or the header of the file is wrong.
    pub(super) has_bad_page: bool,
}

#[derive(Clone)]
struct Location {
    file: Arc<dyn DiskFile>,
    at: u64,
    trailer: Option<Trailer>,
}

impl Pages {
    /// `mark` is the number of commits that are known to be durable.
    pub(super) fn open(path: &Path, mark: u64) -> io::Result<Self> {
        let mut pages = Self::default();
        if let Some(file) = open(path)? {
            for (number, at) in
                (1..u32::MAX).zip((0..file.len()? / PAGE as u64).map(|index| index * PAGE as u64))
            {
                let trailer = Trailer::of(&read(file.as_ref(), at)?, number);
                pages.locations.insert(number, Location { file: file.clone(), at, trailer });
            }
        }
        let has_gap =
            open(&beside(path, "-wal")?)?.map_or(Ok(false), |file| pages.add_journal(&file, mark))?;
        let newest = pages.locations.values().filter_map(|location| Some(location.trailer?.commit)).max();
        pages.has_trailers = newest.is_some();
        pages.commits = pages.commits.max(mark).max(newest.unwrap_or(0));
        let is_exact = pages.check_sum();
        pages.is_outdated = pages.locations.is_empty()
            || pages.trailer(1).map(|trailer| trailer.commit).or(newest).unwrap_or(0)
                < mark.max(newest.unwrap_or(0))
            || !is_exact.unwrap_or(!has_gap);
        pages.has_bad_page = match pages.has_trailers {
            true => has_gap || is_exact.is_none(),
            false => !pages.get(1).is_some_and(|page| is_header_without_trailers(&page)),
        };
        Ok(pages)
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.locations.keys().copied()
    }

    /// A page without its trailer. `None` if it is missing or damaged.
    pub(super) fn get(&self, number: u32) -> Option<Vec<u8>> {
        let location = self.locations.get(&number)?;
        let mut page = read(location.file.as_ref(), location.at).ok()?;
        if self.has_trailers {
            Trailer::of(&page, number)?;
            page.truncate(PAGE - TRAILER);
        }
        Some(page)
    }

    fn trailer(&self, number: u32) -> Option<Trailer> {
        self.locations.get(&number)?.trailer
    }

    /// Returns whether some commits between the file and the end of the journal may be incomplete.
    fn add_journal(&mut self, file: &Arc<dyn DiskFile>, mark: u64) -> io::Result<bool> {
        let in_file = self.trailer(1).map(|trailer| trailer.commit);
        let journal = Journal::read(&|buf, at| read_around_bad_blocks(file.as_ref(), buf, at), u64::MAX)?;
        if journal.last_commit() >= in_file {
            for (number, frame) in &journal.frames {
                self.locations
                    .insert(*number, Location { file: file.clone(), at: frame.at, trailer: frame.trailer });
            }
        }
        // SQLite stops at the first damaged frame. But the trailers still identify the pages after it.
        let mut with_trailer = Vec::new();
        for at in ((HEADER + FRAME_HEADER) as u64..file.len()?).step_by(FRAME_HEADER + PAGE) {
            let page = read(file.as_ref(), at)?;
            let number =
                u32::from_le_bytes(page[NUMBER_IN_TRAILER..].first_chunk().copied().unwrap_or_default());
            with_trailer.extend(Trailer::of(&page, number).map(|trailer| (number, at, trailer)));
        }
        self.commits = with_trailer.iter().map(|(.., trailer)| trailer.commit).max().unwrap_or(0);
        // A commit begins only when the one before it is durable.
        let durable = mark.max(self.commits.saturating_sub(1));
        if journal.last_commit().max(in_file).unwrap_or(0) >= durable {
            return Ok(with_trailer
                .first()
                .zip(in_file)
                .is_some_and(|((.., first), in_file)| first.commit - 1 > in_file));
        }
        for (number, at, trailer) in with_trailer {
            if trailer.commit <= durable
                && self.trailer(number).is_none_or(|known| known.commit < trailer.commit)
            {
                self.locations.insert(number, Location { file: file.clone(), at, trailer: Some(trailer) });
            }
        }
        Ok(self.commits > 0)
    }

    /// Forgets the pages beyond the end of the database, and returns whether the others are those of one commit. `None` if a page
    /// has no intact trailer.
    fn check_sum(&mut self) -> Option<bool> {
        let first = self.trailer(1)?;
        let count = number_at(&self.get(1)?, 28, 4)? as u32;
        // These may be all that is left of later commits.
        self.locations.retain(|number, location| {
            *number <= count || location.trailer.is_some_and(|it| it.commit > first.commit)
        });
        let mut sum = 0_u64;
        for number in (1..=count).filter(|number| *number != LOCK_PAGE) {
            sum = sum.wrapping_add(term(number, self.trailer(number)?.commit));
        }
        Some(sum == first.sum)
    }
}

/// The big-endian number of `len` bytes at a position.
pub(super) fn number_at(bytes: &[u8], at: usize, len: usize) -> Option<usize> {
    Some(bytes.get(at..at + len)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

/// Checks the fields that are the same in all databases without checksums.
fn is_header_without_trailers(page: &[u8]) -> bool {
    page.starts_with(b"SQLite format 3\0\x10\0")
        && matches!(page[18..24], [1 | 2, 1 | 2, 0, 64, 32, 32])
        && [44, 56, 68].map(|at| number_at(page, at, 4)) == [4, 1, APPLICATION_ID as usize].map(Some)
}

fn open(path: &Path) -> io::Result<Option<Arc<dyn DiskFile>>> {
    match real_disk().open(path, Access::Read, FileKind::Cached) {
        // A link without a target may lead to a disk that is not mounted.
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => Ok(None),
        file => file.map(Some),
    }
}

fn read(file: &dyn DiskFile, at: u64) -> io::Result<Vec<u8>> {
    let mut page = vec![0; PAGE];
    read_around_bad_blocks(file, &mut page, at)?;
    Ok(page)
}
