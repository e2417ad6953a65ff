//! The statements for facts about the whole cluster: its identity and location, its clock, its losses, and the bucket's token.

use std::time::Duration;

use ottla_records::TimestampMs;

use super::{
    connection::{Columns, bytea, durably, sql},
    session::Session,
};
use crate::{
    identity::REFUSED_PART,
    meta::{Fact, Lost},
};

pub(super) async fn instance(session: &Session) -> Result<Option<String>, Lost> {
    let query = sql!(
        "SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), oid, 'fact'::regclass::oid)
         FROM pg_database WHERE datname = current_database()"
    );
    Ok(session.read(query).await?.first().map(|row| row.get(0)))
}

pub(super) async fn identity(session: &Session) -> Result<String, Lost> {
    // Two new servers can give a dump the same OIDs. If they also hide their identifiers, the transaction that has created
    // the table still differs, unless their whole history is the same. Freezing keeps that number visible.
    let creation = "SELECT xmin FROM pg_attribute WHERE attrelid = 'fact'::regclass AND attnum = 1";
    session.describe_tables(&[creation]).await
}

pub(super) async fn read(session: &Session, fact: Fact) -> Result<Option<String>, Lost> {
    let rows = session.read(sql!("SELECT value FROM fact WHERE name = $1", fact.name())).await?;
    Ok(rows.first().map(|row| row.text(0)))
}

pub(super) async fn store(session: &Session, fact: Fact, value: &str) -> Result<(), Lost> {
    let text = concat!(
        "INSERT INTO fact VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET value = excluded.value RETURNING ",
        durably!()
    );
    session.call(&session.commits, sql!(text, fact.name(), bytea(value))).await.map(drop)
}

pub(super) async fn add(session: &Session, fact: Fact, value: &str) -> Result<(), Lost> {
    let text = concat!("INSERT INTO fact VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING ", durably!());
    session.call(&session.commits, sql!(text, fact.name(), bytea(value))).await.map(drop)
}

/// Words that a restart of the server keeps. A dump changes one of the first three, and a recovery one of the others.
async fn location(session: &Session) -> Result<String, Lost> {
    let timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
    // The control file has the timeline too. Until the first checkpoint after a promotion, it is in the fields for the recovery.
    let stored_timeline = "SELECT greatest((SELECT min_recovery_end_timeline FROM pg_control_recovery()),
                                           (SELECT timeline_id FROM pg_control_checkpoint()))";
    // Aurora and Neon recover without a new timeline. Aurora creates a new volume, and Neon a new branch.
    let is_aurora = sql!("SELECT WHERE to_regproc('aurora_volume_logical_start_lsn') IS NOT NULL");
    let origin = if session.read(is_aurora).await?.is_empty() {
        "SELECT coalesce(current_setting('neon.timeline_id', true), '?')"
    } else {
        "SELECT aurora_volume_logical_start_lsn()"
    };
    session.describe_tables(&[timeline, stored_timeline, origin]).await
}

pub(super) async fn has_moved(session: &Session) -> Result<bool, Lost> {
    let rows = session.read(sql!("SELECT value FROM fact WHERE name = 'location'")).await?;
    let Some(noted) = rows.first().map(|row| row.text(0)) else { return Ok(false) };
    let current = location(session).await?;
    // Roles differ in their rights, and rights change. Neither is a reason to fence running brokers and their clients.
    let mut parts = noted.split(' ').zip(current.split(' '));
    Ok(parts.any(|(noted, current)| noted != current && ![noted, current].contains(&REFUSED_PART)))
}

pub(super) async fn note_location(session: &Session) -> Result<(), Lost> {
    let store = sql!(
        "INSERT INTO fact VALUES ('location', $1) ON CONFLICT (name) DO UPDATE SET value = $1 WHERE fact.value <> $1",
        bytea(&location(session).await?),
    );
    session.write_or_end(vec![store]).await.map(drop)
}

pub(super) async fn time(session: &Session) -> Result<Option<(TimestampMs, Vec<u8>)>, Lost> {
    let query = sql!(
        "SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint, coalesce((SELECT value FROM fact WHERE name = 'clock'), '')"
    );
    Ok(session.read(query).await?.first().map(|row| (TimestampMs(row.get(0)), row.get(1))))
}

pub(super) async fn store_time(session: &Session, state: Vec<u8>) -> bool {
    let store =
        sql!("INSERT INTO fact VALUES ('clock', $1) ON CONFLICT (name) DO UPDATE SET value = $1", state);
    session.write(vec![store]).await.is_ok()
}

pub(super) async fn note_loss(session: &Session, detail: &str) -> Result<(), Lost> {
    let store = sql!(
        concat!("INSERT INTO fact VALUES ('loss', convert_to(to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS'), 'UTF8') || $1::bytea)
         ON CONFLICT (name) DO UPDATE SET value = excluded.value RETURNING ", durably!()),
        bytea(&format!(" UTC: {detail}")),
    );
    session.call(&session.commits, store).await.map(drop)
}

pub(super) async fn recent_loss(session: &Session, age_max: Duration) -> Result<Option<String>, Lost> {
    // The value begins with the time, so it sorts by time.
    let query = sql!(
        "SELECT value FROM fact WHERE name = 'loss'
         AND value >= convert_to(to_char(now() AT TIME ZONE 'UTC' - $1::bigint * interval '1 s', 'YYYY-MM-DD HH24:MI:SS'), 'UTF8')",
        age_max.as_secs().cast_signed(),
    );
    Ok(session.read(query).await?.first().map(|row| row.text(0)))
}

pub(super) async fn bucket_token(session: &Session, proposed: &str) -> Result<(String, bool), Lost> {
    let query = sql!(
        concat!(
            "INSERT INTO fact VALUES ('bucket_token', $1) ON CONFLICT (name) DO UPDATE SET value = fact.value
         RETURNING value, EXISTS (SELECT FROM fact WHERE name = 'bucket_has_token'), ",
            durably!()
        ),
        bytea(proposed),
    );
    let rows = session.call(&session.commits, query).await?;
    Ok(rows.first().map(|row| (row.text(0), row.get(1))).unwrap_or_default())
}

pub(super) async fn confirm_bucket(session: &Session) -> Result<(), Lost> {
    let insert = sql!("INSERT INTO fact VALUES ('bucket_has_token', '') ON CONFLICT DO NOTHING");
    session.call(&session.commits, insert).await.map(drop)
}
