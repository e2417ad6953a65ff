//! Tests which partitions the consumer fetches from each broker, and how it processes responses.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::*;
use crate::{
    config::{ClientConfig, ConsumerConfig, OffsetReset},
    consumer::{
        fetch::Asked,
        partition::{Item, Key, Phase, Position, StartAt},
        state::{ConsumerState, Plan, Step},
    },
    error::{Error, ErrorKind},
    jitter::Jitter,
    metadata::cluster::{Broker, Cluster, Leadership, Topic},
    net::{address::Address, wire::TooLong},
};

const SHARE: usize = 64 << 20;
const NEWEST: i16 = 18;

/// A consumer of a topic in which broker n leads partition n.
struct TestConsumer {
    state: ConsumerState,
    consuming: Arc<Consuming>,
    now: Instant,
    epoch: i32,
}

impl TestConsumer {
    fn new(partitions: i32) -> Self {
        Self::with(partitions, |_, _| {})
    }

    fn with(partitions: i32, change: fn(&mut ConsumerConfig, &mut ClientConfig)) -> Self {
        let mut config = ConsumerConfig::default();
        let mut client = ClientConfig::default();
        change(&mut config, &mut client);
        let state = ConsumerState::new(Arc::new(config), Arc::new(client), Jitter::seeded(1));
        let mut consumer = Self { state, consuming: consuming(SHARE), now: Instant::now(), epoch: 5 };
        for partition in 0..partitions {
            consumer.state.start(&key(partition), StartAt::Offset(10), consumer.now);
        }
        consumer.led_by(|partition| partition);
        consumer
    }

    /// Applies metadata with new leaders and a new epoch.
    fn led_by(&mut self, leader: impl Fn(i32) -> i32) {
        self.epoch += 1;
        let epoch = self.epoch;
        let led = |partition: i32| (partition, Leadership { leader: Some(leader(partition)), epoch });
        let topic = Topic { id: [1; 16], partitions: Arc::new((0..100).map(led).collect()) };
        let broker = |id: i32| (id, Broker { address: Address::new("localhost", 1), rack: None });
        let topics = BTreeMap::from([(Arc::from("orders"), Ok(topic))]);
        let cluster = Cluster { brokers: (0..100).map(broker).collect(), topics, ..Cluster::default() };
        self.state.refreshed(Some(Arc::new(cluster)), self.now);
    }

    fn plan(&mut self) -> Plan {
        self.plan_with(SHARE)
    }

    fn plan_with(&mut self, share: usize) -> Plan {
        self.state.plan(self.now, share)
    }

    /// The brokers to fetch from.
    fn fetches(plan: &Plan) -> Vec<i32> {
        let fetch = |step: &Step| match step {
            Step::Fetch(source, ..) => Some(*source),
            _ => None,
        };
        plan.steps.iter().filter_map(fetch).collect()
    }

    fn ask(&mut self, source: i32) -> Asked {
        self.state.ask(source, NEWEST, 1 << 20, self.now).expect("there is something to fetch")
    }

    fn answered(&mut self, source: i32, asked: &Asked, session_id: i32, partitions: Vec<PartitionData>) {
        let space = space(&self.consuming, 1000);
        self.state.fetch_is_over(source);
        self.state.fetched(source, asked, answer(session_id, partitions), space, self.now);
    }

    /// One fetch from a broker, with its response.
    fn round(&mut self, source: i32, partitions: Vec<PartitionData>) -> Asked {
        let asked = self.ask(source);
        self.answered(source, &asked, 77, partitions);
        asked
    }

    fn later(&mut self, time: Duration) {
        self.now += time;
    }

    fn error(&mut self) -> Error {
        match self.state.take() {
            Some((_, Item::Failed(error) | Item::Retrying(error), _)) => error,
            other => panic!("{other:?}"),
        }
    }

    fn offset(&self, partition: i32) -> i64 {
        self.state.partitions[&key(partition)].position.offset
    }
}

/// Partition and offset of everything that the request names.
fn named(asked: &Asked) -> Vec<(i32, i64)> {
    let partitions = asked.request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| (partition.partition, partition.fetch_offset)).collect()
}

