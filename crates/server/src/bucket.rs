//! Connects to the configured bucket, and opens a data directory that keeps its backup there.

use std::{
    env,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use ottla_engine::settings::Durability;
use ottla_health::catalogue::{BACKUP_OFF, BACKUP_ON_SAME_DISK};
use ottla_http::StartDelay;
use ottla_monitor::StopCause;
use ottla_storage::{
    Disk, Objects, bucket_folder,
    conditions::{Case, Conditions},
};
use ottla_storage_bucket::{
    Awaited, Bucket, BucketOptions, Copier, CopyOptions, KeyFile, OpenError, Wait,
    claims::{self, ClaimError},
    cuts::Target,
    restore::{Progress, RestoreError, RestoreOptions},
};
use ottla_storage_local::{Environment, LocalStorage, LocalStorageError, Options};
pub use ottla_storage_objects::Keys;
use ottla_storage_objects::{S3Options, is_busy, open_bucket, open_bucket_or_folder, with_keys};
use tokio::task::spawn_blocking;

use crate::{
    Error,
    config::{
        Config, ConfigError,
        bucket::{KEY_FILE, URL},
        cluster::BUCKET,
    },
    monitor::MonitorHost,
    secured_data,
};

/// The time between two lines about a restore.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The bucket of a single broker or of a cluster, if there is one. Variables give its server and credentials. All brokers and
/// commands open their bucket here, so that none can miss the key.
pub fn objects(config: &Config) -> Result<Option<Arc<dyn Objects>>, ConfigError> {
    let single = &config.settings.bucket;
    let cluster = &config.settings.cluster;
    if config.place(KEY_FILE).is_some() && single.key_file.is_none() && !single.is_key_off {
        return Err(config.fault(
            "",
            KEY_FILE,
            "the value is empty: name the key file, or write off for no encryption",
        ));
    }
    let Some(url) = single.url.clone().or(cluster.bucket.clone()) else {
        let why = "this key encrypts only a bucket, and neither a data directory nor a database: add --bucket URL, or leave out the key";
        return if single.key_file.is_some() { Err(config.fault("", KEY_FILE, why)) } else { Ok(None) };
    };
    let keys = single.key_file.as_ref().map(|file| read_keys(config, Path::new(file), &url)).transpose()?;
    // A proxy whose address is not UTF-8 must not be skipped.
    let texts = env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
    let uses_instance_role = single.uses_instance_role || cluster.uses_instance_role;
    let options = S3Options { url, variables: texts.collect(), uses_instance_role };
    let (setting, opened) = match single.url {
        Some(_) => (URL, open_bucket_or_folder(&options)),
        None => (BUCKET, open_bucket(&options)),
    };
    opened.map(|store| Some(with_keys(store, keys))).map_err(|error| config.fault("", setting, error))
}

fn read_keys(config: &Config, file: &Path, url: &str) -> Result<Keys, ConfigError> {
    let folder = bucket_folder(url).and_then(|folder| folder.canonicalize().ok());
    if folder.is_some_and(|folder| file.canonicalize().is_ok_and(|file| file.starts_with(folder))) {
        return Err(config.fault(
            "",
            KEY_FILE,
            "the key file is in the backup's folder; keep it on another disk",
        ));
    }
    let keys = Keys::read(file)
        .map_err(|error| config.fault("", KEY_FILE, format!("{}: {error}", file.display())))?;
    config.key_ids.get_or_init(|| keys.shown_ids());
    Ok(keys)
}

/// The key file, and the ids of the keys that it had at the start.
#[derive(Debug)]
struct UsedKeyFile {
    path: PathBuf,
    ids: Vec<String>,
}

impl KeyFile for UsedKeyFile {
    fn fault(&self) -> Option<String> {
        let fault = match Keys::read(&self.path).map(|keys| keys.shown_ids()) {
            Ok(found) => format!("the key {} is gone", self.ids.iter().find(|id| !found.contains(id))?),
            Err(error) => error.to_string(),
        };
        Some(format!(
            "{}: {fault}. Put the key back before the broker stops: a start and a restore need it",
            self.path.display()
        ))
    }
}

/// The bucket of a single broker, if it has one. This sends no request.
pub fn connect(config: &Config) -> Result<Option<Bucket>, Error> {
    let settings = &config.settings;
    let Some((url, objects)) = settings.bucket.url.as_ref().zip(objects(config)?) else { return Ok(None) };
    let options = BucketOptions {
        trusts_create: settings.bucket.is_unfenced,
        is_awaited: settings.durability == Durability::Bucket,
        is_busy,
        ..BucketOptions::new(url, settings.memory.bucket)
    };
    Bucket::new(objects, options).map(Some).map_err(Error::System)
}

/// Opens the data directory, after a restore if the configuration asks for one. `authenticates` tells whether any listener does.
pub(crate) async fn open(
    config: &mut Config,
    bucket: Bucket,
    authenticates: bool,
    environment: Environment,
    options: &Options,
    monitor: &MonitorHost,
) -> Result<(LocalStorage, Arc<Copier>), Error> {
    let settings = &config.settings.bucket;
    if settings.restores && matches!(claims::bucket_of(&*environment.disk, &config.data), Ok(Some(_))) {
        let at = settings.restore_at.map_or("", |_| " The broker has NOT gone back to the time of --at.");
        config.warnings.push(format!(
            "--restore has done nothing, because {} already has the data.{at} To restore again, move that directory away",
            config.data.display()
        ));
    }
    let super_users = config.settings.super_users.iter().filter_map(|it| it.strip_prefix("User:"));
    let restore = RestoreOptions {
        target: settings.restore_at.map_or(Target::Newest, Target::At),
        progress: Progress::default(),
        approve: Some(Arc::new(secured_data::approval(config, authenticates))),
        warn: None,
        super_users: super_users.map(String::from).collect(),
    };
    // A pipe cannot be read again.
    let key_file = settings.key_file.as_ref().map(PathBuf::from).filter(|path| path.is_file());
    let copy = CopyOptions {
        interval: settings.interval,
        is_awaited: config.settings.durability == Durability::Bucket,
        // The engine sets the history, because the stored settings may have a longer one than the configuration.
        history: Duration::MAX,
        max_lag: settings.lag_max,
        stop_limit: settings.stop_limit,
        is_key_off: settings.is_key_off,
        key_file: key_file
            .map(|path| Arc::new(UsedKeyFile { path, ids: config.bucket_key_ids().to_vec() }) as _),
        failover: settings.fails_over.then(|| restore.clone()),
        ..CopyOptions::default()
    };
    let progress = restore.progress.clone();
    let mut waits = copy.waits.subscribe();
    let restore = settings.restores.then_some(restore);
    let dir = config.data.clone();
    let options = options.clone();
    let own_bucket = bucket.clone();
    let open = move || ottla_storage_bucket::open(environment, &dir, &options, own_bucket, &copy, restore);
    if !config.settings.may_wait_at_start() {
        return Ok(open()?);
    }
    // The wait may never end, so the caller must be able to give it up.
    let mut waiting = CancelOnDrop(Some(bucket));
    let mut opening = spawn_blocking(move || log_during(&progress, open));
    let report = |wait: Option<Wait>| monitor.starting(wait.map(delay));
    let opened = loop {
        tokio::select! {
            opened = &mut opening => break opened,
            Ok(()) = waits.changed() => report(waits.borrow_and_update().clone()),
        }
    };
    report(None);
    waiting.0 = None;
    let opened = opened.map_err(|error| Error::System(error.into()))?.map_err(Error::from);
    // The caller reports a lost bucket.
    if let Err(error) = &opened
        && settings.fails_over
        && !is_lost(error)
        && !is_in_use(error)
    {
        let without_failover = Some(config.data.clone());
        monitor.stopping(Some(StopCause { why: error.to_string(), without_bucket: None, without_failover }));
    }
    opened
}

/// Whether another broker runs on the data directory.
fn is_in_use(error: &Error) -> bool {
    use LocalStorageError::InUse;
    matches!(
        error,
        Error::Open(InUse { .. })
            | Error::Bucket(
                OpenError::Claim(ClaimError::Directory(InUse { .. }))
                    | OpenError::Restore(RestoreError::Lock(InUse { .. }))
            )
    )
}

/// Probes need no user, so the reason names neither the bucket nor its error.
fn delay(Wait { awaited, why }: Wait) -> StartDelay {
    let reason = match awaited {
        Awaited::Owner => "the broker waits, because another broker owns its bucket",
        Awaited::Lease => "the broker waits until no other broker can have a lease of its bucket",
        Awaited::Upload => "the broker waits until its bucket has all of its data",
        Awaited::Bucket => "the broker waits, because it cannot use its bucket; its log has the error",
    };
    StartDelay { reason, fault: (awaited == Awaited::Bucket).then_some(why) }
}

struct CancelOnDrop(Option<Bucket>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(Bucket::cancel);
    }
}

