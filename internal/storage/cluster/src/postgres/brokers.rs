//! The statements for the rows of brokers: joining, heartbeats, the roster and fencing.

use std::sync::atomic::Ordering;

use ottla_records::LeaderEpoch;
use ottla_storage::{Endpoint, Node, Versions};
use tokio_postgres::{
    Row,
    error::{DbError, Severity, SqlState},
};

use super::{
    blobs::reserve,
    connection::{Sql, column, sql},
    session::Session,
};
use crate::{
    assignment::targets::Targets,
    meta::{BrokerRow, Condition, Lost, Roster, ShardSet, StoredPlan},
    objects::IncarnationId,
};

/// Makes the other brokers read the roster soon.
pub(super) fn hint() -> Sql {
    sql!("SELECT pg_notify(current_schema(), '')::text")
}

pub(super) async fn join(session: &Session, node: &Node, condition: Condition) -> Result<bool, Lost> {
    session.note_read_only().await?;
    // The rows in `counter` tell the others what this incarnation can do. Brokers of 0.6.0 and the triggers on `peer` need all but `stands in:`.
    let insert = sql!(
        "WITH added AS (
             INSERT INTO broker (life, node, zone, listeners, hosts, ports, condition) VALUES ($1, $2, $3, $4, $5, $6, $7)
             ON CONFLICT (node) DO NOTHING RETURNING life, node),
         marked AS (
             INSERT INTO counter SELECT ability || node, life
             FROM added, unnest(ARRAY['format 2:', 'format 3:', 'calls:', 'lends:', 'repeats:', 'stands in:']) ability
             ON CONFLICT (name) DO UPDATE SET value = excluded.value),
         listed AS (
             INSERT INTO peer SELECT node, life, $8, $9 FROM added
             ON CONFLICT (node) DO UPDATE SET life = excluded.life, backend = excluded.backend, channel = excluded.channel),
         entitled AS (INSERT INTO commit_right SELECT life FROM added),
         counted AS (INSERT INTO commit_count SELECT life FROM added)
         INSERT INTO life (life) SELECT life FROM added RETURNING pg_notify(current_schema(), '')::text",
        session.incarnation.0,
        node.id,
        node.zone.clone(),
        column(&node.endpoints, |it| it.listener.clone()),
        column(&node.endpoints, |it| it.host.clone()),
        column(&node.endpoints, |it| i32::from(it.port)),
        condition.name(),
        session.calls.backend,
        session.calls.channel.clone(),
    );
    let is_added = !session.call(&session.commits, insert).await?.is_empty();
    if is_added {
        *session.link.session.lock() = session.this.clone();
    }
    Ok(is_added)
}

pub(super) async fn heartbeat(session: &Session, condition: Condition) -> Result<(), Lost> {
    let heartbeat = sql!(
        "UPDATE broker SET beat = broker.beat + 1, condition = $2 FROM broker old WHERE broker.life = $1 AND old.life = $1
         RETURNING set_config('synchronous_commit', 'off', true), CASE WHEN old.condition <> $2 THEN pg_notify(current_schema(), '')::text END",
        session.incarnation.0,
        condition.name(),
    );
    if session.call(&session.heartbeats, heartbeat).await?.is_empty() {
        Err(session.end(Lost::fenced()))
    } else {
        Ok(())
    }
}

pub(super) async fn keep_alive(session: &Session) -> Result<(), Lost> {
    let raise = sql!(
        "UPDATE broker SET beat = beat + 1 WHERE life = $1 RETURNING set_config('synchronous_commit', 'off', true)",
        session.incarnation.0,
    );
    if session.call(&session.heartbeats, raise).await?.is_empty() {
        Err(session.end(Lost::fenced()))
    } else {
        Ok(())
    }
}

