//! [`Cluster`]: starting, controlling and inspecting the cluster from a test.

use std::{
    net::SocketAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_protocol::Uuid;
use ottla_records::{
    BatchBuilder, BatchHeader, Compression, LeaderEpoch, NewRecord, Offset, ProduceLimits, ProducerEpoch,
    ProducerId, RecordBatch, TimestampMs,
    batch::{ATTRIBUTES_AT, HEADER_SIZE},
    control::commit_batch,
    crc::crc32c,
};
use tokio::sync::{Mutex, watch};

use crate::{
    connection::Connection,
    cutter::Cutter,
    faults::{Action, Filter},
    fetch_sessions::FetchSessions,
    groups::Timing,
    hook::Hook,
    partition_log::PartitionLog,
    port::TcpPort,
    runtime_thread::RuntimeThread,
    settings::Given,
    state::{ClusterState, Counts, NewTopic, Node, Partition, Settings, SharedCluster},
    versions::KafkaVersion,
};

/// The default replication factor, unless there are fewer nodes.
const REPLICATION_FACTOR: i16 = 3;
/// The default maximum request size, the same as Kafka's `socket.request.max.bytes`.
const REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;
/// The distance between the first fetch session ids of two nodes.
const SESSION_IDS_PER_NODE: i32 = 1_000_000;

/// A Kafka cluster inside the test process.
///
/// The nodes have the ids 1, 2, 3 and so on. Each listens on its own port of 127.0.0.1. They run on a
/// separate thread, so these functions are synchronous. You can also call them in asynchronous tests, because
/// they only wait for that thread. The exception are functions whose names start with `wait`: do not call
/// them on a thread that the client under test needs. Dropping the cluster stops it.
///
/// Mistakes in the test, such as naming a missing topic, cause a panic.
#[derive(Debug)]
pub struct Cluster {
    pub(crate) shared: Arc<SharedCluster>,
    servers: Vec<Arc<Mutex<NodeServer>>>,
    thread: RuntimeThread,
}

/// A cluster with a single node, whose id is [`Broker::NODE`].
#[derive(Debug)]
pub struct Broker(Cluster);

/// The settings of a cluster. Create it with [`Cluster::builder`].
#[derive(Clone, Debug)]
pub struct Builder {
    nodes: i32,
    version: KafkaVersion,
    auto_create_topics: bool,
    num_partitions: i32,
    replication_factor: Option<i16>,
    request_bytes_max: usize,
    group_timing: Timing,
    topics: Vec<(String, i32)>,
}

/// A record in a partition.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Record {
    /// The offset.
    pub offset: i64,
    /// The timestamp in milliseconds since 1970, or -1.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The headers, in order, as keys and values.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// The id of the idempotent producer that wrote the record, or -1.
    pub producer_id: i64,
    /// The epoch of the producer, or -1.
    pub producer_epoch: i16,
    /// The sequence number of the record, or -1.
    pub sequence: i32,
    /// The leader epoch in which the record was appended.
    pub leader_epoch: i32,
}

/// The running parts of a node.
#[derive(Debug)]
struct NodeServer {
    port: TcpPort,
    frozen: watch::Sender<bool>,
    cutter: Cutter,
}

impl Broker {
    /// The id of the only node.
    pub const NODE: i32 = 1;

    /// Starts a broker that creates topics on first use.
    pub fn start() -> Self {
        Self(Cluster::builder().nodes(1).start())
    }
}

impl Deref for Broker {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            nodes: 1,
            version: KafkaVersion::default(),
            auto_create_topics: true,
            num_partitions: 1,
            replication_factor: None,
            request_bytes_max: REQUEST_BYTES_MAX,
            group_timing: Timing {
                heartbeat_interval: Duration::from_millis(100),
                session_timeout: Duration::from_secs(45),
            },
            topics: Vec::new(),
        }
    }
}

impl Builder {
    /// The number of nodes. Default: 1.
    #[must_use]
    pub fn nodes(self, nodes: u16) -> Self {
        Self { nodes: nodes.into(), ..self }
    }

