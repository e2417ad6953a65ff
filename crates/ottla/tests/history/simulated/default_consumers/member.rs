//! A model of a consumer with the default settings of its library.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use ottla_protocol::ErrorCode;

use super::{
    connections::{Connections, EARLIEST, LATEST, Partition, Topic},
    membership::{Change, Membership, Protocol},
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Unless a variant says otherwise, a member commits only partitions in which it has read records, subscribes to missing topics,
/// and asks for the end on the connection on which its fetch was out of range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Library {
    /// In a classic group, it subscribes only to topics that exist. Without any, it stays outside.
    Librdkafka,
    /// It commits all its positions.
    Java,
    /// It creates missing topics. To reset, it commits -1, fetches that commit, and asks for the end on another connection.
    KafkaJs,
    /// It creates missing topics, compares its commit with the bounds, and joins again if a fetch is out of range.
    Sarama,
}

/// The state that all members of a group share.
pub struct Group {
    pub id: &'static str,
    library: Library,
    protocol: Protocol,
    pub topics: Vec<&'static str>,
    pub has_committed: bool,
    /// The numbers of the records that a member has got.
    pub delivered: BTreeSet<u64>,
    /// How many fetches were out of range.
    pub resets: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Position {
    /// The member must ask its coordinator.
    Unknown,
    /// The member must ask the leader for the end.
    Latest,
    At {
        offset: i64,
        has_fetched: bool,
        is_uncommitted: bool,
    },
}

pub struct Member {
    seed: u64,
    connections: Connections,
    membership: Membership,
    /// The subscribed topics that exist. `None` before the first answer.
    topics: Option<Vec<Topic>>,
    positions: BTreeMap<Partition, Position>,
    heartbeat_at: Duration,
    commit_at: Duration,
}

impl Group {
    pub fn new(id: &'static str, library: Library, protocol: Protocol, topics: Vec<&'static str>) -> Self {
        Self { id, library, protocol, topics, has_committed: false, delivered: BTreeSet::new(), resets: 0 }
    }
}

impl Member {
    pub fn new(group: &Group, seed: u64) -> Self {
        let software = match group.library {
            Library::Librdkafka => Some("librdkafka"),
            Library::Java => Some("apache-kafka-java"),
            Library::KafkaJs => None,
            Library::Sarama => Some("sarama"),
        };
        Self {
            seed,
            connections: Connections::new("default", software),
            membership: Membership::new(group.id, group.protocol, seed),
            topics: None,
            positions: BTreeMap::new(),
            heartbeat_at: Duration::ZERO,
            commit_at: Duration::ZERO,
        }
    }

    /// Whether it has fetched from each partition of its topics.
    pub fn reads_everything(&self) -> bool {
        let has_fetched =
            |it| matches!(self.positions.get(&it), Some(Position::At { has_fetched: true, .. }));
        self.topics
            .as_ref()
            .is_some_and(|all| all.iter().flat_map(Topic::partitions).all(|it| has_fetched(it.0)))
    }

    /// Whether it has fetched from all its partitions, and has committed their records.
    pub fn is_idle(&self) -> bool {
        let is_at_end =
            |it: &Position| matches!(it, Position::At { has_fetched: true, is_uncommitted: false, .. });
        self.positions.values().all(is_at_end)
    }

    /// Does everything that is due. A start or a reset ends within the poll, and a failed request is repeated in a later one.
    pub fn poll(&mut self, group: &mut Group, brokers: &[SocketAddr], now: Duration) {
        if now >= self.commit_at {
            self.commit(group);
            self.commit_at = now + COMMIT_INTERVAL;
        }
        let bootstrap = brokers[self.seed as usize % brokers.len()];
        if (now >= self.heartbeat_at || !self.membership.is_inside())
            && self.heartbeat(group, bootstrap).is_some()
        {
            self.heartbeat_at = now + HEARTBEAT_INTERVAL;
        }
        self.find_positions(group);
        if self.fetch(group) {
            self.find_positions(group);
            self.fetch(group);
        }
    }

    pub fn close(mut self, group: &mut Group) {
        self.commit(group);
        self.membership.leave();
    }

    /// It refreshes the metadata, too.
    fn heartbeat(&mut self, group: &mut Group, bootstrap: SocketAddr) -> Option<()> {
        let creates = matches!(group.library, Library::KafkaJs | Library::Sarama);
        let topics = self.connections.metadata(bootstrap, &group.topics, creates)?;
        self.membership.find_coordinator(&mut self.connections, bootstrap)?;
        self.topics = Some(topics.clone());
        let mut subscription = group.topics.clone();
        if (group.library, group.protocol) == (Library::Librdkafka, Protocol::Classic) {
            subscription = topics.iter().map(|it| it.name).collect();
        }
        if subscription.is_empty() {
            if self.membership.is_inside() {
                self.membership.leave();
                self.rejoin(group);
            }
            return Some(());
        }
        match self.membership.heartbeat(&subscription, &topics)? {
            Change::None => {}
            Change::Rebalance => self.rejoin(group),
            Change::Lost => self.positions.clear(),
            Change::Assigned(partitions) => {
                if self.positions.keys().any(|it| !partitions.contains(it)) {
                    self.commit(group);
                }
                let position = |it| (it, self.positions.get(&it).copied().unwrap_or(Position::Unknown));
                self.positions = partitions.into_iter().map(position).collect();
            }
        }
        Some(())
    }

