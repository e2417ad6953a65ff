//! The checks of a move for the new database, the new bucket and the old backup.

use std::{
    fs,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use ottla_cli::doctor::{Check, Fault, Status};
use ottla_records::TimestampMs;
use ottla_storage::SystemRandom;
use ottla_storage_bucket::{
    Bucket, claims,
    cuts::{Chain, ChainError, Target as Moment, show_time},
};
use ottla_storage_cluster::{EarlierRun, ImportError, JoinError, check_import, examine_bucket};
use ottla_storage_local::RealDisk;

use super::{Result, copier::Target, old_broker::OldBroker};
use crate::cluster::{
    Config, ServeError, database,
    doctor::{check_bucket, check_database},
};

/// A restore point may be this much older than the last write, besides the interval of the backup.
const LAG_MAX: Duration = Duration::from_secs(60);
/// How long a broker that was idle may take for its next restore point.
const CATCH_UP_SECONDS: u32 = 15;

const CLUSTER_REFUSED: Fault = Fault {
    code: "cluster-refused",
    severity: Status::Problem,
    what: "The import cannot fill this cluster.",
    why: "It must reach an empty database and a prefix of its own, and no broker may run on them.",
    fix: "Correct --cluster, --bucket or their credentials. The role needs CREATE on the database. If a private \
          authority has signed Postgres's certificate, name its file in the URL's sslrootcert.",
};
const OVERLAP: Fault = Fault {
    code: "bucket-overlaps-backup",
    severity: Status::Problem,
    what: "The cluster's bucket overlaps the backup.",
    why: "You could not delete the backup later without deleting the cluster's records.",
    fix: "Give the cluster a prefix beside the backup, or another bucket.",
};
const NO_BACKUP: Fault = Fault {
    code: "backup-missing",
    severity: Status::Warning,
    what: "The broker has no continuous backup to copy from.",
    why: "Clients must wait while the last run copies all records.",
    fix: "For a short pause, set bucket.url, restart the broker, and wait for its first restore point. A folder is enough.",
};
const BACKUP_LAGS: Fault = Fault {
    code: "backup-lags",
    severity: Status::Warning,
    what: "The backup lacks the broker's recent changes.",
    why: "Clients must wait while the last run copies them.",
    fix: "Let the backup catch up. `ottla doctor` tells why it is behind.",
};
const BACKUP_UNREADABLE: Fault = Fault {
    code: "backup-unreadable",
    severity: Status::Problem,
    what: "This command cannot read the backup.",
    why: "It copies most records from there, and tiered records are nowhere else.",
    fix: "Give it the broker's --config, variables and rights. If the first restore point is still being written, wait for it.",
};

/// The failed check, if one of the two prefixes contains the other.
pub(super) fn overlap(old: &Config, new: &Config) -> Option<Check> {
    let backup = old.settings.bucket.url.as_ref()?;
    let url = new.settings.cluster.bucket.as_ref()?;
    if !folders(backup).zip(folders(url)).all(|(one, other)| one == other) {
        return None;
    }
    // The scheme and the bucket are no prefix.
    let has_prefix = folders(backup).count() > 2;
    let proposal = has_prefix.then(|| format!("--bucket {}-cluster", backup.trim_end_matches('/')));
    let mut check = Check::new("bucket", url);
    check.find(&OVERLAP, url, format!("the backup is in {backup}"), proposal.unwrap_or_default());
    Some(check)
}

/// Checks that the cluster is empty or has imported the directory with this stamp. Examines its database and its bucket as doctor does.
pub(super) fn cluster(
    target: &Target,
    config: &Config,
    stamp: &str,
) -> Result<(Vec<Check>, Option<EarlierRun>), ServeError> {
    let reader = database(config, None)?;
    let random = SystemRandom::open().map_err(ServeError::System)?;
    Ok(target.runtime().block_on(async {
        let mut checks = Vec::new();
        let is_accepted = config.settings.cluster.accepts_unclean_failover;
        let importable =
            check_import(&target.database, target.objects.clone(), &random, is_accepted, stamp).await;
        // Doctor's check would only repeat a failure of the database, or miss the tables.
        if !matches!(importable, Err(ImportError::Cluster(JoinError::Database(_)))) {
            checks.push(check_database(&reader, config.settings.clone(), &mut None).await);
        }
        if let Some(url) = &config.settings.cluster.bucket {
            let facts = examine_bucket(target.objects.clone(), None).await;
            checks.push(check_bucket(url, facts, false, false, target.objects.is_encrypted()));
        }
        let mut check = Check::new("cluster", "looked for data and brokers in the new cluster");
        if let Err(error) = &importable {
            check.find(&CLUSTER_REFUSED, &reader.to_string(), error.to_string(), String::new());
        }
        checks.push(check);
        (checks, importable.ok().flatten())
    }))
}

/// Checks that the backup can be read, and that it is recent if the broker runs. `None` if this run needs no backup.
pub(super) fn backup(old: &OldBroker<'_>) -> Option<Check> {
    let subject = old.config.settings.bucket.url.clone().unwrap_or_else(|| old.dir.display().to_string());
    let (fault, detail) = match old.backup().and_then(|it| it.map(|it| newest_point(old, it)).transpose()) {
        Ok(None) if !old.is_running => return None,
        Ok(None) => (&NO_BACKUP, "bucket.url is not set".into()),
        Ok(Some((time, is_behind))) => {
            let newest = format!("the newest restore point is of {}", show_time(time));
            if !is_behind {
                return Some(Check::new("backup", format!("{subject}: {newest}")));
            }
            (&BACKUP_LAGS, newest)
        }
        Err(error) => (&BACKUP_UNREADABLE, error.to_string()),
    };
    let mut check = Check::new("backup", &subject);
    check.find(fault, &subject, detail, String::new());
    Some(check)
}

/// The time of the newest restore point, and whether it is behind.
fn newest_point(old: &OldBroker<'_>, backup: &Bucket) -> Result<(TimestampMs, bool)> {
    if !old.is_running {
        claims::check(&RealDisk::new(false), old.dir, backup)?;
    }
    let allowed = LAG_MAX.saturating_add(old.config.settings.bucket.interval);
    let due = last_write(old.dir).filter(|_| old.is_running).unwrap_or_default().saturating_sub(allowed);
    let is_behind = |time: TimestampMs| u128::try_from(time.0).unwrap_or(0) < due.as_millis();
    let newest = || Ok::<_, ChainError>(Chain::find(backup, Moment::Newest)?.last().time);
    let mut time = newest()?;
    for _ in 0..CATCH_UP_SECONDS {
        if is_behind(time) {
            backup.pause(Duration::from_secs(1))?;
            time = newest()?;
        }
    }
    Ok((time, is_behind(time)))
}

/// When the broker has last written its write-ahead log, since 1970.
fn last_write(dir: &Path) -> Option<Duration> {
    let files = fs::read_dir(dir.join("wal")).ok()?;
    files
        .filter_map(|file| file.ok()?.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok())
        .max()
}

fn folders(url: &str) -> impl Iterator<Item = &str> {
    url.split('/').filter(|it| !it.is_empty())
}
