//! The statements of an import. Until its last one, the fact `import` makes a trigger refuse brokers.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_records::{LeaderEpoch, LogId, Offset, TopicId};
use ottla_storage::{SettingsOwner, StateStoreError, note_owner};
use thiserror::Error;
use tokio::time::timeout;

use super::{
    Postgres,
    connection::{Columns, Sql, bytea, column, durably, sql},
    logs::log,
    session::{Session, too_slow},
};
use crate::{
    format::EarlierCopy,
    membership::JoinError,
    meta::{Lost, Meta},
    objects::IncarnationId,
};

/// The node id of an import. No broker has it.
pub(crate) const NODE_ID: i32 = -1;
/// The time for the first change. It may have to delete millions of rows.
const BEGIN_MAX: Duration = Duration::from_secs(600);
/// The error code of a refusal.
const REFUSED: &str = "OT002";

impl Postgres {
    /// The files with passwords and certificates that a login reads.
    pub fn files(&self) -> Vec<String> {
        self.0.target.files().cloned().collect()
    }

    /// Fails if [`begin_import`](Self::begin_import) would refuse the cluster, unless a run has finished importing `source`.
    pub(crate) async fn expect_importable(&self, source: &str) -> Result<Option<EarlierRun>, ImportError> {
        let session = self.open_first_primary(IncarnationId(0)).await?;
        let query = sql!(
            "SELECT value, NOT EXISTS (SELECT FROM fact WHERE name = 'import') FROM fact WHERE name = 'source_of_import'"
        );
        let rows = session.read(query).await?;
        let earlier = rows.first().map(|row| EarlierRun { source: row.text(0), is_finished: row.get(1) });
        if !earlier.as_ref().is_some_and(|it| it.has_finished(source)) {
            let block = format!("DO $$ DECLARE other int; content text; BEGIN {} END $$", refusals());
            run_block(&session, &block).await?;
        }
        Ok(earlier)
    }

    /// Makes this incarnation the only one, if the cluster is empty or has an unfinished import. The stores then use it.
    pub(crate) async fn begin_import(
        &self,
        incarnation: IncarnationId,
    ) -> Result<Arc<dyn Meta>, ImportError> {
        let session = self.open_first_primary(incarnation).await?;
        if session.note_read_only().await? {
            return Err(Lost::only_standbys().into());
        }
        let me = incarnation.0;
        let node = NODE_ID;
        // The lock makes a joining broker wait until it can see the fact. An incarnation without connections is over.
        let begin = format!(
            "DO $$ DECLARE other int; content text; BEGIN
                 PERFORM {};
                 LOCK TABLE broker IN SHARE ROW EXCLUSIVE MODE;
                 {}
                 INSERT INTO fact VALUES ('import', '') ON CONFLICT DO NOTHING;
                 DELETE FROM topic WHERE deleted_at IS NOT NULL;
                 DELETE FROM consumer_group; DELETE FROM group_offset; DELETE FROM txn;
                 DELETE FROM share; DELETE FROM lane; DELETE FROM forward;
                 DELETE FROM registry; UPDATE counter SET value = 0 WHERE name = 'schemas';
                 DELETE FROM account; DELETE FROM acl; DELETE FROM quota; DELETE FROM setting; DELETE FROM broker;
                 UPDATE life SET ended_at = now() WHERE ended_at IS NULL;
                 INSERT INTO life (life) VALUES ({me});
                 INSERT INTO broker (life, node, listeners, hosts, ports, condition)
                 VALUES ({me}, {node}, '{{}}', '{{}}', '{{}}', 'stopping');
             END $$",
            durably!(),
            refusals()
        );
        run_block(&session, &begin).await?;
        *self.0.session.lock() = Arc::downgrade(&session);
        Ok(session)
    }

    pub(crate) async fn remove_imported(&self, topics: &[TopicId]) -> Result<(), StateStoreError> {
        let ids = || column(topics, |id| id.0.to_vec());
        self.change(vec![
            sql!("DELETE FROM segment USING log WHERE segment.log = log.id AND log.topic = ANY($1)", ids()),
            sql!("DELETE FROM log WHERE topic = ANY($1)", ids()),
            sql!("DELETE FROM topic WHERE id = ANY($1)", ids()),
        ])
        .await
    }

