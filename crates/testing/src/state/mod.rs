//! The state of the whole cluster: nodes, topics with their leaders and logs, groups, and faults.
//!
//! All nodes share this state and its lock. The lock is held for one step of one request, and never while
//! waiting. This module changes the state, and the handlers interpret Kafka's requests.

mod groups;
mod transactions;

use std::{collections::BTreeMap, mem, net::SocketAddr, ops::Range, time::Duration};

use ottla_protocol::{ApiKey, ErrorCode, Str, Uuid};
use ottla_records::{ProduceLimits, TimestampMs};
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use crate::{
    faults::Hooks,
    fetch_sessions::FetchSessions,
    groups::{Group, Timing},
    partition_log::PartitionLog,
    refusal::Refusal,
    settings::{self, Given},
    transactions::Transaction,
    versions::KafkaVersion,
};

/// The time limit for all waiting functions of a test. It is far longer than anything should take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The maximum length of a topic name, in characters.
const TOPIC_NAME_LEN_MAX: usize = 249;
/// The maximum number of partitions in a cluster.
pub(crate) const PARTITIONS_MAX: usize = 10_000;

/// The state, with notifications about changes.
#[derive(Debug)]
pub(crate) struct SharedCluster {
    pub(crate) state: Mutex<ClusterState>,
    changed: Condvar,
    changes: watch::Sender<u64>,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct ClusterState {
    pub(crate) cluster_id: String,
    pub(crate) nodes: Vec<Node>,
    pub(crate) topics: BTreeMap<String, Topic>,
    pub(crate) groups: BTreeMap<String, Group>,
    pub(crate) transactions: BTreeMap<String, Transaction>,
    pub(crate) hooks: Hooks,
    pub(crate) settings: Settings,
    /// Values that were set dynamically for all brokers.
    pub(crate) default_configs: Given,
    next_topic: u64,
    next_producer_id: i64,
}

/// Settings of the whole cluster.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) auto_create_topics: bool,
    pub(crate) num_partitions: i32,
    pub(crate) replication_factor: i16,
    /// The maximum size of a request in bytes.
    pub(crate) request_bytes_max: usize,
    pub(crate) group_timing: Timing,
}

/// A broker.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: i32,
    /// The address on which it listens.
    pub(crate) address: SocketAddr,
    /// The address that clients get.
    pub(crate) advertised: SocketAddr,
    pub(crate) version: KafkaVersion,
    /// Whether the cluster has noticed that the node is gone.
    pub(crate) fenced: bool,
    /// Values that were set dynamically for this broker.
    pub(crate) configs: Given,
    pub(crate) sessions: FetchSessions,
    pub(crate) counts: Counts,
}

/// Traffic since the start. Bytes include the length fields of frames.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// The number of accepted connections.
    pub connections_opened: u64,
    /// The number of currently open connections.
    pub connections_open: u64,
    /// The number of requests by API. Requests in unsupported versions are not counted.
    pub requests: BTreeMap<ApiKey, u64>,
    /// The number of received bytes.
    pub bytes_received: u64,
    /// The number of sent bytes. This includes bytes that were about to be sent when a connection ended.
    pub bytes_sent: u64,
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) id: Uuid,
    pub(crate) partitions: Vec<Partition>,
    /// The values that were set for the topic.
    pub(crate) configs: Given,
}

#[derive(Debug)]
pub(crate) struct Partition {
    pub(crate) leader: Option<i32>,
    pub(crate) leader_epoch: i32,
    pub(crate) replicas: Vec<i32>,
    /// The replicas that have fallen behind. The leader is never among them.
    pub(crate) lagging: Vec<i32>,
    /// The followers that fetch nothing, although they still count as in sync.
    pub(crate) stopped: Vec<i32>,
    pub(crate) log: PartitionLog,
}