    /// The Kafka version to simulate. It determines the supported APIs and their versions. Default: the
    /// newest.
    #[must_use]
    pub fn version(self, version: KafkaVersion) -> Self {
        Self { version, ..self }
    }

    /// Whether topics are created on first use (`auto.create.topics.enable`). Default: `true`.
    #[must_use]
    pub fn auto_create_topics(self, auto_create_topics: bool) -> Self {
        Self { auto_create_topics, ..self }
    }

    /// The default number of partitions of a topic (`num.partitions`). Default: 1.
    #[must_use]
    pub fn num_partitions(self, num_partitions: i32) -> Self {
        Self { num_partitions, ..self }
    }

    /// The default number of replicas (`default.replication.factor`). Default: 3, or the number of nodes if
    /// there are fewer.
    #[must_use]
    pub fn replication_factor(self, replication_factor: i16) -> Self {
        Self { replication_factor: Some(replication_factor), ..self }
    }

    /// The maximum size of a request in bytes (`socket.request.max.bytes`). A larger request closes the
    /// connection. Default: 100 MiB.
    #[must_use]
    pub fn request_bytes_max(self, request_bytes_max: usize) -> Self {
        Self { request_bytes_max, ..self }
    }

    /// The time between heartbeats with KIP-848 (`group.consumer.heartbeat.interval.ms`). Default: 100 ms, so that
    /// tests are quick.
    #[must_use]
    pub fn group_heartbeat_interval(mut self, interval: Duration) -> Self {
        self.group_timing.heartbeat_interval = interval;
        self
    }

    /// How long a member stays without a heartbeat with KIP-848 (`group.consumer.session.timeout.ms`). Default: 45 s.
    #[must_use]
    pub fn group_session_timeout(mut self, timeout: Duration) -> Self {
        self.group_timing.session_timeout = timeout;
        self
    }

    /// Adds a topic that exists from the start.
    #[must_use]
    pub fn topic(mut self, name: impl Into<String>, partitions: i32) -> Self {
        self.topics.push((name.into(), partitions));
        self
    }

    /// Starts the cluster.
    ///
    /// # Panics
    /// If a topic is invalid, or if the system has no port, thread or file descriptor left.
    #[track_caller]
    pub fn start(self) -> Cluster {
        assert!(self.nodes > 0, "a cluster has at least one node");
        let thread = RuntimeThread::start("kafka-cluster");
        let nodes = self.nodes;
        let servers = thread.run(async move {
            let server = |_| NodeServer {
                port: TcpPort::new(),
                frozen: watch::Sender::new(false),
                cutter: Cutter::new(),
            };
            (0..nodes).map(server).collect::<Vec<_>>()
        });
        let node = |(id, server): (i32, &NodeServer)| Node {
            id,
            address: server.port.address(),
            advertised: server.port.address(),
            version: self.version,
            fenced: false,
            configs: Given::new(),
            sessions: FetchSessions::new(id.wrapping_mul(SESSION_IDS_PER_NODE) & i32::MAX),
            counts: Counts::default(),
        };
        let settings = Settings {
            auto_create_topics: self.auto_create_topics,
            num_partitions: self.num_partitions,
            replication_factor: self.replication_factor.unwrap_or(REPLICATION_FACTOR.min(nodes as i16)),
            request_bytes_max: self.request_bytes_max,
            group_timing: self.group_timing,
        };
        let state = ClusterState::new(cluster_id(), (1..).zip(&servers).map(node).collect(), settings);
        let servers = servers.into_iter().map(|server| Arc::new(Mutex::new(server))).collect();
        let cluster = Cluster { shared: Arc::new(SharedCluster::new(state)), servers, thread };
        for (name, partitions) in &self.topics {
            cluster.create_topic(name, *partitions);
        }
        (1..=nodes).for_each(|id| cluster.open(id));
        cluster
    }
}

