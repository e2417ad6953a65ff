//! The tables of the catalog, and the rules between their rows. They exist only if the broker has had a bucket.

use rusqlite::Connection;

pub(crate) const NAMES: [&str; 3] = ["bucket_files", "bucket_pieces", "bucket_objects"];

const CREATE: &str = "
CREATE TABLE bucket_files (
    log INTEGER NOT NULL,
    number INTEGER NOT NULL,
    suffix TEXT NOT NULL,
    id INTEGER NOT NULL,
    since INTEGER NOT NULL,
    until INTEGER,
    len INTEGER NOT NULL,
    modified INTEGER NOT NULL,
    newest INTEGER NOT NULL,
    has_untimed INTEGER NOT NULL,
    content BLOB,
    is_remote INTEGER NOT NULL,
    is_damaged INTEGER NOT NULL,
    generation INTEGER NOT NULL,
    last_batch INTEGER NOT NULL,
    sample INTEGER NOT NULL,
    PRIMARY KEY (log, number, suffix, id, since)
) STRICT, WITHOUT ROWID;
CREATE INDEX bucket_files_by_id ON bucket_files (id);
CREATE INDEX ended_bucket_files ON bucket_files (until) WHERE until IS NOT NULL;

CREATE TABLE bucket_pieces (
    file INTEGER NOT NULL,
    position INTEGER NOT NULL,
    claim INTEGER NOT NULL,
    object INTEGER NOT NULL,
    at INTEGER NOT NULL,
    len INTEGER NOT NULL,
    crc INTEGER NOT NULL,
    since INTEGER NOT NULL,
    until INTEGER,
    PRIMARY KEY (file, position, claim, object)
) STRICT, WITHOUT ROWID;
CREATE INDEX bucket_pieces_by_object ON bucket_pieces (claim, object);
CREATE INDEX ended_bucket_pieces ON bucket_pieces (until) WHERE until IS NOT NULL;

CREATE TABLE bucket_objects (
    claim INTEGER NOT NULL,
    object INTEGER NOT NULL,
    len INTEGER NOT NULL,
    partly_used_at INTEGER,
    released INTEGER,
    PRIMARY KEY (claim, object)
) STRICT, WITHOUT ROWID;
CREATE INDEX partly_used_bucket_objects ON bucket_objects (partly_used_at) WHERE partly_used_at IS NOT NULL;
CREATE INDEX released_bucket_objects ON bucket_objects (released) WHERE released IS NOT NULL;
";

/// Whether a row of `bucket_objects` has pieces.
pub(crate) const HAS_PIECES: &str = "EXISTS (SELECT 1 FROM bucket_pieces WHERE claim = bucket_objects.claim AND object = bucket_objects.object)";
const LACKS_PIECES: &str = "until IS NULL AND len <>
    coalesce(length(content), (SELECT sum(len) FROM bucket_pieces WHERE file = id AND until IS NULL), 0)";
const LACKS_FILE: &str = "until IS NULL AND file NOT IN (SELECT id FROM bucket_files)";
const LACKS_OBJECT: &str = "NOT EXISTS (SELECT 1 FROM bucket_objects
    WHERE claim = bucket_pieces.claim AND object = bucket_pieces.object AND released IS NULL)";

pub(crate) fn exist(db: &Connection) -> rusqlite::Result<bool> {
    // `table_exists` would miss tables that another connection has created.
    db.prepare_cached("SELECT 1 FROM sqlite_schema WHERE name = 'bucket_files'")?.exists([])
}

pub(crate) fn create(db: &Connection) -> rusqlite::Result<()> {
    if exist(db)? { Ok(()) } else { db.execute_batch(CREATE) }
}

pub(crate) fn remove(db: &Connection) -> rusqlite::Result<()> {
    NAMES.iter().try_for_each(|name| db.execute_batch(&format!("DROP TABLE {name}")))?;
    db.execute_batch("DELETE FROM meta WHERE key = 'confirmed_base'")
}

/// Describes the rows that do not fit together.
pub(super) fn problems(db: &Connection) -> rusqlite::Result<Vec<String>> {
    let mut problems = Vec::new();
    if !exist(db)? {
        return Ok(problems);
    }
    for (table, condition, what) in [
        ("bucket_files", &*format!("NOT is_damaged AND {LACKS_PIECES}"), "whose pieces are incomplete"),
        ("bucket_pieces", LACKS_FILE, "of a missing file"),
        ("bucket_pieces", LACKS_OBJECT, "in a missing or released object"),
    ] {
        let select = format!("SELECT count(*) FROM {table} WHERE {condition}");
        let count: i64 = db.query_row(&select, [], |row| row.get(0))?;
        problems.extend((count > 0).then(|| format!("table {table} has {count} rows {what}")));
    }
    Ok(problems)
}

/// Makes salvaged rows fit together, and returns whether any did not. A copy that may be incomplete counts as damaged, so
/// the broker uploads the local file again. No object is released, because it may hold the only copy of a lost file.
pub(crate) fn mend(db: &Connection, is_outdated: bool) -> rusqlite::Result<bool> {
    let before = db.total_changes();
    db.execute_batch(&format!(
        "UPDATE bucket_files SET is_damaged = 1 WHERE NOT is_damaged AND ({is_outdated} AND NOT is_remote OR {LACKS_PIECES});
        INSERT OR REPLACE INTO bucket_objects SELECT claim, object, max(at + len), NULL, NULL
            FROM bucket_pieces WHERE {LACKS_OBJECT} GROUP BY claim, object;
        DELETE FROM bucket_pieces WHERE {LACKS_FILE}"
    ))?;
    Ok(db.total_changes() > before)
}