/// A request to create a topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewTopic {
    pub(crate) name: String,
    /// `None` means the cluster's default.
    pub(crate) partitions: Option<i32>,
    /// `None` means the cluster's default.
    pub(crate) replication_factor: Option<i16>,
    pub(crate) configs: Given,
    /// The replicas of each partition, leader first. If empty, the cluster chooses them.
    pub(crate) assignments: Vec<Vec<i32>>,
}

impl SharedCluster {
    pub(crate) fn new(state: ClusterState) -> Self {
        Self { state: Mutex::new(state), changed: Condvar::new(), changes: watch::Sender::new(0) }
    }

    /// Wakes everything that waits for a change.
    pub(crate) fn notify(&self) {
        self.changes.send_modify(|changes| *changes += 1);
        // A waiting thread checks the state while it holds the lock. Taking the lock here ensures that it
        // does not miss this change between checking and waiting.
        drop(self.state.lock());
        self.changed.notify_all();
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Waits until a condition is true. Returns `false` after the time limit.
    pub(crate) fn wait_until(&self, mut holds: impl FnMut(&ClusterState) -> bool) -> bool {
        let mut state = self.state.lock();
        !self.changed.wait_while_for(&mut state, |state| !holds(state), PATIENCE).timed_out()
    }
}

impl ClusterState {
    pub(crate) fn new(cluster_id: String, nodes: Vec<Node>, settings: Settings) -> Self {
        let topics = BTreeMap::new();
        let hooks = Hooks::default();
        let default_configs = Given::new();
        // Start with unusual ids, so that mistakes are easier to notice.
        let next_topic = 1;
        let next_producer_id = 1000;
        Self {
            cluster_id,
            nodes,
            topics,
            hooks,
            groups: BTreeMap::new(),
            transactions: BTreeMap::new(),
            settings,
            default_configs,
            next_topic,
            next_producer_id,
        }
    }

    /// Becomes another cluster with the same nodes, settings and faults. Its topics have the same names, but new ids.
    pub(crate) fn replace(&mut self, cluster_id: String) {
        let new = Self::new(cluster_id, mem::take(&mut self.nodes), self.settings.clone());
        let Self { topics, hooks, default_configs, next_topic, .. } = mem::replace(self, new);
        self.topics = topics;
        self.hooks = hooks;
        self.default_configs = default_configs;
        self.next_topic = next_topic;
        self.nodes.iter_mut().for_each(|node| node.fenced = false);
        for name in self.topics.keys().cloned().collect::<Vec<_>>() {
            self.recreate(&name);
        }
    }