/// Addresses, and control over the nodes.
impl Cluster {
    /// Settings for a new cluster. By default, it has one node with the newest versions, and creates topics
    /// on first use.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// The advertised addresses of all nodes, separated by commas, for `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        let addresses: Vec<String> =
            self.shared.state.lock().nodes.iter().map(|node| node.advertised.to_string()).collect();
        addresses.join(",")
    }

    /// The address on which a node listens. It does not change when the node is killed and revived.
    #[track_caller]
    pub fn address(&self, node: i32) -> SocketAddr {
        with_node(&mut self.shared.state.lock(), node, |node| node.address)
    }

    /// Changes the address that clients get for a node, for example to that of a [`Proxy`](crate::Proxy).
    #[track_caller]
    pub fn advertise(&self, node: i32, address: SocketAddr) {
        with_node(&mut self.shared.state.lock(), node, |node| node.advertised = address);
        self.shared.notify();
    }

    /// Stops a node: its connections are reset, and its port refuses new ones. The cluster does not notice
    /// this yet, so clients are still sent to the node. See [`Cluster::fence`].
    #[track_caller]
    pub fn kill(&self, node: i32) {
        let server = self.server(node);
        self.thread.run(async move {
            let mut server = server.lock().await;
            server.port.close().await;
            server.cutter.cut().await;
            server.frozen.send_replace(false);
        });
        with_node(&mut self.shared.state.lock(), node, |node| node.sessions.clear());
        self.shared.notify();
    }

    /// Makes the cluster notice that a node is gone. The node disappears from the metadata. Its partitions
    /// get the next live in-sync replica as their leader, or no leader if there is none. Its groups move to the first
    /// live node.
    #[track_caller]
    pub fn fence(&self, node: i32) {
        self.server(node);
        self.shared.state.lock().fence(node);
        self.shared.notify();
    }

    /// Restarts a node that was killed, on the same port. Its fetch sessions are lost. It leads its previous
    /// partitions again, unless they have a new leader, and its other partitions without a leader.
    #[track_caller]
    pub fn revive(&self, node: i32) {
        self.server(node);
        self.shared.state.lock().unfence(node);
        self.open(node);
        self.shared.notify();
    }

    /// Freezes a node, like SIGSTOP: the operating system still accepts connections and data, but the node
    /// does not respond.
    #[track_caller]
    pub fn freeze(&self, node: i32) {
        self.set_frozen(node, true);
    }

    /// Continues a frozen node. It then responds to everything that has arrived.
    #[track_caller]
    pub fn thaw(&self, node: i32) {
        self.set_frozen(node, false);
    }

    /// Puts another cluster at the same addresses. All connections are reset, and all nodes run afterwards.
    ///
    /// The new cluster has a new id, no groups and no transactions. It gives out the same producer ids again. Its
    /// topics have the same names and settings, but new ids and no records. Faults and counts stay.
    pub fn replace(&self) {
        self.replace_with_id(cluster_id());
    }

    /// Like [`Cluster::replace`], with a chosen cluster id. Many Docker images give each new cluster the same one.
    pub fn replace_with_id(&self, id: impl Into<String>) {
        let nodes = 1..=self.servers.len() as i32;
        nodes.clone().for_each(|id| self.kill(id));
        self.shared.state.lock().replace(id.into());
        nodes.for_each(|id| self.open(id));
        self.shared.notify();
    }

    /// The id of the cluster, as clients get it.
    pub fn cluster_id(&self) -> String {
        self.shared.state.lock().cluster_id.clone()
    }

    /// Changes the Kafka version of a node, as after an upgrade. It applies from the next request on.
    #[track_caller]
    pub fn set_version(&self, node: i32, version: KafkaVersion) {
        with_node(&mut self.shared.state.lock(), node, |node| node.version = version);
    }

    /// Sets up a fault for all requests that match the filter. If several faults match, the first one that is
    /// not used up applies.
    ///
    /// ```
    /// use ottla_testing::{Action, ApiKey, Broker, ErrorCode, Filter};
    ///
    /// let broker = Broker::start();
    /// let filter = Filter::api(ApiKey::PRODUCE).topic("orders").times(2);
    /// let hook = broker.on_request(filter, Action::Fail(ErrorCode::NOT_ENOUGH_REPLICAS));
    /// // … the producer under test sends, and retries …
    /// # assert_eq!(hook.hits(), 0);
    /// ```
    pub fn on_request(&self, filter: Filter, action: Action) -> Hook {
        Hook::new(&self.shared, filter, action)
    }

    /// The traffic of all nodes together.
    pub fn counts(&self) -> Counts {
        let mut sum = Counts::default();
        self.shared.state.lock().nodes.iter().for_each(|node| sum.add(&node.counts));
        sum
    }

    /// The traffic of one node.
    #[track_caller]
    pub fn node_counts(&self, node: i32) -> Counts {
        with_node(&mut self.shared.state.lock(), node, |node| node.counts.clone())
    }

    fn open(&self, id: i32) {
        let server = self.server(id);
        let shared = self.shared.clone();
        self.thread.run(async move {
            let mut server = server.lock().await;
            let frozen = server.frozen.subscribe();
            let cutter = server.cutter.clone();
            let paused = frozen.clone();
            server.port.open(paused, move |stream| {
                let cut = cutter.subscribe();
                Connection::new(shared.clone(), id, frozen.clone(), stream).serve(cut)
            });
        });
    }

    #[track_caller]
    fn set_frozen(&self, node: i32, frozen: bool) {
        let server = self.server(node);
        self.thread.run(async move {
            server.lock().await.frozen.send_replace(frozen);
        });
    }

    #[track_caller]
    fn server(&self, node: i32) -> Arc<Mutex<NodeServer>> {
        let place = usize::try_from(node).ok().and_then(|id| id.checked_sub(1));
        let server = place.and_then(|place| self.servers.get(place));
        server
            .unwrap_or_else(|| panic!("there is no node {node}: the nodes are 1 to {}", self.servers.len()))
            .clone()
    }
}

