//! The checks of `ottla doctor` for a cluster's database, and for the bucket of a cluster or a single broker.

use std::{sync::Arc, time::Duration};

use ottla_cli::doctor::{Check, Fault, Flags, Status, command_of};
use ottla_engine::settings::{BrokerSettings, configurations};
use ottla_health::catalogue::{BUCKET_FAILS, DATABASE_LACKS_STANDBY, DATABASE_READ_ONLY, DATABASE_RESTORED};
use ottla_storage::{
    BUCKET_TOKEN_KEY, ObjectError, Objects, SettingStore, StoreFacts, bucket_folder, conditions::AFTER_LOSS,
};
use ottla_storage_cluster::{
    BucketFacts, ConnectionUse, HeldSnapshot, JoinError, Postgres, ServerActivity, ServerFacts,
    examine_bucket,
    meta::{Database, Lost, Meta},
    objects::IncarnationId,
};
use tokio::{runtime::Builder, time::timeout};

use super::{Machine, ServeError, config};
/// A deletion that is later than this, after its delay, counts as failed.
const DELETION_LATENESS_MAX: Duration = Duration::from_secs(3600);
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(1);
const FOLDER_PATIENCE: Duration = Duration::from_secs(15);
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(600);
/// The limit if Postgres hides the age. A busy broker makes this many commits in ten minutes.
const SNAPSHOT_TRANSACTIONS_MAX: i64 = 60_000;
/// A snapshot gets a note after this many transactions.
const SNAPSHOT_TRANSACTIONS_NOTED: i64 = 100;
/// The most connections of a command, or of a broker with a bucket.
const CONNECTIONS: i64 = 5;
const CONNECTIONS_WITHOUT_BUCKET: i64 = 11;

const DATABASE_FAILS: Fault = Fault {
    code: "database-fails",
    severity: Status::Problem,
    what: "The database cannot be used.",
    why: "Brokers serve nobody without it.",
    fix: "Check the URL, PGPASSWORD, and that the server runs. The first broker creates the tables.",
};
const STANDBY_FAILS: Fault = Fault {
    code: "database-host-fails",
    severity: Status::Warning,
    what: "A host of the database does not answer.",
    why: "The cluster cannot fail over to it.",
    fix: "Start it, or remove it from the URL.",
};
const TWO_PRIMARIES: Fault = Fault {
    code: "database-has-two-primaries",
    severity: Status::Problem,
    what: "Several hosts of the database take writes.",
    why: "Brokers without a bucket could split the cluster.",
    fix: "Stop the former primary, and make it a standby.",
};
const NOT_DURABLE: Fault = Fault {
    code: "database-not-durable",
    severity: Status::Warning,
    what: "The database can lose commits.",
    why: "Acknowledged records are lost with them.",
    fix: "Change this setting of Postgres.",
};
const NO_VACUUM: Fault = Fault {
    code: "database-not-vacuumed",
    severity: Status::Warning,
    what: "Autovacuum is off.",
    why: "Small batches pass through a table, which then grows for ever.",
    fix: "Set autovacuum = on in Postgres.",
};
const OLD_SNAPSHOT: Fault = Fault {
    code: "database-has-old-snapshot",
    severity: Status::Warning,
    what: "Postgres keeps deleted rows for an old snapshot.",
    why: "The tables grow, and heartbeats and offset commits get slower.",
    fix: "Let a backup finish. Otherwise end the session with pg_terminate_backend, finish the prepared transaction, or drop the slot.",
};
const FEW_CONNECTIONS: Fault = Fault {
    code: "database-lacks-connections",
    severity: Status::Warning,
    what: "The database has few spare connections.",
    why: "A broker may fail to start, to join again, or to store records under load.",
    fix: "Raise this limit, or close the connections of other programs.",
};
const DELETION_IS_LATE: Fault = Fault {
    code: "deletion-is-late",
    severity: Status::Warning,
    what: "Old objects are not deleted.",
    why: "The storage grows for ever.",
    fix: "Read the brokers' logs.",
};
const CANNOT_CLEAN: Fault = Fault {
    code: "bucket-cannot-be-cleaned",
    severity: Status::Problem,
    what: "Objects cannot be listed or deleted.",
    why: "The bucket grows for ever. Without listings, a single broker also has no backup.",
    fix: "If the store denies access, allow both for the prefix. In S3, that is s3:ListBucket and s3:DeleteObject.",
};
const NO_CONDITIONS: Fault = Fault {
    code: "bucket-lacks-conditional-writes",
    severity: Status::Warning,
    what: "The store has no conditional writes.",
    why: "A single broker refuses it, because two that start together could destroy the backup.",
    fix: "Use another store, or set bucket.unfenced=true and never start two brokers on this URL together.",
};
const SLOW_BUCKET: Fault = Fault {
    code: "bucket-is-slow",
    severity: Status::Warning,
    what: "A small upload took more than a second.",
    why: "Producers of large batches wait that long.",
    fix: "Use a bucket in the brokers' region.",
};
const WRONG_KEY: Fault = Fault {
    code: "bucket-key-does-not-fit",
    severity: Status::Problem,
    what: "Doctor's key does not fit the bucket.",
    why: "Doctor cannot examine the bucket. A broker or a restore with the same flags would be refused.",
    fix: "Give doctor the brokers' key file with --bucket-key FILE, or no key if they have none.",
};
const MISMATCH: Fault = Fault {
    code: "bucket-does-not-match",
    severity: Status::Problem,
    what: "The bucket does not match the database.",
    why: "Brokers refuse to start, or continue from an older state.",
    fix: "Give the brokers' own URLs. After a restore, this ends when the first broker has started, and you have \
          confirmed the takeover if it asks for that.",
};

