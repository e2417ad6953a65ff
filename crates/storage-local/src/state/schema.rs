//! The schema of the state database: opens the file, checks its format, and migrates older formats.
//!
//! The format is identified by `application_id` and `user_version` in the file's header. The version is the
//! number of [`MIGRATIONS`] that were applied, or [`NEWEST`]. A released migration must never change; later changes are new
//! migrations.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use ottla_storage::{Access, Disk, FileKind};
use rusqlite::{Connection, OpenFlags, TransactionBehavior};

use super::error::StateError;
use crate::{disk::RealDisk, rewrite_range::rewrite_range};

/// "Ottl": distinguishes Ottla's files from other SQLite databases.
const APPLICATION_ID: i32 = 0x4f74_746c;
/// How long to wait for a lock that another program holds, such as a shell that was left open.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Length of the header of a -wal file in bytes.
const WAL_HEADER: i64 = 32;
/// Length of the header before each page in a -wal file, in bytes.
const FRAME_HEADER: i64 = 24;
/// How many prepared statements a connection caches. There are fewer than this.
const STATEMENTS: usize = 128;

/// The migrations from an empty database to the newest format. Each is one transaction.
const MIGRATIONS: [&str; 6] = [TOPICS, GROUPS, KEEP_RECORDS, SETTINGS, SECURITY, TRANSACTIONS];

/// Version 1.
const TOPICS: &str = "
    CREATE TABLE meta (
        key TEXT NOT NULL PRIMARY KEY,
        value ANY NOT NULL
    ) STRICT, WITHOUT ROWID;

    CREATE TABLE topics (
        id BLOB NOT NULL PRIMARY KEY CHECK (length(id) = 16),
        name TEXT NOT NULL,
        state TEXT NOT NULL CHECK (state IN ('live', 'deleting'))
    ) STRICT, WITHOUT ROWID;

    CREATE UNIQUE INDEX live_topic_names ON topics (name) WHERE state = 'live';

    CREATE TABLE partitions (
        topic BLOB NOT NULL REFERENCES topics (id) ON DELETE CASCADE,
        partition_index INTEGER NOT NULL CHECK (partition_index >= 0),
        log_id INTEGER NOT NULL UNIQUE CHECK (log_id > 0),
        PRIMARY KEY (topic, partition_index)
    ) STRICT, WITHOUT ROWID;

    CREATE TABLE topic_settings (
        topic BLOB NOT NULL REFERENCES topics (id) ON DELETE CASCADE,
        name TEXT NOT NULL,
        value TEXT NOT NULL,
        PRIMARY KEY (topic, name)
    ) STRICT, WITHOUT ROWID;

    INSERT INTO meta (key, value) VALUES ('next_log_id', 1), ('next_producer_id', 0);
";

/// Version 2. These tables have no foreign keys: with them, each commit of an offset would have to search for
/// a row twice. `check` finds the rows that foreign keys would forbid.
const GROUPS: &str = "
    CREATE TABLE groups (
        number INTEGER PRIMARY KEY,
        id TEXT NOT NULL UNIQUE,
        kind TEXT CHECK (kind IN ('classic', 'consumer')),
        epoch INTEGER CHECK (epoch BETWEEN -2147483648 AND 2147483647),
        protocol_type TEXT,
        state BLOB,
        empty_since INTEGER,
        CHECK ((kind IS NULL) = (epoch IS NULL)),
        CHECK ((kind IS NULL) = (protocol_type IS NULL)),
        CHECK ((kind IS NULL) = (state IS NULL))
    ) STRICT;

    CREATE TABLE group_members (
        group_number INTEGER NOT NULL,
        member_id TEXT NOT NULL,
        instance_id TEXT,
        client_id TEXT NOT NULL,
        client_host TEXT NOT NULL,
        state BLOB NOT NULL,
        UNIQUE (group_number, member_id)
    ) STRICT;

    CREATE TABLE offset_topics (
        number INTEGER PRIMARY KEY,
        id BLOB NOT NULL UNIQUE CHECK (length(id) = 16),
        name TEXT NOT NULL
    ) STRICT;

    CREATE TABLE group_offsets (
        group_number INTEGER NOT NULL,
        topic_number INTEGER NOT NULL,
        partition_index INTEGER NOT NULL CHECK (partition_index BETWEEN 0 AND 2147483647),
        offset INTEGER NOT NULL,
        leader_epoch INTEGER CHECK (leader_epoch BETWEEN -2147483648 AND 2147483647),
        metadata TEXT NOT NULL,
        committed_at INTEGER NOT NULL,
        expires_at INTEGER,
        PRIMARY KEY (group_number, topic_number, partition_index)
    ) STRICT, WITHOUT ROWID;

    CREATE VIEW committed_offsets AS
        SELECT groups.id AS group_id, offset_topics.name AS topic, partition_index, offset, leader_epoch, metadata,
            datetime(committed_at / 1000, 'unixepoch') AS committed_at
        FROM group_offsets JOIN groups ON groups.number = group_number
            JOIN offset_topics ON offset_topics.number = topic_number;
