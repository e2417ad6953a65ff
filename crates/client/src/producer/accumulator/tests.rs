use std::collections::BTreeSet;

use ottla_protocol::messages::metadata::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_records::{ProducerEpoch, ProducerId};
use parking_lot::Mutex;

use super::*;
use crate::budget::Budget;

const WALL: TimestampMs = TimestampMs(1_000);
const LINGER: u64 = 5;
const BUDGET: usize = 1 << 20;

struct TestProducer {
    accumulator: Accumulator,
    failures: Arc<Mutex<Vec<(Record, Error)>>>,
}

impl TestProducer {
    /// A producer that has an identity, but no metadata yet.
    fn new(partitioning: Partitioning) -> Self {
        let failures = Arc::new(Mutex::new(Vec::new()));
        let noted = failures.clone();
        let settings = Settings {
            limits: Limits { batch_bytes: 1000, linger: at(LINGER), delivery_timeout: at(60_000) },
            request_bytes: 3000,
            max_wait: at(10_000),
            extends_delivery_timeout: false,
            is_idempotent: true,
            partitioning,
            backoff: (at(100), at(1000)),
            on_failure: Arc::new(move |record, error| noted.lock().push((record, error))),
        };
        let budget = Arc::new(Budget::new(BUDGET)).producing();
        let mut accumulator = Accumulator::new(settings, budget, Arc::default(), Jitter::seeded(1));
        let identity = Identity { id: ProducerId(1), epoch: ProducerEpoch(0) };
        accumulator.set_identity(identity, at(0));
        Self { accumulator, failures }
    }

    /// Sets the leaders of the topic's partitions. 0 stands for none.
    fn learn(&mut self, leaders: &[i32], now: u64) {
        let partition = |(partition_index, leader): (i32, &i32)| MetadataResponsePartition {
            partition_index,
            leader_id: if *leader == 0 { -1 } else { *leader },
            ..MetadataResponsePartition::default()
        };
        let topic = MetadataResponseTopic {
            name: Some("orders".into()),
            partitions: (0..).zip(leaders).map(partition).collect(),
            ..MetadataResponseTopic::default()
        };
        let broker = |node_id| MetadataResponseBroker {
            node_id,
            host: "a".into(),
            port: 9092,
            ..MetadataResponseBroker::default()
        };
        let brokers = (1..4).map(broker).collect();
        let response = MetadataResponse { brokers, topics: vec![topic], ..MetadataResponse::default() };
        let cluster = Arc::new(Cluster::told(&response, None).unwrap());
        self.accumulator.learn(&cluster, WALL, at(now));
        self.tell();
    }

    fn tell(&mut self) {
        mem::take(&mut self.accumulator.after_unlock).tell();
    }

    fn take(&mut self, record: &Record, now: u64) -> Result<Taken, Refusal> {
        let taken = self.accumulator.take(record, WALL, || at(now), None);
        self.tell();
        taken
    }

    fn send(&mut self, partition: i32, bytes: usize, now: u64) -> Delivery {
        let record = Record::new("orders").partition(partition).value(vec![b'x'; bytes]);
        self.take(&record, now).unwrap().delivery
    }

    /// All requests that can be sent now, by broker.
    fn ship(&mut self, now: u64) -> Vec<(i32, Vec<Shipment>)> {
        self.accumulator.tick(at(now));
        self.tell();
        let mut requests = Vec::new();
        for route in self.accumulator.recipients(at(now)) {
            loop {
                let shipments = self.accumulator.ship(route, at(now));
                if shipments.is_empty() {
                    break;
                }
                requests.push((route.broker, shipments));
            }
        }
        requests
    }

    fn written(&mut self, (broker, shipments): (i32, Vec<Shipment>), now: u64) {
        self.accumulator.answered(Route::main(broker), Duration::ZERO, at(now));
        for shipment in shipments {
            self.accumulator.ended(shipment.slot, shipment.batch, Ended::Written(Some(0)), at(now));
        }
        self.tell();
    }

    fn refused(&mut self, (broker, shipments): (i32, Vec<Shipment>), now: u64) {
        self.accumulator.answered(Route::main(broker), Duration::ZERO, at(now));
        let error = Error::new(ErrorKind::Retriable, "another broker leads it");
        for shipment in shipments {
            let ended = Ended::Again(Attempt::Refused, error.clone());
            self.accumulator.ended(shipment.slot, shipment.batch, ended, at(now));
        }
        self.tell();
    }