/// Whether a start has failed because the data directory has lost its bucket, and can take it back.
pub(crate) fn is_lost(error: &Error) -> bool {
    use ClaimError::{Behind, Cloned, Replaced};
    matches!(error, Error::Bucket(OpenError::Claim(Replaced { .. } | Cloned { .. } | Behind { .. })))
}

/// Reports a start whose data has less protection than the operator may believe.
pub(crate) fn report_risks(config: &Config, disk: &dyn Disk, conditions: &Conditions) {
    let (cause, detail) = match (&config.settings.bucket.url, claims::bucket_of(disk, &config.data)) {
        (Some(url), _) if claims::shares_file_system(&config.data, url) => {
            (&BACKUP_ON_SAME_DISK, url.clone())
        }
        (None, Ok(Some(url))) => (&BACKUP_OFF, format!("its bucket is {url}")),
        (None, Err(error)) => (&BACKUP_OFF, error.to_string()),
        _ => return,
    };
    conditions.set(cause, vec![Case::of_broker(&detail)]);
}

fn log_during<T>(progress: &Progress, work: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        // Without its thread, the restore only logs no progress.
        let _ = thread::Builder::new().name("progress".into()).spawn_scoped(scope, move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let step = progress.to_string();
                if !step.is_empty() {
                    tracing::info!("{step}");
                }
            }
        });
        let _running = running;
        work()
    })
}