#[test]
fn every_leader_gets_fetches_that_only_name_changes() {
    let mut consumer = TestConsumer::new(2);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0, 1]);
    assert!(TestConsumer::fetches(&consumer.plan()).is_empty(), "one at a time");
    let asked = consumer.round(0, vec![told(0, batch(10, 5, 6))]);
    assert_eq!((named(&asked), asked.request.topics[0].topic_id), (vec![(0, 10)], [1; 16].into()));
    assert_eq!(asked.request.topics[0].partitions[0].current_leader_epoch, 6);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    let asked = consumer.ask(0);
    assert_eq!(
        (named(&asked), asked.request.session_id, asked.request.session_epoch),
        (vec![(0, 15)], 77, 1)
    );
    consumer.answered(0, &asked, 77, vec![]);
    assert_eq!(named(&consumer.ask(0)), []);
}

#[test]
fn responses_to_outdated_requests_are_ignored() {
    let mut consumer = TestConsumer::new(1);
    let asked = consumer.ask(0);
    consumer.state.start(&key(0), StartAt::Offset(3), consumer.now);
    consumer.answered(0, &asked, 77, vec![told(0, batch(10, 5, 6))]);
    assert!(consumer.state.take().is_none());
    assert_eq!(consumer.offset(0), 3);
    let asked = consumer.ask(0);
    consumer.state.remove(&key(0));
    consumer.answered(0, &asked, 77, vec![told(0, batch(3, 5, 6))]);
    assert!(consumer.state.take().is_none());
    // The response contains a partition that was not requested.
    let mut consumer = TestConsumer::new(1);
    consumer.round(0, vec![told(9, batch(10, 5, 6))]);
    assert!(consumer.state.take().is_none());
}

#[test]
fn a_nearby_replica_is_used_until_it_fails_or_its_time_is_over() {
    let mut consumer = TestConsumer::with(1, |_, client| client.client_rack = Some("b".into()));
    let prefer = |replica| PartitionData { preferred_read_replica: replica, ..told(0, Bytes::new()) };
    assert_eq!(&*consumer.round(0, vec![prefer(4)]).request.rack_id, "b");
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [4]);
    consumer.round(4, vec![told(0, batch(10, 5, 6))]);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [4]);
    // The replica is behind, so the leader is asked. The request omits the rack, or the leader would name the
    // replica again.
    consumer.round(4, vec![failed(0, ErrorCode::OFFSET_OUT_OF_RANGE)]);
    assert!(TestConsumer::fetches(&consumer.plan()).is_empty());
    consumer.later(Duration::from_secs(1));
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    let asked = consumer.round(0, vec![prefer(4)]);
    assert_eq!((&*asked.request.rack_id, named(&asked)), ("", vec![(0, 15)]));
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    consumer.state.fetch_is_over(0);
    consumer.later(Duration::from_secs(60));
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    assert_eq!(&*consumer.round(0, vec![prefer(4)]).request.rack_id, "b");
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [4]);
    // The replica cannot be connected to.
    consumer.state.fetch_is_over(4);
    let error = Error::new(ErrorKind::Retriable, "refused");
    consumer.state.fetch_failed(4, &error, None, consumer.now);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    consumer.later(Duration::from_secs(60));
    consumer.plan();
    consumer.round(0, vec![prefer(4)]);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [4]);
    consumer.round(4, vec![]);
    consumer.later(Duration::from_secs(300));
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0], "the leader may know a better one now");
    // This replica is not in the metadata.
    consumer.round(0, vec![prefer(1000)]);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
}

#[test]
fn full_partitions_are_not_fetched_and_do_not_delay_others() {
    let mut consumer = TestConsumer::with(2, |config, _| config.max_partition_fetch_bytes = 100);
    consumer.led_by(|_| 0);
    consumer.plan();
    assert_eq!(consumer.round(0, vec![told(0, batch(10, 20, 6))]).request.max_wait_ms, 500);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    let asked = consumer.ask(0);
    let forgotten: Vec<i32> =
        asked.request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone()).collect();
    assert_eq!((asked.request.max_wait_ms, named(&asked), forgotten), (0, vec![], vec![0]));
    consumer.answered(0, &asked, 77, vec![]);
    // There was nothing new. The consumer pauses this broker until the reader has taken data, or for a
    // moment.
    let plan = consumer.plan();
    assert!(TestConsumer::fetches(&plan).is_empty());
    assert_eq!(plan.wake_at, Some(consumer.now + Duration::from_millis(50)));
    let Some((_, Item::Chunk(_), true)) = consumer.state.take() else {
        panic!("the driver has to look again")
    };
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [0]);
    assert_eq!((consumer.ask(0).request.max_wait_ms, consumer.offset(0)), (500, 30));
}

