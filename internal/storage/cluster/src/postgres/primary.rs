//! Two states in which a primary answers, but cannot take records: it is read-only, or it lacks its synchronous standby.
//!
//! A primary is *read-only* if `default_transaction_read_only` is on. Ottla's sessions override that setting, because a broker
//! must write to own partitions and to delete records. The queries here leave nothing in a session, so they are safe behind any pooler.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::timeout;

use super::{
    connection::{Connection, Ending, end},
    url::Target,
};
use crate::meta::Lost;

/// The time that a host has to tell whether it takes writes.
const PROBE_MAX: Duration = Duration::from_secs(3);

pub(super) async fn is_standby(connection: &Connection) -> Result<bool, Lost> {
    Ok(connection.value("SELECT pg_is_in_recovery()").await? == "t")
}

/// Whether the session would be read-only without its override. It stays so if it began with a setting of its role or its
/// database that is now removed.
pub(super) async fn is_read_only(connection: &Connection) -> Result<bool, Lost> {
    // Postgres applies the settings of roles and databases only to new sessions. NULL lifts the override for this statement.
    let query = "SELECT coalesce(
        (SELECT split_part(setting, '=', 2) FROM pg_db_role_setting, unnest(setconfig) setting
         WHERE setting LIKE 'default_transaction_read_only=%' AND setrole IN (0, quote_ident(session_user)::regrole)
           AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
         ORDER BY setrole DESC, setdatabase DESC LIMIT 1),
        set_config('default_transaction_read_only', NULL, true))::boolean";
    Ok(connection.value(query).await? == "t")
}

/// Whether a new connection to some host takes writes. `None` if none does, but one of several hosts is silent.
pub(super) async fn takes_writes_anywhere(target: &Target) -> Option<bool> {
    let probe = |host| async move { timeout(PROBE_MAX, takes_writes(target, host)).await.ok().flatten() };
    let answers = join_all((0..target.hosts()).map(probe)).await;
    let is_found = answers.contains(&Some(true));
    (is_found || answers.len() == 1 || !answers.contains(&None)).then_some(is_found)
}

/// `None` if no address of the host answers.
async fn takes_writes(target: &Target, host: usize) -> Option<bool> {
    let mut answer = None;
    for address in target.addresses(host).await.ok()? {
        let ending = EndsOnDrop(Ending::default());
        let ask = async {
            let connection = Connection::open(&address, &ending.0, &Arc::default()).await?;
            Ok::<_, Lost>(!is_standby(&connection).await? && !is_read_only(&connection).await?)
        };
        answer = ask.await.ok().or(answer);
        if answer == Some(true) {
            break;
        }
    }
    answer
}

/// Names the standby if a session of a broker has waited 5 s for it.
///
/// Such a session stays until the standby returns, even if its client has gone. So no broker may join meanwhile: each attempt
/// would leave another one.
pub(super) async fn awaited_standby(connection: &Connection) -> Result<Option<Lost>, Lost> {
    let query = "SELECT current_setting('synchronous_standby_names') FROM pg_stat_get_activity(NULL) session
        WHERE current_setting('synchronous_standby_names') <> '' AND wait_event = 'SyncRep' AND query_start < now() - interval '5 s'
          AND EXISTS (SELECT FROM pg_locks WHERE pid = session.pid AND locktype = 'advisory' AND mode = 'ShareLock' OFFSET 0)
        LIMIT 1";
    let names = connection.value(query).await?;
    Ok((!names.is_empty()).then(|| Lost::absent_standby(&names)))
}

/// Closes a connection, even if its server owes an answer.
struct EndsOnDrop(Ending);

impl Drop for EndsOnDrop {
    fn drop(&mut self) {
        end(&self.0, Lost("the connection is closed".into()));
    }
}
