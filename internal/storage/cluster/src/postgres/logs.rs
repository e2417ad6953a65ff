//! The statements for logs, and for the objects and segments that have their batches.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_records::{LogId, Offset, TimestampMs};
use tokio_postgres::Row;

use super::{
    commits,
    connection::{Columns, Sql, column, sql},
    session::Session,
};
use crate::{
    meta::{Change, LogRow, Lost, ObjectRow, SegmentQuery, SegmentRow, ShardSet},
    objects::{IncarnationId, ObjectId},
};

pub(super) async fn read(session: &Session, shards: ShardSet, after: LogId) -> Result<Vec<LogRow>, Lost> {
    let query = sql!(
        "SELECT id, start, cut, segment_bytes, state_end, state FROM log
         WHERE id > $2 AND get_bit($1::varbit, (id % 1024)::int) = 1 ORDER BY id LIMIT 2000",
        shards,
        after.0.cast_signed(),
    );
    Ok(column(&session.read(query).await?, |row| LogRow {
        id: log(row, 0),
        start: Offset(row.get(1)),
        cut: Offset(row.get(2)),
        segment_bytes: row.get::<_, i64>(3).max(0).cast_unsigned(),
        state_end: Offset(row.get(4)),
        state: row.bytes(5).unwrap_or_default(),
    }))
}

pub(super) async fn objects(
    session: &Session,
    shards: ShardSet,
    after: ObjectId,
) -> Result<Vec<ObjectRow>, Lost> {
    // A page ends after 4 MiB of directories.
    let query = sql!(
        "SELECT life, seq, level, size, written_at, shards, directory_len, directory, body IS NOT NULL
         FROM (SELECT *, sum(directory_len) OVER (ORDER BY life, seq) - directory_len AS bytes_before
               FROM (SELECT * FROM object WHERE (life, seq) > ($2, $3) AND bit_count(shards & $1::varbit) > 0
                     ORDER BY life, seq LIMIT 128) page) measured
         WHERE bytes_before < 4194304 ORDER BY life, seq",
        shards,
        after.incarnation.0,
        after.seq,
    );
    Ok(column(&session.read(query).await?, |row| ObjectRow {
        id: object(row, 0),
        level: u8::try_from(row.get::<_, i16>(2)).unwrap_or(u8::MAX),
        size: length(row, 3),
        written_at: TimestampMs(row.get(4)),
        shards: row.get(5),
        directory_len: length(row, 6),
        directory: row.bytes(7),
        body: row.get::<_, bool>(8).then(Bytes::new),
    }))
}

pub(super) async fn body(session: &Session, object: ObjectId) -> Result<Option<Bytes>, Lost> {
    let query =
        sql!("SELECT body FROM object WHERE life = $1 AND seq = $2", object.incarnation.0, object.seq);
    Ok(session.read(query).await?.first().and_then(|row| row.bytes(0)))
}

pub(super) async fn segments(
    session: &Session,
    queries: &[SegmentQuery],
    max: usize,
) -> Result<Vec<SegmentRow>, Lost> {
    // Each branch can use its own index.
    let query = sql!(
        "SELECT s.log, base, end_offset, life, seq, size, directory_len, max_time, written_at, has_aborted,
                oldest_at, clean_end, horizon
         FROM unnest($1::bigint[], $2::bigint[], $3::bigint[], $4::boolean[]) WITH ORDINALITY q(log, after, time, aborted, place),
         LATERAL (
             (SELECT * FROM segment WHERE NOT q.aborted AND log = q.log AND end_offset > q.after AND max_time >= q.time
              ORDER BY end_offset LIMIT $5)
             UNION ALL
             (SELECT * FROM segment WHERE q.aborted AND has_aborted AND log = q.log AND end_offset > q.after
              AND max_time >= q.time ORDER BY end_offset LIMIT $5)
         ) s ORDER BY place, end_offset",
        column(queries, |it| it.log.0.cast_signed()),
        column(queries, |it| it.after.0),
        column(queries, |it| it.time.0),
        column(queries, |it| it.with_aborted),
        max as i64,
    );
    Ok(column(&session.read(query).await?, segment))
}

pub(super) async fn segments_by_object(
    session: &Session,
    shards: ShardSet,
    after: ObjectId,
) -> Result<Vec<SegmentRow>, Lost> {
    let query = sql!(
        "SELECT log, base, end_offset, life, seq, size, directory_len, max_time, written_at, has_aborted,
                oldest_at, clean_end, horizon
         FROM segment WHERE (life, seq) > ($2, $3) AND get_bit($1::varbit, (log % 1024)::int) = 1
         ORDER BY life, seq LIMIT 1000",
        shards,
        after.incarnation.0,
        after.seq,
    );
    Ok(column(&session.read(query).await?, segment))
}

