//! The readers and writers of the files in a data directory, for `ottla-storage-tools`. `docs/internals/formats/` describes the files.
//!
//! The tools use the broker's own code, so both agree on what is intact. Nothing here reaches a running store.

/// The files by which a start recognises an incomplete backup.
pub mod backup_marks {
    pub use crate::backup_marks::{
        CUT, DELETE_INCOMPLETE, LENGTHS_FILE, UNFINISHED_STATE, cut_file, is_incomplete,
    };
}

/// The files in `checkpoint/`.
pub mod checkpoint {
    pub use crate::checkpoint::{
        Checkpoint, Checkpoints, Increment, LogCheckpoint, decode_frames, number_of, path, read_file,
        salvage_frames,
    };
}

/// The parts of a data directory, and its lock.
pub mod directory {
    pub use crate::{
        bad_blocks::read_around_bad_blocks,
        data_dir_parts::{DataDirParts, is_unused},
        dir_lock::DirLock,
        file_names::{BUCKET_FILE, LOCK_FILE, RESERVE_FILE},
        local::{lock, state_file},
        parent_dirs::sync_parents_during,
        system::mount_id,
    };
}

/// The state of the logs as a start would find it. These functions change no file.
pub mod recovery {
    pub use crate::{
        local::known_logs,
        log::{epochs::Epochs, transactions::LogTransactions, view::LogView},
        recovery::{RecoveringLog, Replay, replay, unknown_logs},
    };
}

/// The logs of a directory that is restored from a bucket.
pub mod restored {
    pub use crate::recovery::restored::RestoredLogs;
}

/// Replaces files by those of a repair. A start finishes an interrupted swap.
pub mod repair_swap {
    pub use crate::repair_swap::{
        Failure, begin, decide, discard, finish, is_ours, is_unfinished, kept_dir, save_report, saved_report,
    };
    pub use crate::scrub::reset_progress;
}

/// The file with the last known time.
pub mod clock {
    pub use crate::clock_file::CLOCK_FILE;
}

/// The file of the scrubber.
pub mod scrub {
    pub use crate::scrub::{Progress, SCRUB_FILE};
}

/// The files in `wal/` that hold unsorted records, and their directories.
pub mod sealed {
    pub use crate::{
        log::offline::read_sealed,
        sealed::{
            SealedFiles,
            directory::{Directory, SealedBatch, number_of as directory_number, path as directory_path},
            kept::{keep_mark, kept_number},
            list::{SealedFile, Unsorted},
        },
    };
}

/// The files in `logs/`.
pub mod segment {
    pub use crate::segment::{
        ActiveSegment, SegmentEnd,
        cleaned::{Cleaned, has_gap},
        files::{Part, SegmentFiles, file_name, parse_dir_name, parse_name},
        index::{OFFSET_ENTRY, TIME_ENTRY, read_offset_entry, read_time_entry},
        index_writer::{IndexedBatch, add_batch, add_time_entry},
        padding::is_padding,
        rebuild::{IndexEntries, read_entries, rebuild, write_entries},
        seal::{BatchList, Seal},
        verify::{Entries, Finding, LOST_CLEANED, SegmentToVerify},
        walk::{Fault, Found, Walk},
    };

    /// The files of a swap that compaction has not finished.
    pub mod swap {
        pub use crate::segment::{
            files::{committed_base, is_temporary},
            swap::{SegmentPaths, names, paths_after, recover},
        };
    }
}

/// The state database.
pub mod state {
    pub use crate::state::{
        Contents, GroupPart, ReadOnlyStateDb, TransactionPart,
        adoption::{AdoptedState, AdoptingDb, GroupOffsets, PLACEHOLDER},
        edit, move_to_repeat,
        salvage::{FoundLogs, Salvage},
    };
}

/// The pages of the state database and the frames of its journal, for the fuzz target `files`.
#[doc(hidden)]
pub mod state_pages {
    pub use crate::state::pages::{
        journal::{FRAME, FRAME_HEADER, HEADER, number},
        seal::{PAGE, Seal, checksum},
    };
}

/// The file that tells whether the data is secured.
pub mod access {
    pub use crate::access_file::{ACCESS_FILE, read_access, write_access};
}

/// The copy of the topics beside the logs.
pub mod topic_list {
    pub use crate::{
        state::listing::{check_database, write_topic_list},
        topic_list::{NEW_TOPIC_LIST, TOPIC_LIST, TopicList},
    };
}

/// The `.txnindex` file of a segment.
pub mod txn_index {
    pub use crate::segment::txn_index::{MARKER_MAX, TXN_ENTRY, TxnIndex, entries};
}

/// The files in `wal/`.
pub mod wal {
    pub use crate::{
        wal::{
            new_wal::NewWal,
            replay::{LONGEST_FILE, read_aligned, read_blocks, read_durable_end, read_header},
        },
        wal_files::{
            format::{AppendEntry, Entry, FileHeader, FileHeaderError, RecordHeader},
            records::{Record, find_later, read_record, salvage_records},
            ring::{number_of, path},
        },
    };
}

/// The files that say how much is known to be durable.
pub mod watermark {
    pub use crate::watermark::{CHECKPOINT_MARK, MARKS, STATE_MARK, WAL_MARK, Watermark};
}