/// Topics and their contents.
impl Cluster {
    /// Creates a topic with the cluster's default replication factor.
    #[track_caller]
    pub fn create_topic(&self, name: &str, partitions: i32) {
        self.create_topic_with(name, partitions, &[]);
    }

    /// Creates a topic with its own settings. Only `max.message.bytes`, `message.timestamp.type`,
    /// `min.insync.replicas` and `cleanup.policy` have an effect. Others are only stored and returned.
    #[track_caller]
    pub fn create_topic_with(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let new =
            NewTopic { name: name.into(), partitions: Some(partitions), configs, ..NewTopic::default() };
        let created = self.shared.state.lock().create(&new).map(|_| ());
        created.unwrap_or_else(|refusal| panic!("topic '{name}' cannot be created: {}", refusal.why));
        self.shared.notify();
    }

    /// Increases the number of partitions of a topic to `count`. Their replication factor stays the same.
    #[track_caller]
    pub fn create_partitions(&self, name: &str, count: i32) {
        let grown = {
            let mut state = self.shared.state.lock();
            state.plan_growth(name, count, None).map(|new| state.grow(name, new))
        };
        grown.unwrap_or_else(|refusal| {
            panic!("topic '{name}' cannot have {count} partitions: {}", refusal.why)
        });
        self.shared.notify();
    }

    /// Deletes a topic.
    #[track_caller]
    pub fn delete_topic(&self, name: &str) {
        let deleted = self.shared.state.lock().topics.remove(name);
        assert!(deleted.is_some(), "there is no topic '{name}'");
        self.shared.notify();
    }

    /// Deletes a topic and creates it again, with a new id and without records.
    #[track_caller]
    pub fn recreate_topic(&self, name: &str) {
        let recreated = self.shared.state.lock().recreate(name);
        assert!(recreated.is_some(), "there is no topic '{name}'");
        self.shared.notify();
    }