pub(super) async fn commit(session: &Session, objects: &[ObjectRow]) -> Result<u64, Lost> {
    let mut insert = insert_objects(commits::COMMIT, session.incarnation, objects);
    insert.parameters.push(Box::new(session.commit_span.load(Ordering::Relaxed)));
    let rows = session.call(&session.commits, insert).await?;
    let Some(row) = rows.first() else { return Err(session.end(Lost::fenced())) };
    session.commit_span.store(row.get(1), Ordering::Relaxed);
    Ok(row.get::<_, i64>(0).cast_unsigned())
}

pub(super) async fn missing(session: &Session, logs: &[LogId]) -> Result<Vec<LogId>, Lost> {
    // OFFSET makes Postgres look each one up, instead of reading all logs.
    let query = sql!(
        "SELECT asked FROM unnest($1::bigint[]) asked WHERE NOT EXISTS (SELECT FROM log WHERE id = asked OFFSET 0)",
        column(logs, |log| log.0.cast_signed()),
    );
    Ok(column(&session.call(&session.commits, query).await?, |row| log(row, 0)))
}

pub(super) async fn change(
    session: &Session,
    Change { logs, object, segments }: Change,
) -> Result<Vec<(LogId, u64)>, Lost> {
    let ids = || column(&logs, |it| it.id.0.cast_signed());
    let mut statements = vec![sql!(
        "UPDATE log SET start = greatest(log.start, new.start), cut = greatest(log.cut, new.cut),
             state_end = greatest(log.state_end, new.state_end),
             state = CASE WHEN new.state_end >= log.state_end THEN new.state ELSE log.state END
         FROM unnest($1::bigint[], $2::bigint[], $3::bigint[], $4::bigint[], $5::bytea[]) new(id, start, cut, state_end, state)
         WHERE log.id = new.id",
        ids(),
        column(&logs, |it| it.start.0),
        column(&logs, |it| it.cut.0),
        column(&logs, |it| it.state_end.0),
        column(&logs, |it| it.state.to_vec()),
    )];
    statements.extend(object.map(|object| {
        let text =
            "INSERT INTO object SELECT $1, new.* FROM unnest($2::bigint[], $3::smallint[], $4::bigint[],
                    $5::bigint[], $6::varbit[], $7::bigint[], $8::bytea[], $9::bytea[]) new";
        insert_objects(text, session.incarnation, &[object])
    }));
    statements.extend(segments.into_iter().flat_map(add_segment));
    // With a plain join, Postgres would read all segments of these logs, or of the cluster. OFFSET prevents that.
    statements.push(sql!(
        "WITH gone AS (DELETE FROM segment WHERE ctid = ANY(ARRAY(
                 SELECT place FROM log, LATERAL (
                     SELECT ctid AS place FROM segment WHERE segment.log = log.id AND end_offset <= log.start OFFSET 0) expired
                 WHERE log.id = ANY($1)))
             RETURNING log, life, seq, size),
         buried AS (INSERT INTO dead SELECT life, seq FROM gone ON CONFLICT DO NOTHING)
         UPDATE log SET segment_bytes = segment_bytes - freed.bytes
         FROM (SELECT log, sum(size) AS bytes FROM gone GROUP BY log) freed WHERE id = freed.log",
        ids(),
    ));
    statements.push(sql!("SELECT id, segment_bytes FROM log WHERE id = ANY($1)", ids()));
    let rows = session.write_or_end(statements).await?;
    Ok(column(&rows, |row| (log(row, 0), row.get::<_, i64>(1).max(0).cast_unsigned())))
}

