//! InitProducerId, versions 0 to 5.

use std::collections::HashSet;

use ottla_protocol::{
    ErrorCode, Message,
    messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
};
use ottla_storage::StateStoreError;
use ottla_testing_internal::TestBroker;

fn outcome(answer: &InitProducerIdResponse) -> (ErrorCode, i64, i16, i32) {
    (answer.error_code, answer.producer_id, answer.producer_epoch, answer.throttle_time_ms)
}

#[test]
fn every_version_returns_a_new_producer_id() {
    let broker = TestBroker::start(&[]);
    let (mut one, mut other) = (broker.client(), broker.client());
    let mut ids = HashSet::new();
    for version in InitProducerIdRequest::VERSIONS {
        for client in [&mut one, &mut other] {
            let answer = client.call(version, &InitProducerIdRequest::default());
            assert_eq!((answer.error_code, answer.producer_epoch), (ErrorCode::NONE, 0));
            assert!(answer.producer_id >= 0 && ids.insert(answer.producer_id), "{answer:?}");
        }
    }
}

#[test]
fn ids_are_not_reused_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let id = || {
        let broker = TestBroker::in_directory(dir.path(), &[]);
        broker.client().call(5, &InitProducerIdRequest::default()).producer_id
    };
    let first = id();
    let second = id();
    assert!(second > first, "{first} {second}");
}

#[test]
fn a_producer_that_sends_its_id_gets_a_new_one() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let first = client.call(5, &InitProducerIdRequest::default());
    for version in 3..=5 {
        let request = InitProducerIdRequest {
            producer_id: first.producer_id,
            producer_epoch: first.producer_epoch,
            ..InitProducerIdRequest::default()
        };
        let answer = client.call(version, &request);
        assert_eq!((answer.error_code, answer.producer_epoch), (ErrorCode::NONE, 0));
        assert_ne!(answer.producer_id, first.producer_id);
    }
}

#[test]
fn an_id_without_an_epoch_is_refused() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in 3..=5 {
        for (producer_id, producer_epoch) in [(7, -1), (-1, 7)] {
            let request =
                InitProducerIdRequest { producer_id, producer_epoch, ..InitProducerIdRequest::default() };
            let answer = client.call(version, &request);
            assert_eq!(outcome(&answer), (ErrorCode::INVALID_REQUEST, -1, -1, 0));
        }
    }
}

#[test]
fn errors_of_the_store_make_producers_retry() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in InitProducerIdRequest::VERSIONS {
        for (failure, code) in [
            (StateStoreError::DiskFull, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            (StateStoreError::Failed("the disk broke".into()), ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            (StateStoreError::Refused("there are no more".into()), ErrorCode::UNKNOWN_SERVER_ERROR),
        ] {
            broker.memory_storage().topics().fail_changes(Some(failure));
            let answer = client.call(version, &InitProducerIdRequest::default());
            assert_eq!(outcome(&answer), (code, -1, -1, 0), "version {version}");
        }
    }
    broker.memory_storage().topics().fail_changes(None);
    assert_eq!(client.call(5, &InitProducerIdRequest::default()).error_code, ErrorCode::NONE);
}