";

/// Version 3. Before this version, `retention.ms` had no effect. Topics from that time keep all their records.
const KEEP_RECORDS: &str = "
    INSERT OR IGNORE INTO topic_settings (topic, name, value)
        SELECT id, 'retention.ms', '-1' FROM topics WHERE state = 'live';
";

/// Version 4. The settings that clients changed, except those of topics.
const SETTINGS: &str = "
    CREATE TABLE settings (
        owner_kind TEXT NOT NULL CHECK (owner_kind IN ('broker', 'group', 'client-metrics')),
        owner TEXT NOT NULL,
        name TEXT NOT NULL,
        value TEXT NOT NULL,
        PRIMARY KEY (owner_kind, owner, name)
    ) STRICT, WITHOUT ROWID;
";

/// Version 5. Users, permissions and quotas.
const SECURITY: &str = "
    CREATE TABLE users (
        number INTEGER PRIMARY KEY,
        name TEXT NOT NULL,
        mechanism TEXT NOT NULL CHECK (mechanism IN ('SCRAM-SHA-256', 'SCRAM-SHA-512')),
        salt BLOB NOT NULL,
        iterations INTEGER NOT NULL CHECK (iterations BETWEEN 1 AND 4294967295),
        stored_key BLOB NOT NULL,
        server_key BLOB NOT NULL,
        UNIQUE (name, mechanism)
    ) STRICT;

    CREATE TABLE acls (
        resource_type TEXT NOT NULL,
        pattern_type TEXT NOT NULL,
        resource_name TEXT NOT NULL,
        principal TEXT NOT NULL,
        host TEXT NOT NULL,
        operation TEXT NOT NULL,
        permission TEXT NOT NULL,
        PRIMARY KEY (resource_type, pattern_type, resource_name, principal, host, operation, permission)
    ) STRICT, WITHOUT ROWID;

    CREATE TABLE quotas (
        user TEXT,
        client_id TEXT,
        ip TEXT,
        name TEXT NOT NULL,
        value REAL NOT NULL,
        UNIQUE (user, client_id, ip, name)
    ) STRICT;
";

/// Version 6. Transactional ids, and the partitions and offsets of open transactions.
const TRANSACTIONS: &str = "
CREATE TABLE transactions (
    number INTEGER PRIMARY KEY,
    id TEXT NOT NULL UNIQUE,
    producer_id INTEGER NOT NULL,
    producer_epoch INTEGER NOT NULL CHECK (producer_epoch BETWEEN 0 AND 32766),
    previous_id INTEGER,
    previous_epoch INTEGER CHECK (previous_epoch BETWEEN 0 AND 32766),
    is_previous_fenced INTEGER NOT NULL,
    timeout_ms INTEGER NOT NULL CHECK (timeout_ms BETWEEN 1 AND 2147483647),
    started_at INTEGER,
    is_committed INTEGER,
    updated_at INTEGER NOT NULL
) STRICT;

CREATE TABLE transaction_partitions (
    transaction_number INTEGER NOT NULL,
    topic BLOB NOT NULL CHECK (length(topic) = 16),
    partition_index INTEGER NOT NULL CHECK (partition_index BETWEEN 0 AND 2147483647),
    PRIMARY KEY (transaction_number, topic, partition_index)
) STRICT, WITHOUT ROWID;

CREATE TABLE pending_offsets (
    arrival INTEGER PRIMARY KEY,
    transaction_number INTEGER NOT NULL,
    group_number INTEGER NOT NULL,
    topic_number INTEGER NOT NULL,
    partition_index INTEGER NOT NULL CHECK (partition_index BETWEEN 0 AND 2147483647),
    offset INTEGER NOT NULL,
    leader_epoch INTEGER CHECK (leader_epoch BETWEEN -2147483648 AND 2147483647),
    metadata TEXT NOT NULL,
    committed_at INTEGER NOT NULL,
    UNIQUE (group_number, topic_number, partition_index, transaction_number)
) STRICT;

CREATE INDEX pending_offsets_by_transaction ON pending_offsets (transaction_number);
";

