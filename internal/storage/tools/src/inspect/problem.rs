//! The problems that a check finds, and its summary.

use std::{
    fmt,
    path::{Path, PathBuf},
};

/// The impact of a problem on a broker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Impact {
    /// None: the broker does not use the file or row.
    Unused,
    /// None: the damaged records lie before the log start.
    Deleted,
    /// Slower reads until the broker has rebuilt the index, which it does by itself.
    Rebuilt,
    /// The broker starts, but some records cannot be read.
    Unreadable,
    /// The broker does not start.
    RefusesStart,
}

impl Impact {
    /// Whether data is lost or out of reach.
    pub fn needs_repair(self) -> bool {
        !matches!(self, Self::Unused | Self::Deleted | Self::Rebuilt)
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Unused => "the broker does not use it; remove it if nothing else does",
            Self::Deleted => "these records are deleted already; `ottla storage repair` removes the damage",
            Self::Rebuilt => "the broker works without it and rebuilds it; there is nothing to do",
            Self::Unreadable => {
                "the broker starts and answers CORRUPT_MESSAGE there; run `ottla storage repair`, \
                 restore the file from a backup, or let consumers seek past it"
            }
            Self::RefusesStart => "the broker does not start",
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Problem {
    /// The file or directory.
    pub path: PathBuf,
    /// The byte in the file at which it begins.
    pub at: Option<u64>,
    /// The description of the problem.
    pub what: String,
    pub impact: Impact,
}

impl Problem {
    pub(super) fn new(path: &Path, at: Option<u64>, what: impl Into<String>, impact: Impact) -> Self {
        Self { path: path.to_path_buf(), at, what: what.into(), impact }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        if let Some(at) = self.at {
            write!(f, " at byte {at}")?;
        }
        write!(f, ": {}; {}", self.what, self.impact.advice())
    }
}

/// The counts and the result of a check.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Summary {
    /// Topics in the state database.
    pub topics: u64,
    /// Groups in the state database, including those that have only committed offsets.
    pub groups: u64,
    /// Segments read.
    pub segments: u64,
    /// Batches in the segments.
    pub batches: u64,
    /// Bytes in the segments.
    pub bytes: u64,
    /// Batches that are only in sealed files.
    pub unsorted: u64,
    /// Batches and other entries of the write-ahead log that a start replays.
    pub replayed: u64,
    /// Files and directories that Ottla did not create, such as `lost+found`. They do no harm.
    pub unknown_files: u64,
    /// Files that were not read, because they are only in the bucket.
    pub remote_files: u64,
    pub problems: u64,
    /// Whether any problem prevents the broker from starting.
    pub refuses_start: bool,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topics,
            groups,
            segments,
            batches,
            bytes,
            unsorted,
            replayed,
            unknown_files,
            remote_files,
            problems,
            refuses_start,
        } = self;
        write!(
            f,
            "read {topics} topics, {groups} groups, {segments} segments with {batches} batches in {bytes} bytes, "
        )?;
        if *unsorted > 0 {
            write!(f, "{unsorted} unsorted batches, ")?;
        }
        write!(f, "and {replayed} entries of the write-ahead log: ")?;
        match (problems, refuses_start) {
            (0, _) if *remote_files > 0 => f.write_str("no problem on this disk"),
            (0, _) => f.write_str("all is well"),
            (1, false) => f.write_str("1 problem; the broker starts"),
            (1, true) => f.write_str("1 problem; the broker does not start"),
            (many, false) => write!(f, "{many} problems; the broker starts"),
            (many, true) => write!(f, "{many} problems; the broker does not start"),
        }?;
        if *remote_files > 0 {
            write!(
                f,
                "; {remote_files} files are only in the bucket, which `ottla storage check URL` checks"
            )?;
        }
        match unknown_files {
            0 => Ok(()),
            1 => f.write_str("; ignored 1 file or directory that does not belong to Ottla"),
            many => write!(f, "; ignored {many} files and directories that do not belong to Ottla"),
        }
    }
}
