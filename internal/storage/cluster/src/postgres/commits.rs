//! The statement that acknowledges batches, and the count of its calls.
//!
//! While any session holds an old snapshot, Postgres keeps all versions of a row, and a lookup reads all that have its key.
//! So a commit with batches looks up no key whose row keeps changing:
//!
//! - It locks a row in `commit_right`, because each heartbeat changes the row in `broker`. Deleting that row deletes this one,
//!   so the fence of any release waits for the lock.
//! - It counts in `commit_count`, whose key changes after 32 commits. Updates under one key need no vacuum.

use super::{
    additions::{Addition, with_inherited_rights},
    connection::{Connection, durably},
};
use crate::meta::Lost;

/// Takes the objects, and the last known span. A mark names a commit without objects, and release 0.3 looks for that in `life`.
pub(super) const COMMIT: &str = concat!(
    "WITH me AS (SELECT life FROM commit_right WHERE life = $1 FOR KEY SHARE),
     counted AS (UPDATE commit_count SET commits = commits + 1, span = (commits + 1) / 32
         WHERE life = $1 AND span >= $10 AND EXISTS (SELECT FROM me) RETURNING commits, span),
     marked AS (UPDATE life SET commits = counted.commits FROM counted WHERE life = $1 AND cardinality($2::bigint[]) = 0),
     added AS (INSERT INTO object SELECT $1, new.* FROM counted,
         unnest($2::bigint[], $3::smallint[], $4::bigint[], $5::bigint[], $6::varbit[], $7::bigint[], $8::bytea[], $9::bytea[]) new)
     SELECT (SELECT value FROM counter WHERE name = 'topics'), span, ",
    durably!(),
    " FROM counted"
);

/// Replaces [`COMMIT`] while its tables are missing. It returns the span unchanged.
pub(super) const COMMIT_WITHOUT_TABLES: &str = concat!(
    "WITH me AS (SELECT life FROM broker WHERE life = $1 FOR KEY SHARE),
     counted AS (UPDATE life SET commits = commits + 1 FROM me WHERE life.life = me.life),
     added AS (INSERT INTO object SELECT life, new.* FROM me,
         unnest($2::bigint[], $3::smallint[], $4::bigint[], $5::bigint[], $6::varbit[], $7::bigint[], $8::bytea[], $9::bytea[]) new)
     SELECT (SELECT value FROM counter WHERE name = 'topics'), $10::bigint, ",
    durably!(),
    " FROM me"
);

/// The number of an incarnation's commits. Releases up to 0.3 count in `life`.
pub(super) const COUNT: &str =
    "SELECT greatest(commits, (SELECT commits FROM commit_count WHERE life = $1 ORDER BY span DESC LIMIT 1))
     FROM life WHERE life = $1";

/// Prepares the connection for commits, and adds their tables if they are missing and allowed. Returns whether they exist.
pub(super) async fn prepare(connection: &Connection) -> Result<bool, Lost> {
    let exists = "EXISTS (SELECT FROM pg_constraint WHERE conname = 'commit_right_life_fkey' AND confrelid = 'broker'::regclass)";
    if connection.value(&format!("SELECT {exists}")).await? != "t"
        && !Addition::Commits.is_allowed(connection).await?
    {
        return Ok(false);
    }
    // The tables look tiny to the planner, but a scan would read all old versions.
    // The foreign key locks `broker`. Heartbeats fail after 1 s behind that lock, so this waits briefly, and not for a standby.
    let prepare = format!(
        "SET enable_seqscan = off; SET enable_bitmapscan = off;
         DO $$ BEGIN
             IF {exists} THEN RETURN; END IF;
             SET LOCAL lock_timeout = '200ms'; SET LOCAL synchronous_commit = off;
             FOR attempt IN 1..8 LOOP
                 BEGIN
                     LOCK TABLE broker IN SHARE ROW EXCLUSIVE MODE;
                     IF NOT {exists} THEN
                         {}
                         INSERT INTO fact VALUES ('has_commit_tables', '') ON CONFLICT DO NOTHING;
                     END IF;
                     RETURN;
                 EXCEPTION WHEN lock_not_available THEN PERFORM pg_sleep(0.6);
                 END;
             END LOOP;
             RAISE 'another session keeps the table broker locked';
         END $$",
        with_inherited_rights(include_str!("commits.sql"))
    );
    connection.client.batch_execute(&prepare).await?;
    Ok(true)
}