/// The tables of queues. A database of version 6 may lack them, and Ottla 0.2.0 ignores them.
const QUEUES: &str = "
CREATE TABLE shares (
    group_id TEXT NOT NULL,
    topic BLOB NOT NULL CHECK (length(topic) = 16),
    partition_index INTEGER NOT NULL CHECK (partition_index BETWEEN 0 AND 2147483647),
    version INTEGER NOT NULL,
    start INTEGER NOT NULL,
    finished INTEGER NOT NULL,
    log_start INTEGER NOT NULL,
    log_end INTEGER NOT NULL,
    state BLOB NOT NULL,
    PRIMARY KEY (group_id, topic, partition_index)
) STRICT;

CREATE TABLE lanes (
    number INTEGER PRIMARY KEY,
    topic TEXT NOT NULL,
    partition_index INTEGER NOT NULL CHECK (partition_index BETWEEN -1 AND 2147483647),
    has_dead_letters INTEGER NOT NULL,
    source TEXT NOT NULL,
    records INTEGER NOT NULL,
    bytes INTEGER NOT NULL,
    UNIQUE (topic, partition_index, has_dead_letters, source)
) STRICT;

CREATE TABLE forwards (number INTEGER PRIMARY KEY, lane INTEGER NOT NULL, due INTEGER NOT NULL, batch BLOB NOT NULL) STRICT;
CREATE INDEX forwards_by_due ON forwards (lane, due);
";

/// The table of the schema registry, which is added like those of queues. The body comes last, so that SQLite can read the other
/// columns without it.
const REGISTRY: &str = "
CREATE TABLE registry (
    revision INTEGER PRIMARY KEY,
    kind TEXT NOT NULL,
    subject TEXT NOT NULL,
    number INTEGER NOT NULL,
    head TEXT,
    body TEXT,
    UNIQUE (kind, subject, number)
) STRICT;
";

/// The newest format version. It has the tables of version 6, and may have ordered topics, queues, streams groups and schemas. Only the first
/// of those raises a database to it, so that Ottla 0.2.0 still opens the others.
const NEWEST: usize = MIGRATIONS.len() + 1;

pub(super) fn raise_to_newest(db: &Connection) -> rusqlite::Result<()> {
    let version: i64 = db.prepare_cached("PRAGMA user_version")?.query_row([], |row| row.get(0))?;
    if version < NEWEST as i64 { db.pragma_update(None, "user_version", NEWEST as i64) } else { Ok(()) }
}

pub(super) fn has_queues(db: &Connection) -> rusqlite::Result<bool> {
    db.table_exists(None, "shares")
}

pub(super) fn has_registry(db: &Connection) -> rusqlite::Result<bool> {
    db.table_exists(None, "registry")
}

/// Adds the table of the registry if it is missing.
pub(super) fn add_registry(db: &Connection) -> rusqlite::Result<()> {
    if has_registry(db)? { Ok(()) } else { db.execute_batch(REGISTRY) }
}

/// Opens the database for writing. Creates it if it is missing, and migrates an older format. When this
/// returns, the directory entry of a new file is durable.
pub(super) fn open(path: &Path) -> Result<Connection, StateError> {
    sync_found(path, sync_file).map_err(|error| StateError::Io { path: path.to_path_buf(), error })?;
    hide(path).map_err(|error| StateError::Io { path: path.to_path_buf(), error })?;
    let mut db = connect(path, path, OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE)?;
    let failed = |error| StateError::of(path, &error);
    let version = version(&db, path)?;
    make_durable(&db, path)?;
    overwrite_uncommitted(&mut db, version, path)?;
    rewrite_wal(&mut db, path)?;
    for (sql, version) in MIGRATIONS.iter().zip(1_i64..).skip(version) {
        let transaction = db.transaction().map_err(failed)?;
        transaction.execute_batch(sql).map_err(failed)?;
        transaction.pragma_update(None, "application_id", APPLICATION_ID).map_err(failed)?;
        transaction.pragma_update(None, "user_version", version).map_err(failed)?;
        let changes = transaction.changes();
        transaction.commit().map_err(failed)?;
        if *sql == KEEP_RECORDS {
            report_retention(&db, changes).map_err(failed)?;
        }
    }
    let queues = if has_queues(&db).map_err(failed)? { "" } else { QUEUES };
    let registry = if has_registry(&db).map_err(failed)? { "" } else { REGISTRY };
    db.execute_batch(&format!("BEGIN; {queues} {registry} COMMIT")).map_err(failed)?;
    sync_parent(path).map_err(|error| StateError::Io { path: path.to_path_buf(), error })?;
    Ok(db)
}

