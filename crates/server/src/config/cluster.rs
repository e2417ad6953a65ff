//! The settings that depend on the storage of a cluster.

use ottla_budget::ClusterPlan;
use ottla_engine::settings::BrokerSettings;

/// The setting with the database's URL.
pub const DATABASE: &str = "cluster.database";
/// The setting with the bucket's URL.
pub const BUCKET: &str = "cluster.bucket";
/// The defaults of a cluster without a bucket. Its requests cost nothing, its backups contain the objects, and its disk is small.
/// Rows with small batches need vacuum, and uploads do not.
const DEFAULTS_WITHOUT_BUCKET: [(&str, &str); 4] = [
    ("cluster.inline.bytes.per.second", "1048576"),
    ("cluster.upload.interval.ms", "20"),
    ("cluster.deletion.delay.ms", "30000"),
    ("log.retention.check.interval.ms", "15000"),
];

/// Applies the defaults of a cluster without a bucket, if the settings are for one.
pub(crate) fn apply_defaults(settings: &mut BrokerSettings) {
    if database_url(settings).is_some() && settings.cluster.bucket.is_none() {
        for (name, value) in DEFAULTS_WITHOUT_BUCKET {
            if settings.given(name).is_none() {
                settings.apply(name, value).expect("the defaults are valid");
            }
        }
    }
}

pub(crate) fn database_url(settings: &BrokerSettings) -> Option<String> {
    settings.given(DATABASE).map(ToString::to_string).filter(|url| !url.is_empty())
}

/// The size of the largest batch that the storage takes, if these are the settings of a cluster's broker.
pub(crate) fn batch_bytes_max(settings: &BrokerSettings) -> Option<u32> {
    database_url(settings)?;
    ClusterPlan::batch_bytes_max(settings.memory.arena).try_into().ok()
}
