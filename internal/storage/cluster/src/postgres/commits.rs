//! The statement that acknowledges batches, and the count of its calls.
//!
//! While any session holds an old snapshot, Postgres keeps all versions of a row, and a lookup reads all that have its key.
//! So a commit with batches looks up no key whose row keeps changing:
//!
//! - It locks a row in `commit_right`, because each heartbeat changes the row in `broker`. Deleting that row deletes this one,
//!   so the fence of any release waits for the lock.
//! - It counts in `commit_count`, whose key changes after 32 commits. Updates under one key need no vacuum.

use super::connection::{Connection, durably};
use crate::meta::Lost;

/// Takes the objects, and the last known span. A mark names a commit without objects, and a broker of 0.6.0 may look for that in `life`.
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

/// The number of an incarnation's commits. If it joined before `commit_count` existed, its count is in `life`.
pub(super) const COUNT: &str =
    "SELECT greatest(commits, (SELECT commits FROM commit_count WHERE life = $1 ORDER BY span DESC LIMIT 1))
     FROM life WHERE life = $1";

/// Prepares the connection for commits. Their tables look tiny to the planner, but a scan would read all old versions.
pub(super) async fn prepare(connection: &Connection) -> Result<(), Lost> {
    Ok(connection.client.batch_execute("SET enable_seqscan = off; SET enable_bitmapscan = off").await?)
}