/// How many topics a message names.
const REPORTED_TOPICS: usize = 20;

/// Logs what the upgrade to version 3 means for existing topics. `kept` of them had no `retention.ms`.
fn report_retention(db: &Connection, kept: u64) -> rusqlite::Result<()> {
    if kept > 0 {
        tracing::warn!(
            topics = kept,
            "old records are deleted by retention.ms from this version on; so that the upgrade deletes nothing, \
             existing topics without that setting now have retention.ms=-1"
        );
    }
    let limited = "SELECT topics.name FROM topic_settings JOIN topics ON topics.id = topic
        WHERE topic_settings.name = 'retention.ms' AND value <> '-1' AND state = 'live' ORDER BY topics.name";
    let limited =
        db.prepare(limited)?.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<Vec<String>>>()?;
    if !limited.is_empty() {
        tracing::warn!(
            topics = limited.len(),
            "these topics set retention.ms themselves, so their old records are deleted from now on: {}{}",
            limited[..limited.len().min(REPORTED_TOPICS)].join(", "),
            if limited.len() > REPORTED_TOPICS { ", ..." } else { "" }
        );
    }
    Ok(())
}

/// Opens another connection to a database that is already [`open`].
pub(super) fn open_second(path: &Path) -> Result<Connection, StateError> {
    let db = connect(path, path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    make_durable(&db, path)?;
    Ok(db)
}

/// Opens another, read-only connection.
pub(super) fn open_reader(path: &Path) -> Result<Connection, StateError> {
    let db = open_second(path)?;
    db.pragma_update(None, "query_only", true).map_err(|error| StateError::of(path, &error))?;
    Ok(db)
}

/// Opens a connection to `name`, which is an SQLite name for the file `path`.
pub(super) fn connect(name: &Path, path: &Path, flags: OpenFlags) -> Result<Connection, StateError> {
    // Only one thread uses each connection, so SQLite needs no mutex.
    let connection = Connection::open_with_flags(name, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX);
    let db = connection.map_err(|error| StateError::of(path, &error))?;
    db.busy_timeout(BUSY_TIMEOUT).map_err(|error| StateError::of(path, &error))?;
    db.set_prepared_statement_cache_capacity(STATEMENTS);
    Ok(db)
}

/// The format version; 0 for an empty file. Fails for an unknown version.
pub(super) fn version(db: &Connection, path: &Path) -> Result<usize, StateError> {
    let number = |pragma: &str| db.pragma_query_value(None, pragma, |row| row.get::<_, i32>(0));
    let look = || {
        let tables = db.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get::<_, i64>(0))?;
        Ok((number("application_id")?, number("user_version")?, tables))
    };
    let (application, version, tables) = look().map_err(|error| StateError::of(path, &error))?;
    match usize::try_from(version) {
        Ok(0) if application == 0 && tables == 0 => Ok(0),
        Ok(version) if application == APPLICATION_ID && version > NEWEST => {
            Err(StateError::Newer { path: path.to_path_buf(), version, newest: NEWEST })
        }
        Ok(version) if application == APPLICATION_ID && version > 0 => Ok(version),
        _ => Err(StateError::Foreign { path: path.to_path_buf() }),
    }
}

/// Applies the settings for durable commits, and verifies them: if SQLite cannot apply a setting, it reports
/// the value that it uses instead.
fn make_durable(db: &Connection, path: &Path) -> Result<(), StateError> {
    let failed = |error| StateError::of(path, &error);
    let unsafe_setting = |setting: &'static str, value: String| StateError::NotDurable {
        path: path.to_path_buf(),
        setting,
        value,
    };
    let mode: String =
        db.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0)).map_err(failed)?;
    if mode != "wal" {
        return Err(unsafe_setting("journal_mode", mode));
    }
    // On macOS, a plain fsync leaves the data in the cache of the drive.
    db.pragma_update(None, "fullfsync", true).map_err(failed)?;
    db.pragma_update(None, "synchronous", "FULL").map_err(failed)?;
    let synchronous: i64 = db.pragma_query_value(None, "synchronous", |row| row.get(0)).map_err(failed)?;
    if synchronous != 2 {
        return Err(unsafe_setting("synchronous", synchronous.to_string()));
    }
    // The -wal file keeps its length, so that commits overwrite allocated blocks. Ottla makes the checkpoints
    // that restart the file.
    let set = |pragma: &str, value: i64| {
        db.pragma_update_and_check(None, pragma, value, |row| row.get::<_, i64>(0)).map_err(failed)
    };
    set("journal_size_limit", -1)?;
    set("wal_autocheckpoint", 0)?;
    db.pragma_update(None, "foreign_keys", true).map_err(failed)
}

