//! The settings of a single broker's bucket, where they depend on other settings.

use ottla_engine::settings::{Durability, Value, variables::name_for};
use ottla_storage::bucket_folder;
use ottla_text::spelling::nearest_within;

use super::{
    Config, ConfigError, Host, Layer, Place, cluster,
    layer::{last_value, remove},
};

/// The setting with the bucket's URL.
pub(crate) const URL: &str = "bucket.url";
/// The setting with the path of the key file.
pub(crate) const KEY_FILE: &str = "bucket.key.location";
const FAILOVER: &str = "bucket.failover";
const RESTORE: &str = "bucket.restore";
pub(crate) const FROM_SNAPSHOT: &str = "restore.from.snapshot";
const NO_SECRET: &str = "the URL cannot have a user, a password or parameters. Write it as s3://BUCKET/PREFIX, \
    and give credentials in variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";

/// `--bucket` names a cluster's bucket if there is a database. Otherwise it sets [`URL`].
pub(super) fn assign_flag(layers: &mut [Layer]) {
    if last_value(layers, cluster::DATABASE).is_none() {
        for (name, given) in layers.iter_mut().flat_map(|it| &mut it.settings) {
            if given.place == Place::Flag("--bucket") {
                *name = URL;
            }
        }
    }
}

/// Lets a cluster start with the configuration of the single broker that it has replaced: removes the settings of the backup.
///
/// They stay if the URL could be meant for the cluster's records, so that [`check`] refuses them.
pub(super) fn set_backup_aside(layers: &mut [Layer]) {
    let Some(url) = last_value(layers, cluster::DATABASE).and(last_value(layers, URL)) else { return };
    let has_bucket = last_value(layers, cluster::BUCKET).is_some();
    if has_bucket || bucket_folder(url).is_some() {
        let removed = remove(layers, |name, place| match name {
            KEY_FILE => !has_bucket && !matches!(place, Place::Flag(_)),
            _ => [URL, FAILOVER].contains(&name),
        });
        let note = |(name, place)| {
            format!("{place}: {name} has no effect, because a cluster has no continuous backup")
        };
        layers[0].notes.extend(removed.into_iter().map(note));
    }
}

/// Refuses settings that contradict each other, and a URL that may have a secret.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let bucket = &config.settings.bucket;
    let is_cluster = cluster::database_url(&config.settings).is_some();
    let is_snapshot = config.settings.given(FROM_SNAPSHOT) == Some(&Value::Boolean(true));
    let (name, why) = if bucket.url.as_deref().is_some_and(may_have_secret) {
        (URL, NO_SECRET)
    } else if config.settings.cluster.bucket.as_deref().is_some_and(may_have_secret) {
        (cluster::BUCKET, NO_SECRET)
    } else if is_cluster && bucket.url.is_some() {
        (URL, "this is for a single broker; a cluster takes its bucket from --bucket or cluster.bucket")
    } else if bucket.restores && is_cluster {
        (RESTORE, "--restore is for a single broker; to restore a cluster, restore its database")
    } else if is_snapshot && is_cluster {
        (FROM_SNAPSHOT, "--from-snapshot is for the data directory of a single broker")
    } else if is_snapshot && bucket.restores {
        (
            FROM_SNAPSHOT,
            "--from-snapshot uses the data directory, and --restore the bucket: leave out one of them",
        )
    } else if bucket.fails_over && is_cluster {
        (
            FAILOVER,
            "--failover is for a single broker; the brokers of a cluster replace each other without it",
        )
    } else if bucket.fails_over && bucket.url.is_none() {
        (FAILOVER, "a failover needs the bucket: add --bucket URL")
    } else if config.settings.durability == Durability::Bucket && bucket.url.is_none() && !is_cluster {
        ("durability", "acknowledging from the bucket needs a bucket: add --bucket URL")
    } else if config.settings.durability == Durability::Bucket && bucket.is_unfenced && !bucket.fails_over {
        ("durability", "acknowledging from the bucket needs conditional writes: remove bucket.unfenced")
    } else if bucket.fails_over && bucket.is_unfenced {
        (
            FAILOVER,
            "a failover needs conditional writes, or two machines could both take over: remove bucket.unfenced",
        )
    } else if bucket.fails_over && (bucket.restores || bucket.restore_at.is_some()) {
        (
            FAILOVER,
            "--failover restores by itself, so leave out --restore and --at. To go back in time, start once without --failover",
        )
    } else if bucket.restores && bucket.url.is_none() {
        (RESTORE, "a restore needs the bucket: add --bucket URL")
    } else if bucket.restore_at.is_some() && !bucket.restores {
        ("bucket.restore.at", "this needs --restore or bucket.restore=true")
    } else if bucket.lag_max.is_some_and(|it| it < 2 * bucket.interval) {
        (
            "bucket.max.lag.ms",
            "write at least twice bucket.interval.ms, or a healthy broker would refuse records",
        )
    } else {
        return Ok(());
    };
    Err(config.fault("", name, why))
}

/// Refuses a bucket without a key if a variable seems to name one. A prefix cannot get its key later.
pub(super) fn refuse_ignored_key(config: &Config, machine: &impl Host) -> Result<(), ConfigError> {
    let has_bucket = config.settings.bucket.url.is_some() || config.settings.cluster.bucket.is_some();
    if !has_bucket || config.place(KEY_FILE).is_some() {
        return Ok(());
    }
    let names = machine.variables().into_iter().filter_map(|(name, _)| name.into_string().ok());
    let is_meant = |name: &String| {
        let name = name.to_ascii_uppercase();
        name == "BUCKET_KEY_LOCATION"
            || ["OTTLA", "KAFKA"]
                .iter()
                .any(|prefix| name.strip_prefix(prefix).is_some_and(resembles_key_file))
    };
    let Some(name) = names.filter(is_meant).min() else { return Ok(()) };
    let why = format!(
        "Ottla does not read this variable, so the bucket would not be encrypted. Set {} to the key file, or to off",
        name_for(KEY_FILE)
    );
    Err(ConfigError::new(Place::Variable(name), why))
}

/// Whether an unknown name is probably meant as [`KEY_FILE`].
pub(super) fn resembles_key_file(name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace(['.', '_', '-'], "");
    let is_typo = nearest_within(&letters, ["bucketkeylocation"], 2).is_some();
    letters.contains("bucketkey") || letters.contains("bucketencrypt") || is_typo
}

/// No store takes such a URL. It is refused here, because logs and `--show-config` show the URL of a bucket.
fn may_have_secret(url: &str) -> bool {
    url.contains(['@', '?', '=']) && !bucket_folder(url).is_some_and(|path| path.is_absolute())
}
