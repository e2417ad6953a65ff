//! Two states in which a primary answers, but cannot take records: it is read-only, or it lacks its synchronous standby.
//!
//! A primary is *read-only* if `default_transaction_read_only` is on. Ottla's sessions override that setting, because a broker
//! must write to own partitions and to delete records. The queries here leave nothing in a session, so they are safe behind any pooler.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    connection::{Closer, Connection},
    session::too_slow,
    url::Target,
};
use crate::{candidates::first_address, meta::Lost};

/// The time that a host has to tell whether it takes writes.
const PROBE_MAX: Duration = Duration::from_secs(3);
/// The least time that all hosts have to show that they are primaries too.
const OTHER_PRIMARIES_WAIT: Duration = Duration::from_secs(2);

/// Tells the runs of primaries apart, whatever their addresses are. `None` on a standby.
pub(super) async fn run(connection: &Connection) -> Result<Option<String>, Lost> {
    let query = "SELECT extract(epoch FROM pg_postmaster_start_time()) WHERE NOT pg_is_in_recovery()";
    Ok(Some(connection.value(query).await?).filter(|run| !run.is_empty()))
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
    let addresses = &target.addresses(host).await.ok()?;
    let ask = |at: usize| async move {
        let closer = Closer::default();
        let connection = Connection::open(&addresses[at], &closer.0, &Arc::default()).await?;
        let (run, is_read_only) = tokio::try_join!(run(&connection), is_read_only(&connection))?;
        Ok(run.filter(|_| !is_read_only))
    };
    first_address(addresses.len(), ask).await.ok().map(|run| run.is_some())
}

/// How many different servers of the URL answer as primaries. After the first one, the others have only a short time.
pub(super) async fn count(target: &Target) -> usize {
    let ask = |host| async move {
        let addresses = &target.addresses(host).await.ok()?;
        let ask = |at: usize| async move {
            let address = &addresses[at];
            let closer = Closer::default();
            let answer = async { run(&Connection::open(address, &closer.0, &Arc::default()).await?).await };
            timeout(address.patience, answer).await.map_err(|_| too_slow(address.patience))?
        };
        first_address(addresses.len(), ask).await.ok()?
    };
    let began = Instant::now();
    let mut answers = FuturesUnordered::from_iter((0..target.hosts()).map(ask));
    let mut runs = BTreeSet::new();
    while runs.is_empty()
        && let Some(run) = answers.next().await
    {
        runs.extend(run);
    }
    let deadline = began + OTHER_PRIMARIES_WAIT.max(began.elapsed() * 2);
    while let Ok(Some(run)) = timeout_at(deadline, answers.next()).await {
        runs.extend(run);
    }
    runs.len()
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
