//! The tables with chunks, and the choice of one for a new object. Objects that expire together share a table.
//!
//! A table's row in `chunk_table` has one of these states:
//!
//! | state | the table |
//! |---|---|
//! | `free` | has no rows |
//! | `open` | takes objects that expire shortly before its `expires_at` |
//! | `closed` | takes objects only if no table is free or empty |
//! | `empty` | has had no object since its `expires_at`, but an older snapshot may need its rows |
//!
//! Invariant: a writer locks its table, and then checks that it is open or closed. So no snapshot that sees a table as
//! empty sees an object in it.

use std::{fmt, time::Duration};

use tokio_postgres::{Error, Row};

use super::Failure;
use crate::{
    meta::Lost,
    objects::IncarnationId,
    postgres::connection::{Connection, Sql, durably, sql},
};

/// How many tables there are besides the old one. The set is fixed, because a dump fails if a table disappears, and logical
/// replication stops at a new one. This is part of the format.
const TABLES: i16 = 128;
/// A table covers this share of a lifetime and of all bytes, divided by the number of spare tables. So it covers a sixteenth at
/// first, and more when tables get scarce.
pub(super) const SHARE: u32 = 8;
/// A table covers at least this time.
const SPAN_MIN: Duration = Duration::from_secs(2);
/// A much longer lifetime would leave the database's range of times.
const LIFETIME_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// PL/pgSQL that returns while another broker creates tables. Two brokers may both do that while the first shard moves.
pub(super) const UNLESS_OTHERS_CREATE: &str =
    "IF NOT pg_try_advisory_xact_lock(current_setting('ottla.locks')::int, 0) THEN RETURN; END IF;";

/// An expression for the name of the table that the connection has [chosen](choose).
pub(super) const CHOSEN: &str = "'chunk_' || current_setting('ottla.table')";
/// The error of a transaction whose chosen table no longer takes objects.
const OUTDATED_CHOICE: &str = "OT002";

/// The number of a table with chunks. It is displayed as the table's name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Table(pub(super) i16);

impl Table {
    /// The table `chunk`. It takes no objects, but may have some from before the others existed.
    pub(super) const OLD: Self = Self(0);

    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..=TABLES).map(Self)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::OLD { f.write_str("chunk") } else { write!(f, "chunk_{}", self.0) }
    }
}

/// A condition that holds if a table exists. Unlike `to_regclass`, it sees the work of the last holder of an advisory lock.
pub(in crate::postgres) fn exists(table: &str) -> String {
    format!("EXISTS (SELECT FROM pg_tables WHERE schemaname = current_schema() AND tablename = '{table}')")
}

