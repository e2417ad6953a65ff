//! Producing while one topic takes no records, and while the cluster is replaced.

use std::{
    fmt::{Debug, Write},
    pin::pin,
    sync::{Arc, Mutex},
    task::{Context, Waker},
    time::Duration,
};

use ottla_client::{
    ErrorKind, Kafka, KafkaBuilder, Producer, Record, Written, block_on,
    error::Reason,
    producer::{CommitError, Delivery},
};
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter, KafkaVersion};
use ottla_testing_internal::{PATIENCE, eventually, within};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, field::Field, span};

fn client(cluster: &Cluster) -> KafkaBuilder {
    let kafka = Kafka::builder(cluster.bootstrap_servers().split(',')).memory_budget(2 << 20);
    kafka.retry_backoff(Duration::from_millis(5), Duration::from_millis(50))
}

fn large(topic: &str, partition: i32) -> Record {
    Record::new(topic).partition(partition).value(vec![b'x'; 10_000])
}

fn fill(producer: &Producer, record: &Record) -> Vec<Delivery> {
    std::iter::from_fn(|| producer.try_send(record.clone()).ok()).take(1000).collect()
}

fn values(cluster: &Cluster, topic: &str) -> Vec<String> {
    let records = cluster.records(topic, 0).into_iter();
    records.map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap()).collect()
}

fn order(value: &str) -> Record {
    Record::new("orders").value_from(value)
}

/// Checks that the only broker takes other records while the memory for `weak` is full, and that no record is lost.
fn check_isolation(cluster: &Cluster, weak: &Record, repair: impl FnOnce()) {
    let producer = client(cluster).build().unwrap().producer().build().unwrap();
    block_on(producer.send(large("sound", 0))).unwrap();
    let mut held = fill(&producer, weak);
    // This sender may begin to wait before the producer knows of the failure.
    let mut waiting = pin!(producer.send(weak.clone()));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let mut is_waiting = true;
    for topic in ["sound", "unused"].repeat(10) {
        let mut sound = pin!(producer.send(large(topic, 0)));
        block_on(std::future::poll_fn(|context| {
            is_waiting &= waiting.as_mut().poll(context).is_pending();
            sound.as_mut().poll(context)
        }))
        .unwrap();
        held.extend(fill(&producer, weak));
    }
    assert!(is_waiting && (50..200).contains(&held.len()), "{}", held.len());
    repair();
    block_on(waiting).unwrap();
    let offsets: Vec<_> = held.into_iter().map(|delivery| block_on(delivery).unwrap().offset).collect();
    assert!(offsets.is_sorted_by(|one, next| one < next));
}

fn one_broker() -> Cluster {
    let cluster = Cluster::builder().nodes(1).auto_create_topics(false);
    cluster.topic("weak", 1).topic("sound", 1).topic("unused", 1).start()
}

#[test]
fn a_topic_that_its_leader_refuses_does_not_stop_others() {
    for code in [
        ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::KAFKA_STORAGE_ERROR,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ] {
        let cluster = one_broker();
        let fault = cluster.on_request(Filter::api(ApiKey::PRODUCE).topic("weak"), Action::Fail(code));
        check_isolation(&cluster, &large("weak", 0), || fault.remove());
    }
}

/// Broker 1 leads the topics "weak" and "sound". The follower of "weak" has stopped.
fn lost_follower() -> Cluster {
    let cluster =
        Cluster::builder().nodes(2).replication_factor(2).topic("sound", 1).topic("unused", 1).start();
    cluster.create_topic_with("weak", 1, &[("min.insync.replicas", "2")]);
    ["weak", "sound", "unused"].into_iter().for_each(|topic| cluster.move_leader(topic, 0, 1));
    cluster.stop_follower("weak", 0, 2);
    cluster
}

#[test]
fn a_leader_that_waits_for_a_follower_takes_other_topics() {
    for idempotence in [true, false] {
        let cluster = lost_follower();
        // A request that is held for this long exceeds the patience of the test.
        let kafka = client(&cluster).request_timeout(Duration::from_secs(100)).build().unwrap();
        let weak = kafka.producer().idempotence(idempotence).batch_size(100).build().unwrap();
        let sound = if idempotence { weak.clone() } else { kafka.producer().build().unwrap() };
        let expected: Vec<String> = (0..20).map(|number| format!("waits {number}")).collect();
        let send = |value: &String| weak.try_send(Record::new("weak").value_from(value)).unwrap();
        let mut held: Vec<_> = expected.iter().map(send).collect();
        assert!(eventually(|| !values(&cluster, "weak").is_empty()));
        for _ in 0..10 {
            let mut delivery = sound.try_send(Record::new("sound")).unwrap();
            assert!(eventually(|| delivery.try_get().is_some_and(|outcome| outcome.is_ok())));
        }
        assert!(held[0].try_get().is_none());
        cluster.set_in_sync("weak", 0, &[1, 2]);
        held.into_iter().for_each(|delivery| drop(block_on(delivery).unwrap()));
        assert_eq!(values(&cluster, "weak"), expected);
        assert_eq!(kafka.metrics().producer.retries > 0, idempotence);
    }
}