    fn held(&self) -> usize {
        self.accumulator.budget.held()
    }
}

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn partitions(requests: &[(i32, Vec<Shipment>)]) -> Vec<(i32, Vec<i32>)> {
    let of = |shipments: &[Shipment]| shipments.iter().map(|shipment| shipment.partition).collect();
    requests.iter().map(|(broker, shipments)| (*broker, of(shipments))).collect()
}

#[test]
fn the_bytes_in_flight_follow_the_speed_of_the_link() {
    for (answered_at, expected) in [(10, 5), (6000, 1)] {
        let mut producer = TestProducer::new(Partitioning::ByHand);
        producer.learn(&[1], 0);
        producer.accumulator.settings.request_bytes = BUDGET;
        let _deliveries: Vec<_> = (0..10).map(|_| producer.send(0, 40_000, 0)).collect();
        let requests = producer.ship(5);
        assert!(requests.len() <= 2, "the first window holds two requests");
        requests.into_iter().for_each(|request| producer.written(request, answered_at));
        assert_eq!(producer.ship(answered_at).len(), expected);
    }
}

#[test]
fn an_extended_delivery_timeout_ends_only_after_the_last_acknowledgement() {
    for (extends, expires_at) in [(false, 60_000), (true, 110_000)] {
        let mut producer = TestProducer::new(Partitioning::ByHand);
        producer.accumulator.settings.extends_delivery_timeout = extends;
        producer.learn(&[1, 1, 2], 0);
        let _first = producer.send(0, 10, 0);
        let first = producer.ship(5).remove(0);
        drop([producer.send(1, 10, 0), producer.send(2, 10, 0)]);
        producer.written(first, 50_000);
        let mut has_failed = |partition, now| {
            producer.ship(now);
            producer.failures.lock().iter().any(|(_, error)| error.partition() == Some(partition))
        };
        assert!(!has_failed(1, 59_999));
        assert_eq!(has_failed(1, 60_000), !extends);
        assert!(has_failed(2, 60_000), "its broker has acknowledged nothing");
        assert!(!extends || !has_failed(1, expires_at - 1));
        assert!(has_failed(1, expires_at));
    }
}

#[test]
fn a_request_has_one_batch_per_partition_up_to_its_size_limit() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1, 1, 1, 1, 1, 2], 0);
    let deliveries: Vec<_> = (0..12).map(|number| producer.send(number % 6, 900, 0)).collect();
    let requests = producer.ship(1);
    // The first batch of each partition is full. The first batch under a new identity is sent alone.
    assert_eq!(partitions(&requests), [(1, vec![0, 1, 2, 3]), (1, vec![4]), (2, vec![5])]);
    assert!(
        requests
            .iter()
            .flat_map(|(_, shipments)| shipments)
            .all(|shipment| shipment.header.record_count == 1)
    );
    requests.into_iter().for_each(|request| producer.written(request, 2));
    assert_eq!(partitions(&producer.ship(2)), [], "the others may take more records");
    let requests = producer.ship(LINGER);
    assert_eq!(partitions(&requests), [(1, vec![0, 1, 2, 3]), (1, vec![4]), (2, vec![5])]);
    requests.into_iter().for_each(|request| producer.written(request, 6));
    assert_eq!((producer.held(), producer.accumulator.unsettled()), (0, 0));
    assert_eq!(producer.accumulator.looks_at(at(6)), None);
    drop(deliveries);
    assert!(producer.failures.lock().is_empty());
}

#[test]
fn a_failed_batch_is_retried_after_a_backoff_or_at_once_with_a_new_leader() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1], 0);
    let _delivery = producer.send(0, 10, 0);
    let request = producer.ship(LINGER).remove(0);
    producer.refused(request, 10);
    assert!(producer.accumulator.metadata_wanted(at(10)).is_some());
    assert_eq!(partitions(&producer.ship(10)), []);
    let again = producer.accumulator.looks_at(at(10)).unwrap();
    assert!(again >= at(90) && again <= at(130), "{again:?}");
    let request = producer.ship(130).remove(0);
    producer.refused(request, 130);
    producer.learn(&[1], 131);
    assert_eq!(partitions(&producer.ship(131)), [], "nothing has changed");
    let held = producer.held();
    producer.learn(&[2], 132);
    assert_eq!(producer.held(), held);
    let requests = producer.ship(132);
    assert_eq!(partitions(&requests), [(2, vec![0])]);
    requests.into_iter().for_each(|request| producer.written(request, 133));
    assert_eq!(producer.held(), 0);
}

