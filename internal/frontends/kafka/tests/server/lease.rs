//! A single broker without its lease acknowledges no record and no commit of a transaction.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use ottla_protocol::ErrorCode;
use ottla_storage::{SystemClock, SystemRandom};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_testing_internal::{Setup, TestBroker, scratch_dir};

use crate::{support::create, transactions::producer::Producer};

#[test]
fn the_lease_counts_when_a_request_arrives_and_when_it_is_answered() {
    let dir = scratch_dir();
    let environment = Environment {
        disk: Arc::new(RealDisk::probe(dir.path()).unwrap()),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::open().unwrap()),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let options = Options { arena_bytes: 16 << 20, wal_max: Some(64 << 20), ..Options::default() };
    let storage = LocalStorage::open(environment, dir.path(), &options).unwrap();
    // The lease ends after this many checks.
    let checks_left = Arc::new(AtomicI64::new(i64::MAX));
    let counted = checks_left.clone();
    storage.capture().require_lease(Box::new(move || counted.fetch_sub(1, Ordering::SeqCst) <= 0));
    let allow = |checks| checks_left.store(checks, Ordering::SeqCst);
    let broker = TestBroker::over(storage, &Setup::default());
    let client = &mut broker.client();
    let topic = create(client, "orders", 1);
    let producer = Producer::start(client, "shop");
    assert_eq!(producer.add(client, 3, &topic, &[0]), [ErrorCode::NONE]);

    for (checks, answer) in [
        (0, Err(ErrorCode::KAFKA_STORAGE_ERROR)),
        (1, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
        (i64::MAX, Ok(0)),
    ] {
        allow(checks);
        assert_eq!(producer.send(client, 9, &topic, 0, 0), answer, "{checks}");
    }
    assert_eq!(producer.send(client, 9, &topic, 0, 1), Ok(1));
    for (checks, answer) in
        [(0, Err(ErrorCode::NOT_COORDINATOR)), (1, Err(ErrorCode::NOT_COORDINATOR)), (i64::MAX, Ok(producer))]
    {
        allow(checks);
        assert_eq!(producer.end(client, 3, true), answer, "{checks}");
    }
}
