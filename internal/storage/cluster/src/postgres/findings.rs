//! The statements that remember damage in the bucket.

use ottla_records::LogId;
use ottla_storage::Shard;

use super::{
    connection::{Columns, column, sql},
    logs::log,
    session::Session,
};
use crate::{
    meta::{Lost, ShardSet},
    objects::ObjectId,
};

pub(super) async fn read(session: &Session, shards: ShardSet) -> Result<Vec<String>, Lost> {
    let names = Vec::from_iter(shards.iter().map(|shard| format!("damage:{}", shard.index())));
    let rows = session.read(sql!("SELECT value FROM fact WHERE name = ANY($1)", names)).await?;
    Ok(column(&rows, |row| row.text(0)))
}

pub(super) async fn store(session: &Session, texts: Vec<(Shard, String)>) -> Result<(), Lost> {
    let store = sql!(
        "WITH own AS (SELECT 'damage:' || id AS name, value
                 FROM unnest($2::int[], $3::bytea[]) new(id, value) JOIN shard USING (id) WHERE owner = $1),
         ended AS (DELETE FROM fact WHERE name IN (SELECT name FROM own WHERE value = ''))
         INSERT INTO fact SELECT * FROM own WHERE value <> '' ON CONFLICT (name) DO UPDATE SET value = excluded.value",
        session.incarnation.0,
        column(&texts, |(shard, _)| shard.index() as i32),
        column(&texts, |(_, text)| text.as_bytes().to_vec()),
    );
    session.write_or_end(vec![store]).await.map(drop)
}

pub(super) async fn note_unreadable(session: &Session, object: ObjectId) -> Result<(), Lost> {
    let insert = sql!(
        "INSERT INTO counter SELECT 'unreadable:' || $1::text, coalesce(max(id), 0) FROM log ON CONFLICT DO NOTHING",
        object.key(),
    );
    session.write_or_end(vec![insert]).await.map(drop)
}

pub(super) async fn last_log_in(session: &Session, object: ObjectId) -> Result<Option<LogId>, Lost> {
    let query = sql!("SELECT value FROM counter WHERE name = 'unreadable:' || $1::text", object.key());
    Ok(session.read(query).await?.first().map(|row| log(row, 0)))
}