#[test]
fn a_held_partition_waits_longer_and_returns_without_overtaking_itself() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1], 0);
    let ship = |producer: &mut TestProducer, now| {
        producer.accumulator.tick(at(now));
        let route = *producer.accumulator.recipients(at(now)).first()?;
        Some((route, producer.accumulator.ship(route, at(now)).pop()?))
    };
    let end = |producer: &mut TestProducer, (route, sent): (Route, Shipment), ended, now| {
        producer.accumulator.answered(route, Duration::ZERO, at(now));
        producer.accumulator.ended(sent.slot, sent.batch, ended, at(now));
        (route.is_for_held, sent.replica_wait.as_millis())
    };
    let late = || Ended::Again(Attempt::Unknown, Error::refused(ErrorCode::REQUEST_TIMED_OUT, "", None));
    let _deliveries: Vec<_> = (0..5).map(|_| producer.send(0, 2000, 0)).collect();
    for (now, ended, expected) in [
        (1000, late(), (false, 250)),
        (5000, late(), (true, 1000)),
        (9000, Ended::Written(None), (true, 2000)),
    ] {
        let sent = ship(&mut producer, now).unwrap();
        assert_eq!(end(&mut producer, sent, ended, now), expected);
    }
    let [first, second] = [(); 2].map(|()| ship(&mut producer, 9000).unwrap());
    assert_eq!(end(&mut producer, first, Ended::Written(None), 15_000), (true, 2000));
    assert!(ship(&mut producer, 15_000).is_none(), "a batch is in flight on the other connection");
    end(&mut producer, second, Ended::Written(None), 15_000);
    let sent = ship(&mut producer, 15_000).unwrap();
    assert_eq!(end(&mut producer, sent, Ended::Written(None), 15_000), (false, 250));
}

#[test]
fn a_broker_gets_at_most_five_requests_and_none_while_throttled() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1; 20], 0);
    let _deliveries: Vec<_> = (0..20).map(|partition| producer.send(partition, 2000, 0)).collect();
    let mut requests = producer.ship(LINGER);
    assert_eq!(requests.len(), 5);
    let (broker, shipments) = requests.remove(0);
    producer.accumulator.answered(Route::main(broker), at(50), at(10));
    for shipment in shipments {
        producer.accumulator.ended(shipment.slot, shipment.batch, Ended::Written(None), at(10));
    }
    assert!(producer.ship(10).is_empty() && producer.ship(59).is_empty());
    assert_eq!(producer.accumulator.looks_at(at(59)), Some(at(60)));
    assert_eq!(producer.ship(60).len(), 1);
}

#[test]
fn records_without_a_partition_avoid_silent_brokers() {
    let mut producer = TestProducer::new(Partitioning::Random);
    producer.learn(&[1, 2, 3, 0], 0);
    let chosen = |producer: &mut TestProducer, now| {
        let mut chosen = BTreeSet::new();
        for _ in 0..50 {
            let record = Record::new("orders").value("x");
            let slot = producer.accumulator.topic(&record.topic);
            chosen.insert(producer.accumulator.choose(slot, &record).unwrap());
            let _ = now;
        }
        chosen.into_iter().map(|slot| producer.accumulator.slots[slot].index).collect::<Vec<_>>()
    };
    let mut all = chosen(&mut producer, 0);
    all.sort();
    assert_eq!(all, [0, 1, 2]);
    let _delivery = producer.send(0, 10, 0);
    let request = producer.ship(LINGER).remove(0);
    producer.accumulator.tick(at(1004));
    let mut all = chosen(&mut producer, 1004);
    all.sort();
    assert_eq!(all, [0, 1, 2]);
    assert_eq!(producer.accumulator.looks_at(at(1004)), Some(at(1005)));
    producer.accumulator.tick(at(1005));
    let mut all = chosen(&mut producer, 1005);
    all.sort();
    assert_eq!(all, [1, 2], "broker 1 is silent");
    producer.written(request, 1100);
    producer.accumulator.queues.entry(Route::main(2)).or_default();
    producer.accumulator.set_down(Route::main(2), true);
    let mut all = chosen(&mut producer, 1100);
    all.sort();
    assert_eq!(all, [0, 2], "broker 2 cannot be reached");
}