/// Examines the database and the bucket that the flags name, and adds the checks to them.
///
/// # Errors
/// If a URL or a variable is invalid.
pub fn examine(flags: &mut Flags) -> Result<(), ServeError> {
    let cluster = flags.cluster.clone();
    let bucket = flags.bucket.clone();
    if cluster.is_none() && bucket.is_none() {
        return Ok(());
    }
    let bucket_key = flags.bucket_key.clone();
    let config =
        config::load(&config::Flags { cluster, bucket, bucket_key, ..config::Flags::default() }, &Machine)?;
    let database = flags.cluster.as_ref().map(|_| super::database(&config, None)).transpose()?;
    let bucket = flags.bucket.as_ref().map(|_| super::bucket(&config)).transpose()?.flatten();
    let runtime = Builder::new_current_thread().enable_all().build().map_err(ServeError::System)?;
    runtime.block_on(async {
        let mut meta = None;
        if let Some(database) = &database {
            flags.storage_checks.push(check_database(database, config.settings.clone(), &mut meta).await);
        }
        if let Some((bucket, url)) = bucket.zip(flags.bucket.as_ref()) {
            let connected = database.as_ref().map(|it| it as &dyn Database).zip(meta.as_deref());
            let is_encrypted = bucket.is_encrypted();
            let facts = match refuse_unused_folder(url, &*bucket).await {
                Ok(()) => examine_bucket(bucket, connected).await,
                Err(error) => Err(error.into()),
            };
            let needs_conditions = database.is_none() && !config.settings.bucket.is_unfenced;
            flags.storage_checks.push(check_bucket(
                url,
                facts,
                meta.is_some(),
                needs_conditions,
                is_encrypted,
            ));
        }
    });
    runtime.shutdown_background();
    Ok(())
}

