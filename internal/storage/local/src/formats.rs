//! The readers and writers of the files in a data directory, for `ottla-storage-tools`. `docs/internals/formats/` describes the files.
//!
//! The tools use the broker's own code, so both agree on what is intact. Nothing here reaches a running store.

pub use crate::{
    log::{Epochs, LogView, read_sealed},
    maintenance::{Progress, SCRUB_FILE, reset_progress},
    recovery::{RecoveringLog, RestoredLogs, replay, unknown_logs},
    segment::{
        SegmentFiles, SegmentPaths, list_log_dir, paths_after_swap, read_entries, rebuild, recover_swap,
        write_entries,
    },
    store::{known_logs, lock, state_file, sync_parents_during},
    wal::{NewWal, SealedFiles},
};