#[test]
fn records_without_a_key_fill_one_batch_after_the_other() {
    let mut producer = TestProducer::new(Partitioning::java());
    producer.learn(&[1, 1, 1, 1], 0);
    let record = Record::new("orders").value(vec![b'x'; 100]);
    let _deliveries: Vec<_> = (0..40).map(|_| producer.take(&record, 0).unwrap().delivery).collect();
    let counts: Vec<i32> = producer
        .ship(LINGER)
        .into_iter()
        .flat_map(|(_, shipments)| shipments)
        .map(|shipment| shipment.header.record_count)
        .collect();
    assert!(counts.iter().filter(|count| **count == 8).count() >= counts.len() - 1, "{counts:?}");
}

#[test]
fn records_for_an_unknown_topic_wait_in_order_until_their_deadline() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    let mut first = producer.send(0, 10, 0);
    let mut second = producer.send(0, 20, 5000);
    assert_eq!(producer.accumulator.metadata_wanted(at(5000)).unwrap(), ["orders".into()]);
    assert!(producer.held() > 0 && producer.ship(9_999).is_empty());
    assert_eq!(producer.accumulator.looks_at(at(9_999)), Some(at(10_000)));
    producer.accumulator.tick(at(10_000));
    producer.tell();
    let error = first.try_get().unwrap().unwrap_err();
    assert_eq!((error.kind(), error.error().written()), (ErrorKind::Timeout, Some(Written::No)));
    assert_eq!(error.record().timestamp, Some(WALL.0));
    producer.learn(&[1], 10_001);
    let number = producer.accumulator.flush(at(10_001));
    assert!(!producer.accumulator.is_flushed(number));
    let requests = producer.ship(10_001);
    requests.into_iter().for_each(|request| producer.written(request, 10_002));
    assert!(producer.accumulator.is_flushed(number) && producer.held() == 0);
    assert_eq!(second.try_get().unwrap().unwrap().offset, Some(0));
}

#[test]
fn missing_topics_leave_no_state_behind() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    for topic in 0..1000 {
        let taken = producer.take(&Record::new(format!("topic-{topic}")).partition(0).value("x"), topic);
        drop(taken.unwrap().delivery);
        producer.accumulator.tick(at(topic + 10_000));
        producer.tell();
    }
    assert!(producer.accumulator.topics.len() <= 1 && producer.accumulator.by_name.is_empty());
    assert_eq!((producer.failures.lock().len(), producer.held()), (1000, 0));
}

#[test]
fn metadata_for_a_missing_topic_is_requested_only_while_records_wait() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1], 0);
    drop(producer.take(&Record::new("nothing").partition(0).value("x"), 0).unwrap().delivery);
    assert!(producer.accumulator.metadata_wanted(at(0)).is_some());
    producer.learn(&[1], 1);
    assert!(producer.accumulator.metadata_wanted(at(1)).is_none(), "it was asked for a moment ago");
    assert!(producer.accumulator.metadata_wanted(at(130)).is_some(), "a record waits");
    producer.accumulator.tick(at(10_000));
    producer.tell();
    producer.learn(&[1], 10_001);
    assert!(producer.accumulator.metadata_wanted(at(20_000)).is_none());
}