#[test]
fn a_broker_that_does_not_answer_leaves_the_others_their_memory() {
    let mut consumer = TestConsumer::new(3);
    assert_eq!(TestConsumer::fetches(&consumer.plan_with(600)), [0, 1, 2]);
    consumer.state.fetch_is_over(2);
    assert_eq!(TestConsumer::fetches(&consumer.plan_with(600)), [2]);
    // With large batches, there is memory for only one fetch.
    let mut consumer = TestConsumer::new(2);
    consumer.state.batch_bytes = 300;
    assert_eq!(TestConsumer::fetches(&consumer.plan_with(600)), [0]);
    consumer.state.note_silence(0);
    assert_eq!(TestConsumer::fetches(&consumer.plan_with(600)), [1]);
    [0, 1].into_iter().for_each(|source| consumer.state.fetch_is_over(source));
    consumer.state.fetch_failed(0, &Error::new(ErrorKind::Retriable, "silent"), None, consumer.now);
    consumer.later(Duration::from_secs(1));
    assert_eq!(TestConsumer::fetches(&consumer.plan_with(600)), [0, 1]);
}

#[test]
fn data_from_before_a_reset_is_not_fetched_again() {
    let mut consumer = TestConsumer::with(1, |config, _| config.offset_reset = OffsetReset::Earliest);
    consumer.round(0, vec![told(0, batch(10, 5, 6))]);
    consumer.state.truncated(&key(0), 3);
    consumer.round(0, vec![told(0, batch(3, 5, 6))]);
    consumer.state.drop_ahead(|_| true);
    assert_eq!((consumer.offset(0), consumer.state.untaken), (3, batch(10, 5, 6).len()));
    assert!(matches!(consumer.state.take(), Some((_, Item::Chunk(_), _))));
    assert!(matches!(consumer.state.take(), Some((_, Item::Reset(_), _))));
}

#[test]
fn brokers_take_turns_when_memory_is_short() {
    let mut consumer = TestConsumer::with(4, |config, _| config.max_partition_fetch_bytes = 100);
    consumer.state.batch_bytes = 100;
    let mut turns = Vec::new();
    for _ in 0..4 {
        let fetches = TestConsumer::fetches(&consumer.plan_with(450));
        fetches.iter().for_each(|source| consumer.state.fetch_is_over(*source));
        turns.extend(fetches);
    }
    assert_eq!(turns, [0, 1, 2, 3, 0, 1, 2, 3]);
}

#[test]
fn fetching_stops_when_unread_data_reaches_the_limit() {
    let mut consumer = TestConsumer::with(1, |config, _| config.max_partition_fetch_bytes = 1 << 20);
    let size = batch(10, 20, 6).len();
    consumer.plan_with(2 * size);
    consumer.round(0, vec![told(0, batch(10, 20, 6))]);
    assert!(TestConsumer::fetches(&consumer.plan_with(2 * size)).is_empty());
    let Some((_, Item::Chunk(_), true)) = consumer.state.take() else {
        panic!("the driver has to look again")
    };
    assert_eq!(TestConsumer::fetches(&consumer.plan_with(2 * size)), [0]);
    assert_eq!(consumer.state.untaken, 0);
}

#[test]
fn an_incomplete_batch_is_fetched_again_alone() {
    let mut consumer = TestConsumer::with(3, |config, _| config.max_partition_fetch_bytes = 200);
    consumer.led_by(|_| 0);
    let large = batch(10, 50, 6);
    consumer.round(0, vec![told(0, batch(10, 1, 6)), told(1, large.slice(..200))]);
    consumer.later(Duration::from_secs(1));
    assert_eq!(consumer.state.bytes_alone(0), Some(large.len()));
    let asked = consumer.ask(0);
    assert_eq!(
        (named(&asked), asked.request.session_epoch, asked.request.max_wait_ms),
        (vec![(1, 10)], -1, 0)
    );
    assert!(asked.answer_max(large.len()) > large.len());
    consumer.answered(0, &asked, 0, vec![told(1, large)]);
    assert_eq!((consumer.offset(1), consumer.state.bytes_alone(0)), (60, None));
    // The session continues unchanged.
    let asked = consumer.ask(0);
    assert_eq!((asked.request.session_id, asked.request.session_epoch), (77, 1));
}

