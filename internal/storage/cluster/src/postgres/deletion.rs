//! The statements that delete dead objects, and the rows that deleted topics and ended incarnations have left.

use std::time::Duration;

use super::{
    connection::{column, sql},
    logs::object,
    session::Session,
};
use crate::{
    meta::Lost,
    objects::{IncarnationId, ObjectId},
};

/// A query for the start of the hold, if one is in effect.
macro_rules! hold_start {
    () => {
        "(SELECT to_timestamp(nullif(encode(value, 'escape'), '')::float8) FROM fact WHERE name = 'hold' AND value <> '')"
    };
}
pub(super) use hold_start;

/// A condition for the rows of `dead` that no hold spares.
macro_rules! is_not_held {
    () => {
        concat!(
            "(NOT EXISTS ",
            $crate::postgres::deletion::hold_start!(),
            " OR life IN (SELECT life FROM life WHERE ended_at IS NULL OR ended_at > ",
            $crate::postgres::deletion::hold_start!(),
            "))"
        )
    };
}
pub(super) use is_not_held;

pub(super) async fn begin_hold(session: &Session) -> Result<(), Lost> {
    let store = sql!(
        "INSERT INTO fact VALUES ('hold', convert_to(extract(epoch FROM clock_timestamp())::text, 'UTF8'))
         ON CONFLICT (name) DO UPDATE SET value = excluded.value"
    );
    session.write_or_end(vec![store]).await.map(drop)
}

pub(super) async fn has_hold(session: &Session) -> Result<bool, Lost> {
    Ok(!session.read(sql!(hold_start!())).await?.is_empty())
}

pub(super) async fn dead_objects(
    session: &Session,
    age: Duration,
    skip: usize,
) -> Result<Vec<ObjectId>, Lost> {
    let query = sql!(
        concat!("SELECT life, seq FROM dead WHERE since <= now() - make_interval(secs => $1) AND ", is_not_held!(), "
         AND 'o/' || lpad(to_hex(life), 16, '0') || '/' || lpad(to_hex(seq), 12, '0') NOT IN (
             SELECT (regexp_matches(encode(value, 'escape'), 'origin=([^@]+)@', 'g'))[1] FROM fact WHERE name LIKE 'damage:%')
         ORDER BY since, life, seq LIMIT 1000 OFFSET $2"),
        age.as_secs_f64(),
        skip as i64,
    );
    Ok(column(&session.read(query).await?, |row| object(row, 0)))
}

pub(super) async fn forget_objects(session: &Session, objects: Vec<ObjectId>) -> Result<(), Lost> {
    let delete = sql!(
        "DELETE FROM dead USING unnest($1::bigint[], $2::bigint[]) old(life, seq) WHERE dead.life = old.life AND dead.seq = old.seq",
        column(&objects, |it| it.incarnation.0),
        column(&objects, |it| it.seq),
    );
    session.write_or_end(vec![delete]).await.map(drop)
}

pub(super) async fn unswept_incarnation(
    session: &Session,
    age: Duration,
    after: Option<IncarnationId>,
) -> Result<Option<IncarnationId>, Lost> {
    let query = sql!(
        "SELECT life FROM life WHERE NOT is_swept AND ended_at <= now() - make_interval(secs => $1) AND life > $2
         ORDER BY life LIMIT 1",
        age.as_secs_f64(),
        after.map_or(i64::MIN, |it| it.0),
    );
    Ok(session.read(query).await?.first().map(|row| IncarnationId(row.get(0))))
}

pub(super) async fn mark_swept(session: &Session, incarnation: IncarnationId) -> Result<(), Lost> {
    session
        .write_or_end(vec![sql!("UPDATE life SET is_swept = true WHERE life = $1", incarnation.0)])
        .await
        .map(drop)
}

pub(super) async fn purge(session: &Session) -> Result<bool, Lost> {
    let statements = vec![
        // Each broker has seen these deletions long ago, or reads all topics in a new incarnation.
        sql!("DELETE FROM topic WHERE deleted_at < now() - interval '1 day'"),
        sql!(
            "DELETE FROM former_topic WHERE name IN (
                 SELECT name FROM former_topic WHERE deleted_at < now() - interval '1 day' FOR UPDATE SKIP LOCKED)"
        ),
        sql!(
            "WITH gone AS (DELETE FROM life WHERE is_swept AND ended_at < now() - interval '90 days' RETURNING life)
             DELETE FROM commit_count WHERE EXISTS (SELECT FROM gone) AND life IN (SELECT life FROM gone)"
        ),
        sql!("DELETE FROM marker WHERE NOT EXISTS (SELECT FROM log WHERE id = marker.log)"),
        sql!(
            "WITH gone AS (DELETE FROM segment WHERE (log, end_offset) IN (
                 SELECT log, end_offset FROM (SELECT id FROM deleted_log ORDER BY id LIMIT 2000) logs,
                 LATERAL (SELECT log, end_offset FROM segment WHERE log = logs.id LIMIT 2000) segments LIMIT 2000)
             RETURNING life, seq)
             INSERT INTO dead SELECT life, seq FROM gone ON CONFLICT DO NOTHING"
        ),
        sql!(
            "DELETE FROM deleted_log WHERE id IN (SELECT id FROM deleted_log ORDER BY id LIMIT 2000)
             AND NOT EXISTS (SELECT FROM segment WHERE log = id)"
        ),
        sql!("SELECT FROM deleted_log LIMIT 1"),
    ];
    Ok(!session.write_or_end(statements).await?.is_empty())
}
