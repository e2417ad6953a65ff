//! Transactions while requests are lost or refused, and while coordinators and partitions move.

use ottla_client::{ErrorKind, consumer::GroupMetadata, producer::CommitError};
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter, KafkaVersion};
use ottla_testing_internal::{PATIENCE, within};

use super::{TestTopic, exactly_once};

async fn start() -> (TestTopic, Cluster) {
    let cluster = Cluster::builder().nodes(3).replication_factor(3).start();
    (TestTopic::at(&cluster.bootstrap_servers()).await, cluster)
}

fn once(api: ApiKey) -> Filter {
    Filter::api(api).times(1)
}

#[tokio::test]
async fn the_example_copies_a_backlog_in_one_transaction() {
    let (from, cluster) = start().await;
    let to = TestTopic::at(&cluster.bootstrap_servers()).await;
    let commits = cluster.on_request(Filter::api(ApiKey::END_TXN), Action::Hold);
    let feed = async {
        let plain = from.kafka.producer().build().unwrap();
        for _ in 0..30 {
            let before = to.kafka.metrics().consumer.bytes_fetched;
            plain.send(from.record("tea")).await.unwrap();
            let has_arrived =
                async || commits.hits() == 1 && to.kafka.metrics().consumer.bytes_fetched > before;
            assert!(within(PATIENCE, has_arrived).await);
        }
        commits.remove();
        assert!(within(PATIENCE, async || from.offset().await == Some(30)).await);
    };
    // The example awaits its `stop` only between transactions.
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let copy = exactly_once::transform(&to.kafka, &to.name, &from.name, &from.name, &to.name, stopped);
    let (copied, ()) = tokio::join!(copy, async move {
        feed.await;
        drop(stop);
    });
    copied.unwrap();
    let transactions = cluster.counts().requests_of(ApiKey::END_TXN);
    assert!(transactions <= 4, "{transactions}");
    assert_eq!(to.values(0).await.len() + to.values(1).await.len(), 30);
}

#[tokio::test]
async fn the_example_copies_each_record_once_whichever_request_fails() {
    let apis = [
        ApiKey::PRODUCE,
        ApiKey::ADD_PARTITIONS_TO_TXN,
        ApiKey::ADD_OFFSETS_TO_TXN,
        ApiKey::TXN_OFFSET_COMMIT,
        ApiKey::END_TXN,
    ];
    for api in apis {
        let (from, cluster) = start().await;
        let to = TestTopic::at(&cluster.bootstrap_servers()).await;
        let disturb = |number| {
            let action = match number {
                0 => Action::LoseAnswer,
                1 => Action::LoseRequest,
                2 => Action::Fail(ErrorCode::TRANSACTION_ABORTABLE),
                3 => Action::FailAfter(ErrorCode::NOT_COORDINATOR),
                4 => Action::Fail(ErrorCode::CONCURRENT_TRANSACTIONS),
                _ => return,
            };
            let filter = if api == ApiKey::PRODUCE { once(api).topic(&to.name) } else { once(api) };
            let _fault = cluster.on_request(filter, action);
        };
        from.check_example(&to, disturb).await;
        assert!(cluster.counts().requests[&api] >= 11, "{api}: six transactions and five faults");
    }
}

#[tokio::test]
async fn an_unknown_commit_can_only_be_repeated() {
    for (action, is_replaced) in
        [(Action::Fail as fn(_) -> _, false), (Action::FailAfter, false), (Action::FailAfter, true)]
    {
        let (subject, cluster) = start().await;
        let mut producer = subject.producer().await;
        let transaction = producer.begin().await.unwrap();
        transaction.send(subject.record("one")).await.unwrap();
        let _fault = cluster.on_request(once(ApiKey::END_TXN), action(ErrorCode::UNKNOWN_SERVER_ERROR));
        let Err(CommitError::Unknown(unknown)) = transaction.commit().await else { panic!("it is known") };
        assert_eq!(producer.begin().await.unwrap_err().kind(), ErrorKind::Closed);
        if is_replaced {
            producer = subject.producer().await;
            // `CommitError::Fenced` would claim that the transaction is not committed.
            let again = unknown.commit().await;
            assert!(matches!(again, Err(CommitError::Unknown(it)) if it.error().kind() == ErrorKind::Fenced));
        } else {
            unknown.commit().await.unwrap();
        }
        subject.commit(&mut producer, "two").await;
        assert_eq!(subject.values(0).await, ["one", "two"]);
        let batches = cluster.batches(&subject.name, 0);
        assert_eq!(
            batches[2].header().producer_epoch.0,
            1,
            "a late EndTxn must not end the next transaction"
        );
    }
}

#[tokio::test]
async fn a_repeated_request_cannot_join_the_next_transaction() {
    for api in [ApiKey::ADD_PARTITIONS_TO_TXN, ApiKey::ADD_OFFSETS_TO_TXN, ApiKey::TXN_OFFSET_COMMIT] {
        let (subject, cluster) = start().await;
        let mut producer = subject.producer().await;
        let group = GroupMetadata::without_member(&subject.name);
        let _fault = cluster.on_request(once(api), Action::LoseRequest);
        let transaction = producer.begin().await.unwrap();
        transaction.send(subject.record("one")).await.unwrap();
        transaction.send_offsets(&group, [(&*subject.name, 0, 1)]).await.unwrap();
        transaction.commit().await.unwrap();
        subject.commit(&mut producer, "two").await;
        subject.commit(&mut producer, "three").await;
        let batches = cluster.batches(&subject.name, 0);
        assert_eq!([0, 2, 4].map(|index| batches[index].header().producer_epoch.0), [0, 1, 1], "{api}");
    }
}