#[test]
fn after_too_long_a_response_partitions_are_fetched_one_by_one() {
    let mut consumer = TestConsumer::new(2);
    consumer.led_by(|_| 0);
    let asked = consumer.ask(0);
    let most = 5000;
    consumer.state.fetch_is_over(0);
    consumer.state.too_long(0, &asked, TooLong { length: 9000, max: 1000 }, most);
    for partition in [0, 1] {
        assert_eq!(consumer.state.bytes_alone(0), Some(most));
        let asked = consumer.ask(0);
        assert_eq!(named(&asked), [(partition, 10)]);
        if partition == 0 {
            consumer.answered(0, &asked, 0, vec![told(0, batch(10, 1, 6))]);
        } else {
            consumer.state.too_long(0, &asked, TooLong { length: 9000, max: 1000 }, most);
        }
    }
    consumer.state.take();
    let error = consumer.error();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(
        error.to_string().contains("partition 1 of topic orders at offset 10 needs a response of 9000 bytes"),
        "{error}"
    );
    assert_eq!(named(&consumer.ask(0)), [(0, 11)], "it stays there");
}

#[test]
fn an_invalid_response_stops_the_partition() {
    let mut unknown = batch(10, 1, 6).to_vec();
    unknown[16] = 9;
    for (records, expected) in [
        (
            batch(3, 5, 6),
            "the broker returned records before the requested offset 10 of partition 0 of topic orders",
        ),
        (
            unknown.into(),
            "a batch of partition 0 of topic orders at offset 10 is damaged; seek past it to continue: the record format v9 is \
             unknown, use v2",
        ),
    ] {
        let mut consumer = TestConsumer::new(1);
        consumer.round(0, vec![told(0, records)]);
        let error = consumer.error();
        assert_eq!((error.kind(), &*error.to_string()), (ErrorKind::DataCorruption, expected));
        assert_eq!(consumer.state.partitions[&key(0)].phase, Phase::Stopped);
        assert!(TestConsumer::fetches(&consumer.plan()).is_empty());
    }
}

#[test]
fn the_position_is_checked_with_a_new_leader_before_fetching() {
    let mut consumer = TestConsumer::new(1);
    consumer.led_by(|_| 3);
    assert_eq!(TestConsumer::fetches(&consumer.plan()), [3], "nothing was read yet");
    consumer.round(3, vec![told(0, batch(10, 5, 7))]);
    consumer.led_by(|_| 4);
    let plan = consumer.plan();
    assert!(matches!(&plan.steps[..], [Step::Check(4, checks)] if checks.len() == 1), "{plan:?}");
    assert!(consumer.plan().steps.is_empty(), "it is under way");
}

#[test]
fn data_dropped_to_free_memory_is_fetched_again() {
    let mut consumer = TestConsumer::new(1);
    consumer.round(0, vec![told(0, batch(10, 5, 6))]);
    consumer.round(0, vec![told(0, batch(15, 5, 7))]);
    let Some((_, Item::Chunk(first), _)) = consumer.state.take() else { panic!("a chunk came") };
    assert_eq!(first.position().offset, 10);
    consumer.state.drop_ahead(|_| true);
    assert!(consumer.state.take().is_none());
    assert_eq!(consumer.offset(0), 15);
    // If a response arrives while the reader reserves memory, its records are dropped.
    let asked = consumer.ask(0);
    consumer.state.is_claiming = true;
    consumer.answered(0, &asked, 77, vec![told(0, batch(15, 5, 7))]);
    assert!(consumer.state.take().is_none() && consumer.plan().steps.is_empty());
    assert_eq!((consumer.offset(0), consumer.state.untaken), (15, 0));
}