#[test]
fn metadata_for_a_new_topic_is_requested_without_backoff() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    let asks_at = |producer: &mut TestProducer, topic: &str, now| {
        drop(producer.take(&Record::new(topic).partition(0).value("x"), now).unwrap().delivery);
        producer.accumulator.asks_at().unwrap()
    };
    // The metadata contains only `orders`, so the other topics stay missing.
    for now in 0..30 {
        assert!(asks_at(&mut producer, &format!("topic-{now}"), now) <= at(now), "{now}");
        assert!(producer.accumulator.metadata_wanted(at(now)).is_some());
        producer.learn(&[1], now);
    }
    // The same is true while questions about leaders are being backed off.
    let _delivery = producer.send(0, 10, 100);
    assert_eq!(producer.ship(100 + LINGER).len(), 1);
    let mut now = 2000;
    for _ in 0..5 {
        producer.accumulator.set_down(Route::main(1), true);
        now = now.max(producer.accumulator.asks_at().unwrap().as_millis() as u64 + 1);
        assert!(producer.accumulator.metadata_wanted(at(now)).is_some());
        producer.learn(&[1], now);
    }
    producer.accumulator.set_down(Route::main(1), true);
    assert!(producer.accumulator.asks_at().unwrap() > at(now + 500));
    assert!(asks_at(&mut producer, "new", now) <= at(now));
}

#[test]
fn sending_to_a_missing_topic_in_a_loop_does_not_flood_brokers() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    let mut asked = 0;
    for now in 0..10_000 {
        let record = Record::new("nothing").partition(0).value("x");
        drop(producer.take(&record, now).unwrap().delivery);
        if producer.accumulator.metadata_wanted(at(now)).is_some() {
            asked += 1;
            producer.learn(&[1], now);
        }
        // Each record is returned before the next one arrives.
        let topic = producer.accumulator.by_name[&record.topic];
        producer.accumulator.give_back_all(topic, &Error::new(ErrorKind::Auth, "not allowed"));
        producer.accumulator.forget_unknown(at(now));
        producer.tell();
    }
    assert!((5..=20).contains(&asked), "{asked}");
}

#[test]
fn a_new_producer_epoch_starts_after_all_outcomes_are_known() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1], 0);
    let _first = producer.send(0, 900, 0);
    let request = producer.ship(LINGER).remove(0);
    producer.written(request, 6);
    let _lost = producer.send(0, 900, 6);
    let lost = producer.ship(11).remove(0);
    let mut later = producer.send(0, 900, 59_000);
    // The deadline passes while the outcome is unknown.
    assert_eq!(partitions(&producer.ship(60_006)), []);
    let wanted = producer.accumulator.identity_wanted().unwrap().unwrap();
    assert_eq!(wanted.epoch, ProducerEpoch(0));
    assert!(producer.ship(60_007).is_empty() && producer.accumulator.identity_wanted().is_none());
    producer.accumulator.set_identity(Identity { epoch: ProducerEpoch(1), ..wanted }, at(60_008));
    let requests = producer.ship(60_008);
    let header = requests[0].1[0].header;
    assert_eq!((header.producer_epoch.0, header.base_sequence.0), (1, 0));
    requests.into_iter().for_each(|request| producer.written(request, 60_009));
    assert!(later.try_get().unwrap().is_ok());
    producer.written(lost, 60_010);
    assert_eq!((producer.held(), producer.accumulator.unsettled()), (0, 0));
}

#[test]
fn a_full_account_leaves_memory_for_others() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1, 2], 0);
    let record = Record::new("orders").partition(0).value(vec![b'x'; 900]);
    let mut deliveries = Vec::new();
    loop {
        match producer.take(&record, 0) {
            Ok(taken) => deliveries.push(taken.delivery),
            Err(Refusal::NoSpace { account, .. }) => break assert_eq!(account, Account::Broker(1)),
            Err(refusal) => panic!("{refusal:?}"),
        }
    }
    let half = producer.held();
    assert!(half.abs_diff(BUDGET / 2) < 4000, "{half}");
    let _other = producer.send(1, 900, 0);
    producer.learn(&[2, 2], 1);
    assert!(matches!(producer.take(&record, 1), Err(Refusal::NoSpace { account: Account::Broker(2), .. })));
    producer.learn(&[2, 1], 2);
    let _other = producer.send(1, 900, 2);
}

/// Sends records until one finds no space. Returns whether its partition fails alone.
fn fill(producer: &mut TestProducer, record: &Record, now: u64) -> bool {
    loop {
        match producer.take(record, now) {
            Ok(taken) => drop(taken.delivery),
            Err(Refusal::NoSpace { fails_alone, .. }) => return fails_alone,
            Err(refusal) => panic!("{refusal:?}"),
        }
    }
}