pub(super) async fn drop_objects(
    session: &Session,
    objects: Vec<ObjectId>,
    shards: ShardSet,
) -> Result<(), Lost> {
    let incarnations = || column(&objects, |it| it.incarnation.0);
    let seqs = || column(&objects, |it| it.seq);
    let statements = vec![
        // Other brokers may drop the same objects. One order of locks avoids deadlocks.
        sql!(
            "SELECT count(*) FROM (SELECT FROM object JOIN unnest($1::bigint[], $2::bigint[]) old(life, seq) USING (life, seq)
             ORDER BY life, seq FOR UPDATE OF object) locked",
            incarnations(),
            seqs(),
        ),
        sql!(
            "WITH gone AS (DELETE FROM object USING unnest($1::bigint[], $2::bigint[]) old(life, seq)
                 WHERE object.life = old.life AND object.seq = old.seq AND bit_count(shards & ~$3::varbit) = 0
                 RETURNING object.life, object.seq, body IS NULL AS is_in_bucket)
             INSERT INTO dead SELECT life, seq FROM gone WHERE is_in_bucket ON CONFLICT DO NOTHING",
            incarnations(),
            seqs(),
            shards,
        ),
        sql!(
            "UPDATE object SET shards = shards & ~$3::varbit FROM unnest($1::bigint[], $2::bigint[]) old(life, seq)
             WHERE object.life = old.life AND object.seq = old.seq AND bit_count(shards & $3) > 0",
            incarnations(),
            seqs(),
            shards,
        ),
    ];
    session.write_or_end(statements).await.map(drop)
}

fn insert_objects(text: &'static str, incarnation: IncarnationId, objects: &[ObjectRow]) -> Sql {
    sql!(
        text,
        incarnation.0,
        column(objects, |it| it.id.seq),
        column(objects, |it| i16::from(it.level)),
        column(objects, |it| i64::from(it.size)),
        column(objects, |it| it.written_at.0),
        column(objects, |it| it.shards),
        column(objects, |it| i64::from(it.directory_len)),
        column(objects, |it| it.directory.as_deref().map(<[u8]>::to_vec)),
        column(objects, |it| it.body.as_deref().map(<[u8]>::to_vec)),
    )
}

/// The log's row is locked by now. If the log is deleted, the segment gets no row, and is marked for deletion.
fn add_segment(row: SegmentRow) -> [Sql; 3] {
    let log = row.log.0.cast_signed();
    let size = i64::from(row.size);
    [
        sql!(
            "WITH gone AS (DELETE FROM segment WHERE log = $1 AND end_offset > $2 AND end_offset <= $3 RETURNING life, seq, size),
             buried AS (INSERT INTO dead SELECT life, seq FROM gone ON CONFLICT DO NOTHING)
             UPDATE log SET segment_bytes = segment_bytes + $4 - (SELECT coalesce(sum(size), 0) FROM gone) WHERE id = $1",
            log,
            row.base.0,
            row.end.0,
            size,
        ),
        sql!(
            "INSERT INTO segment SELECT id, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13 FROM log WHERE id = $1",
            log,
            row.end.0,
            row.base.0,
            row.object.incarnation.0,
            row.object.seq,
            size,
            i64::from(row.directory_len),
            row.max_time.0,
            row.written_at.0,
            row.has_aborted,
            row.oldest_at.0,
            row.clean_end.map(|end| end.0),
            row.horizon.map(|time| time.0),
        ),
        mark_dead(&[row.object]),
    ]
}

pub(super) fn mark_dead(objects: &[ObjectId]) -> Sql {
    sql!(
        "INSERT INTO dead SELECT * FROM unnest($1::bigint[], $2::bigint[]) found(life, seq)
         WHERE NOT EXISTS (SELECT FROM object WHERE life = found.life AND seq = found.seq)
           AND NOT EXISTS (SELECT FROM segment WHERE life = found.life AND seq = found.seq)
         ON CONFLICT DO NOTHING",
        column(objects, |it| it.incarnation.0),
        column(objects, |it| it.seq),
    )
}

fn segment(row: &Row) -> SegmentRow {
    SegmentRow {
        log: log(row, 0),
        base: Offset(row.get(1)),
        end: Offset(row.get(2)),
        object: object(row, 3),
        size: length(row, 5),
        directory_len: length(row, 6),
        max_time: TimestampMs(row.get(7)),
        written_at: TimestampMs(row.get(8)),
        has_aborted: row.get(9),
        oldest_at: TimestampMs(row.get(10)),
        clean_end: row.get::<_, Option<i64>>(11).map(Offset),
        horizon: row.get::<_, Option<i64>>(12).map(TimestampMs),
    }
}

pub(super) fn log(row: &Row, column: usize) -> LogId {
    LogId(row.get::<_, i64>(column).cast_unsigned())
}

pub(super) fn object(row: &Row, column: usize) -> ObjectId {
    ObjectId { incarnation: IncarnationId(row.get(column)), seq: row.get(column + 1) }
}

/// A length that no object of this release reaches counts as 0. The object then reads as damaged, and allocates nothing.
fn length(row: &Row, column: usize) -> u32 {
    u32::try_from(row.get::<_, i64>(column)).ok().filter(|length| *length <= 1 << 31).unwrap_or(0)
}