#[tokio::test]
async fn cancelled_calls_are_not_taken_for_success_or_failure() {
    let (subject, cluster) = start().await;
    let mut producer = subject.producer().await;
    let group = GroupMetadata::without_member(&subject.name);
    let held = cluster.on_request(once(ApiKey::TXN_OFFSET_COMMIT), Action::Hold);
    let transaction = producer.begin().await.unwrap();
    tokio::select! {
        _ = transaction.send_offsets(&group, [(&*subject.name, 0, 1)]) => panic!("the response is held"),
        is_held = within(PATIENCE, async || held.hits() == 1) => {
            assert!(is_held);
            held.release();
        }
    }
    assert!(matches!(transaction.commit().await, Err(CommitError::Aborted(_))));
    assert_eq!(subject.offset().await, None);

    let held = cluster.on_request(once(ApiKey::END_TXN), Action::Hold);
    tokio::select! {
        () = subject.commit(&mut producer, "one") => panic!("the response is held"),
        is_held = within(PATIENCE, async || held.hits() == 1) => {
            assert!(is_held);
            held.release();
        }
    }
    assert_eq!(producer.begin().await.unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(subject.values(0).await, ["one"]);
}

#[tokio::test]
async fn the_producer_continues_after_its_sequence_numbers_are_refused() {
    let (subject, cluster) = start().await;
    let mut producer = subject.producer().await;
    for code in [ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::UNKNOWN_PRODUCER_ID] {
        let _fault = cluster.on_request(once(ApiKey::PRODUCE), Action::Fail(code));
        let _fault = cluster.on_request(once(ApiKey::INIT_PRODUCER_ID), Action::LoseAnswer);
        let transaction = producer.begin().await.unwrap();
        assert_eq!(
            transaction.send(subject.record("refused")).await.unwrap_err().kind(),
            ErrorKind::Abortable
        );
        assert_eq!(transaction.try_send(subject.record("later")).unwrap_err().kind(), ErrorKind::Abortable);
        transaction.abort().await.unwrap();
        subject.commit(&mut producer, "good").await;
    }
    assert_eq!(subject.values(0).await, ["good", "good"]);
}

#[tokio::test]
async fn a_transaction_survives_its_coordinator_but_not_its_timeout() {
    let (subject, cluster) = start().await;
    let mut producer = subject.producer().await;
    let transaction = producer.begin().await.unwrap();
    transaction.send(subject.record("one")).await.unwrap();
    assert!(cluster.committed_records(&subject.name, 0).is_empty());
    let node = cluster.coordinator(&subject.name).unwrap();
    cluster.kill(node);
    cluster.fence(node);
    transaction.commit().await.unwrap();

    let transaction = producer.begin().await.unwrap();
    transaction.send(subject.record("two")).await.unwrap();
    assert!(cluster.expire_transaction(&subject.name));
    assert!(matches!(transaction.commit().await, Err(CommitError::Fenced(_))));
    assert_eq!(cluster.committed_records(&subject.name, 0), cluster.records(&subject.name, 0)[..1]);
}

#[tokio::test]
async fn a_member_that_has_joined_again_cannot_commit_its_earlier_records() {
    let (subject, cluster) = start().await;
    let mut producer = subject.producer().await;
    let name = &*subject.name;
    subject.commit(&mut producer, "input").await;
    let mut member = subject.consumer().subscribe([name]).unwrap();
    member.recv().await.unwrap();
    let first = cluster.group_members(name).remove(0).id;
    cluster.expel(name, &first);
    assert!(within(PATIENCE, async || cluster.group_members(name).iter().any(|it| it.id != first)).await);

    let transaction = producer.begin().await.unwrap();
    let sent = transaction.send_offsets(&member.group_metadata().unwrap(), [(name, 0, 1)]).await;
    assert_eq!(sent.unwrap_err().kind(), ErrorKind::Abortable);
    assert!(matches!(transaction.commit().await, Err(CommitError::Aborted(_))));
    member.rewind();
    assert_eq!((member.recv().await.unwrap().offset(), subject.offset().await), (0, None));
}

#[tokio::test]
async fn settings_and_brokers_that_cannot_give_the_guarantee_are_refused() {
    let cluster = Cluster::builder().version(KafkaVersion::V2_4).start();
    let subject = TestTopic::at(&cluster.bootstrap_servers()).await;
    assert_eq!(
        subject.builder().build_transactional().await.unwrap_err().kind(),
        ErrorKind::UnsupportedVersion
    );
    let errors = [
        subject.builder().build().unwrap_err(),
        subject.builder().idempotence(false).build_transactional().await.unwrap_err(),
        subject.kafka.producer().build_transactional().await.unwrap_err(),
        subject
            .consumer()
            .auto_commit(true)
            .subscribe([&subject.name])
            .unwrap()
            .group_metadata()
            .unwrap_err(),
    ];
    assert_eq!(errors.map(|error| error.kind()), [ErrorKind::Config; 4]);
}