    fn rejoin(&mut self, group: &mut Group) {
        self.commit(group);
        self.positions.clear();
        self.membership.rejoin();
    }

    fn commit(&mut self, group: &mut Group) {
        let due = self.positions.iter().filter_map(|(partition, position)| match *position {
            Position::At { offset, is_uncommitted, .. }
                if is_uncommitted || group.library == Library::Java =>
            {
                Some((*partition, offset))
            }
            _ => None,
        });
        let due = Vec::from_iter(due);
        if !due.is_empty() && self.membership.commit(&due).is_some() {
            tracing::debug!("group {} commits {due:?}", group.id);
            group.has_committed = true;
            for position in self.positions.values_mut() {
                if let Position::At { is_uncommitted, .. } = position {
                    *is_uncommitted = false;
                }
            }
        }
    }

    fn find_positions(&mut self, group: &Group) {
        let unknown = self.partitions_at(Position::Unknown);
        if !unknown.is_empty()
            && let Some(offsets) = self.membership.fetch_offsets(&unknown)
        {
            tracing::info!("group {} finds the offsets {offsets:?} in {unknown:?}", group.id);
            for (partition, offset) in unknown.into_iter().zip(offsets) {
                if let Some(position) = self.position_from_commit(group, partition, offset) {
                    self.positions.insert(partition, position);
                }
            }
        }
        for partition in self.partitions_at(Position::Latest) {
            let leader = self.leader(partition);
            let mut others = self.connections.others();
            let connections =
                if group.library == Library::KafkaJs { &mut others } else { &mut self.connections };
            if let Some(offset) = leader.and_then(|it| connections.list_offset(it, partition, LATEST)) {
                tracing::info!("group {} gets {offset} as the end of {partition:?}", group.id);
                self.positions.insert(partition, Position::new(offset));
            }
        }
    }

    fn position_from_commit(&mut self, group: &Group, partition: Partition, offset: i64) -> Option<Position> {
        if group.library != Library::Sarama {
            return Some(if offset < 0 { Position::Latest } else { Position::new(offset) });
        }
        let leader = self.leader(partition)?;
        let end = self.connections.list_offset(leader, partition, LATEST)?;
        let start = self.connections.list_offset(leader, partition, EARLIEST)?;
        Some(Position::new(if (start..=end).contains(&offset) { offset } else { end }))
    }

    /// Returns whether a reset has begun.
    fn fetch(&mut self, group: &mut Group) -> bool {
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        let mut out_of_range = Vec::new();
        for (&partition, position) in &self.positions {
            if let (Position::At { offset, .. }, Some(leader)) = (*position, self.leader(partition)) {
                by_leader.entry(leader).or_default().push((partition, offset));
            }
        }
        for (leader, positions) in by_leader {
            let answers = self.connections.fetch(leader, &positions).unwrap_or_default();
            for ((partition, _), answer) in positions.into_iter().zip(answers) {
                match (answer, self.positions.get_mut(&partition)) {
                    (Ok(records), Some(Position::At { offset, has_fetched, is_uncommitted })) => {
                        group.delivered.extend(records.iter().map(|it| it.1));
                        *offset = records.last().map_or(*offset, |it| it.0 + 1);
                        *has_fetched = true;
                        *is_uncommitted = *is_uncommitted || !records.is_empty();
                    }
                    (Err(ErrorCode::OFFSET_OUT_OF_RANGE), _) => out_of_range.push(partition),
                    _ => {}
                }
            }
        }
        out_of_range.iter().for_each(|partition| self.reset(group, *partition));
        !out_of_range.is_empty()
    }

    fn reset(&mut self, group: &mut Group, partition: Partition) {
        tracing::info!("group {} is out of range in {partition:?}", group.id);
        group.resets += 1;
        match group.library {
            Library::Librdkafka | Library::Java => _ = self.positions.insert(partition, Position::Latest),
            Library::KafkaJs => {
                if self.membership.commit(&[(partition, -1)]).is_some() {
                    self.positions.insert(partition, Position::Unknown);
                }
            }
            Library::Sarama => self.rejoin(group),
        }
    }

    fn partitions_at(&self, position: Position) -> Vec<Partition> {
        self.positions.iter().filter(|it| *it.1 == position).map(|it| *it.0).collect()
    }

    fn leader(&self, (name, index): Partition) -> Option<SocketAddr> {
        self.topics.iter().flatten().find(|it| it.name == name)?.leaders.get(index as usize).copied()
    }
}

impl Position {
    fn new(offset: i64) -> Self {
        Self::At { offset, has_fetched: false, is_uncommitted: false }
    }
}
