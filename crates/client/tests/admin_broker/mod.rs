//! Administration against our broker, or against the cluster that `OTTLA_BROKER` names. `OTTLA_NO_KIP848` is
//! for brokers before Kafka 4.0.

#![expect(clippy::disallowed_methods, reason = "brokers follow the time of the machine")]

mod access;
mod cluster;
mod groups;

use std::{
    env,
    fmt::Debug,
    sync::Arc,
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use ottla_client::{
    Admin, Error, ErrorKind, Kafka,
    admin::{NewTopic, OffsetSpec},
    block_on,
};
use ottla_testing_internal::TestBroker;

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster with a new topic of two partitions.
struct AdminSession {
    kafka: Kafka,
    admin: Admin,
    name: String,
    brokers: Vec<i32>,
    own: Option<TestBroker>,
}

impl AdminSession {
    fn new() -> Self {
        let settings = [
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
            "group.consumer.heartbeat.interval.ms=100",
        ];
        let own = env::var_os("OTTLA_BROKER").is_none().then(|| TestBroker::start(&settings));
        let address =
            own.as_ref().map_or_else(|| env::var("OTTLA_BROKER").unwrap(), |it| it.address().to_string());
        let kafka = Kafka::builder([address]).build().unwrap();
        let admin = kafka.admin();
        let name = format!("admin-{}", SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos());
        one(admin.create_topics([NewTopic::new(&name).partitions(2).replication_factor(1)])).unwrap();
        for partition in 0..2 {
            becomes(true, || at(admin.list_offsets([(&*name, partition, OffsetSpec::Latest)])).is_ok());
        }
        let brokers = run(admin.describe_cluster()).brokers.iter().map(|it| it.id).collect();
        Self { kafka, admin, name, brokers, own }
    }
}

fn has_kip848() -> bool {
    env::var_os("OTTLA_NO_KIP848").is_none()
}

/// Completes a call. The bound checks that users can spawn it.
#[track_caller]
fn run<T>(call: impl Future<Output = Result<T, Error>> + Send) -> T {
    block_on(call).unwrap()
}

/// The result of a call about one object.
#[track_caller]
fn one<K, T>(call: impl Future<Output = Result<Vec<(K, T)>, Error>> + Send) -> T {
    run(call).remove(0).1
}

/// The result of a call about one partition.
#[track_caller]
fn at<T>(call: impl Future<Output = Result<Vec<(Arc<str>, i32, T)>, Error>> + Send) -> T {
    run(call).remove(0).2
}

#[track_caller]
fn refused<T: Debug>(result: &Result<T, Error>, kind: ErrorKind, text: &str) {
    let error = result.as_ref().unwrap_err();
    assert!(error.kind() == kind && error.to_string().contains(text), "{error:?}");
}

/// Kafka's brokers learn of a change after the controller has confirmed it.
#[track_caller]
fn becomes<T: Debug + PartialEq>(expected: T, mut read: impl FnMut() -> T) {
    let begun = Instant::now();
    loop {
        let seen = read();
        if seen == expected {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{seen:?} is not {expected:?}");
        sleep(Duration::from_millis(20));
    }
}
