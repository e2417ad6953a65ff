//! The names of the files in `logs/`.

use std::{hash::Hash, path::Path};

use ottla_records::{LogId, Offset};

/// One of the files of a segment.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Part {
    /// Record batches.
    Log,
    /// The offset index.
    Index,
    TimeIndex,
    /// The aborted transactions, if there are any.
    TxnIndex,
    /// The state of compaction, if it has written the segment.
    Cleaned,
}

impl Part {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Log, Self::Index, Self::TimeIndex, Self::TxnIndex, Self::Cleaned];
    /// Those that every segment has.
    pub const ALWAYS: [Self; 3] = [Self::Log, Self::Index, Self::TimeIndex];

    /// The extension of the file name.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Index => "index",
            Self::TimeIndex => "timeindex",
            Self::TxnIndex => "txnindex",
            Self::Cleaned => "cleaned",
        }
    }
}

/// Parses the name of a log's directory. Other spellings of a number, such as `+7` or `007`, are not log ids.
pub fn parse_dir_name(name: &Path) -> Option<LogId> {
    let name = name.to_str()?;
    name.parse().ok().filter(|id: &u64| id.to_string() == name).map(LogId)
}

/// The name of a file in a log's directory.
pub fn file_name(base: Offset, part: Part) -> String {
    format!("{:020}.{}", base.0, part.suffix())
}

/// Parses a file name in a log's directory.
pub fn parse_name(name: &Path) -> Option<(Offset, Part)> {
    let (base, suffix) = name.to_str()?.split_once('.')?;
    let part = Part::ALL.into_iter().find(|part| part.suffix() == suffix)?;
    let digits = base.len() == 20 && base.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| Some((Offset(base.parse().ok()?), part)))?
}

/// Whether a file in a log's directory belongs to an unfinished swap.
pub fn is_temporary(name: &Path) -> bool {
    committed_base(name).is_some()
        || (name.extension().is_some_and(|it| it == "new") && parse_name(&name.with_extension("")).is_some())
}

/// The base offset in the name of a `.swap` file.
pub fn committed_base(name: &Path) -> Option<Offset> {
    name.extension().filter(|it| *it == "swap")?;
    Some(parse_name(&name.with_extension(Part::Cleaned.suffix()))?.0)
}