/// Leaves the connections to the last primary in `meta`.
pub(super) async fn check_database(
    database: &Postgres,
    mut settings: BrokerSettings,
    meta: &mut Option<Arc<dyn Meta>>,
) -> Check {
    let name = database.to_string();
    let mut primaries = 0;
    let mut errors = Vec::new();
    for server in 0..database.servers() {
        match database.connect_to(server, IncarnationId(0)).await {
            Ok(Some(primary)) => (primaries, *meta) = (primaries + 1, Some(primary)),
            Ok(None) => {}
            Err(lost) => errors.push(lost.to_string()),
        }
    }
    let facts = match database.facts().await {
        Ok(facts) => facts,
        Err(error) => {
            let mut check = Check::new("database", &name);
            errors.extend((primaries > 0).then(|| error.to_string()));
            let detail =
                if errors.is_empty() { Lost::only_standbys().to_string() } else { errors.join("; ") };
            check.find(&DATABASE_FAILS, &name, detail, String::new());
            return check;
        }
    };
    settings.agree_with(&configurations(database.load_settings().await.unwrap_or_default()));
    let ServerFacts { version, syncs, has_synchronous_standby, vacuums, oldest_dead_object, bytes } = facts;
    let mut check =
        Check::new("database", format!("{name}: Postgres {version}, with {} MiB of tables", bytes >> 20));
    let findings = [
        (primaries > 1, &TWO_PRIMARIES, format!("{primaries} hosts take writes")),
        (!errors.is_empty(), &STANDBY_FAILS, errors.join("; ")),
        (!syncs, &NOT_DURABLE, "fsync is off".into()),
        (
            database.servers() > 1 && !has_synchronous_standby,
            &NOT_DURABLE,
            "synchronous_standby_names is empty".into(),
        ),
        (!vacuums, &NO_VACUUM, "autovacuum is off".into()),
        (
            oldest_dead_object > settings.cluster.deletion_delay + DELETION_LATENESS_MAX,
            &DELETION_IS_LATE,
            format!("one has waited for {} minutes", oldest_dead_object.as_secs() / 60),
        ),
    ];
    findings
        .into_iter()
        .filter(|it| it.0)
        .for_each(|(_, fault, detail)| check.find(fault, &name, detail, String::new()));
    if let Some(meta) = meta {
        match meta.recent_loss(AFTER_LOSS.unwrap_or_default()).await {
            Ok(Some(detail)) => {
                let bucket = if settings.bucket.key_file.is_some() {
                    " --bucket URL --bucket-key FILE"
                } else if database.has_bucket().await.is_ok_and(|it| it == Some(true)) {
                    " --bucket URL"
                } else {
                    ""
                };
                check.find(
                    &Fault::of(&DATABASE_RESTORED),
                    &name,
                    detail,
                    format!("ottla cluster check --records --cluster URL{bucket}"),
                );
            }
            Ok(None) => {}
            Err(error) => check.note(format!("it is unknown whether a failover has lost records: {error}")),
        }
    }
    let has_records = matches!(database.has_bucket().await, Ok(Some(false)));
    match database.activity().await {
        Ok(activity) => check_activity(&mut check, &name, activity, has_records),
        Err(error) => {
            check.note(format!("the standby, old snapshots and spare connections are unknown: {error}"))
        }
    }
    if has_records {
        check.note("the records are in these tables; watch the free space of the server's disk");
    }
    if database.servers() == 1 && !has_synchronous_standby {
        check.note(
            "Postgres shows no synchronous standby; a failover to another one can lose acknowledged records",
        );
    }
    check
}

fn check_activity(check: &mut Check, name: &str, activity: ServerActivity, has_records: bool) {
    let ServerActivity { is_read_only, absent_standby, oldest_snapshot, connections } = activity;
    if is_read_only {
        check.find(
            &Fault::of(&DATABASE_READ_ONLY),
            name,
            "default_transaction_read_only is on".into(),
            String::new(),
        );
    }
    if let Some(absent) = absent_standby {
        check.find(
            &Fault::of(&DATABASE_LACKS_STANDBY),
            name,
            absent.to_string(),
            command_of(&DATABASE_LACKS_STANDBY),
        );
    }
    if let Some(HeldSnapshot { holder, transactions, age }) = oldest_snapshot {
        let time = age.map(|age| format!("{} s and ", age.as_secs())).unwrap_or_default();
        let detail = format!("{holder} holds a snapshot that is {time}{transactions} transactions old");
        if age.map_or(transactions > SNAPSHOT_TRANSACTIONS_MAX, |age| age > SNAPSHOT_AGE_MAX) {
            check.find(&OLD_SNAPSHOT, name, detail, String::new());
        } else if transactions > SNAPSHOT_TRANSACTIONS_NOTED {
            check.note(detail);
        }
    }
    let ConnectionUse { spare, limit, brokers, of_brokers } = connections;
    let each = if has_records { CONNECTIONS_WITHOUT_BUCKET } else { CONNECTIONS };
    let needed = (brokers * each - of_brokers).max(0) + each + CONNECTIONS;
    let detail = format!(
        "{limit} leaves {spare} spare connections; full load, one more broker and one command need {needed}"
    );
    if spare < needed {
        check.find(&FEW_CONNECTIONS, name, detail, String::new());
    } else {
        check.note(detail);
    }
}

