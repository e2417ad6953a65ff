//! The property in simulated time, with the test cluster. The seed chooses the part that fails, and the design of the service.

use std::time::Duration;

use ottla_client::{Kafka, config::GroupProtocol};
use ottla_simulator::{heap_bytes, simulate};
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter};
use tokio::time::interval;

use super::service::{
    BUDGET, Design, Flow, IDLE_TOPIC, PARTITIONS, Role, Service, TOPICS, Totals, slow_flows,
};

/// The failed part has filled its memory after two thirds of this time.
const FAILURE_SECONDS: usize = 24;
/// Every period of this length must have the rate. So a flow may stall for half a second.
const WINDOW_SECONDS: usize = 5;
/// A cluster notices a lost broker after `broker.session.timeout.ms`.
const FENCE_SECOND: usize = 9;
/// The allocator's caches, and records on their way through the test cluster.
const HEAP_NOISE: usize = 256 << 10;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Dead,
    Frozen,
    TooFewReplicas,
    /// The leader waits for a follower, until the cluster notices the loss. Then there are too few replicas.
    LostFollower,
    NoLeader,
    Deleted,
    Refused(ErrorCode),
    /// The broker writes each batch, but reports that its replicas did not.
    Unconfirmed,
}

#[derive(Clone, Copy, Debug)]
enum Part {
    Broker { node: i32, is_fenced: bool },
    Topic(&'static str),
    Partition(&'static str, i32),
}

#[test]
fn a_dead_broker_slows_no_other() {
    check(Fault::Dead, |dice| Part::Broker { node: dice.node(), is_fenced: false });
    check(Fault::Dead, |dice| Part::Broker { node: dice.node(), is_fenced: true });
}

#[test]
fn a_frozen_broker_slows_no_other() {
    check(Fault::Frozen, |dice| Part::Broker { node: dice.node(), is_fenced: false });
    check(Fault::Frozen, |dice| Part::Broker { node: dice.node(), is_fenced: true });
}

#[test]
fn a_failed_topic_slows_no_other() {
    let denied = Fault::Refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    for fault in [Fault::TooFewReplicas, Fault::NoLeader, Fault::Deleted, denied] {
        check(fault, |dice| Part::Topic(dice.pick(&TOPICS[..3])));
    }
}

#[test]
fn a_failed_partition_slows_no_other() {
    let broken_disk = Fault::Refused(ErrorCode::KAFKA_STORAGE_ERROR);
    for fault in [Fault::TooFewReplicas, Fault::NoLeader, Fault::Unconfirmed, broken_disk] {
        check(fault, |dice| Part::Partition(dice.pick(&TOPICS[..3]), dice.node() - 1));
    }
}

#[test]
fn a_lost_follower_slows_no_partition_that_does_not_need_it() {
    check(Fault::LostFollower, |dice| Part::Topic(dice.pick(&TOPICS[..3])));
    check(Fault::LostFollower, |dice| Part::Partition(dice.pick(&TOPICS[..3]), dice.node() - 1));
}

fn check(fault: Fault, choose: fn(&mut Dice) -> Part) {
    simulate(1, |seed| {
        // Each fault gets other choices from the same seed.
        let mut dice =
            Dice(format!("{fault:?}").bytes().fold(seed, |sum, byte| sum.rotate_left(7) ^ u64::from(byte)));
        let part = choose(&mut dice);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(run(fault, part, dice));
    });
}

async fn run(fault: Fault, part: Part, mut dice: Dice) {
    let needs_followers = matches!(fault, Fault::TooFewReplicas | Fault::LostFollower);
    let replicas = if needs_followers { 3 } else { dice.pick(&[1, 3]) };
    let cluster = Cluster::builder().nodes(3).replication_factor(replicas).auto_create_topics(false);
    let cluster = cluster.group_heartbeat_interval(Duration::from_secs(1)).start();
    for topic in TOPICS.into_iter().chain([IDLE_TOPIC]) {
        cluster.create_topic_with(
            topic,
            PARTITIONS,
            &[("min.insync.replicas", &replicas.min(2).to_string())],
        );
    }
    let (request_timeout, delivery_timeout) = dice.pick(&[(30, 120), (3, 10)]);
    let design = Design {
        group: "billing".into(),
        protocol: dice.pick(&[GroupProtocol::Classic, GroupProtocol::Consumer]),
        waits: dice.pick(&[false, true]),
        idle_consumers: dice.pick(&[0, 3, 12]),
        payments: dice.node() - 1,
        delivery_timeout: Duration::from_secs(delivery_timeout),
    };
    let coordinator = dice.node();
    cluster.move_coordinator(&design.group, coordinator);
    println!("{fault:?} {part:?}, {replicas} replicas, coordinator {coordinator}, {design:?}");
    let kafka = Kafka::builder(cluster.bootstrap_servers().split(',')).memory_budget(BUDGET);
    let kafka = kafka.request_timeout(Duration::from_secs(request_timeout)).build().unwrap();
    let service = Service::start(&kafka, &design).await;

    let mut seconds = interval(Duration::from_secs(1));
    seconds.tick().await;
    let mut totals = vec![service.totals()];
    let mut heaps = vec![heap_beside_logs(&cluster)];
    part.fail(&cluster, fault);
    for second in 1..=FAILURE_SECONDS {
        seconds.tick().await;
        totals.push(service.totals());
        trim_logs(&cluster, &totals[second]);
        heaps.push(heap_beside_logs(&cluster));
        if let (FENCE_SECOND, Part::Broker { node, is_fenced: true }) = (second, part) {
            cluster.fence(node);
        }
        if let (FENCE_SECOND, Fault::LostFollower) = (second, fault) {
            part.fail(&cluster, Fault::TooFewReplicas);
        }
    }

    // Broker 1 coordinates all transactions.
    let needs_coordinator = |flow: &Flow| match part {
        Part::Broker { node, .. } => {
            (flow.role == Role::Member && node == coordinator) || (flow.topic == "payments" && node == 1)
        }
        _ => false,
    };
    for (second, window) in totals.windows(WINDOW_SECONDS + 1).enumerate() {
        let mut slow = slow_flows(&window[0], &window[WINDOW_SECONDS], WINDOW_SECONDS as u32);
        assert!(
            second > 0 || slow.iter().any(|(flow, _)| part.has(flow.topic, flow.partition)),
            "nothing has failed"
        );
        slow.retain(|(flow, _)| !part.has(flow.topic, flow.partition) && !needs_coordinator(flow));
        assert!(slow.is_empty(), "percent of the rate, from second {second} of the failure: {slow:?}");
    }
    let peak =
        |third: usize| *heaps[1..].chunks(FAILURE_SECONDS / 3).nth(third).unwrap().iter().max().unwrap();
    let is_bounded = heaps.iter().all(|heap| *heap <= heaps[0] + BUDGET + HEAP_NOISE);
    assert!(is_bounded && peak(2) <= peak(1) + HEAP_NOISE, "the heap in each second: {heaps:?}");
}

impl Part {
    fn has(self, topic: &str, partition: i32) -> bool {
        match self {
            // Partition 0 starts on broker 1, and so on.
            Self::Broker { node, .. } => partition + 1 == node,
            Self::Topic(name) => topic == name,
            Self::Partition(name, index) => topic == name && partition == index,
        }
    }

    fn fail(self, cluster: &Cluster, fault: Fault) {
        let own = || partitions().filter(|(topic, partition)| self.has(topic, *partition));
        let among = |filter: Filter| match self {
            Self::Broker { node, .. } => filter.node(node),
            Self::Topic(topic) => filter.topic(topic),
            Self::Partition(topic, partition) => filter.topic(topic).partition(partition),
        };
        match (fault, self) {
            (Fault::Dead, Self::Broker { node, .. }) => cluster.kill(node),
            (Fault::Frozen, Self::Broker { node, .. }) => cluster.freeze(node),
            (Fault::Deleted, Self::Topic(topic)) => cluster.delete_topic(topic),
            (Fault::TooFewReplicas, _) => {
                own().for_each(|(topic, index)| cluster.set_in_sync(topic, index, &[index + 1]))
            }
            (Fault::LostFollower, _) => {
                own().for_each(|(topic, index)| cluster.stop_follower(topic, index, (index + 1) % 3 + 1))
            }
            (Fault::NoLeader, _) => own().for_each(|(topic, index)| cluster.remove_leader(topic, index)),
            (Fault::Refused(code), _) => {
                for api in [ApiKey::PRODUCE, ApiKey::FETCH] {
                    cluster.on_request(among(Filter::api(api)), Action::Fail(code));
                }
            }
            (Fault::Unconfirmed, _) => {
                let action = Action::FailAfter(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
                cluster.on_request(among(Filter::api(ApiKey::PRODUCE)), action);
            }
            _ => unreachable!("{fault:?} cannot happen to {self:?}"),
        }
    }
}

fn partitions() -> impl Iterator<Item = (&'static str, i32)> {
    TOPICS.into_iter().flat_map(|topic| (0..PARTITIONS).map(move |partition| (topic, partition)))
}

/// Deletes the records that all consumers have read, because the test cluster shares the client's heap.
fn trim_logs(cluster: &Cluster, totals: &Totals) {
    for (topic, partition) in partitions().filter(|(topic, _)| cluster.topic_id(topic).is_some()) {
        let read = |role| totals.get(&Flow { role, topic, partition }).copied().unwrap_or(0) as usize;
        let read = read(Role::Consumer).min(read(Role::Member));
        // The markers of transactions have offsets too, so this keeps more of "payments" than it must.
        cluster.set_log_start(topic, partition, read as i64);
    }
}

fn heap_beside_logs(cluster: &Cluster) -> usize {
    let existing = partitions().filter(|(topic, _)| cluster.topic_id(topic).is_some());
    let batches = existing.flat_map(|(topic, partition)| cluster.batches(topic, partition));
    let logs: usize = batches.map(|batch| batch.bytes().len()).sum();
    heap_bytes() - logs
}

/// A linear congruential generator.
struct Dice(u64);

impl Dice {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        all[(self.0 >> 33) as usize % all.len()]
    }

    fn node(&mut self) -> i32 {
        self.pick(&[1, 2, 3])
    }
}
