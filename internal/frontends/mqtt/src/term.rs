//! The right of one run of the server to write to its logs.
//!
//! The hub reads wrong bounds from a log that has moved. So the end of any tenure forbids appends to all logs. For the same
//! reason, the server does not use the new partitions of a topic before they have all moved to this broker.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use ottla_engine::Topic;
use ottla_records::{LogId, TopicId};
use ottla_storage::{AppendError, Cluster, Log, Shard, Tenure};
use tokio::sync::{mpsc, watch};

/// The tenures of the server's shards. The default is that of a single broker, and never ends.
#[derive(Default)]
pub(crate) struct Term {
    rights: RefCell<Rights>,
    adoptions: watch::Sender<()>,
}

#[derive(Default)]
enum Rights {
    #[default]
    Unlimited,
    Held(Holdings),
    Ended,
}

struct Holdings {
    tenures: BTreeMap<Shard, Tenure>,
    /// How many partitions of each topic the term has adopted.
    partitions: HashMap<TopicId, usize>,
    appends: mpsc::Sender<()>,
}

/// The permission for one append. Hold it until the append has its outcome.
pub(crate) struct Appending {
    _sender: Option<mpsc::Sender<()>>,
}

impl Term {
    /// `None` unless this broker serves all these shards. The channel closes after the term and all its appends have ended.
    pub(crate) fn begin(
        cluster: &dyn Cluster,
        shards: &BTreeSet<Shard>,
    ) -> Option<(Self, mpsc::Receiver<()>)> {
        let tenures = tenures(cluster, shards.iter().copied())?;
        let (appends, ended) = mpsc::channel(1);
        let rights = Rights::Held(Holdings { tenures, partitions: HashMap::new(), appends }).into();
        Some((Self { rights, ..Self::default() }, ended))
    }

    pub(crate) fn is_over(&self) -> bool {
        match &*self.rights.borrow() {
            Rights::Unlimited => false,
            Rights::Held(held) => held.tenures.values().any(Tenure::is_over),
            Rights::Ended => true,
        }
    }

    pub(crate) fn shards(&self) -> BTreeSet<Shard> {
        match &*self.rights.borrow() {
            Rights::Held(held) => held.tenures.keys().copied().collect(),
            _ => BTreeSet::new(),
        }
    }

    /// Extends the term to all partitions of a topic, if this broker serves them all now.
    pub(crate) fn adopt(&self, cluster: &dyn Cluster, topic: &Topic) {
        let Rights::Held(held) = &mut *self.rights.borrow_mut() else { return };
        let shards = topic.partitions.iter().map(|log| Shard::of_log(log.id()));
        if held.partitions.get(&topic.id).is_none_or(|count| *count < topic.partitions.len())
            && topic.partitions.iter().all(|log| cluster.epoch_of_log(log.id()).is_some())
            && let Some(more) = tenures(cluster, shards.filter(|shard| !held.tenures.contains_key(shard)))
        {
            held.tenures.extend(more);
            held.partitions.insert(topic.id, topic.partitions.len());
            self.adoptions.send_replace(());
        }
    }

    /// Signals that the term has adopted partitions.
    pub(crate) fn adoptions(&self) -> watch::Receiver<()> {
        self.adoptions.subscribe()
    }

    /// Whether the server may write to this topic without ending the term.
    pub(crate) fn has(&self, topic: &Topic) -> bool {
        match &*self.rights.borrow() {
            Rights::Unlimited => true,
            Rights::Held(held) => held.partitions.contains_key(&topic.id),
            Rights::Ended => false,
        }
    }

    /// The partitions that the server uses. For a topic that the term has never adopted, these are all.
    pub(crate) fn partitions<'a>(&self, topic: &'a Topic) -> &'a [Arc<dyn Log>] {
        let count = match &*self.rights.borrow() {
            Rights::Held(held) => held.partitions.get(&topic.id).copied(),
            _ => None,
        };
        count.and_then(|count| topic.partitions.get(..count)).unwrap_or(&topic.partitions)
    }

    /// Ends the term if it lacks the shard of this log.
    pub(crate) fn require(&self, log: LogId) {
        if matches!(&*self.rights.borrow(), Rights::Held(held) if !held.tenures.contains_key(&Shard::of_log(log)))
        {
            self.end();
        }
    }

    /// The append must follow without a wait in between.
    pub(crate) fn permit(&self, log: LogId) -> Result<Appending, AppendError> {
        self.require(log);
        match &*self.rights.borrow() {
            Rights::Unlimited => Ok(Appending { _sender: None }),
            Rights::Held(held) if !self.is_over() => Ok(Appending { _sender: Some(held.appends.clone()) }),
            _ => Err(AppendError::Moved),
        }
    }

    /// Lets the shards go.
    pub(crate) fn end(&self) {
        self.rights.replace(Rights::Ended);
    }
}

/// `None` unless this broker serves all these shards.
fn tenures(cluster: &dyn Cluster, shards: impl Iterator<Item = Shard>) -> Option<BTreeMap<Shard, Tenure>> {
    shards.map(|shard| Some((shard, cluster.tenure(shard)?))).collect()
}