#[test]
fn a_stalled_partition_is_avoided_and_logged_until_it_recovers() {
    let mut producer = TestProducer::new(Partitioning::Random);
    producer.learn(&[1, 1], 0);
    let refuse = |producer: &mut TestProducer, now| {
        let (broker, mut shipments) = producer.ship(now).remove(0);
        let Shipment { slot, batch, .. } = shipments.remove(0);
        let error = Error::refused(ErrorCode::NOT_ENOUGH_REPLICAS, "producing", None);
        producer.accumulator.answered(Route::main(broker), Duration::ZERO, at(now));
        producer.accumulator.ended(slot, batch, Ended::Again(Attempt::Refused, error), at(now));
    };
    let chosen = |producer: &mut TestProducer| {
        let slots = (0..50).map(|_| producer.accumulator.choose(0, &Record::new("orders")).unwrap());
        slots.collect::<BTreeSet<_>>().len()
    };
    let weak = Record::new("orders").partition(0).value(vec![b'x'; 900]);
    fill(&mut producer, &weak, 0);
    refuse(&mut producer, 10);
    assert!(
        !fill(&mut producer, &weak, 10) && !producer.accumulator.has_stalls_to_log(),
        "it may be an election"
    );
    assert_eq!(chosen(&mut producer), 1);
    refuse(&mut producer, 1010);
    assert!(fill(&mut producer, &weak, 1010) && producer.accumulator.is_partly_available("orders", at(1010)));
    let stalls = producer.accumulator.take_stalls();
    assert_eq!((stalls.len(), stalls[0].1, stalls[0].2.code_name()), (1, 0, Some("NOT_ENOUGH_REPLICAS")));

    let request = producer.ship(3000).remove(0);
    producer.written(request, 3000);
    assert_eq!(chosen(&mut producer), 2);
    assert!(!producer.accumulator.is_partly_available("orders", at(3000)));
    // The backlog does not take the memory of the other partition.
    let _sound: Vec<_> = (0..100).map(|_| producer.send(1, 900, 3000)).collect();
    while producer.held() > 0 {
        producer.ship(3010).into_iter().for_each(|request| producer.written(request, 3010));
    }
    assert!(producer.accumulator.slots.iter().all(|slot| slot.account == Account::Broker(1)));
}

#[test]
fn a_broker_that_never_finishes_connecting_is_silent() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1, 2], 0);
    let record = Record::new("orders").partition(0).value(vec![b'x'; 900]);
    assert!(!fill(&mut producer, &record, 0));
    producer.accumulator.tick(at(1000));
    assert!(fill(&mut producer, &record, 1000));
    drop(producer.send(1, 10, 1000));
    producer.accumulator.tick(at(1000 + LINGER));
    producer.accumulator.tick(at(2000 + LINGER));
    assert!(!fill(&mut producer, &record, 2000 + LINGER), "no partition works");
}

#[test]
fn a_topic_that_stays_missing_is_reported() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    drop(producer.take(&Record::new("orders").partition(0).value("x"), 0).unwrap().delivery);
    let missing = MetadataResponseTopic {
        name: Some("orders".into()),
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ..MetadataResponseTopic::default()
    };
    let broker = MetadataResponseBroker { host: "a".into(), port: 9092, ..MetadataResponseBroker::default() };
    let response =
        MetadataResponse { brokers: vec![broker], topics: vec![missing], ..MetadataResponse::default() };
    producer.accumulator.learn(&Arc::new(Cluster::told(&response, None).unwrap()), WALL, at(10));
    assert!(producer.accumulator.missing_topic(at(999)).is_none(), "it may just have been created");
    let (topic, error) = producer.accumulator.missing_topic(at(1000)).unwrap();
    assert_eq!((&*topic, error.kind()), ("orders", ErrorKind::UnknownTopic));
    producer.learn(&[1], 1001);
    assert!(producer.accumulator.missing_topic(at(5000)).is_none());
}

#[test]
fn a_record_for_a_partition_without_a_leader_asks_for_metadata() {
    let mut producer = TestProducer::new(Partitioning::ByHand);
    producer.learn(&[1, 0], 0);
    let _first = producer.send(0, 10, 0);
    assert_eq!(producer.accumulator.asks_at(), None);
    let _second = producer.send(1, 10, 0);
    assert!(producer.accumulator.metadata_wanted(at(0)).is_some());
}