    pub(crate) fn node(&self, id: i32) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn node_mut(&mut self, id: i32) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|node| node.id == id)
    }

    /// The nodes that the cluster considers alive.
    pub(crate) fn live_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.fenced)
    }

    /// The controller, which handles admin requests in Kafka versions with ZooKeeper.
    pub(crate) fn controller(&self) -> Option<i32> {
        self.live_nodes().map(|node| node.id).next()
    }

    pub(crate) fn next_producer_id(&mut self) -> i64 {
        self.next_producer_id += 1;
        self.next_producer_id
    }

    /// The name of the topic with this id.
    pub(crate) fn name_of(&self, id: Uuid) -> Option<&String> {
        self.topics.iter().find(|(_, topic)| topic.id == id).map(|(name, _)| name)
    }

    /// Finds a partition for a client's request. The node must be its leader, and the client's leader epoch
    /// must be current, or -1 if it is unknown.
    pub(crate) fn led(
        &mut self,
        node: i32,
        topic: &str,
        index: i32,
        leader_epoch: i32,
    ) -> Result<(&mut Partition, &Given), ErrorCode> {
        let topic = self.topics.get_mut(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let partition = usize::try_from(index).ok().and_then(|index| topic.partitions.get_mut(index));
        let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        if !partition.replicas.contains(&node) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        // A replica knows the epoch, so a wrong epoch is reported first.
        match leader_epoch {
            0.. if leader_epoch < partition.leader_epoch => Err(ErrorCode::FENCED_LEADER_EPOCH),
            0.. if leader_epoch > partition.leader_epoch => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ if partition.leader != Some(node) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            _ => Ok((partition, &topic.configs)),
        }
    }

    pub(crate) fn partition(&self, topic: &str, index: i32) -> Option<&Partition> {
        self.topics.get(topic)?.partitions.get(usize::try_from(index).ok()?)
    }

    pub(crate) fn partition_mut(&mut self, topic: &str, index: i32) -> Option<&mut Partition> {
        self.topics.get_mut(topic)?.partitions.get_mut(usize::try_from(index).ok()?)
    }

    /// Checks a request and builds the topic, but does not add it.
    pub(crate) fn plan(&self, new: &NewTopic) -> Result<Topic, Refusal> {
        check_name(&new.name)?;
        if self.topics.contains_key(&new.name) {
            let why = format!("topic '{}' already exists", new.name);
            return Err(Refusal::new(ErrorCode::TOPIC_ALREADY_EXISTS, why));
        }
        if let Some(other) = self.topics.keys().find(|other| collides(other, &new.name)) {
            let why = format!(
                "topic '{}' collides with '{other}': metric names do not distinguish '.' and '_'",
                new.name
            );
            return Err(Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why));
        }
        for (name, value) in &new.configs {
            settings::TOPIC.check(name, value)?;
        }
        let assignments =
            if new.assignments.is_empty() { self.assign(new)? } else { new.assignments.clone() };
        self.check_space(assignments.len())?;
        let partitions = assignments.into_iter().map(|replicas| self.new_partition(replicas));
        Ok(Topic {
            id: topic_id(self.next_topic),
            partitions: partitions.collect(),
            configs: new.configs.clone(),
        })
    }

    /// Creates a topic.
    pub(crate) fn create(&mut self, new: &NewTopic) -> Result<&Topic, Refusal> {
        let topic = self.plan(new)?;
        self.next_topic += 1;
        Ok(self.topics.entry(new.name.clone()).or_insert(topic))
    }

    /// Deletes a topic and creates it again, with the same partitions and settings, a new id, and no records.
    pub(crate) fn recreate(&mut self, name: &str) -> Option<()> {
        let old = self.topics.remove(name)?;
        let assignments = old.partitions.into_iter().map(|partition| partition.replicas).collect();
        let new = NewTopic { name: name.into(), configs: old.configs, assignments, ..NewTopic::default() };
        self.create(&new).expect("the topic was valid before");
        Some(())
    }

    /// Checks a request to increase the number of partitions to `count`. Builds the new partitions, but does
    /// not add them. If no replicas are given, chooses them.
    pub(crate) fn plan_growth(
        &self,
        name: &str,
        count: i32,
        assignments: Option<Vec<Vec<i32>>>,
    ) -> Result<Vec<Partition>, Refusal> {
        let unknown = || Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "there is no such topic");
        let partitions = &self.topics.get(name).ok_or_else(unknown)?.partitions;
        let there = partitions.len();
        let factor = partitions[0].replicas.len();
        let Some(count) = usize::try_from(count).ok().filter(|count| *count > there) else {
            let why = format!("topic '{name}' already has {there} partitions, so {count} is not an increase");
            return Err(Refusal::new(ErrorCode::INVALID_PARTITIONS, why));
        };
        self.check_space(count - there)?;
        let replicas = match assignments {
            Some(told) => self.check_assignments(told, count - there, factor)?,
            None => self.replicas_in_turn(there..count, factor)?,
        };
        Ok(replicas.into_iter().map(|replicas| self.new_partition(replicas)).collect())
    }

    /// Adds partitions that were built by `plan_growth`.
    pub(crate) fn grow(&mut self, name: &str, new: Vec<Partition>) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.partitions.extend(new);
        }
    }

    /// Whether these nodes can be the replicas of a partition: each must exist and be named only once.
    pub(crate) fn can_be_replicas(&self, ids: &[i32]) -> bool {
        let each_once = ids.iter().enumerate().all(|(at, id)| !ids[..at].contains(id));
        !ids.is_empty() && each_once && ids.iter().all(|id| self.node(*id).is_some())
    }

    fn check_assignments(
        &self,
        told: Vec<Vec<i32>>,
        count: usize,
        factor: usize,
    ) -> Result<Vec<Vec<i32>>, Refusal> {
        let refuse = |why| Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
        if told.len() != count {
            return refuse(format!("there are {count} new partitions, but replicas for {}", told.len()));
        }
        for ids in &told {
            if !self.can_be_replicas(ids) {
                return refuse("an assignment must name existing brokers, each only once".to_owned());
            }
            if ids.len() != factor {
                return refuse(format!(
                    "{} replicas are named, but the replication factor of the topic is {factor}",
                    ids.len()
                ));
            }
            if !ids.iter().any(|id| self.is_live(*id)) {
                return refuse(format!("none of the replicas {ids:?} is alive"));
            }
        }
        Ok(told)
    }

    fn check_space(&self, more: usize) -> Result<(), Refusal> {
        let there: usize = self.topics.values().map(|topic| topic.partitions.len()).sum();
        if there + more > PARTITIONS_MAX {
            let why = format!("a test cluster can have at most {PARTITIONS_MAX} partitions");
            return Err(Refusal::new(ErrorCode::INVALID_PARTITIONS, why));
        }
        Ok(())
    }

    fn new_partition(&self, replicas: Vec<i32>) -> Partition {
        Partition {
            leader: replicas.iter().copied().find(|id| self.is_live(*id)),
            leader_epoch: 0,
            replicas,
            lagging: Vec::new(),
            stopped: Vec::new(),
            log: PartitionLog::default(),
        }
    }

    fn assign(&self, new: &NewTopic) -> Result<Vec<Vec<i32>>, Refusal> {
        let partitions = new.partitions.unwrap_or(self.settings.num_partitions);
        let factor = new.replication_factor.unwrap_or(self.settings.replication_factor);
        let partitions =
            usize::try_from(partitions).ok().filter(|count| (1..=PARTITIONS_MAX).contains(count));
        let Some(partitions) = partitions else {
            let why = format!("a topic must have from 1 to {PARTITIONS_MAX} partitions");
            return Err(Refusal::new(ErrorCode::INVALID_PARTITIONS, why));
        };
        self.replicas_in_turn(0..partitions, usize::try_from(factor).unwrap_or(0))
    }

    /// Chooses the replicas for partitions with these numbers, round-robin as in Kafka.
    fn replicas_in_turn(&self, partitions: Range<usize>, factor: usize) -> Result<Vec<Vec<i32>>, Refusal> {
        let live: Vec<i32> = self.live_nodes().map(|node| node.id).collect();
        if !(1..=live.len()).contains(&factor) {
            let why =
                format!("the replication factor is {factor}, but only {} brokers are alive", live.len());
            return Err(Refusal::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
        }
        let replicas =
            |partition| (0..factor).map(|replica| live[(partition + replica) % live.len()]).collect();
        Ok(partitions.map(replicas).collect())
    }

    fn is_live(&self, id: i32) -> bool {
        self.live_nodes().any(|node| node.id == id)
    }

    /// Marks a node as gone. Each of its partitions gets the next live in-sync replica as its leader.
    pub(crate) fn fence(&mut self, id: i32) {
        if let Some(node) = self.node_mut(id) {
            node.fenced = true;
        }
        self.elect(|partition| partition.leader == Some(id));
    }

    /// Marks a node as alive again. It becomes the leader of its partitions that have none.
    pub(crate) fn unfence(&mut self, id: i32) {
        if let Some(node) = self.node_mut(id) {
            node.fenced = false;
        }
        self.elect(|partition| partition.leader.is_none() && partition.replicas.contains(&id));
    }

    fn elect(&mut self, wanted: impl Fn(&Partition) -> bool) {
        self.elect_coordinators();
        let live: Vec<i32> = self.live_nodes().map(|node| node.id).collect();
        let partitions = self.topics.values_mut().flat_map(|topic| &mut topic.partitions);
        for partition in partitions.filter(|partition| wanted(partition)) {
            let leader = partition.in_sync().find(|id| live.contains(id));
            partition.leader = leader;
            partition.leader_epoch += 1;
        }
    }
}

