//! The advice for each reason for which records are refused.

pub use ottla_health::catalogue::{
    REFUSED_INVALID, REFUSED_PERMISSION, REFUSED_SCHEMA, REFUSED_SIZE, REFUSED_STORAGE, REFUSED_TIMESTAMP,
    REFUSED_TOPIC,
};
