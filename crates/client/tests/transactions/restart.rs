//! Transactions across restarts of our broker.

use std::{net::Ipv4Addr, time::Duration};

use ottla_client::{ErrorKind, Kafka, block_on, consumer::GroupMetadata, producer::CommitError};
use ottla_testing::{Direction, Proxy};
use ottla_testing_internal::{Setup, TestBroker};

use super::{PATIENCE, TestTopic};

#[test]
fn an_open_transaction_and_an_unanswered_commit_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let proxy = Proxy::to((Ipv4Addr::LOCALHOST, 0).into());
    let start = || {
        let setup = Setup { advertise: Some(("127.0.0.1", proxy.address().port())), ..Setup::default() };
        let broker = TestBroker::in_directory_with(dir.path(), &setup);
        proxy.set_server(broker.address());
        proxy.delay(Direction::ToClient, Duration::ZERO);
        proxy.cut();
        broker
    };
    let broker = start();
    let client = Kafka::builder([proxy.address().to_string()]).call_timeout(Duration::from_secs(4));
    let subject = block_on(TestTopic::new(client));
    let mut producer = block_on(subject.producer());
    let transaction = block_on(producer.begin()).unwrap();
    block_on(transaction.send(subject.record("before"))).unwrap();

    drop(broker);
    let broker = start();
    block_on(transaction.send(subject.record("after"))).unwrap();
    block_on(
        transaction.send_offsets(&GroupMetadata::without_member(&subject.name), [(&*subject.name, 0, 7)]),
    )
    .unwrap();
    proxy.delay(Direction::ToClient, PATIENCE);
    let Err(CommitError::Unknown(unknown)) = block_on(transaction.commit()) else { panic!("it is known") };
    assert_eq!(unknown.error().kind(), ErrorKind::Timeout);

    drop(broker);
    let _broker = start();
    assert_eq!(block_on(subject.values(0)), ["before", "after"], "only the response was lost");
    block_on(unknown.commit()).unwrap();
    block_on(subject.commit(&mut producer, "next"));
    assert_eq!(block_on(subject.values(0)), ["before", "after", "next"]);
    assert_eq!(block_on(subject.offset()), Some(7));
}