impl Partition {
    /// The replicas that have not fallen behind. They may be fenced.
    pub(crate) fn in_sync(&self) -> impl Iterator<Item = i32> {
        self.replicas.iter().copied().filter(|id| !self.lagging.contains(id))
    }

    /// Makes a node the leader, in a new epoch. If it has no replica yet, it takes that of the previous leader.
    pub(crate) fn move_leader(&mut self, to: i32) {
        if !self.replicas.contains(&to) {
            match self.replicas.iter().position(|id| Some(*id) == self.leader) {
                Some(place) => self.replicas[place] = to,
                None => self.replicas.push(to),
            }
        }
        self.lagging.retain(|id| *id != to);
        self.stopped.retain(|id| *id != to);
        self.leader = Some(to);
        self.leader_epoch += 1;
    }
}

impl Node {
    /// The host and port that clients get.
    pub(crate) fn endpoint(&self) -> (Str, i32) {
        (self.advertised.ip().to_string().into(), self.advertised.port().into())
    }
}

impl Counts {
    /// The number of requests for one API.
    pub fn requests_of(&self, api: ApiKey) -> u64 {
        self.requests.get(&api).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.connections_opened += other.connections_opened;
        self.connections_open += other.connections_open;
        self.bytes_received += other.bytes_received;
        self.bytes_sent += other.bytes_sent;
        for (api, count) in &other.requests {
            *self.requests.entry(*api).or_default() += count;
        }
    }
}

