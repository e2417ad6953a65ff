//! The ledger knows which commit last wrote each page. That takes 2 MiB of memory for each GiB of the database.

use std::{
    collections::{BTreeSet, HashMap},
    ops::RangeInclusive,
    sync::Arc,
};

use parking_lot::Mutex;

use super::{
    damage::PageDamage,
    trailer::{BUILT, LOCK_PAGE, Trailer, term},
};

/// The commit number of a page that was not read yet.
pub(super) const UNKNOWN: u64 = 0;

pub(crate) type SharedLedger = Arc<Mutex<Ledger>>;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The trailer of page 1 in the last commit.
    head: Trailer,
    /// The commit number of each page, from page 1 on.
    pages: Vec<u64>,
    copied: u64,
    /// The position in the journal and the number of each page that the open transaction has written.
    pending: Vec<(u64, u32)>,
    /// The new trailer of page 1 and the new number of pages, once the open transaction has written its last frame.
    prepared: Option<(Trailer, u32)>,
    pub(super) damage: PageDamage,
    /// The position of each committed page in the journal. `None` until pages are [copied](super::copy).
    pub(super) in_journal: Option<HashMap<u32, u64>>,
    /// The last commit that makes a cut necessary.
    pub(crate) last_to_copy: u64,
}

impl Ledger {
    pub(super) fn new(head: Trailer, pages: Vec<u64>, copied: u64) -> Self {
        Self { head, pages, copied, ..Self::default() }
    }

    /// The number of the last durable commit.
    pub(crate) fn commits(&self) -> u64 {
        self.head.commit
    }

    /// Like [`commits`](Self::commits), but `None` unless the sum proves that no page is outdated.
    pub(crate) fn verified_commits(&self) -> Option<u64> {
        (!self.pages.contains(&UNKNOWN) && !self.has_wrong_sum()).then_some(self.head.commit)
    }

    /// The database file has all commits up to this number, and the journal has only later ones.
    pub(super) fn copied(&self) -> u64 {
        self.copied
    }

    pub(super) fn page_count(&self) -> u32 {
        self.pages.len() as u32
    }

    pub(super) fn is_unknown(&self, number: u32) -> bool {
        self.commit_of(number) == UNKNOWN
    }

    /// Stores the commit number of a page, unless it is known.
    pub(super) fn learn(&mut self, number: u32, commit: u64) {
        if self.is_unknown(number) {
            self.pages[number as usize - 1] = commit.min(self.copied).max(BUILT);
        }
    }

    /// Whether a page with this trailer is the last committed version.
    pub(super) fn is_current(&mut self, number: u32, trailer: Trailer) -> bool {
        self.learn(number, trailer.commit);
        trailer.commit == self.commit_of(number)
    }

    /// The pages from `first` on that one of these commits was the last to write. An unread page counts for commit 0.
    pub(super) fn written_by(&self, commits: RangeInclusive<u64>, first: u32) -> impl Iterator<Item = u32> {
        (first..=self.page_count())
            .filter(move |it| *it != LOCK_PAGE && commits.contains(&self.commit_of(*it)))
    }

    /// Whether a snapshot that includes the commit `snapshot` must have a later version of the page.
    pub(super) fn is_outdated(&self, number: u32, commit: u64, snapshot: u64) -> bool {
        let last = self.commit_of(number);
        commit < last && last <= snapshot
    }

    /// Whether the sum shows an outdated page. It cannot while a page is unknown.
    pub(super) fn has_wrong_sum(&self) -> bool {
        let terms = self.pages.iter().zip(1..).map(|(commit, number)| term(number, *commit));
        !self.pages.contains(&UNKNOWN) && terms.fold(0, u64::wrapping_add) != self.head.sum
    }

    /// Judges a page of the database file. `copied` is from before the read: a checkpoint may have been writing any page
    /// that a later commit has changed.
    pub(super) fn judge_stored(&mut self, number: u32, trailer: Option<Trailer>, copied: u64) {
        if let Some(trailer) = trailer {
            self.learn(number, trailer.commit);
        }
        let last = self.commit_of(number);
        if trailer.is_some_and(|trailer| trailer.commit == last) {
            self.damage.set_page(number, false);
        } else if number != LOCK_PAGE && last <= copied && self.pending.iter().all(|(_, it)| *it != number) {
            self.damage.set_page(number, true);
        }
    }

    /// SQLite begins the journal again only after a checkpoint has copied all of it.
    pub(super) fn restart_journal(&mut self) {
        self.copied = self.head.commit;
        self.in_journal.iter_mut().for_each(HashMap::clear);
        self.damage.set_journal(false);
    }

    /// Returns the trailer for a new frame. The last frame of a commit has a `page_count`. `None` unless that frame, and no
    /// other, has page 1.
    pub(super) fn append_frame(&mut self, at: u64, number: u32, page_count: Option<u32>) -> Option<Trailer> {
        // A rollback to a savepoint discards frames.
        self.pending.truncate(self.pending.partition_point(|(earlier, _)| *earlier < at));
        self.pending.push((at, number));
        let mut trailer = self.next_trailer()?;
        if let Some(count) = page_count {
            let changed: BTreeSet<u32> = self.pending.iter().map(|(_, number)| *number).collect();
            trailer.sum =
                changed.iter().filter(|number| **number <= count).fold(self.head.sum, |sum, number| {
                    sum.wrapping_add(term(*number, trailer.commit))
                        .wrapping_sub(term(*number, self.commit_of(*number)))
                });
            self.prepared = Some((trailer, count));
        }
        ((number == 1) == page_count.is_some()).then_some(trailer)
    }

    /// Returns the trailer and the number of a page that the open transaction writes again.
    pub(super) fn rewrite_frame(&self, at: u64) -> Option<(Trailer, u32)> {
        let index = self.pending.binary_search_by_key(&at, |(at, _)| *at).ok()?;
        Some((self.next_trailer()?, self.pending[index].1))
    }

    /// Returns the number of the commit, if the transaction has changed anything.
    pub(crate) fn end_transaction(&mut self, is_committed: bool) -> Option<u64> {
        let pending = std::mem::take(&mut self.pending);
        let (head, page_count) = self.prepared.take().filter(|_| is_committed)?;
        self.head = head;
        self.pages.resize(page_count as usize, BUILT);
        for (at, number) in pending.into_iter().filter(|(_, number)| *number <= page_count) {
            self.pages[number as usize - 1] = head.commit;
            if let Some(frames) = &mut self.in_journal {
                frames.insert(number, at);
            }
        }
        Some(head.commit)
    }

    fn next_trailer(&self) -> Option<Trailer> {
        Some(Trailer { commit: self.head.commit.checked_add(1)?, sum: 0 })
    }

    /// A page behind the end adds nothing to the sum, like one that was never changed.
    fn commit_of(&self, number: u32) -> u64 {
        self.pages.get((number as usize).wrapping_sub(1)).copied().unwrap_or(BUILT)
    }
}
