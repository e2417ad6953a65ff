//! The wording and the advice for the precautions of a repair.

pub use ottla_health::catalogue::{ACL_DENIES_ALL as DENIES_ALL, TOPIC_DELETES_NOTHING as DELETES_NOTHING};
