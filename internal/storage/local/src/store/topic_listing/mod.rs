//! The stores whose changes also go into the topic list. A change is answered when both files have it.

mod writer;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    slice,
    sync::{
        Arc, OnceLock,
        mpsc::{self, Sender},
    },
    thread::JoinHandle,
};

use async_trait::async_trait;
use ottla_records::{LogId, ProducerId, TopicId};
use ottla_storage::{
    AccessMark, Arrival, Clock, CreateTopicError, Disk, IfMarked, NewTopic, ProducerIdBlock, SchemaChange,
    SchemaKey, SchemaRow, SchemaStore, SecurityChange, SecurityRows, SecurityStore, StateStoreError,
    TopicRow, TopicStore, conditions::Conditions,
};
use ottla_storage_files::{
    data_dir::{ACCESS_FILE, read_access},
    disk::is_full,
    faults::Faults,
};
use ottla_storage_state::{Facts, StateDb, StateError, TopicList, unusable};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::writer::{Job, ListWriter};
use crate::space::Space;

/// The state database together with its topic list.
pub(crate) struct ListingStores {
    state: Arc<StateDb>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    jobs: Sender<Job>,
    /// `None` once it is closed.
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Set if a bucket lists the deleted topics.
    pub(super) deletion_clock: OnceLock<Arc<dyn Clock>>,
}

impl ListingStores {
    /// Starts the writer, which first compares the list with the topics and the next log id that the start has `loaded`.
    pub(crate) fn start(
        state: Arc<StateDb>,
        loaded: (Vec<TopicRow>, LogId),
        disk: Arc<dyn Disk>,
        dir: &Path,
        space: Arc<Space>,
        faults: &Faults,
        conditions: Conditions,
    ) -> Result<Self, StateError> {
        let (jobs, queue) = mpsc::channel();
        let writer = ListWriter::new(disk.clone(), dir.into(), state.clone(), space, conditions);
        let reporter = faults.clone();
        // If the thread ends, its queue drops the waiting additions, which answers them.
        let thread = faults.spawn("topic-list", move || writer.run(loaded, &queue, &reporter), || {});
        let thread = thread.map_err(|error| unusable(dir, error))?;
        Ok(Self {
            state,
            disk,
            dir: dir.into(),
            jobs,
            thread: Mutex::new(Some(thread)),
            deletion_clock: OnceLock::new(),
        })
    }

    /// Returns a function that makes the writer compare the list with the database. It does not wait.
    pub(crate) fn verifier(&self) -> impl Fn() + Send + Sync + use<> {
        let jobs = self.jobs.clone();
        move || drop(jobs.send(Job::Verify))
    }

    /// Completes the pending additions, and waits for the writer. The database must still be open.
    pub(crate) fn close(&self) {
        let _ = self.jobs.send(Job::Stop);
        if let Some(thread) = self.thread.lock().take() {
            // A thread that panicked has already reported that.
            let _ = thread.join();
        }
    }

    /// Queues an addition. The future returns `false` if the disk is full; the writer then catches up when there is space.
    fn add(&self, addition: TopicList) -> impl Future<Output = Result<bool, StateStoreError>> + use<> {
        let (answer, answered) = oneshot::channel();
        let _ = self.jobs.send(Job::Add(addition, answer));
        async {
            answered.await.map_err(|_| StateStoreError::Failed("the topic list cannot be written".into()))
        }
    }

    /// Lists facts before the database has them, because a repair relies on their absence.
    async fn announce(&self, facts: Facts) -> Result<(), StateStoreError> {
        let is_listed =
            facts == Facts::default() || self.add(TopicList { facts, ..TopicList::default() }).await?;
        if is_listed { Ok(()) } else { Err(StateStoreError::DiskFull) }
    }
}

impl Drop for ListingStores {
    fn drop(&mut self) {
        self.close();
    }
}

#[async_trait]
impl TopicStore for ListingStores {
    async fn load(&self) -> Result<Vec<TopicRow>, StateStoreError> {
        self.state.load().await
    }

    async fn create(&self, topic: NewTopic) -> Result<TopicRow, CreateTopicError> {
        let row = self.state.create(topic).await?;
        self.add(TopicList::of_rows(slice::from_ref(&row))).await?;
        Ok(row)
    }

    async fn create_ordered(
        &self,
        topic: NewTopic,
        view: NewTopic,
    ) -> Result<[TopicRow; 2], CreateTopicError> {
        let rows = self.state.create_ordered(topic, view).await?;
        self.add(TopicList::of_rows(&rows)).await?;
        Ok(rows)
    }

