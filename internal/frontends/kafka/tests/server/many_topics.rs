//! Requests for many topics. The tests count work, not time.

use std::{
    sync::Arc,
    thread::sleep,
    time::{Duration, Instant},
};

use ottla_engine::TOPICS_PER_BATCH;
use ottla_protocol::{
    ErrorCode,
    messages::{
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
    },
};
use ottla_storage::{TopicState, TopicStore};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{create, new_topic};

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("t{number}")).collect()
}

fn creation(names: &[impl AsRef<str>]) -> CreateTopicsRequest {
    let topics =
        names.iter().map(|name| CreatableTopic { num_partitions: 1, ..new_topic(name.as_ref()) }).collect();
    CreateTopicsRequest { topics, ..CreateTopicsRequest::default() }
}

fn deletion(names: &[impl AsRef<str>]) -> DeleteTopicsRequest {
    let topic_names = names.iter().map(|name| name.as_ref().into()).collect();
    DeleteTopicsRequest { topic_names, ..DeleteTopicsRequest::default() }
}

fn codes(client: &mut TestClient, names: &[&str]) -> Vec<ErrorCode> {
    client.call(4, &creation(names)).topics.iter().map(|topic| topic.error_code).collect()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
}

#[test]
fn topics_are_published_once_per_batch() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let changes = broker.broker().catalog().topic_changes();
    let names = names(2 * TOPICS_PER_BATCH + 1);
    let before = *changes.borrow();
    let expected: Vec<_> = names.iter().map(|name| (name.clone(), ErrorCode::NONE)).collect();

    let created = client.call(4, &creation(&names)).topics.into_iter();
    assert_eq!(created.map(|it| (it.name.to_string(), it.error_code)).collect::<Vec<_>>(), expected);
    assert_eq!((*changes.borrow() - before, broker.broker().topics().partitions()), (3, names.len()));

    let deleted = client.call(4, &deletion(&names)).responses.into_iter();
    assert_eq!(deleted.map(|it| (it.name.unwrap().to_string(), it.error_code)).collect::<Vec<_>>(), expected);
    assert_eq!((*changes.borrow() - before, broker.broker().topics().partitions()), (6, 0));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the store does not tell when it has a row")]
fn the_store_gets_a_whole_batch_before_it_answers() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let store = broker.memory_storage().topics();
    let names = names(TOPICS_PER_BATCH);
    for state in [TopicState::Live, TopicState::Deleting] {
        let held = block_on(store.hold_answers());
        if state == TopicState::Live {
            let _ = client.send(4, &creation(&names));
        } else {
            let _ = client.send(4, &deletion(&names));
        }
        let deadline = Instant::now() + Duration::from_secs(30);
        while block_on(store.load()).unwrap().iter().filter(|row| row.state == state).count() < names.len() {
            assert!(Instant::now() < deadline, "not all topics are {state:?}");
            sleep(Duration::from_millis(1));
        }
        drop(held);
        assert!(client.receive_frame().is_some());
    }
}

#[test]
fn topics_are_copied_only_while_a_reader_holds_them() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let address = || Arc::as_ptr(&broker.broker().topics());
    let mut copies = 0;
    for name in names(20) {
        let before = address();
        assert_eq!(codes(&mut client, &[&name]), [ErrorCode::NONE]);
        let between = address();
        client.call(4, &deletion(&[name]));
        copies += usize::from(between != before) + usize::from(address() != between);
    }
    // The broker's own tasks may hold a snapshot for a moment.
    assert!(copies < 10, "{copies} copies");

    let held = broker.broker().topics();
    create(&mut client, "a", 2);
    assert_eq!((held.partitions(), broker.broker().topics().partitions()), (0, 2));
}

#[test]
fn names_collide_within_a_batch_and_until_they_are_deleted() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let created = ErrorCode::NONE;
    let collides = ErrorCode::INVALID_TOPIC_EXCEPTION;
    assert_eq!(codes(&mut client, &["a.b_c", "a_b.c", "d_e"]), [created, collides, created]);
    assert_eq!(codes(&mut client, &["a_b_c", "a.b.c", "d.e"]), [collides; 3]);
    client.call(4, &deletion(&["a.b_c", "d_e"]));
    assert_eq!(codes(&mut client, &["a_b.c", "d.e"]), [created; 2]);
}
