//! Moves the objects of a cluster from its database into a bucket. The tables hold all progress, so a move can be repeated.
//!
//! Invariants:
//! - `blob.copied_to` has the token of a bucket only after the object was read back from there, and was equal.
//! - One transaction checks that for every object, switches the cluster, and drops the tables. Nothing is deleted earlier.
//! - Just before that, the bucket gets a fresh token. So of a database and its backup, only one can finish a move that both have begun.

use std::{sync::Arc, time::SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_storage::{BucketCall, Random};
use tokio::time::timeout;
use tokio_postgres::Row;

use super::{Blobs, fact, pool::create_tables};
use crate::{
    bucket::Bucket,
    identity,
    mark::Mark,
    membership::{JoinError, TOKEN_KEY},
    meta::{Lost, Meta},
    objects::{IncarnationId, NO_BUCKET_TOKEN, ObjectError, ObjectId, Objects, new_token},
    postgres::{
        Postgres,
        connection::{Sql, bytea, column, durably, sql},
        session::{CALL_MAX, Session, too_slow},
    },
};

/// How many objects are copied at a time, and the memory for repeated downloads.
const COPIES: usize = 8;
const LOADING_BYTES: usize = 16 << 20;
/// How often a call to the bucket is tried.
const ATTEMPTS: usize = 5;

/// A running move.
pub struct Move {
    session: Arc<Session>,
    blobs: Blobs,
    bucket: Bucket,
    /// The first token of the bucket, which identifies it in `blob.copied_to`.
    token: String,
    /// The token that the bucket and the cluster get at the switch.
    last_token: String,
}

impl Move {
    /// Claims the bucket for the cluster. `None` if the cluster already uses it.
    ///
    /// # Errors
    /// If the cluster has another bucket, the bucket has another cluster, or a call fails.
    pub async fn begin(
        database: &Postgres,
        objects: Arc<dyn Objects>,
        random: &dyn Random,
    ) -> Result<Option<Self>, JoinError> {
        database.expect_one_primary().await?;
        let session = database.open_first_primary(IncarnationId(0)).await?;
        *database.0.session.lock() = Arc::downgrade(&session);
        // The second key is "move" in ASCII.
        if session
            .read(sql!("SELECT WHERE pg_try_advisory_lock(current_setting('ottla.locks')::int, 1836021349)"))
            .await?
            .is_empty()
        {
            return Err(JoinError::OtherMove);
        }
        let bucket = Bucket::new(objects, LOADING_BYTES);
        let stored = bucket.call(BucketCall::Get, 0, ATTEMPTS, || bucket.objects.revision(TOKEN_KEY)).await?;
        let stored = stored.map(|it| String::from_utf8_lossy(&it.bytes).into_owned());
        match fact(&session, "bucket_token").await? {
            Some(own) if own == NO_BUCKET_TOKEN => {}
            own @ Some(_) if own == stored => return Ok(None),
            Some(_) => return Err(JoinError::OtherBucket),
            None => return Err(Lost("no broker has used it yet".into()).into()),
        }
        check_unused(&session, &bucket, stored.as_deref()).await?;
        timeout(CALL_MAX, create_tables(&session.commits)).await.map_err(|_| too_slow(CALL_MAX))??;
        let token = fact(&session, "next_bucket_token")
            .await?
            .filter(|_| stored.is_some())
            .unwrap_or_else(|| new_token(random));
        let this = Self { session, blobs: database.blobs(), bucket, token, last_token: new_token(random) };
        if stored.is_none() {
            this.run(sql!("DELETE FROM fact WHERE name LIKE 'next_bucket_token:%'")).await?;
            let text = concat!(
                "INSERT INTO fact VALUES ('next_bucket_token', $1) ON CONFLICT (name) DO UPDATE SET value = excluded.value RETURNING ",
                durably!()
            );
            this.run(sql!(text, bytea(&this.token))).await?;
            this.bucket.try_put(TOKEN_KEY, &[Bytes::from(this.token.clone())], ATTEMPTS).await?;
        }
        Ok(Some(this))
    }

    /// Copies the objects that exist now and that the bucket lacks, and reports the size of each. Brokers may be running.
    ///
    /// # Errors
    /// If an object is damaged, or a call fails.
    pub async fn copy(&self, report: &mut dyn FnMut(u64)) -> Result<(), JoinError> {
        self.compare_keys().await?;
        let began: Option<SystemTime> =
            self.run(sql!("SELECT max(stored_at) FROM blob")).await?.first().and_then(|row| row.get(0));
        let mut after = "o/".to_owned();
        loop {
            let next = sql!(
                "SELECT key, size FROM blob WHERE key > $1 AND key < 'o0' AND copied_to IS DISTINCT FROM $2 AND stored_at <= $3
                 ORDER BY key LIMIT 1000",
                after,
                bytea(&self.token),
                began,
            );
            let rows = self.run(next).await?;
            let Some(last) = rows.last() else { return Ok(()) };
            after = last.get(0);
            let copies =
                rows.iter().map(|row| self.copy_one(row.get(0), row.get::<_, i64>(1).unsigned_abs()));
            let mut copies = stream::iter(copies).buffer_unordered(COPIES);
            while let Some(copied) = copies.next().await {
                copied?.into_iter().for_each(&mut *report);
            }
        }
    }

    /// The node ids of the running brokers.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn running_brokers(&self) -> Result<Vec<i32>, JoinError> {
        let brokers = self.session.roster().await?.brokers;
        Ok(brokers.iter().filter(|row| row.is_connected).map(|row| row.node.id).collect())
    }

    /// Switches the cluster to the bucket, unless a broker runs or the bucket lacks an object. Returns whether it did.
    ///
    /// # Errors
    /// If a call fails. The switch may have happened.
    pub async fn finish(&self) -> Result<bool, JoinError> {
        self.compare_keys().await?;
        self.renew_token().await?;
        // The lock makes a joining broker wait. It checks the token again when it has its row.
        // Without the time limit, the statement could outlast this process, and switch the cluster hours later.
        let switch = concat!(
            "DO $$ DECLARE number int = 1; token bytea = (SELECT value FROM fact WHERE name = 'next_bucket_token'); BEGIN PERFORM ",
            durably!(),
            "; SET LOCAL lock_timeout = '3s';
                 LOCK TABLE broker IN SHARE ROW EXCLUSIVE MODE;
                 IF EXISTS (SELECT FROM broker WHERE NOT pg_try_advisory_xact_lock(life # current_setting('ottla.locks')::int)) THEN RETURN; END IF;
                 DELETE FROM broker;
                 UPDATE life SET ended_at = now() WHERE ended_at IS NULL;
                 IF EXISTS (SELECT FROM blob WHERE key LIKE 'o/%' AND copied_to IS DISTINCT FROM token) THEN RETURN; END IF;
                 UPDATE fact SET value = convert_to(current_setting('ottla.token'), 'UTF8') WHERE name = 'bucket_token';
                 DELETE FROM fact WHERE name LIKE 'next_bucket_token%';
                 DROP TABLE IF EXISTS blob, chunk, chunk_table, reserve;
                 WHILE to_regclass('chunk_' || number) IS NOT NULL LOOP
                     EXECUTE 'DROP TABLE chunk_' || number;
                     number = number + 1;
                 END LOOP;
             EXCEPTION WHEN lock_not_available THEN
                 RAISE 'another session, such as a backup, holds its tables. The cluster has not switched; run this command again later';
             END $$"
        );
        self.run(sql!("SELECT set_config('ottla.token', $1, false)", self.last_token.clone())).await?;
        self.run(sql!(switch)).await?;
        Ok(fact(&self.session, "bucket_token").await?.as_ref() == Some(&self.last_token))
    }

    /// Gives the bucket its last token. The database notes it first, so that a repeated move recognises the bucket.
    async fn renew_token(&self) -> Result<(), JoinError> {
        let Self { session, bucket, last_token, .. } = self;
        let seen = bucket.call(BucketCall::Get, 0, ATTEMPTS, || bucket.objects.revision(TOKEN_KEY)).await?;
        let seen = seen.ok_or_else(|| ObjectError::Missing(TOKEN_KEY.into()))?;
        check_unused(session, bucket, Some(&String::from_utf8_lossy(&seen.bytes))).await?;
        let note = concat!("INSERT INTO fact VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING ", durably!());
        self.run(sql!(note, format!("next_bucket_token:{last_token}"), bytea(last_token))).await?;
        identity::confirm(&**session).await?;
        let replace = || bucket.objects.replace(TOKEN_KEY, last_token.clone().into(), Some(&seen));
        match bucket.call(BucketCall::Mark, 0, ATTEMPTS, replace).await? {
            true => Ok(()),
            false => {
                Err(ObjectError::Failed("its token has just changed; run this command again".into()).into())
            }
        }
    }

    /// Returns the size, or `None` if a broker has deleted the object meanwhile.
    async fn copy_one(&self, key: &str, size: u64) -> Result<Option<u64>, JoinError> {
        let bytes = match self.blobs.get(key, 0..size).await {
            Ok(bytes) if bytes.len() as u64 == size => bytes,
            Ok(_) => return Err(Lost(format!("object {key} lacks a chunk").into()).into()),
            Err(ObjectError::Missing(_)) => return Ok(None),
            Err(error) => return Err(Lost(error.to_string().into()).into()),
        };
        self.bucket.try_put(key, std::slice::from_ref(&bytes), ATTEMPTS).await?;
        let download = || self.bucket.objects.get(key, 0..size + 1);
        if self.bucket.call(BucketCall::Get, bytes.len(), ATTEMPTS, download).await? != bytes {
            return Err(
                ObjectError::Failed(format!("the download of {key} differs from its upload").into()).into()
            );
        }
        self.run(sql!("UPDATE blob SET copied_to = $2 WHERE key = $1", key.to_owned(), bytea(&self.token)))
            .await?;
        Ok(Some(size))
    }

    /// Lists the bucket. Forgets the copies that it has lost, and marks those as dead whose originals were deleted.
    async fn compare_keys(&self) -> Result<(), JoinError> {
        let mut after: Option<String> = None;
        loop {
            let keys = self.bucket.list("o", after.as_deref(), ATTEMPTS).await?;
            let objects = Vec::from_iter(keys.iter().filter_map(|key| ObjectId::parse(key)));
            let last = keys.last().cloned();
            self.run(sql!(
                "UPDATE blob SET copied_to = NULL WHERE key > $1 AND key <= $2 AND copied_to IS NOT NULL AND key <> ALL($3)",
                after.unwrap_or_default(),
                last.clone().unwrap_or_else(|| "o0".into()),
                keys,
            ))
            .await?;
            self.run(sql!(
                "INSERT INTO dead SELECT life, seq FROM unnest($1::bigint[], $2::bigint[], $3::text[]) found(life, seq, key)
                 WHERE NOT EXISTS (SELECT FROM blob WHERE key = found.key)
                   AND NOT EXISTS (SELECT FROM object WHERE life = found.life AND seq = found.seq)
                   AND NOT EXISTS (SELECT FROM segment WHERE life = found.life AND seq = found.seq)
                 ON CONFLICT DO NOTHING",
                column(&objects, |it| it.incarnation.0),
                column(&objects, |it| it.seq),
                column(&objects, |it| it.key()),
            ))
            .await?;
            if last.is_none() {
                return Ok(());
            }
            after = last;
        }
    }

    async fn run(&self, sql: Sql) -> Result<Vec<Row>, Lost> {
        self.session.call(&self.session.commits, sql).await
    }
}

/// Checks that no broker has used a bucket, and that its token, if any, comes from a move of this database.
async fn check_unused(session: &Session, bucket: &Bucket, token: Option<&str>) -> Result<(), JoinError> {
    let known =
        sql!("SELECT FROM fact WHERE name LIKE 'next_bucket_token%' AND value = $1", token.map(bytea));
    if Mark::read(bucket, ATTEMPTS).await?.exists()
        || (token.is_some() && session.read(known).await?.is_empty())
    {
        return Err(JoinError::OtherDatabase);
    }
    Ok(())
}
