//! The known damage of an open state database.

use std::collections::BTreeSet;

use ottla_storage::Damage;
use ottla_storage_files::file_names::STATE_FILE;

/// The most bad pages that are remembered.
const PAGES_MAX: usize = 1000;

pub(super) const OUTDATED_PAGES: &str = "some pages are older than its last commit";
const BAD_JOURNAL: &str = "some of its commits are damaged or missing";

#[derive(Debug, Default)]
pub(super) struct PageDamage {
    pages: BTreeSet<u32>,
    is_journal_bad: bool,
    /// A fault of the database file that belongs to no known page.
    file: Option<&'static str>,
}

impl PageDamage {
    pub(super) fn set_page(&mut self, number: u32, is_bad: bool) {
        if !is_bad {
            self.pages.remove(&number);
        } else if self.pages.len() < PAGES_MAX && self.pages.insert(number) && self.pages.len() == 1 {
            log("", &bad_pages(number, 1));
        }
    }

    pub(super) fn set_journal(&mut self, is_bad: bool) {
        if is_bad && !self.is_journal_bad {
            log("-wal", BAD_JOURNAL);
        }
        self.is_journal_bad = is_bad;
    }

    pub(super) fn set_file(&mut self, fault: Option<&'static str>) {
        if let (Some(what), None) = (fault, self.file) {
            log("", what);
        }
        self.file = fault;
    }

    pub(super) fn list(&self) -> Vec<Damage> {
        let pages = self.pages.iter().next().map(|first| bad_pages(*first, self.pages.len()));
        let file = self.file.or(pages.as_deref());
        let journal = self.is_journal_bad.then_some(BAD_JOURNAL);
        let damage = |(suffix, what): (&str, Option<&str>)| {
            Some(Damage { what: what?.into(), file: format!("{STATE_FILE}{suffix}"), records: None })
        };
        [("", file), ("-wal", journal)].into_iter().filter_map(damage).collect()
    }
}

pub(super) fn bad_pages(first: u32, count: usize) -> String {
    match count - 1 {
        0 => format!("page {first} has a wrong checksum"),
        more => format!("page {first} and {more} more have wrong checksums"),
    }
}

fn log(suffix: &str, what: &str) {
    // No condition: the engine measures `storage-damaged` from the list of damage.
    tracing::error!(
        "{STATE_FILE}{suffix} is damaged ({what}): stop the broker, and run `ottla storage repair`"
    );
}