    async fn set_settings(
        &self,
        id: TopicId,
        settings: BTreeMap<String, String>,
        seen: u64,
    ) -> Result<bool, StateStoreError> {
        self.state.set_settings(id, settings, seen).await
    }

    async fn add_partitions(&self, id: TopicId, count: u32) -> Result<Option<Vec<LogId>>, StateStoreError> {
        let Some(logs) = self.state.add_partitions(id, count).await? else { return Ok(None) };
        let mut addition = TopicList::default();
        addition.topic(id).logs = logs.iter().copied().zip(count - logs.len() as u32..).collect();
        self.add(addition).await?;
        Ok(Some(logs))
    }

    async fn mark_all_deleting(&self, ids: Vec<TopicId>) -> Result<bool, StateStoreError> {
        let mut addition = TopicList::default();
        ids.iter().for_each(|id| addition.topic(*id).is_deleted = true);
        // A further id is the view of an ordered topic.
        if let Some((clock, id)) = self.deletion_clock.get().zip(ids.first()) {
            self.state.note_deletion(*id, clock.wall());
        }
        let was_live = self.state.mark_all_deleting(ids).await?;
        if was_live {
            self.add(addition).await?;
        }
        Ok(was_live)
    }

    async fn drop_deleted(&self, id: TopicId) -> Result<(), StateStoreError> {
        self.state.drop_deleted(id).await
    }

    async fn arrivals(&self, logs: Vec<LogId>) -> Result<Vec<Arrival>, StateStoreError> {
        self.state.arrivals(logs).await
    }

    async fn change_arrivals(
        &self,
        removed: Vec<Arrival>,
        added: Vec<Arrival>,
    ) -> Result<(), StateStoreError> {
        self.state.change_arrivals(removed, added).await
    }

    async fn reserve_producer_ids(
        &self,
        count: u32,
        lowest: ProducerId,
    ) -> Result<ProducerIdBlock, StateStoreError> {
        self.state.reserve_producer_ids(count, lowest).await
    }

    async fn cluster_id(&self, proposed: &str) -> Result<String, StateStoreError> {
        let id = self.state.cluster_id(proposed).await?;
        let facts = Facts { cluster_id: Some(id.clone()), ..Facts::default() };
        // A start does not wait for this. The id is durable before the first topic is.
        drop(self.add(TopicList { facts, ..TopicList::default() }));
        Ok(id)
    }
}

#[async_trait]
impl SecurityStore for ListingStores {
    async fn load_security(&self) -> Result<SecurityRows, StateStoreError> {
        self.state.load_security().await
    }

    async fn change_security(&self, changes: Vec<SecurityChange>) -> Result<(), StateStoreError> {
        let has_users = changes.iter().any(|it| matches!(it, SecurityChange::SetUser(_)));
        let has_acls = changes.iter().any(|it| matches!(it, SecurityChange::AddAcl(_)));
        self.announce(Facts { has_users, has_acls, ..Facts::default() }).await?;
        self.state.change_security(changes).await
    }

    async fn decoy_secret(&self, proposed: Vec<u8>) -> Result<Vec<u8>, StateStoreError> {
        self.state.decoy_secret(proposed).await
    }

    async fn access_mark(&self) -> Result<Option<AccessMark>, StateStoreError> {
        // Only a start asks, so this blocks no network thread.
        Ok(read_access(self.disk.as_ref(), &self.dir))
    }

    async fn mark_access(&self, mark: AccessMark, if_marked: IfMarked) -> Result<(), StateStoreError> {
        let (answer, answered) = oneshot::channel();
        let _ = self.jobs.send(Job::Mark(mark, if_marked, answer));
        match answered.await.unwrap_or_else(|stopped| Err(io::Error::other(stopped))) {
            Ok(()) => Ok(()),
            Err(error) if is_full(&error) => Err(StateStoreError::DiskFull),
            Err(error) => {
                Err(StateStoreError::Refused(format!("cannot write {ACCESS_FILE}: {error}").into()))
            }
        }
    }
}

#[async_trait]
impl SchemaStore for ListingStores {
    async fn schema_rows(&self, after: u64, max: usize) -> Result<Vec<SchemaRow>, StateStoreError> {
        self.state.schema_rows(after, max).await
    }

    async fn schema_body(&self, id: i32) -> Result<Option<String>, StateStoreError> {
        self.state.schema_body(id).await
    }

    async fn change_schemas(&self, seen: u64, changes: Vec<SchemaChange>) -> Result<bool, StateStoreError> {
        let highest = changes.iter().map(|it| if let SchemaKey::Schema(id) = it.key { id } else { 0 }).max();
        self.announce(Facts::of_schema(highest.unwrap_or(0))).await?;
        self.state.change_schemas(seen, changes).await
    }
}
