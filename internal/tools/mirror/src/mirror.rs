//! The clients and settings that all parts of a mirror share.

use std::time::Duration;

use ottla_cli_shared::failure::Failure;
use ottla_client::Kafka;

use crate::{notes::Notes, selection::Selection};

/// The most objects in one request. The settings of a topic, or an offset with its metadata, take up to 4 KiB.
pub(crate) const OBJECTS_PER_REQUEST: usize = 200;

/// The clients and settings that all parts of a mirror share.
pub(crate) struct Mirror {
    pub(crate) source: Kafka,
    pub(crate) target: Kafka,
    /// Whether the target is Ottla.
    pub(crate) keeps_offsets: bool,
    /// Whether source and target are the same cluster, or a broker and its restored backup.
    pub(crate) is_one_cluster: bool,
    /// Whether the records for the target would appear in the source.
    pub(crate) writes_to_source: bool,
    pub(crate) selection: Selection,
    pub(crate) consent: Consent,
    pub(crate) notes: Notes,
    /// The time limit of one call.
    pub(crate) timeout: Duration,
}

/// The flags that overcome a refusal.
#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Risks")]
pub(crate) struct Consent {
    /// Copy records and ACLs even if clients can then do more in the target than in the source
    #[arg(long, global = true)]
    pub(crate) accept_wider_access: bool,
    /// Succeed even if the source has deleted records before they were copied, or if the target lacks its schemas, views, schedules or MQTT state
    #[arg(long, global = true)]
    pub(crate) accept_loss: bool,
    /// Switch even if the settings of a group cannot be copied
    #[arg(long, global = true)]
    pub(crate) accept_missing_settings: bool,
    /// Copy even if other producers write to the copies. A group that moves can skip their records. Not for Ottla as the target
    #[arg(long, global = true)]
    pub(crate) accept_other_producers: bool,
}

pub(crate) fn in_source(error: impl Into<Failure>) -> Failure {
    error.into().within("source")
}

pub(crate) fn in_target(error: impl Into<Failure>) -> Failure {
    error.into().within("target")
}
