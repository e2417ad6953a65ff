//! The state of one broker apart from its records: a SQLite database, and a copy of its topics for a repair.
//!
//! SQLite reaches the real disk by itself. So this crate reads the database's files there too, and not through an injected `Disk`.

pub mod catalog;
mod database;
mod salvage;
mod topic_list;

pub use self::{
    database::{
        AdoptedState, AdoptingDb, BucketWait, CommittedPages, DiskReserve, FRAME, FRAME_HEADER, FoundTopics,
        GroupOffsets, GroupPart, HEADER, LaterSecurity, PAGE, PLACEHOLDER, ReadOnlyStateDb, StateCopy,
        StateDb, StateError, StateProblem, Trailer, TransactionPart, check_database, checksum, edit,
        handle_bus_errors, move_to_repeat, number, unusable, write_topic_list,
    },
    salvage::{FoundLogs, Salvage},
    topic_list::{Facts, NEW_TOPIC_LIST, TOPIC_LIST, TopicList, read_topic_list},
};