/// The probe would prepare the folder for uploads. Below an empty mount point, a running broker would then write to the wrong disk.
async fn refuse_unused_folder(url: &str, bucket: &dyn Objects) -> Result<(), ObjectError> {
    if bucket_folder(url).is_none() {
        return Ok(());
    }
    let why = match timeout(FOLDER_PATIENCE, bucket.revision(BUCKET_TOKEN_KEY)).await {
        Ok(Ok(None)) => "no broker has used this folder, or its disk is not mounted",
        Ok(found) => return found.map(drop),
        Err(_) => "the folder does not answer",
    };
    Err(ObjectError::Failed(why.into()))
}

pub(super) fn check_bucket(
    url: &str,
    facts: Result<BucketFacts, JoinError>,
    has_database: bool,
    needs_conditions: bool,
    is_encrypted: bool,
) -> Check {
    let BucketFacts { store, has_cluster, has_single_broker, has_other_database } = match facts {
        Ok(facts) => facts,
        Err(error) => {
            let fault = if matches!(error, JoinError::Key(_)) { WRONG_KEY } else { Fault::of(&BUCKET_FAILS) };
            let detail =
                if let JoinError::Bucket(error) = error { error.to_string() } else { error.to_string() };
            let mut check = Check::new("bucket", url);
            check.find(&fault, url, detail, String::new());
            return check;
        }
    };
    let StoreFacts { upload_time, has_conditions, keeps_versions, listing_error, deletion_error } = store;
    let cleaning_error = listing_error.or(deletion_error);
    // The first broker on a bucket has accepted the risk.
    let is_refused = !has_conditions && needs_conditions && !has_cluster && !has_single_broker;
    let encryption = if is_encrypted { "encrypted" } else { "not encrypted" };
    let mut check = Check::new(
        "bucket",
        format!("{url}: a small upload took {} ms; {encryption}", upload_time.as_millis()),
    );
    let findings = [
        (
            cleaning_error.is_some(),
            &CANNOT_CLEAN,
            cleaning_error.map(|error| error.to_string()).unwrap_or_default(),
        ),
        (is_refused, &NO_CONDITIONS, "it ignores or refuses If-None-Match".into()),
        (upload_time > UPLOAD_TIME_MAX, &SLOW_BUCKET, format!("{} ms", upload_time.as_millis())),
        (has_database && !has_cluster, &MISMATCH, "no cluster has used this prefix".into()),
        (
            has_other_database,
            &MISMATCH,
            "the database is a copy, a former primary, or that of another cluster".into(),
        ),
    ];
    findings
        .into_iter()
        .filter(|it| it.0)
        .for_each(|(_, fault, detail)| check.find(fault, url, detail, String::new()));
    if !has_conditions && has_single_broker {
        check.note("the store has no conditional writes, so the broker needs bucket.unfenced=true");
    }
    if keeps_versions {
        check.note("the bucket keeps old versions; without a rule that expires noncurrent versions, it grows for ever");
    }
    check
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_snapshots_and_few_connections_are_findings() {
        for (seconds, transactions, spare, has_records, expected) in [
            (Some(600), 1_000_000, 10, false, None),
            (Some(601), 0, 10, false, Some("database-has-old-snapshot")),
            (None, 60_001, 10, false, Some("database-has-old-snapshot")),
            (None, 0, 9, false, Some("database-lacks-connections")),
            (None, 0, 33, true, Some("database-lacks-connections")),
            (None, 60_000, 34, true, None),
        ] {
            let age = seconds.map(Duration::from_secs);
            let activity = ServerActivity {
                is_read_only: false,
                absent_standby: None,
                oldest_snapshot: Some(HeldSnapshot { holder: String::new(), transactions, age }),
                connections: ConnectionUse { spare, limit: String::new(), brokers: 3, of_brokers: 15 },
            };
            let mut check = Check::new("database", "");
            check_activity(&mut check, "", activity, has_records);
            let shown = format!("{check:?}");
            let found = [OLD_SNAPSHOT.code, FEW_CONNECTIONS.code].into_iter().find(|it| shown.contains(it));
            assert_eq!(found, expected, "{shown}");
        }
    }
}
