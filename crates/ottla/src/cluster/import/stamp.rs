//! Tells the states of a data directory apart. Each run stores the stamp of its directory in the cluster.

use std::{fmt, path::Path, sync::Arc, time::UNIX_EPOCH};

use ottla_storage_files::checkpoint::Checkpoints;
use ottla_storage_local::{RealDisk, STATE_FILE};

/// Each start and each clean stop of the broker changes it. So does a command that changes the state database.
pub(super) struct Stamp {
    /// Empty before the first start.
    cluster_id: String,
    /// The leader epoch of the broker's last run.
    epoch: i32,
    has_stopped_cleanly: bool,
    /// When the state database was last written, in nanoseconds since 1970.
    written_at: u128,
}

impl Stamp {
    pub(super) fn read(dir: &Path, cluster_id: Option<String>) -> Option<Self> {
        let checkpoints = dir.join("checkpoint");
        let (epoch, has_stopped_cleanly) = if checkpoints.exists() {
            let loaded = Checkpoints::load(Arc::new(RealDisk::new(false)), checkpoints).ok()?;
            (loaded.current().epoch, loaded.current().clean)
        } else {
            (0, false)
        };
        let modified = |suffix| dir.join(format!("{STATE_FILE}{suffix}")).metadata().ok()?.modified().ok();
        let written_at = modified("").max(modified("-wal"))?.duration_since(UNIX_EPOCH).ok()?.as_nanos();
        Some(Self { cluster_id: cluster_id.unwrap_or_default(), epoch, has_stopped_cleanly, written_at })
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.splitn(4, ' ');
        Some(Self {
            epoch: words.next()?.parse().ok()?,
            has_stopped_cleanly: words.next()?.parse().ok()?,
            written_at: words.next()?.parse().ok()?,
            cluster_id: words.next()?.into(),
        })
    }

    /// Whether both directories have the data of one broker.
    pub(super) fn is_of_same_broker(&self, other: &Self) -> bool {
        !self.cluster_id.is_empty() && self.cluster_id == other.cluster_id
    }

    /// Whether the broker has started or stopped between the two. The times of files prove nothing, because a copy has new ones.
    pub(super) fn is_older_than(&self, other: &Self) -> bool {
        self.is_of_same_broker(other)
            && (self.epoch, self.has_stopped_cleanly) < (other.epoch, other.has_stopped_cleanly)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.epoch, self.has_stopped_cleanly, self.written_at, self.cluster_id)
    }
}
