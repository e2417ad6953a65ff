//! Adds a trailer to each page that a connection writes, and verifies each that it reads. A bad page fails with `SQLITE_IOERR_DATA`.
//!
//! A page gets its trailer on the way into the journal, and a checkpoint only zeroes its [unused part](super::unused). SQLite writes
//! other pages into the database only before the file is in WAL mode, while it is built.

use std::cell::{Cell, OnceCell};

use rusqlite::ffi::{SQLITE_IOERR, SQLITE_IOERR_DATA};

use super::{
    journal::{self, FRAME, FRAME_HEADER, HEADER},
    ledger::SharedLedger,
    trailer::{BUILT, PAGE, Trailer, has_space_for_trailer, promises_trailers},
    unused::zero_unused,
    vfs::{IoResult, PlainFile},
};

/// SQLite's shortest page. Shorter reads are for fields of the header, which SQLite reads again with page 1.
const SHORTEST_PAGE: usize = 512;

pub(crate) struct Guard {
    pub(super) database: PlainFile,
    has_trailers: Cell<bool>,
    /// The trailer of page 1 when it was last read.
    pub(super) head: Cell<Trailer>,
    /// Only the connections of the writing process have one.
    ledger: OnceCell<SharedLedger>,
    /// The connection's snapshot includes at least this commit.
    snapshot: Cell<u64>,
    /// The lowest commit number for page 1 of a file that is built.
    first_commit: Cell<u64>,
    is_in_checkpoint: Cell<bool>,
    /// The page of the last write to the journal, if that wrote a page.
    last_page: Cell<Option<JournalPage>>,
}

struct JournalPage {
    content: [u8; PAGE],
    at: u64,
    /// Whether the file has the page already, because it may replace a page of the open transaction.
    is_written: bool,
}

impl Guard {
    pub(super) fn new(database: PlainFile) -> Self {
        Self {
            has_trailers: Cell::new(database.len() == Ok(0)),
            database,
            head: Cell::default(),
            ledger: OnceCell::new(),
            snapshot: Cell::new(0),
            first_commit: Cell::new(BUILT),
            is_in_checkpoint: Cell::new(false),
            last_page: Cell::new(None),
        }
    }

    /// Lets the connection recognise outdated pages, report damage, and write to the journal.
    pub(crate) fn use_ledger(&self, ledger: &SharedLedger) {
        self.ledger.get_or_init(|| ledger.clone());
    }

    /// Makes a file that is built continue the commit numbers of another one.
    pub(crate) fn count_from(&self, commit: u64) {
        self.first_commit.set(commit.max(BUILT));
    }

    /// Prepares an empty file for the pages of an older format.
    pub(crate) fn omit_trailers(&self) {
        self.has_trailers.set(false);
    }

    pub(super) fn has_trailers(&self) -> bool {
        self.has_trailers.get()
    }

    pub(super) fn set_in_checkpoint(&self, is_in_checkpoint: bool) {
        self.is_in_checkpoint.set(is_in_checkpoint);
    }

    pub(super) fn begin_snapshot(&self) {
        self.snapshot.set(self.ledger.get().map_or(0, |ledger| ledger.lock().commits()));
    }

    /// The trailer of a page in the database file. `None` if the page is damaged or cannot be read.
    pub(super) fn stored_trailer(&self, number: u32) -> Option<Trailer> {
        let mut page = [0; PAGE];
        self.database.read(&mut page, position_of(number)).ok().and_then(|()| Trailer::of(&page, number))
    }

    pub(super) fn read_database(&self, buf: &mut [u8], at: u64) -> IoResult<()> {
        let read = self.database.read(buf, at);
        if at == 0 {
            self.note_header(buf);
        }
        if !self.has_trailers() || buf.len() < SHORTEST_PAGE {
            return read;
        }
        let number = number_at(at);
        self.accept(read.ok().and_then(|()| Trailer::of(buf, number)), number, false)
    }

    pub(super) fn read_journal(&self, file: &PlainFile, buf: &mut [u8], at: u64) -> IoResult<()> {
        // A checkpoint also copies a damaged page. Otherwise the journal would grow for ever.
        if buf.len() != PAGE || self.is_in_checkpoint.get() {
            return file.read(buf, at);
        }
        let mut frame = [0; FRAME];
        let read = file.read(&mut frame, at.saturating_sub(FRAME_HEADER as u64));
        buf.copy_from_slice(&frame[FRAME_HEADER..]);
        let number = journal::number(&frame, 0);
        if number == 1 {
            self.note_header(buf);
        }
        if !self.has_trailers() {
            return read;
        }
        self.accept(read.ok().and_then(|()| Trailer::of(buf, number)), number, true)
    }

