//! The conditions of failed work and of records that readers do not get.

pub use ottla_health::catalogue::{
    ABORTED_TRANSACTIONS, RECORD_TOO_LARGE, REFUSED_REQUESTS, SKIPPED_RECORDS, TASK_FAILED,
    UNDELIVERED_RECORDS, WORK_FAILS,
};