    /// Leaves out the notes that it cannot read.
    pub(crate) async fn earlier_copies(&self) -> Result<HashMap<LogId, EarlierCopy>, StateStoreError> {
        let rows =
            self.read(sql!("SELECT id, start, value FROM log JOIN fact ON name = 'import:' || id")).await?;
        let copies = rows.iter().filter_map(|row| {
            let mut copy = EarlierCopy::decode(row.get(2)).ok()?;
            // An interrupted last run may have raised the start, and deleted segments.
            copy.offsets.start = copy.offsets.start.max(Offset(row.get(1)));
            Some((log(row, 0), copy))
        });
        Ok(copies.collect())
    }

    /// The sweep finds the objects of the removed segments, because no broker has listed their incarnations yet.
    pub(crate) async fn rewind_imported(&self, ends: &[(LogId, Offset)]) -> Result<(), StateStoreError> {
        let statements = [
            "DELETE FROM segment USING unnest($1::bigint[], $2::bigint[]) kept(id, until) WHERE log = kept.id AND end_offset > until",
            "DELETE FROM fact USING unnest($1::bigint[], $2::bigint[]) kept(id, until) WHERE name = 'import:' || id AND until = 0",
            "UPDATE log SET start = least(start, until), cut = 0, state_end = 0, state = '',
                 segment_bytes = (SELECT coalesce(sum(size), 0) FROM segment WHERE segment.log = kept.id)
             FROM unnest($1::bigint[], $2::bigint[]) kept(id, until) WHERE log.id = kept.id",
        ];
        let with_ends = |text| sql!(text, column(ends, |it| it.0.0.cast_signed()), column(ends, |it| it.1.0));
        self.change(statements.map(with_ends).into()).await
    }

    pub(crate) async fn note_copies(&self, notes: &[(LogId, EarlierCopy)]) -> Result<(), StateStoreError> {
        self.change(vec![sql!(
            "INSERT INTO fact SELECT 'import:' || id, note FROM unnest($1::bigint[], $2::bytea[]) new(id, note)
             ON CONFLICT (name) DO UPDATE SET value = excluded.value",
            column(notes, |it| it.0.0.cast_signed()),
            column(notes, |it| it.1.encode().to_vec()),
        )])
        .await
    }

    /// Ends the incarnation, so that the next run need not wait until Postgres notices the closed connections.
    pub(crate) async fn suspend_import(
        &self,
        incarnation: IncarnationId,
        source: &str,
    ) -> Result<(), StateStoreError> {
        self.change(vec![note_source(source), end_incarnation(incarnation)]).await
    }

    /// Stores the identity, ends the incarnation, and admits brokers.
    pub(crate) async fn finish_import(
        &self,
        incarnation: IncarnationId,
        identity: Identity,
        source: &str,
    ) -> Result<(), StateStoreError> {
        let Identity { cluster_id, decoy_secret, next_producer_id, epoch } = identity;
        self.change(vec![
            // A broker that has run on the empty cluster has chosen its own.
            sql!("DELETE FROM fact WHERE name IN ('import', 'cluster_id', 'decoy_secret', 'location') OR name LIKE 'import:%'"),
            sql!(
                "INSERT INTO fact SELECT * FROM (VALUES ('cluster_id', $1::bytea), ('decoy_secret', $2::bytea)) new(name, value)
                 WHERE value IS NOT NULL",
                cluster_id.as_deref().map(bytea),
                decoy_secret,
            ),
            sql!("UPDATE counter SET value = greatest(value, $1) WHERE name = 'producer_ids'", next_producer_id),
            // The first claim of a shard adds one.
            sql!("UPDATE shard SET epoch = greatest(epoch, $1)", epoch.0),
            note_source(source),
            end_incarnation(incarnation),
        ])
        .await
    }
}

fn note_source(source: &str) -> Sql {
    sql!(
        "INSERT INTO fact VALUES ('source_of_import', $1) ON CONFLICT (name) DO UPDATE SET value = $1",
        bytea(source)
    )
}