    /// A journal without a valid header and frames counts as empty. SQLite ignores it anyway, but a read-only connection
    /// would wait ten seconds for the header to change, and then fail.
    pub(super) fn journal_len(file: &PlainFile) -> IoResult<u64> {
        let len = file.len()?;
        let mut header = [0; HEADER];
        if len > HEADER as u64 {
            file.read(&mut header, 0)?;
        }
        Ok(if journal::is_header(&header) { len } else { 0 })
    }

    pub(super) fn write_database(&self, bytes: &[u8], at: u64) -> IoResult<()> {
        if at == 0 {
            self.note_header(bytes);
        }
        if !self.has_trailers() {
            return self.database.write(bytes, at);
        }
        let page = bytes.try_into().map_err(|_| SQLITE_IOERR)?;
        let number = number_at(at);
        if !self.is_in_checkpoint.get() {
            let commit = if number == 1 {
                Trailer::unverified(page).commit.max(self.first_commit.get())
            } else {
                BUILT
            };
            let page = zero_unused(page).unwrap_or(*page);
            return self.database.write(&Trailer { commit, sum: 0 }.put_on(&page, number), at);
        }
        let trailer = Trailer::of(page, number);
        let zeroed = trailer.and_then(|trailer| Some(trailer.put_on(&zero_unused(page)?, number)));
        self.database.write(zeroed.as_ref().unwrap_or(page), at)?;
        if let Some(ledger) = self.ledger.get() {
            ledger.lock().damage.set_page(number, trailer.is_none());
        }
        Ok(())
    }

    /// SQLite appends a frame with two writes: its page, and then its header. Before the commit, it may write either one again.
    ///
    /// The trailer needs the page's number from the header, so a new page waits for its header.
    pub(super) fn write_journal(&self, file: &PlainFile, bytes: &[u8], at: u64) -> IoResult<()> {
        if !self.has_trailers() {
            return file.write(bytes, at);
        }
        let ledger = self.ledger.get().ok_or(SQLITE_IOERR)?;
        let last_page = self.last_page.take();
        if let Ok(header) = <&[u8; FRAME_HEADER]>::try_from(bytes)
            && let Some(page) = last_page.as_ref().filter(|page| page.at == at + FRAME_HEADER as u64)
        {
            let number = journal::number(header, 0);
            self.complete_ledger(ledger, number);
            let trailer = ledger.lock().append_frame(page.at, number, journal::size_at_commit(header));
            file.write(&trailer.ok_or(SQLITE_IOERR)?.put_on(&page.content, number), page.at)?;
            return file.write(bytes, at);
        }
        if last_page.is_some_and(|page| !page.is_written) {
            return Err(SQLITE_IOERR);
        }
        if at == 0 {
            ledger.lock().restart_journal();
            return file.write(bytes, at);
        }
        if bytes.len() == FRAME_HEADER {
            return file.write(bytes, at);
        }
        let content = <[u8; PAGE]>::try_from(bytes).ok().filter(has_space_for_trailer).ok_or(SQLITE_IOERR)?;
        // No header follows a page that replaces another.
        let replaced = ledger.lock().rewrite_frame(at);
        if let Some((trailer, number)) = replaced {
            file.write(&trailer.put_on(&content, number), at)?;
        }
        self.last_page.set(Some(JournalPage { content, at, is_written: replaced.is_some() }));
        Ok(())
    }

    /// The start has not learnt the commit number of a damaged page, but the sum needs the commit number that a write replaces.
    fn complete_ledger(&self, ledger: &SharedLedger, number: u32) {
        if ledger.lock().is_unknown(number) {
            // SQLite overwrites a free page without reading it. If damage has changed its number, the sum shows that later.
            let mut page = [0; PAGE];
            let _ = self.database.read(&mut page, position_of(number));
            ledger.lock().learn(number, Trailer::unverified(&page).commit);
        }
    }

    /// No later header turns the verification off again.
    fn note_header(&self, header: &[u8]) {
        self.has_trailers.set(self.has_trailers() || promises_trailers(header));
    }

    fn accept(&self, mut trailer: Option<Trailer>, number: u32, is_in_journal: bool) -> IoResult<()> {
        if let Some(mut ledger) = self.ledger.get().map(|ledger| ledger.lock()) {
            trailer = trailer.filter(|trailer| {
                let is_from_earlier_journal = is_in_journal && trailer.commit <= ledger.copied();
                !is_from_earlier_journal && !ledger.is_outdated(number, trailer.commit, self.snapshot.get())
            });
            match trailer {
                None if is_in_journal => ledger.damage.set_journal(true),
                None => ledger.damage.set_page(number, true),
                Some(_) => {}
            }
        }
        let trailer = trailer.ok_or(SQLITE_IOERR_DATA)?;
        if number == 1 {
            self.head.set(trailer);
        }
        Ok(())
    }
}

fn number_at(position: u64) -> u32 {
    (position / PAGE as u64 + 1) as u32
}

pub(super) fn position_of(number: u32) -> u64 {
    u64::from(number.saturating_sub(1)) * PAGE as u64
}