/// Lets only the owner and the group read the database, because it has the keys of users. Creates an empty file if it
/// is missing. SQLite gives new files beside it the same permissions. Call this before the first connection is opened,
/// like [`sync_found`].
pub(super) fn hide(path: &Path) -> io::Result<()> {
    match File::options().write(true).create_new(true).mode(0o640).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => return created.map(drop),
    }
    for suffix in ["", "-wal", "-shm"] {
        let file = beside(path, suffix)?;
        let Ok(found) = fs::metadata(&file) else { continue };
        let mode = found.permissions().mode();
        if mode & 0o007 != 0 {
            // Only the owner can do this. Others must not fail to start because of it.
            let _ = fs::set_permissions(&file, Permissions::from_mode(mode & 0o770));
        }
    }
    Ok(())
}

/// Syncs the files as they were found. A killed broker may have left an unsynced commit in the -wal file.
/// SQLite reads it, but syncs it only with the next commit. Until then, a power cut could remove a topic that
/// already has records. Call this before the first connection is opened: closing a file releases SQLite's
/// locks on it.
///
/// After a disk error, the first sync reports that error, even in a new process. For the -wal file this is
/// ignored: [`rewrite_wal`] writes that file again, and its sync decides.
pub(super) fn sync_found(path: &Path, sync: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let _ = sync(&beside(path, "-wal")?);
    match sync(&beside(path, "")?) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

fn sync_file(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_data()
}

/// Overwrites what follows the last commit in the -wal file. After a failed sync, that can be a whole
/// transaction that SQLite reported as failed. While another program has the database open, SQLite ignores
/// its frames, but after a power cut it would accept them. A new commit replaces the first of these frames,
/// which invalidates the others.
fn overwrite_uncommitted(db: &mut Connection, version: usize, path: &Path) -> Result<(), StateError> {
    let wal = beside(path, "-wal").and_then(|name| match fs::metadata(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        found => Ok(found?.len()),
    });
    let wal_len = wal.map_err(|error| StateError::Io { path: path.to_path_buf(), error })?;
    let mut overwrite = || {
        let frames: i64 = db.query_row("PRAGMA wal_checkpoint(NOOP)", [], |row| row.get(1))?;
        let page: i64 = db.pragma_query_value(None, "page_size", |row| row.get(0))?;
        let committed = WAL_HEADER + frames.max(0) * (FRAME_HEADER + page);
        // A start on a full disk must not need space. The commit is one frame, which fits into the existing
        // file.
        if i64::try_from(wal_len).unwrap_or(i64::MAX) < committed + FRAME_HEADER + page {
            return Ok(());
        }
        let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
        // SQLite writes the page even if the value is unchanged.
        transaction.execute_batch(&format!("PRAGMA user_version = {version}"))?;
        transaction.commit()
    };
    overwrite().map_err(|error| StateError::of(path, &error))
}

/// Rewrites the -wal file. If the last sync of the previous broker failed, the file may be complete only in
/// memory, and another sync would not write it. The transaction prevents other programs from writing to the
/// file meanwhile.
fn rewrite_wal(db: &mut Connection, path: &Path) -> Result<(), StateError> {
    let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate);
    let transaction = transaction.map_err(|error| StateError::of(path, &error))?;
    let name = beside(path, "-wal").map_err(|error| StateError::Io { path: path.to_path_buf(), error })?;
    let written = match RealDisk::new(false).open(&name, Access::Write, FileKind::Cached) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => file.and_then(|file| {
            rewrite_range(file.as_ref(), 0..file.len()?)?;
            Ok(file.sync()?)
        }),
    };
    written.map_err(|error| StateError::Io { path: name, error })?;
    transaction.rollback().map_err(|error| StateError::of(path, &error))
}

/// The path of the file that SQLite keeps beside the database under this suffix. SQLite follows symbolic
/// links first, so the file is beside the link's target.
pub(super) fn beside(path: &Path, suffix: &str) -> io::Result<PathBuf> {
    let mut name = match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => path.to_path_buf(),
        target => target?,
    }
    .into_os_string();
    name.push(suffix);
    Ok(name.into())
}

/// Makes the directory entry of the file durable. SQLite does that only for its journals.
fn sync_parent(path: &Path) -> io::Result<()> {
    let path = beside(path, "")?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