    /// The id of a topic, or `None` if it does not exist.
    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.shared.state.lock().topics.get(name).map(|topic| topic.id)
    }

    /// The leader of a partition, if it has one, and the leader epoch.
    #[track_caller]
    pub fn leader(&self, topic: &str, partition: i32) -> (Option<i32>, i32) {
        self.look(topic, partition, |partition| (partition.leader, partition.leader_epoch))
    }

    /// Makes a node the leader of a partition, in a new leader epoch. If the node has no replica yet, it
    /// replaces the previous leader as a replica.
    #[track_caller]
    pub fn move_leader(&self, topic: &str, partition: i32, to: i32) {
        self.server(to);
        self.change(topic, partition, |partition| partition.move_leader(to));
    }

    /// Says which replicas of a partition are in sync. The others have fallen behind, and [`Cluster::fence`] does not
    /// elect them. With fewer than the topic's `min.insync.replicas`, a write with `acks=all` gets NOT_ENOUGH_REPLICAS.
    /// Unlike in Kafka, consumers still get the records that are written with other `acks`.
    ///
    /// # Panics
    /// If a node has no replica of the partition, or if the leader is not in the list.
    #[track_caller]
    pub fn set_in_sync(&self, topic: &str, partition: i32, nodes: &[i32]) {
        let (leader, replicas) = self.look(topic, partition, |it| (it.leader, it.replicas.clone()));
        assert!(nodes.iter().all(|id| replicas.contains(id)), "the replicas are {replicas:?}, not {nodes:?}");
        assert!(
            leader.is_none_or(|id| nodes.contains(&id)),
            "the leader is always in sync, but is not in {nodes:?}"
        );
        let lagging = replicas.into_iter().filter(|id| !nodes.contains(id)).collect();
        self.change(topic, partition, |it| (it.lagging, it.stopped) = (lagging, Vec::new()));
    }

    /// Stops a follower of a partition, which still counts as in sync. The leader appends a write with `acks=all`, but holds the
    /// request, and reads no other one of that connection. After the request's timeout, the partition gets REQUEST_TIMED_OUT.
    ///
    /// [`Cluster::set_in_sync`] ends this. If it leaves too few replicas, a held request still waits for its timeout, as in Kafka 4.
    ///
    /// # Panics
    /// If the node is no follower of the partition.
    #[track_caller]
    pub fn stop_follower(&self, topic: &str, partition: i32, node: i32) {
        let follows =
            self.look(topic, partition, |it| it.replicas.contains(&node) && it.leader != Some(node));
        assert!(follows, "node {node} is no follower of {topic}-{partition}");
        self.change(topic, partition, |partition| partition.stopped.push(node));
    }

    /// Elects a replica that lacks the records from `offset` on (`unclean.leader.election.enable`). This is
    /// [`Cluster::truncate`] and [`Cluster::move_leader`] in one step. Returns the log end offset.
    #[track_caller]
    pub fn elect_unclean(&self, topic: &str, partition: i32, to: i32, offset: i64) -> i64 {
        self.server(to);
        self.change(topic, partition, |partition| {
            partition.move_leader(to);
            partition.log.truncate(offset)
        })
    }

    /// Takes a partition back to an earlier state, as a restore from a backup does. It loses the records from `offset`
    /// on, and those of later epochs. Its leader epoch goes back to `leader_epoch`. The ids of the cluster and the topic
    /// stay the same. Returns the log end offset.
    #[track_caller]
    pub fn rewind(&self, topic: &str, partition: i32, offset: i64, leader_epoch: i32) -> i64 {
        self.change(topic, partition, |partition| {
            let kept = partition.log.end_of_epoch(leader_epoch, partition.leader_epoch);
            partition.leader_epoch = leader_epoch;
            partition.log.truncate(kept.map_or(offset, |kept| kept.end_offset.min(offset)))
        })
    }

    /// Removes the leader of a partition, in a new leader epoch. [`Cluster::move_leader`] sets a new one.
    #[track_caller]
    pub fn remove_leader(&self, topic: &str, partition: i32) {
        self.change(topic, partition, |partition| {
            partition.leader = None;
            partition.leader_epoch += 1;
        });
    }

    /// Removes the records of a partition from an offset on, and keeps its leader epoch. Batches are removed as a
    /// whole. Returns the log end offset. See also [`Cluster::elect_unclean`] and [`Cluster::rewind`].
    #[track_caller]
    pub fn truncate(&self, topic: &str, partition: i32, offset: i64) -> i64 {
        self.change(topic, partition, |partition| partition.log.truncate(offset))
    }

    /// Moves the log start offset of a partition forward, as retention does.
    #[track_caller]
    pub fn set_log_start(&self, topic: &str, partition: i32, offset: i64) {
        self.change(topic, partition, |partition| partition.log.set_start(offset));
    }

    /// Appends records in one batch, like a producer. Returns the offset of the first record.
    #[track_caller]
    pub fn append(&self, topic: &str, partition: i32, records: &[NewRecord<'_>]) -> i64 {
        let mut batch = BatchBuilder::new();
        records.iter().for_each(|record| batch.push(record).expect("the records fit a batch"));
        self.append_batch(topic, partition, &batch.build().expect("there is a record"))
    }

    /// Appends a record batch in format v2, which may be compressed. Returns the offset of the first record.
    #[track_caller]
    pub fn append_batch(&self, topic: &str, partition: i32, batch: &[u8]) -> i64 {
        let appended = self.change(topic, partition, |partition| {
            partition.log.append(batch, partition.leader_epoch, &ProduceLimits::default(), None)
        });
        match appended {
            Ok(appended) => appended.base_offset,
            Err(error) => panic!("the batch cannot be appended to '{topic}' {partition}: {error}"),
        }
    }

    /// Lets the open transaction of a transactional id time out: aborts it, and fences its producer. Returns whether
    /// there was one.
    pub fn expire_transaction(&self, id: &str) -> bool {
        let mut state = self.shared.state.lock();
        let is_open = state.transactions.get(id).is_some_and(|it| it.is_open());
        let has_expired = is_open && state.init_transactions(id, None).is_ok();
        drop(state);
        self.shared.notify();
        has_expired
    }

    /// Those [`records`](Self::records) that a consumer with `read_committed` gets.
    #[track_caller]
    pub fn committed_records(&self, topic: &str, partition: i32) -> Vec<Record> {
        let mut records = self.records(topic, partition);
        self.change(topic, partition, |it| records.retain(|record| it.log.is_committed(record.offset)));
        records
    }

    /// Appends a control batch that commits a transaction. It takes one offset, and consumers return no record for it.
    #[track_caller]
    pub fn append_commit_marker(&self, topic: &str, partition: i32) {
        self.change(topic, partition, |Partition { log, leader_epoch, .. }| {
            let producer = (ProducerId(0), ProducerEpoch(0));
            let marker =
                commit_batch(Offset(log.end()), LeaderEpoch(*leader_epoch), TimestampMs(0), producer, 0);
            log.push(RecordBatch::parse(marker).expect("the marker is valid"));
        });
    }

    /// Appends a batch as compaction leaves it: `gap` offsets before the records and `gap` after them have no record.
    /// Returns the offset of the first record.
    #[track_caller]
    pub fn append_compacted(&self, topic: &str, partition: i32, records: &[NewRecord<'_>], gap: u16) -> i64 {
        let mut batch = BatchBuilder::new();
        records.iter().for_each(|record| batch.push(record).expect("the records fit a batch"));
        let batch = batch.build().expect("there is a record");
        let with = |header: BatchHeader| [&header.to_bytes()[..], &batch[HEADER_SIZE..]].concat();
        let mut header = BatchHeader::parse(&batch).expect("the batch is valid");
        header.last_offset_delta += i32::from(gap);
        header.crc = crc32c(&with(header)[ATTRIBUTES_AT..]);
        self.change(topic, partition, |partition| {
            header.base_offset = Offset(partition.log.end() + i64::from(gap));
            header.leader_epoch = LeaderEpoch(partition.leader_epoch);
            partition.log.push(RecordBatch::parse(with(header).into()).expect("the batch is valid"));
            header.base_offset.0
        })
    }

    /// The records of a partition, starting at the log start offset.
    ///
    /// # Panics
    /// If the partition does not exist, or if it has compressed batches. Read those with
    /// [`Cluster::batches`].
    #[track_caller]
    pub fn records(&self, topic: &str, partition: i32) -> Vec<Record> {
        let start = self.offsets(topic, partition).0;
        let batches = self.batches(topic, partition);
        let compressed = batches.iter().any(|batch| batch.header().compression() != Ok(Compression::None));
        assert!(
            !compressed,
            "'{topic}' {partition} has compressed batches: read them with `batches`, or compress nothing"
        );
        let visible = batches.iter().filter(|batch| !batch.header().is_control());
        visible.flat_map(records_of).filter(|record| record.offset >= start).collect()
    }

    /// Waits until a partition has at least `count` records, and returns all of them. The topic may not exist
    /// yet.
    ///
    /// # Panics
    /// After 30 s, and in the same cases as [`Cluster::records`].
    #[track_caller]
    pub fn wait_for_records(&self, topic: &str, partition: i32, count: usize) -> Vec<Record> {
        let kept = |state: &ClusterState| {
            let log = state.partition(topic, partition).map(|partition| &partition.log);
            log.map_or(0, PartitionLog::record_count)
        };
        let mut there = 0;
        let came = self.shared.wait_until(|state| {
            there = kept(state);
            there >= count
        });
        assert!(came, "'{topic}' {partition} has only {there} of {count} records");
        self.records(topic, partition)
    }

    /// The record batches of a partition as they were appended, with their offsets.
    #[track_caller]
    pub fn batches(&self, topic: &str, partition: i32) -> Vec<RecordBatch> {
        self.look(topic, partition, |partition| partition.log.batches().cloned().collect())
    }

    /// The log start offset and the log end offset of a partition.
    #[track_caller]
    pub fn offsets(&self, topic: &str, partition: i32) -> (i64, i64) {
        self.look(topic, partition, |partition| (partition.log.start(), partition.log.end()))
    }

    #[track_caller]
    fn look<T>(&self, topic: &str, index: i32, look: impl FnOnce(&Partition) -> T) -> T {
        let found = self.shared.state.lock().partition(topic, index).map(look);
        found.unwrap_or_else(|| panic!("topic '{topic}' with partition {index} does not exist"))
    }

    #[track_caller]
    fn change<T>(&self, topic: &str, index: i32, change: impl FnOnce(&mut Partition) -> T) -> T {
        let changed = self.shared.state.lock().partition_mut(topic, index).map(change);
        self.shared.notify();
        changed.unwrap_or_else(|| panic!("topic '{topic}' with partition {index} does not exist"))
    }
}

#[track_caller]
fn with_node<T>(state: &mut ClusterState, id: i32, look: impl FnOnce(&mut Node) -> T) -> T {
    let nodes = state.nodes.len();
    look(state.node_mut(id).unwrap_or_else(|| panic!("there is no node {id}: the nodes are 1 to {nodes}")))
}

fn records_of(batch: &RecordBatch) -> Vec<Record> {
    let header = *batch.header();
    let share = |bytes: &[u8]| batch.bytes().slice_ref(bytes);
    let record = |record: ottla_records::Record<'_>| Record {
        offset: record.offset.0,
        timestamp_ms: record.timestamp.0,
        key: record.key.map(share),
        value: record.value.map(share),
        headers: record.headers.map(|header| (share(header.key), header.value.map(share))).collect(),
        producer_id: header.producer_id.0,
        producer_epoch: header.producer_epoch.0,
        sequence: header.base_sequence.plus((record.offset.0 - header.base_offset.0) as u32).0,
        leader_epoch: header.leader_epoch.0,
    };
    batch.records().into_iter().flatten().filter_map(Result::ok).map(record).collect()
}

/// A cluster id in Kafka's format, unique within the process.
fn cluster_id() -> String {
    static STARTED: AtomicU64 = AtomicU64::new(1);
    Uuid::from_bytes(u128::from(STARTED.fetch_add(1, Ordering::Relaxed)).to_be_bytes()).to_string()
}