#[tokio::test]
async fn a_transaction_outlasts_a_late_follower() {
    let cluster = lost_follower();
    let kafka = client(&cluster).build().unwrap();
    let mut producer = kafka.producer().transactional_id("shop").build_transactional().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let _held = transaction.try_send(Record::new("weak").value("once")).unwrap();
    assert!(within(PATIENCE, async || kafka.metrics().producer.retries > 0).await);
    cluster.set_in_sync("weak", 0, &[1, 2]);
    transaction.commit().await.unwrap();
    assert_eq!(
        (values(&cluster, "weak"), cluster.committed_records("weak", 0).len()),
        (vec!["once".into()], 1)
    );
}

#[test]
fn a_partition_without_a_leader_does_not_stop_others() {
    let cluster = one_broker();
    cluster.remove_leader("weak", 0);
    check_isolation(&cluster, &large("weak", 0), || cluster.move_leader("weak", 0, 1));
}

#[test]
fn a_missing_topic_or_partition_does_not_stop_others() {
    let cluster = one_broker();
    check_isolation(&cluster, &large("missing", 0), || cluster.create_topic("missing", 1));
    check_isolation(&cluster, &large("weak", 1), || cluster.create_partitions("weak", 2));
}

#[test]
fn a_partition_that_loses_its_leader_frees_the_memory_of_that_broker() {
    let cluster = Cluster::builder().nodes(1).topic("orders", 2).start();
    let producer = client(&cluster).build().unwrap().producer().drop_grace(Duration::ZERO).build().unwrap();
    block_on(producer.send(large("orders", 0))).unwrap();
    cluster.remove_leader("orders", 0);
    let refusal = || producer.try_send(large("orders", 0)).err().and_then(|it| it.error().reason());
    let _held = fill(&producer, &large("orders", 0));
    assert!(eventually(|| refusal() == Some(Reason::PartitionUnavailable)));
    assert!(producer.is_partly_available("orders"));
    for _ in 0..20 {
        let delivery = producer.try_send(Record::new("orders").value(vec![b'x'; 10_000])).unwrap();
        assert_eq!(block_on(delivery).unwrap().partition, 1);
    }
}

/// Collects warnings.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| write!(line, "{field}={value:?} ").unwrap());
        self.0.lock().unwrap().push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test]
async fn a_topic_that_takes_no_records_is_logged_once() {
    // While there is only one subscriber, a thread without any can disable a message for all threads.
    let _second = Dispatch::new(Warnings::default());
    for code in [ErrorCode::NOT_ENOUGH_REPLICAS, ErrorCode::TOPIC_AUTHORIZATION_FAILED] {
        let cluster = one_broker();
        let warnings = Warnings::default();
        let _default = tracing::subscriber::set_default(warnings.clone());
        let fault = cluster.on_request(Filter::api(ApiKey::PRODUCE).topic("weak"), Action::Fail(code));
        let kafka = client(&cluster).on_current_runtime().build().unwrap();
        let producer = kafka.producer().on_failure(|_, _| ()).drop_grace(Duration::ZERO).build().unwrap();
        let logged = || warnings.0.lock().unwrap().clone();
        let send = || drop(producer.try_send(Record::new("weak")));
        send();
        assert!(within(PATIENCE, async || !logged().is_empty()).await);
        let hits = fault.hits();
        let has_failed_again = async || {
            send();
            fault.hits() > hits + 3
        };
        assert!(within(PATIENCE, has_failed_again).await);
        let [line] = &logged()[..] else { panic!("{:?}", logged()) };
        assert!(line.contains("take no records") && line.contains("weak"), "{line}");
        assert!(line.contains(&code.to_string()), "{line}");
    }
}

