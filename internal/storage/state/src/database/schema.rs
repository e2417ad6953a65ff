//! The schema of the state database: checks its format, and migrates the tables of older formats.
//!
//! The format is identified by `application_id` and `user_version` in the file's header. Up to version 6, the version is the
//! number of [`MIGRATIONS`] that were applied. A released migration must never change; later changes are new migrations.

use std::path::Path;

use rusqlite::Connection;

use super::{
    arrivals,
    erasure::MARK_ZEROED,
    error::StateError,
    pages::{APPLICATION_ID, TRAILERS_VERSION},
};

/// The migrations from an empty database to version 6.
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

/// The tables of queues. A database of version 6 may lack them.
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

/// The newest format version. It has the tables of versions 6 and 7, and its pages have trailers.
pub(super) const NEWEST: usize = TRAILERS_VERSION;

/// The statements that store a format version.
pub(super) fn set_version(version: usize) -> String {
    format!("PRAGMA application_id = {APPLICATION_ID}; PRAGMA user_version = {version}")
}

/// Creates all tables in an empty database.
pub(crate) fn create_tables(db: &Connection) -> rusqlite::Result<()> {
    migrate(db, 0, false)
}

/// Brings the tables of a database from `version` up to date, in the caller's transaction.
pub(super) fn migrate(db: &Connection, version: usize, has_trailers: bool) -> rusqlite::Result<()> {
    for sql in MIGRATIONS.iter().skip(version) {
        db.execute_batch(sql)?;
        if *sql == KEEP_RECORDS {
            report_retention(db, db.changes())?;
        }
    }
    if !has_queues(db)? {
        db.execute_batch(QUEUES)?;
    }
    add_registry(db)?;
    arrivals::add_table(db)?;
    if version == 0 {
        db.execute_batch(MARK_ZEROED)?;
    }
    let reached = if has_trailers { NEWEST } else { MIGRATIONS.len() };
    if version < reached { db.execute_batch(&set_version(reached)) } else { Ok(()) }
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

/// How many topics a message names.
const REPORTED_TOPICS: usize = 20;

/// Logs what the upgrade to version 3 means for existing topics. `kept` of them had no `retention.ms`.
fn report_retention(db: &Connection, kept: u64) -> rusqlite::Result<()> {
    if kept > 0 {
        // No condition: this explains an upgrade, and nothing has failed.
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
        // No condition: this explains an upgrade, and nothing has failed.
        tracing::warn!(
            topics = limited.len(),
            "these topics set retention.ms themselves, so their old records are deleted from now on: {}{}",
            limited[..limited.len().min(REPORTED_TOPICS)].join(", "),
            if limited.len() > REPORTED_TOPICS { ", ..." } else { "" }
        );
    }
    Ok(())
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
