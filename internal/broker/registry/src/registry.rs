//! Keeps the index in step with the store, and commits changes.

use std::{
    fmt,
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_budget::{RAISE_BUDGET, RegistryPlan};
use ottla_schema::{Definition, Part};
use ottla_storage::{
    BoxFuture, SchemaChange, SchemaRow, StateStoreError, Storage, TimeJudge,
    clock_numbers::taken_schema_id_at_start,
};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::{
    sync::{Mutex, Semaphore},
    task::yield_now,
    time::timeout,
};

use crate::{
    Digest, Error,
    cache::Cache,
    error::Code,
    index::{Index, JSON_GROWTH},
    rows::Schema,
};

/// The weight of all bodies that are in work at once. A heavier body runs alone.
pub(crate) const BODIES_WEIGHT_MAX: usize = 8 << 20;
/// How many rows are read and applied in one step.
const ROWS_PER_STEP: usize = 500;
/// How long a reader waits for the changes of other brokers.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// The schema registry of a broker.
pub struct Registry {
    storage: Arc<dyn Storage>,
    time: Arc<TimeJudge>,
    index: RwLock<Index>,
    /// With `durability = "bucket"`, the bucket has this revision.
    copied_revision: AtomicU64,
    index_bytes_max: usize,
    pub(crate) list_bytes_max: usize,
    texts: Cache<Schema>,
    pub(crate) definitions: Cache<Definition>,
    /// Held while rows are read. It has the incarnation in which the index was built, which is 0 on a single broker.
    following: Mutex<Option<u64>>,
    /// Held from the plan of a change to its commit, so that the changes of one broker never conflict.
    pub(crate) changing: Mutex<()>,
    /// Held while a long list is built, which bounds the memory of all lists.
    pub(crate) listing: Mutex<()>,
    /// One schema at a time is parsed or compared, which bounds the memory for that.
    pub(crate) worker: Arc<Semaphore>,
    /// Has a permit for each byte of the [weight](crate::weight) of bodies.
    pub(crate) bodies: Semaphore,
    pub(crate) parsing_bytes_max: AtomicUsize,
}

/// The contents of a registry, with those that are soft-deleted.
#[derive(Clone, Copy, Debug)]
pub struct RegistrySize {
    pub schemas: usize,
    pub subjects: usize,
    pub versions: usize,
    /// An estimate of the memory of its index and caches.
    pub bytes: usize,
    /// Whether the index has nine tenths of the memory that it may take.
    pub is_almost_full: bool,
}

impl Registry {
    /// An empty registry that may grow to `memory_bytes`. [`follow`](Self::follow) loads it.
    pub fn new(storage: Arc<dyn Storage>, time: Arc<TimeJudge>, memory_bytes: usize) -> Arc<Self> {
        let plan = RegistryPlan::of(memory_bytes);
        Arc::new(Self {
            storage,
            time,
            index: RwLock::default(),
            copied_revision: AtomicU64::new(0),
            index_bytes_max: plan.index,
            list_bytes_max: plan.list,
            texts: Cache::new(plan.texts),
            definitions: Cache::new(plan.definitions),
            following: Mutex::default(),
            changing: Mutex::default(),
            listing: Mutex::default(),
            worker: Arc::new(Semaphore::new(1)),
            bodies: Semaphore::new(BODIES_WEIGHT_MAX),
            parsing_bytes_max: AtomicUsize::new(usize::MAX),
        })
    }

    /// Reads all changes that the store has completed before this call.
    pub fn follow(self: &Arc<Self>) -> BoxFuture<Result<(), StateStoreError>> {
        let registry = self.clone();
        Box::pin(async move {
            let mut built_in = registry.following.lock().await;
            let incarnation =
                registry.storage.cluster().map_or(0, |cluster| cluster.view().versions.incarnation);
            if *built_in == Some(incarnation) {
                return registry.read_rows(&registry.index).await;
            }
            // The database may be a restored copy now, whose revisions mean other rows.
            let fresh = RwLock::default();
            registry.read_rows(&fresh).await?;
            let mut fresh = fresh.into_inner();
            fresh.skipped_id = taken_schema_id_at_start(fresh.highest_id, registry.time.now_for_numbers());
            // A broker that waits for its bucket has done so at its start too.
            registry.copied_revision.store(fresh.revision, Ordering::SeqCst);
            std::mem::swap(&mut *registry.index.write(), &mut fresh);
            *built_in = Some(incarnation);
            Ok(())
        })
    }

    /// Waits [until a restore would have](Storage::wait_until_durable) all changes of the registry. A lookup or a repeated registration
    /// may show one that an earlier request has made.
    pub(crate) async fn wait_until_durable(&self) -> Result<(), Error> {
        let revision = self.index().revision;
        if self.copied_revision.load(Ordering::SeqCst) < revision {
            let upload = self.storage.wait_until_durable();
            upload.await.map_err(|error| Code::Unavailable.because(error.for_client()))?;
            self.copied_revision.fetch_max(revision, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Lets the ids continue without a gap, because the data is new. Call it after the first [`follow`](Self::follow).
    pub fn skip_no_ids(&self) {
        self.index.write().skipped_id = 0;
    }

    /// In a cluster, learns of the schemas that other brokers have just registered. Call it before you call a schema unknown.
    pub async fn catch_up(self: &Arc<Self>) -> Result<(), Error> {
        if self.storage.cluster().is_none() {
            return Ok(());
        }
        let silent = |_| Code::Unavailable.because("the cluster's database does not answer; try again");
        Ok(timeout(CATCH_UP_MAX, self.follow()).await.map_err(silent)??)
    }

    pub fn size(&self) -> RegistrySize {
        let index = self.index();
        let [schemas, subjects, versions] = index.counts();
        RegistrySize {
            schemas,
            subjects,
            versions,
            is_almost_full: index.bytes > self.index_bytes_max / 10 * 9,
            bytes: index.bytes + self.texts.bytes() + self.definitions.bytes(),
        }
    }

    /// The ids of the schema with this GUID. Only an import can give it more than one.
    pub fn ids_of(&self, guid: Digest) -> Vec<i32> {
        self.index().ids(guid, |it| it.guid).collect()
    }

    /// Whether a subject holds schemas for the keys or the values of a topic.
    pub fn has_subject(&self, topic: &str, part: Part) -> bool {
        let prefix = format!("{topic}-");
        let index = self.index();
        let subjects = index.subjects(Bound::Included(&prefix)).map(|(subject, _)| subject);
        subjects.take_while(|it| it.starts_with(&prefix)).any(|it| part.has_subject(topic, it))
    }

    /// Whether this schema is a version of this subject. Soft-deleted versions count.
    pub fn is_in_subject(&self, id: i32, subject: &str) -> bool {
        self.index().uses_in(id, subject).next().is_some()
    }

    /// The same for any subject that begins with `prefix`.
    pub fn is_in_subject_with_prefix(&self, id: i32, prefix: &str) -> bool {
        self.index().uses(id, prefix).next().is_some_and(|(subject, _)| subject.starts_with(prefix))
    }

    /// The same for a subject that consists of `prefix` and the name of the schema's record.
    pub fn is_in_subject_of_record(&self, id: i32, prefix: &str, schema: &Definition) -> bool {
        let index = self.index();
        index
            .uses(id, prefix)
            .map_while(|(subject, _)| subject.strip_prefix(prefix))
            .any(|it| schema.has_record(it))
    }

    pub(crate) fn index(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    pub(crate) async fn schema(&self, id: i32) -> Result<Arc<Schema>, Error> {
        let key = (id, self.index().identity(id)?.guid);
        if let Some(schema) = self.texts.get(key) {
            return Ok(schema);
        }
        let body = self.storage.schemas().schema_body(id).await?.ok_or_else(|| Error::no_schema(id))?;
        let schema: Schema = serde_json::from_str(&body)
            .map_err(|error| Code::Store.because(format!("the stored schema {id} is damaged: {error}")))?;
        let contracts = [&schema.metadata, &schema.rule_set].into_iter().flatten();
        let bytes = body.len() + contracts.map(|it| it.to_string().len() * JSON_GROWTH).sum::<usize>();
        Ok(self.texts.insert(key, schema, bytes))
    }

    /// The rules that clients run with a schema.
    ///
    /// # Errors
    /// The schema is missing, or cannot be read.
    pub async fn rule_set(&self, id: i32) -> Result<Option<serde_json::Value>, Error> {
        Ok(self.schema(id).await?.rule_set.clone())
    }

    /// Plans and commits a change that needs only the index.
    pub(crate) async fn change(
        self: &Arc<Self>,
        plan: &(dyn Fn(&Index) -> Result<Planned, Error> + Sync),
    ) -> Result<String, Error> {
        let _changing = self.changing.lock().await;
        loop {
            let seen = self.current_revision().await?;
            let Planned { rows, answer } = plan(&self.index())?;
            if self.commit(seen, rows).await? {
                return Ok(answer);
            }
        }
    }

    pub(crate) async fn current_revision(self: &Arc<Self>) -> Result<u64, Error> {
        self.follow().await?;
        Ok(self.index().revision)
    }

    /// Returns `false` if another broker has changed the registry after the revision `seen`.
    pub(crate) async fn commit(self: &Arc<Self>, seen: u64, rows: Vec<SchemaChange>) -> Result<bool, Error> {
        if rows.is_empty() {
            return Ok(true);
        }
        let registry = self.clone();
        // The index must learn of the change even if the caller leaves.
        let committing = tokio::spawn(async move {
            let is_committed = registry.storage.schemas().change_schemas(seen, rows).await?;
            if is_committed {
                registry.follow().await?;
            }
            Ok(is_committed)
        });
        committing.await?
    }

    pub(crate) fn check_space(&self, index: &Index) -> Result<(), Error> {
        if index.bytes >= self.index_bytes_max {
            return Err(Code::NotPermitted.because(format!(
                "the registry has used up its memory; delete subjects permanently, or {RAISE_BUDGET}"
            )));
        }
        Ok(())
    }

    async fn read_rows(&self, index: &RwLock<Index>) -> Result<(), StateStoreError> {
        loop {
            let revision = index.read().revision;
            let rows = self.storage.schemas().schema_rows(revision, ROWS_PER_STEP).await?;
            apply(&mut index.write(), &rows)?;
            if rows.len() < ROWS_PER_STEP {
                return Ok(());
            }
            yield_now().await;
        }
    }
}

/// The rows of a change, and the JSON that answers it.
pub(crate) struct Planned {
    pub(crate) rows: Vec<SchemaChange>,
    pub(crate) answer: String,
}

fn apply(index: &mut Index, rows: &[SchemaRow]) -> Result<(), StateStoreError> {
    rows.iter().try_for_each(|row| {
        let damaged = |error| format!("the row {:?} of the schema registry is damaged: {error}", row.key);
        index.apply(row).map_err(|error| StateStoreError::Failed(damaged(error).into()))
    })
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.size().fmt(f)
    }
}
