//! Tests of groups with a store in memory: every answered change is stored, and a new owner continues where
//! the last one stopped.

mod conversion;
mod failures;
mod members;
mod offsets;
mod order;
mod positions;
mod topics;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_coordinator::{
    InstanceId, MemberEpoch, MemberId,
    assignor::Assignment,
    classic::{self, Joined, Joining, Protocol, Refusal},
    consumer::{self, EmbeddedProtocol, Heartbeat, Subscription},
};
use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{
    GroupKind, ManualClock, OffsetKey, OffsetRow, OffsetStore, SeededRandom, StateStoreError,
};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use tokio::task::JoinHandle;

use super::{
    CommitClaim, FetchClaim, GroupDescription, GroupError, GroupSettings, Groups, LeavingMember, Member,
    Owner, SyncRequest,
};
use crate::{Broker, TopicRequest, settings::BrokerSettings};

const GROUP: &str = "readers";

/// In these tests, the metadata of a member is the name of one topic.
fn subscription(metadata: &[u8]) -> Option<Vec<Arc<str>>> {
    Some(vec![std::str::from_utf8(metadata).ok()?.into()])
}

/// In these tests, an assignment lists the partitions of `orders`, one byte each.
const EMBEDDED: EmbeddedProtocol = EmbeddedProtocol {
    subscription: |metadata| {
        Some(Subscription { topics: subscription(metadata)?, ..Subscription::default() })
    },
    read_assignment: |bytes| {
        let partitions = bytes.iter().map(|index| PartitionIndex(i32::from(*index)));
        Some(vec![("orders".into(), partitions.collect())])
    },
    write_assignment: |_, topics| {
        topics.iter().flat_map(|(_, partitions)| partitions.iter().map(|index| index.0 as u8)).collect()
    },
};

struct Fixture {
    clock: Arc<ManualClock>,
    broker: Arc<Broker>,
    groups: Groups,
    running: JoinHandle<()>,
}

impl Fixture {
    async fn new() -> Self {
        Self::with(BrokerSettings::default()).await
    }

    /// A broker whose operator has set `offsets.retention.minutes`, to Kafka's default.
    async fn with_retention() -> Self {
        let mut settings = BrokerSettings::default();
        settings.apply("offsets.retention.minutes", "10080").unwrap();
        Self::with(settings).await
    }

    async fn with(settings: BrokerSettings) -> Self {
        let clock = Arc::new(ManualClock::default());
        let storage = MemoryStorage::new(MemoryOptions::default());
        let random = Arc::new(SeededRandom::new(1));
        let broker = Broker::start(Arc::new(storage), settings, clock.clone(), random).await.unwrap();
        let broker = Arc::new(broker);
        let (groups, running) = Self::start(&broker).await;
        let fixture = Self { clock, broker, groups, running };
        fixture.create("orders", 4).await;
        fixture
    }

    async fn start(broker: &Arc<Broker>) -> (Groups, JoinHandle<()>) {
        let classic = classic::ClassicSettings {
            initial_rebalance_delay: Duration::ZERO,
            ..classic::ClassicSettings::default()
        };
        let consumer = consumer::ConsumerSettings {
            assignment_interval: Duration::ZERO,
            ..consumer::ConsumerSettings::default()
        };
        let settings = GroupSettings {
            classic: Arc::new(classic),
            consumer,
            ..GroupSettings::new(&broker.settings(), subscription, EMBEDDED)
        };
        let (mut owner, groups) = Owner::load(broker.group_parts(), settings).await.unwrap();
        owner.scheduler.memberless_max = 2;
        (groups, tokio::spawn(owner.run()))
    }

    /// Stops the owner of the groups and starts another one with the same rows.
    async fn restart(&mut self) {
        let (groups, running) = Self::start(&self.broker).await;
        self.groups = groups;
        std::mem::replace(&mut self.running, running).await.unwrap();
    }

    fn offset(&self, partition: i32, offset: i64) -> OffsetRow {
        let topic = self.broker.topics().named("orders").unwrap().id;
        OffsetRow {
            key: OffsetKey { topic, partition: PartitionIndex(partition) },
            topic_name: "orders".into(),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
            committed_at: TimestampMs(1_000_000),
            expires_at: None,
        }
    }

    async fn create(&self, name: &str, partitions: i32) -> Arc<crate::Topic> {
        let topic =
            TopicRequest { name: name.into(), partitions: Some(partitions), ..TopicRequest::default() };
        self.broker.controller().create(topic).await.unwrap()
    }

    /// Makes the group's only member leave.
    async fn leave(&self, member: Member) {
        let leaving = LeavingMember { member_id: member.member_id, instance_id: None, reason: None };
        assert_eq!(self.groups.leave(GROUP, vec![leaving]).await.unwrap(), [Ok(())]);
    }

    /// Waits until a background change is visible.
    async fn until<T>(&self, find: impl AsyncFn() -> Option<T>) -> T {
        let found = async {
            loop {
                if let Some(found) = find().await {
                    return found;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), found).await.unwrap()
    }

    /// Waits until the sessions of all members have timed out. This happens with a request, or at the latest
    /// when the owner checks the clock again.
    async fn until_memberless(&self) {
        let members = async || match self.groups.describe(GROUP).await.unwrap() {
            Some(GroupDescription::Classic(group)) => group.members.len(),
            _ => 0,
        };
        self.until(async || (members().await == 0).then_some(())).await;
    }

    async fn committed(&self, partition: i32) -> Option<i64> {
        let key = self.offset(partition, 0).key;
        let rows = self.broker.storage().groups().read_offsets(GROUP, vec![key]).await.unwrap();
        rows.first().map(|row| row.offset.0)
    }

    /// A single member of a group, in a generation.
    async fn alone(&self) -> Member {
        let joined = self.groups.join(GROUP, joining(None, "a")).await.unwrap();
        let member = member(&joined);
        let assignments = vec![(joined.member_id, Bytes::from_static(b"all"))];
        let request =
            SyncRequest { member: member.clone(), protocol_type: None, protocol: None, assignments };
        assert_eq!(self.groups.sync(GROUP, request).await.unwrap().assignment, "all");
        member
    }
}

fn joining(member_id: Option<&str>, fresh: &str) -> Joining {
    Joining {
        member_id: member_id.map(MemberId::from),
        fresh_id: fresh.into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"orders") }],
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        requires_member_id: false,
        skips_assignment: true,
        reason: None,
    }
}

fn member(joined: &Joined) -> Member {
    Member { member_id: joined.member_id.as_str().into(), instance_id: None, generation: joined.generation.0 }
}

fn claim(member: &Member) -> CommitClaim {
    CommitClaim {
        member_id: MemberId::from(&*member.member_id),
        instance_id: None,
        epoch: member.generation,
        via: consumer::CommitVia::Commit,
    }
}

/// A commit from a client that is no member.
fn nobody() -> CommitClaim {
    CommitClaim { member_id: "".into(), instance_id: None, epoch: -1, via: consumer::CommitVia::Commit }
}

fn heartbeat(epoch: i32, joins: bool) -> Heartbeat {
    Heartbeat {
        member_id: "m".into(),
        fresh_member_id: None,
        member_epoch: MemberEpoch(epoch),
        instance_id: None::<InstanceId>,
        rack: None,
        rebalance_timeout: joins.then_some(Duration::from_secs(60)),
        topics: joins.then(|| vec!["orders".into()]),
        pattern: None,
        assignor: None,
        owned: joins.then(Assignment::new),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        classic: None,
    }
}