#[test]
fn a_persistent_error_is_reported_once() {
    let mut consumer = TestConsumer::new(1);
    for _ in 0..3 {
        consumer.round(0, vec![failed(0, ErrorCode::TOPIC_AUTHORIZATION_FAILED)]);
        consumer.later(Duration::from_secs(2));
    }
    assert_eq!(consumer.error().kind(), ErrorKind::Auth);
    assert!(consumer.state.take().is_none());
    consumer.round(0, vec![told(0, Bytes::new())]);
    consumer.round(0, vec![failed(0, ErrorCode::TOPIC_AUTHORIZATION_FAILED)]);
    assert_eq!(consumer.error().kind(), ErrorKind::Auth);
}

#[test]
fn after_a_truncation_the_reset_policy_decides_whether_to_continue() {
    for (rule, end, phase) in
        [(OffsetReset::None, 7, Phase::Stopped), (OffsetReset::Latest, 7, Phase::Fetching)]
    {
        let mut consumer = TestConsumer::new(1);
        consumer.state.config = Arc::new(ConsumerConfig { offset_reset: rule, ..ConsumerConfig::default() });
        consumer.state.truncated(&key(0), end);
        assert_eq!(consumer.state.partitions[&key(0)].phase, phase);
        if rule == OffsetReset::None {
            let error = consumer.error();
            assert_eq!((error.kind(), error.offset()), (ErrorKind::OffsetOutOfRange, Some(7)));
        } else {
            assert_eq!(consumer.offset(0), 7);
        }
    }
}

#[test]
fn a_position_inside_a_log_that_was_truncated_is_checked() {
    for (epoch, phase) in [(Some(0), Phase::Validating), (None, Phase::Fetching)] {
        let mut consumer = TestConsumer::new(1);
        let partition = consumer.state.partitions.get_mut(&key(0)).unwrap();
        partition.position = Position { offset: 10, epoch };
        partition.phase = Phase::Ranging { start: Some(0) };
        consumer.state.out_of_range(&key(0), 0, 20);
        assert_eq!(consumer.state.partitions[&key(0)].phase, phase);
    }
}

#[test]
fn a_new_topic_is_requested_alone_and_postpones_no_other_refresh() {
    let mut consumer = TestConsumer::new(1);
    // Starts a topic, and returns the number of topics in the refresh. `meanwhile` runs before the answer.
    let meet = |consumer: &mut TestConsumer, meanwhile: fn(&mut ConsumerState)| {
        let key = Key { topic: "new".into(), partition: 0 };
        consumer.state.start(&key, StartAt::Earliest, consumer.now);
        let count = consumer.plan().steps.into_iter().find_map(|step| match step {
            Step::Refresh(topics) => Some(topics.len()),
            _ => None,
        });
        meanwhile(&mut consumer.state);
        consumer.state.remove(&key);
        consumer.led_by(|partition| partition);
        count
    };
    let age = consumer.state.client.metadata_max_age;
    for count in [1, 2, 1] {
        consumer.later(age * 2 / 3);
        assert_eq!(meet(&mut consumer, |_| {}), Some(count));
    }
    assert_eq!(meet(&mut consumer, ConsumerState::want_refresh), Some(1));
    assert_eq!(meet(&mut consumer, |_| {}), Some(2));
}

#[test]
fn a_missing_topic_does_not_delay_metadata_for_a_new_one() {
    let mut consumer = TestConsumer::new(1);
    let refreshes = |consumer: &mut TestConsumer| {
        let plan = consumer.plan();
        plan.steps.into_iter().any(|step| matches!(step, Step::Refresh(_)))
    };
    let of = |topic: &str| Key { topic: topic.into(), partition: 0 };
    consumer.state.start(&of("missing"), StartAt::Earliest, consumer.now);
    for _ in 0..6 {
        assert!(refreshes(&mut consumer));
        consumer.led_by(|partition| partition);
        assert!(!refreshes(&mut consumer), "there is a backoff");
        consumer.later(Duration::from_millis(1000));
    }
    consumer.later(Duration::from_millis(100));
    assert!(refreshes(&mut consumer));
    consumer.led_by(|partition| partition);
    assert!(!refreshes(&mut consumer));
    consumer.state.start(&of("new"), StartAt::Earliest, consumer.now);
    assert!(refreshes(&mut consumer));
}