fn end_incarnation(incarnation: IncarnationId) -> Sql {
    sql!(
        "WITH gone AS (DELETE FROM broker WHERE life = $1) UPDATE life SET ended_at = now() WHERE life = $1",
        incarnation.0
    )
}

/// The statements that refuse a cluster in use. They need the variables `other` and `content`.
fn refusals() -> String {
    // A broker that has only started has left notes.
    let SettingsOwner::Group(notes) = note_owner("") else { unreachable!("groups own the notes") };
    format!(
        "SELECT node INTO other FROM broker WHERE NOT pg_try_advisory_xact_lock(life # current_setting('ottla.locks')::int) LIMIT 1;
         IF other = {NODE_ID} THEN
             RAISE 'another import into this cluster is running' USING ERRCODE = '{REFUSED}';
         ELSIF other IS NOT NULL THEN
             RAISE 'broker % of this cluster is running: stop all brokers first', other USING ERRCODE = '{REFUSED}';
         END IF;
         IF NOT EXISTS (SELECT FROM fact WHERE name = 'import') THEN
             content = CASE
                 WHEN EXISTS (SELECT FROM topic WHERE deleted_at IS NULL) THEN 'topics'
                 WHEN EXISTS (SELECT FROM consumer_group) OR EXISTS (SELECT FROM group_offset) THEN 'groups'
                 WHEN EXISTS (SELECT FROM forward) THEN 'scheduled records or dead letters'
                 WHEN EXISTS (SELECT FROM txn) THEN 'transactional ids'
                 WHEN EXISTS (SELECT FROM account) THEN 'users'
                 WHEN EXISTS (SELECT FROM acl) THEN 'ACLs'
                 WHEN EXISTS (SELECT FROM quota) THEN 'quotas'
                 WHEN EXISTS (SELECT FROM registry) THEN 'a schema registry that was used'
                 WHEN EXISTS (SELECT FROM setting WHERE owner_kind <> 'configuration' AND position('{notes}' IN owner) <> 1) THEN 'settings' END;
             IF content IS NOT NULL THEN
                 RAISE 'this cluster is not empty: it has %. Use a new database and a new prefix', content
                 USING ERRCODE = '{REFUSED}';
             END IF;
         END IF;"
    )
}

async fn run_block(session: &Session, block: &str) -> Result<(), ImportError> {
    let done = timeout(BEGIN_MAX, session.commits.client.batch_execute(block)).await;
    done.map_err(|_| too_slow(BEGIN_MAX))?.map_err(|error| match error.as_db_error() {
        Some(refusal) if refusal.code().code() == REFUSED => ImportError::Refused(refusal.message().into()),
        _ => Lost::from(error).into(),
    })
}

/// The reasons why an import fails.
#[derive(Clone, Debug, Error)]
pub enum ImportError {
    /// The cluster is in use. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The database or the bucket does not work.
    #[error(transparent)]
    Cluster(#[from] JoinError),
}

impl From<Lost> for ImportError {
    fn from(lost: Lost) -> Self {
        Self::Cluster(lost.into())
    }
}

impl From<StateStoreError> for ImportError {
    fn from(error: StateStoreError) -> Self {
        Lost(error.to_string().into()).into()
    }
}

/// The latest run that was not interrupted.
#[derive(Clone, Debug)]
pub struct EarlierRun {
    /// The text with which that run has described the state of its data directory.
    pub source: String,
    /// Whether the cluster is open to brokers.
    pub is_finished: bool,
}

impl EarlierRun {
    /// Whether the import of this state is complete. An empty text stands for an unknown state.
    pub fn has_finished(&self, source: &str) -> bool {
        self.is_finished && !source.is_empty() && self.source == source
    }
}

/// The values that a cluster takes over from a broker, besides the rows of its stores.
#[derive(Clone, Debug)]
pub struct Identity {
    pub cluster_id: Option<String>,
    /// See [`SecurityStore::decoy_secret`](ottla_storage::SecurityStore::decoy_secret).
    pub decoy_secret: Option<Vec<u8>>,
    /// No producer has this id or a greater one.
    pub next_producer_id: i64,
    /// The leader epoch of the broker. All leaders get a greater one.
    pub epoch: LeaderEpoch,
}