#[test]
fn a_new_cluster_gets_every_record_that_is_reported_as_delivered() {
    // Old brokers have no topic ids, so only the cluster id shows the change. If that stays, only the topic id does.
    for (version, keeps_id) in
        [(KafkaVersion::V2_4, false), (KafkaVersion::V4_3, false), (KafkaVersion::V4_3, true)]
    {
        let cluster = Cluster::builder().nodes(1).version(version).topic("orders", 1).start();
        let producer = || client(&cluster).build().unwrap().producer().build().unwrap();
        let old = producer();
        (0..3).for_each(|_| drop(block_on(old.send(order("before"))).unwrap()));
        if keeps_id {
            cluster.replace_with_id(cluster.cluster_id());
        } else {
            cluster.replace();
        }
        let (new, mut delivered) = (producer(), Vec::new());
        for number in 0..10 {
            for (name, producer) in [("new", &new), ("old", &old)] {
                let value = format!("{name} {number}");
                match block_on(producer.send(order(&value))) {
                    Ok(_) => delivered.push(value),
                    // The producer may not have seen the end of its connection yet.
                    Err(error) => {
                        assert_eq!((&*value, error.error().written()), ("old 0", Some(Written::Maybe)))
                    }
                }
            }
        }
        assert_eq!(values(&cluster, "orders"), delivered, "{version:?}");
        let batches = cluster.batches("orders", 0);
        let ids = [&batches[0], &batches[batches.len() - 1]].map(|batch| batch.header().producer_id);
        assert_ne!(ids[0], ids[1]);
    }
}

#[test]
fn a_new_cluster_gets_the_waiting_records_but_none_that_the_old_one_may_have() {
    let cluster = Cluster::builder().nodes(1).auto_create_topics(false).topic("orders", 1).start();
    let producer = client(&cluster).build().unwrap().producer().batch_size(100).build().unwrap();
    let held = cluster.on_request(Filter::api(ApiKey::PRODUCE).times(1), Action::Hold);
    let sent = producer.try_send(order("sent")).unwrap();
    held.wait_for_hits(1);
    let expected: Vec<String> = (0..20).map(|number| format!("waits {number}")).collect();
    let send = |value: &String| producer.try_send(order(value)).unwrap();
    let mut waiting: Vec<_> = expected[..10].iter().map(send).collect();
    let missing = Action::Fail(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let missing = cluster.on_request(Filter::api(ApiKey::METADATA).topic("orders"), missing);
    cluster.replace();
    let error = block_on(sent).unwrap_err();
    assert_eq!((error.kind(), error.error().written()), (ErrorKind::Retriable, Some(Written::Maybe)));
    waiting.extend(expected[10..].iter().map(send));
    missing.remove();
    waiting.into_iter().for_each(|delivery| drop(block_on(delivery).unwrap()));
    assert_eq!(values(&cluster, "orders"), expected);
}

#[tokio::test]
async fn a_new_cluster_fences_a_transactional_producer() {
    for sends_again in [false, true] {
        let cluster = Cluster::builder().nodes(1).topic("orders", 1).start();
        let build = async |kafka: &Kafka| {
            kafka.producer().transactional_id("shop").build_transactional().await.unwrap()
        };
        let [kafka, idle] = [(); 2].map(|()| client(&cluster).build().unwrap());
        idle.connect().await.unwrap();
        let mut old = build(&kafka).await;
        let open = old.begin().await.unwrap();
        open.send(order("first half")).await.unwrap();
        cluster.replace();
        // The successor gets the same producer id and epoch.
        let mut new = build(&idle).await;
        let other = new.begin().await.unwrap();
        other.send(order("new")).await.unwrap();
        if sends_again {
            assert_eq!(open.send(order("second half")).await.unwrap_err().kind(), ErrorKind::Fenced);
        }
        let failed = open.commit().await.unwrap_err();
        assert_eq!(failed.error().kind(), ErrorKind::Fenced, "{failed}");
        assert!(!sends_again || matches!(failed, CommitError::Fenced(_)), "{failed}");
        assert_eq!(old.begin().await.map(drop).unwrap_err().kind(), ErrorKind::Fenced);
        assert!(cluster.committed_records("orders", 0).is_empty());
        other.commit().await.unwrap();
        assert_eq!(values(&cluster, "orders"), ["new"]);
        build(&kafka).await.begin().await.unwrap().send(order("again")).await.unwrap();
    }
}

#[test]
fn a_record_copies_borrowed_bytes() {
    let text = String::from("shop 7");
    let bytes = Vec::from(*b"one tea");
    let borrowed = Record::new("orders").key_from(&text[5..]).value_from(&bytes).header_from("from", &text);
    drop((text, bytes));
    assert_eq!(borrowed, Record::new("orders").key("7").value("one tea").header("from", "shop 7"));
}