/// PL/pgSQL that creates the tables `chunk_N`.
pub(in crate::postgres) fn create_chunk_tables() -> String {
    format!(
        "FOR number IN 1..{TABLES} LOOP
             EXECUTE format('CREATE TABLE chunk_%s (LIKE chunk INCLUDING STORAGE INCLUDING INDEXES)
                             WITH (autovacuum_enabled = false, vacuum_index_cleanup = on)', number);
             EXECUTE format('ALTER TABLE chunk_%s ALTER key SET STATISTICS 1, ALTER number SET STATISTICS 1,
                             ALTER bytes SET STATISTICS 0', number);
         END LOOP;"
    )
}

/// The statements that create `chunk_table`, and list all tables in it.
pub(in crate::postgres) fn create_list() -> String {
    format!(
        "{}
         INSERT INTO chunk_table SELECT number, CASE number WHEN 0 THEN 'closed' ELSE 'free' END FROM generate_series(0, {TABLES}) number;",
        include_str!("layout.sql")
    )
}

/// Runs PL/pgSQL behind the fence, and undoes it if a lock is busy. It holds its locks neither while it waits for this
/// broker, nor for a standby. A crash can undo it, but only together with all later changes.
pub(super) async fn unless_locked(
    connection: &Connection,
    me: IncarnationId,
    code: &str,
) -> Result<(), Failure> {
    let block = format!(
        "DO $block$ BEGIN
             SET LOCAL synchronous_commit = off; SET LOCAL lock_timeout = '500ms'; PERFORM hold({});
             {code}
         EXCEPTION WHEN lock_not_available THEN NULL;
         END $block$",
        me.0
    );
    Ok(connection.client.batch_execute(&block).await?)
}

/// Begins a durable transaction behind the fence.
pub(super) async fn begin(connection: &Connection, me: IncarnationId) -> Result<(), Failure> {
    Ok(connection.client.batch_execute(&begin_statements(me)).await?)
}

/// Like [`begin`], for a transaction that adds objects with this lifetime. Returns their table, which is not their `source`.
pub(super) async fn begin_copying(
    connection: &Connection,
    me: IncarnationId,
    lifetime: Duration,
    source: Table,
) -> Result<Table, Failure> {
    loop {
        let table = chosen(&connection.query(&choose(lifetime, source)).await?)?;
        match connection.client.batch_execute(&begin_in_chosen(me)).await {
            Err(error) if is_choice_outdated(&error) => connection.client.batch_execute("ROLLBACK").await?,
            begun => return Ok(begun.map(|()| table)?),
        }
    }
}

/// Statements that [`begin`], and lock the chosen table. They fail if [the choice is outdated](is_choice_outdated).
pub(super) fn begin_in_chosen(me: IncarnationId) -> String {
    format!(
        "{}; DO $$ BEGIN
             EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', {CHOSEN});
             PERFORM FROM chunk_table WHERE number = current_setting('ottla.table')::smallint AND state IN ('open', 'closed');
             IF NOT FOUND THEN RAISE 'the table takes no objects' USING ERRCODE = '{OUTDATED_CHOICE}'; END IF;
         END $$",
        begin_statements(me)
    )
}

/// Whether another choice must follow a rollback.
pub(super) fn is_choice_outdated(error: &Error) -> bool {
    error.code().is_some_and(|code| code.code() == OUTDATED_CHOICE)
}

/// These statements return no row.
fn begin_statements(me: IncarnationId) -> String {
    format!("BEGIN; DO $$ BEGIN PERFORM hold({}), {}; END $$", me.0, durably!())
}

/// Finds an open table that expires soon after the object, or opens one. Without a spare table, takes the one with the nearest expiry.
///
/// The session remembers the choice, so that later statements need not wait for the answer.
pub(super) fn choose(lifetime: Duration, source: Table) -> Sql {
    // The search allows a longer span, because more tables may be spare than when one was opened.
    // Of the empty tables, the latest one is the furthest from its truncation.
    sql!(
        "WITH others AS (SELECT * FROM chunk_table WHERE number NOT IN (0, $4::smallint)),
         wanted AS (
             SELECT now() + make_interval(secs => $1) AS expiry, make_interval(secs => greatest($1 * $2 / (count(*) + 1), $3)) AS span
             FROM others WHERE state IN ('free', 'empty')),
         fitting AS (
             SELECT number FROM others, wanted WHERE state = 'open' AND expires_at BETWEEN expiry AND expiry + span * 1.25
             ORDER BY expires_at LIMIT 1),
         opened AS (
             UPDATE chunk_table SET state = 'open', expires_at = expiry + span, erased_at = now() FROM wanted
             WHERE number = (
                 SELECT number FROM chunk_table WHERE number NOT IN (0, $4) AND state IN ('free', 'empty') AND NOT EXISTS (TABLE fitting)
                 ORDER BY state = 'empty', expires_at DESC, number LIMIT 1 FOR UPDATE SKIP LOCKED)
             RETURNING number)
         SELECT set_config('ottla.table', coalesce((TABLE fitting), (TABLE opened), (
                    SELECT number FROM others, wanted WHERE state IN ('open', 'closed')
                    ORDER BY abs(extract(epoch FROM expires_at - expiry)) LIMIT 1))::text, false),
                set_config('synchronous_commit', 'off', true)",
        lifetime.min(LIFETIME_MAX).as_secs_f64(),
        f64::from(SHARE),
        SPAN_MIN.as_secs_f64(),
        source.0,
    )
}

/// Reads the answer to [`choose`].
pub(super) fn chosen(rows: &[Row]) -> Result<Table, Lost> {
    let number = rows.first().and_then(|row| row.get::<_, Option<&str>>(0)?.parse().ok());
    number.map(Table).ok_or_else(|| Lost("chunk_table lists no table that takes objects".into()))
}
