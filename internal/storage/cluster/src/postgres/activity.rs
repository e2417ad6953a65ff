//! The sessions of the server, as `ottla doctor` reports them. An ordinary role can run all queries here.

use std::time::Duration;

use ottla_storage::StateStoreError;
use tokio_postgres::Row;

use super::{Postgres, connection::sql, primary, session::CONNECTIONS};
use crate::meta::Lost;

/// See [`Postgres::activity`].
#[derive(Clone, Debug)]
pub struct ServerActivity {
    /// Whether `default_transaction_read_only` is on.
    pub is_read_only: bool,
    /// Names the synchronous standby if commits wait for it, or if no standby is connected.
    pub absent_standby: Option<Lost>,
    pub oldest_snapshot: Option<HeldSnapshot>,
    pub connections: ConnectionUse,
}

/// A snapshot or a transaction that keeps vacuum from removing rows.
#[derive(Clone, Debug)]
pub struct HeldSnapshot {
    /// A session, a prepared transaction or a replication slot.
    pub holder: String,
    /// How many transactions have written since.
    pub transactions: i64,
    /// Postgres hides it for the sessions of other roles.
    pub age: Option<Duration>,
}

/// The connections to the server, without those of the caller.
#[derive(Clone, Debug)]
pub struct ConnectionUse {
    /// How many more this role can open.
    pub spare: i64,
    /// The name of the limit that allows no more.
    pub limit: String,
    pub brokers: i64,
    /// How many the brokers have open.
    pub of_brokers: i64,
}

impl Postgres {
    /// Looks at the sessions of the server that was connected last.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn activity(&self) -> Result<ServerActivity, StateStoreError> {
        let session = self.session()?;
        let unconnected = sql!(
            "SELECT names FROM current_setting('synchronous_standby_names') names
             WHERE names <> '' AND NOT EXISTS (SELECT FROM pg_stat_replication)"
        );
        let unconnected = self.read(unconnected).await?.first().map(|row| Lost::absent_standby(row.get(0)));
        Ok(ServerActivity {
            is_read_only: session.in_time(primary::is_read_only(&session.reads)).await?,
            absent_standby: session.in_time(primary::awaited_standby(&session.reads)).await?.or(unconnected),
            oldest_snapshot: self.oldest_snapshot().await?,
            connections: self.connection_use().await?,
        })
    }

    async fn oldest_snapshot(&self) -> Result<Option<HeldSnapshot>, StateStoreError> {
        // A transaction that has written, in any database, makes each later snapshot as old as itself. So it comes first.
        // A standby's session has no database, and autovacuum has no role.
        let query = sql!(
            "SELECT holder, age(id)::bigint, extract(epoch FROM now() - since)::bigint FROM (
                 SELECT concat('session ', pid, ' of the role ', usename, ' (' || nullif(application_name, '') || ')'), id, xact_start, rank
                 FROM pg_stat_activity, LATERAL (VALUES (backend_xid, 0), (backend_xmin, 1)) held(id, rank)
                 WHERE pid <> pg_backend_pid() AND usename IS NOT NULL AND (rank = 0 OR coalesce(datname = current_database(), true))
                 UNION ALL SELECT 'the prepared transaction ' || quote_literal(gid), transaction, prepared, 0 FROM pg_prepared_xacts
                 UNION ALL SELECT 'the replication slot ' || slot_name, xmin, NULL, 1 FROM pg_replication_slots
             ) holders(holder, id, since, rank) WHERE id IS NOT NULL ORDER BY 2 DESC, rank, since LIMIT 1"
        );
        Ok(self.read(query).await?.first().map(|row| HeldSnapshot {
            holder: row.get(0),
            transactions: row.get(1),
            age: row.get::<_, Option<i64>>(2).map(|it| Duration::from_secs(it.max(0).cast_unsigned())),
        }))
    }

    async fn connection_use(&self) -> Result<ConnectionUse, StateStoreError> {
        let query = sql!(
            "WITH clients AS (SELECT pid, datname, usename FROM pg_stat_activity WHERE datname IS NOT NULL AND usename IS NOT NULL)
             SELECT most - used, name, (SELECT count(*) FROM broker),
                    (SELECT count(*) FROM pg_locks JOIN broker ON classid::bigint = life >> 32
                         AND objid::bigint = (life # current_setting('ottla.locks')::int) & 4294967295
                     WHERE locktype = 'advisory' AND mode = 'ShareLock' AND pid IN (SELECT pid FROM clients WHERE datname = current_database()))
             FROM (VALUES
                 ('max_connections',
                  current_setting('max_connections')::int - (SELECT sum(setting::int) FROM pg_settings
                      WHERE name IN ('superuser_reserved_connections', 'reserved_connections')),
                  (SELECT count(*) FROM clients)),
                 ('the connection limit of the role', (SELECT rolconnlimit FROM pg_roles WHERE rolname = session_user),
                  (SELECT count(*) FROM clients WHERE usename = session_user)),
                 ('the connection limit of the database', (SELECT datconnlimit FROM pg_database WHERE datname = current_database()),
                  (SELECT count(*) FROM clients WHERE datname = current_database()))
             ) limits(name, most, used) WHERE most >= 0 ORDER BY 1 LIMIT 1"
        );
        let connections = |row: &Row| ConnectionUse {
            spare: (row.get::<_, i64>(0) + CONNECTIONS as i64).max(0),
            limit: row.get(1),
            brokers: row.get(2),
            of_brokers: row.get(3),
        };
        let unknown = || StateStoreError::Failed("it shows no limit of connections".into());
        self.read(query).await?.first().map(connections).ok_or_else(unknown)
    }
}