/// The limits that a topic's settings set for batches.
pub(crate) fn produce_limits(configs: &Given) -> ProduceLimits {
    let value = |name| settings::value(configs, name);
    ProduceLimits {
        size_max: value(settings::MAX_MESSAGE_BYTES).parse().unwrap_or(usize::MAX),
        key_required: settings::policies(configs).any(|policy| policy == "compact"),
        ..ProduceLimits::default()
    }
}

/// The append time for new records, if the topic uses it.
pub(crate) fn append_time(configs: &Given) -> Option<TimestampMs> {
    (settings::value(configs, settings::TIMESTAMP_TYPE) == "LogAppendTime").then(now)
}

/// The current wall-clock time.
#[expect(
    clippy::disallowed_methods,
    reason = "brokers stamp records with the time, and nothing else depends on it"
)]
fn now() -> TimestampMs {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The id of the n-th topic of a cluster. It has the form of a random UUID (RFC 9562), but is predictable.
fn topic_id(number: u64) -> Uuid {
    Uuid::from_bytes(
        ((0x6f74_746c_6174_4000_u128 << 64) | (0x8000_0000_0000_0000 + u128::from(number))).to_be_bytes(),
    )
}

/// Checks a topic name by Kafka's rules.
pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let valid =
        !matches!(name, "" | "." | "..") && name.len() <= TOPIC_NAME_LEN_MAX && name.chars().all(allowed);
    valid.then_some(()).ok_or_else(|| {
        let why = format!(
            "'{name}' is not a valid topic name: use 1 to {TOPIC_NAME_LEN_MAX} ASCII letters, digits, '.', \
             '_' and '-'"
        );
        Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why)
    })
}

fn collides(one: &str, other: &str) -> bool {
    let metric = |byte| if byte == b'.' { b'_' } else { byte };
    one != other && one.bytes().map(metric).eq(other.bytes().map(metric))
}