pub(super) async fn roster(session: &Session) -> Result<Roster, Lost> {
    let known = session.balance.lock().plan.clone();
    // One statement, so that all parts show the same moment. Only the first row has the shards.
    // A subquery for each broker would scan its small table each time.
    let query = sql!(
        "SELECT versions.*, shards.*, life, node, zone, listeners, hosts, ports, beat, condition,
                NOT pg_try_advisory_xact_lock(life # current_setting('ottla.locks')::int),
                life IN (SELECT value FROM counter WHERE name LIKE 'stands in:%') AS stands_in,
                (SELECT value FROM counter WHERE name = 'plan') AS plan_version,
                CASE WHEN place = 1 THEN (
                    SELECT fact.value FROM fact JOIN counter USING (name) WHERE name = 'plan' AND counter.value <> $1) END AS plan,
                substr(offers.value, 9) AS together,
                (SELECT to_regclass('chunk') IS NOT NULL AND to_regclass('reserve') IS NULL) AS is_full
         FROM (SELECT array_agg(value ORDER BY name DESC) FROM counter WHERE name IN ('topics', 'settings', 'security', 'schemas')) versions
         CROSS JOIN (SELECT *, row_number() OVER (ORDER BY node) AS place FROM broker) brokers
         LEFT JOIN (SELECT array_agg(owner ORDER BY id), array_agg(epoch ORDER BY id) AS epochs FROM shard) shards ON place = 1
         LEFT JOIN fact offers ON offers.name LIKE 'together:%' AND offers.name = 'together:' || node
             AND substr(offers.value, 1, 8) = int8send(life)
         ORDER BY node",
        known.version,
    );
    let rows = session.call(&session.heartbeats, query).await?;
    let Some(first) = rows.first() else { return Ok(Roster::default()) };
    session.link.set_full(first.get("is_full"));
    let owners: Vec<Option<i64>> = first.get(1);
    let epochs: Vec<i32> = first.get(2);
    let shards = owners
        .into_iter()
        .zip(epochs)
        .map(|(owner, epoch)| (owner.map(IncarnationId), LeaderEpoch(epoch)))
        .collect();
    let changed = |bytes: Vec<u8>| StoredPlan { version: first.get("plan_version"), bytes: bytes.into() };
    let plan = first.get::<_, Option<Vec<u8>>>("plan").map_or(known, changed);
    let roster = Roster { brokers: column(&rows, broker), shards, versions: versions(first), plan };
    let fails = |row: &BrokerRow| matches!(row.condition, Condition::Failing | Condition::Withdrawn);
    session.is_crowded.store(roster.brokers.iter().any(fails), Ordering::Relaxed);
    let mut balance = session.balance.lock();
    balance.plan = roster.plan.clone();
    balance.targets = Targets::of(&roster);
    Ok(roster)
}

pub(super) async fn offer_together(session: &Session, shards: ShardSet) -> Result<(), Lost> {
    let store = sql!(
        "INSERT INTO fact SELECT 'together:' || node, int8send(life) || $2::bytea FROM broker WHERE life = $1
         ON CONFLICT (name) DO UPDATE SET value = excluded.value",
        session.incarnation.0,
        shards.0.to_vec(),
    );
    session.write_or_end(vec![hint(), store]).await.map(drop)
}

pub(super) async fn fence(
    session: &Session,
    incarnation: IncarnationId,
    heartbeat: i64,
) -> Result<bool, Lost> {
    // A backend that waits for the rest of a statement keeps its locks, and no time-out of the server ends that.
    let terminate = sql!(
        "SELECT pg_terminate_backend(pid) FROM pg_locks
         WHERE locktype = 'advisory' AND mode = 'ShareLock' AND objsubid = 1
           AND classid::bigint = $1::bigint >> 32 AND objid::bigint = ($1 # current_setting('ottla.locks')::int) & 4294967295
           AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND EXISTS (SELECT FROM broker WHERE life = $1 AND beat = $2)",
        incarnation.0,
        heartbeat,
    );
    let delete = sql!(
        "WITH gone AS (DELETE FROM broker WHERE life = $1 AND beat = $2 RETURNING life)
         UPDATE life SET ended_at = now() FROM gone WHERE life.life = gone.life
         RETURNING set_config('synchronous_commit', 'off', true), pg_notify(current_schema(), '')::text",
        incarnation.0,
        heartbeat,
    );
    let statements = if incarnation == session.incarnation { vec![delete] } else { vec![terminate, delete] };
    let mut is_deleted = false;
    for statement in &statements {
        is_deleted = match session.heartbeats.query(statement).await {
            Ok(rows) => !rows.is_empty(),
            // The lock was not free in time, or the brokers have different roles. The next heartbeat tries again.
            Err(error) if error.as_db_error().and_then(DbError::parsed_severity) == Some(Severity::Error) => {
                if error.code() == Some(&SqlState::DISK_FULL) {
                    reserve::release(&session.heartbeats).await;
                }
                // No condition: the heartbeat raises `broker-lost` if this lasts.
                tracing::warn!("a broker cannot be fenced yet: {}", Lost::from(error));
                false
            }
            Err(error) => return Err(session.end(error.into())),
        };
    }
    Ok(is_deleted)
}

pub(super) async fn forget_other_incarnations(session: &Session) -> Result<(), Lost> {
    let statements = vec![
        sql!("DELETE FROM broker WHERE life <> $1", session.incarnation.0),
        // Objects in the database belong to this copy alone, so their orphans may go.
        sql!(
            "UPDATE life SET is_swept = to_regclass('blob') IS NULL, ended_at = coalesce(ended_at, now())
             WHERE life <> $1 AND NOT is_swept",
            session.incarnation.0
        ),
        hint(),
    ];
    session.write_or_end(statements).await.map(drop)
}

pub(super) async fn read_versions(session: &Session) -> Result<Versions, Lost> {
    let query = sql!(
        "SELECT array_agg(value ORDER BY name DESC) FROM counter WHERE name IN ('topics', 'settings', 'security', 'schemas')"
    );
    Ok(session.read(query).await?.first().map(versions).unwrap_or_default())
}

fn broker(row: &Row) -> BrokerRow {
    let listeners: Vec<String> = row.get(6);
    let hosts: Vec<String> = row.get(7);
    let ports: Vec<i32> = row.get(8);
    let endpoint = |((listener, host), port): (_, i32)| Endpoint { listener, host, port: port as u16 };
    let endpoints = listeners.into_iter().zip(hosts).zip(ports).map(endpoint).collect();
    let condition = Condition::ALL.into_iter().find(|it| it.name() == row.get::<_, &str>(10));
    BrokerRow {
        incarnation: IncarnationId(row.get(3)),
        node: Node { id: row.get(4), zone: row.get(5), endpoints },
        heartbeat: row.get(9),
        condition: condition.unwrap_or(Condition::Normal),
        is_connected: row.get(11),
        together: row
            .get::<_, Option<&[u8]>>("together")
            .and_then(|it| it.try_into().ok())
            .map_or(ShardSet::EMPTY, ShardSet),
        stands_in_without_zone: row.get("stands_in"),
    }
}

fn versions(row: &Row) -> Versions {
    let values: Vec<i64> = row.get(0);
    let [topics, settings, security, schemas] =
        std::array::from_fn(|at| values.get(at).map_or(0, |value| value.cast_unsigned()));
    Versions { incarnation: 0, topics, settings, security, schemas }
}
