//! Transactions on a healthy cluster.

use std::{env, time::Duration};

use ottla_client::{
    ErrorKind, Kafka,
    admin::OffsetSpec,
    config::{Compression, GroupProtocol, IsolationLevel},
    consumer::GroupMetadata,
    producer::CommitError,
};
use ottla_testing::Cluster;
use ottla_testing_internal::{PATIENCE, TestBroker, within};

use super::{TestTopic, exactly_once};

async fn on_real(test: impl AsyncFn(&str)) {
    match env::var("OTTLA_BROKER") {
        Ok(address) => test(&address).await,
        Err(_) => {
            let broker = tokio::task::spawn_blocking(|| TestBroker::start(&[])).await.unwrap();
            test(&broker.address().to_string()).await;
            tokio::task::spawn_blocking(|| drop(broker)).await.unwrap();
        }
    }
}

async fn on_both(test: impl AsyncFn(&str)) {
    let cluster = Cluster::builder().nodes(3).start();
    test(&cluster.bootstrap_servers()).await;
    on_real(test).await;
}

#[tokio::test]
async fn only_committed_transactions_are_read() {
    on_both(async |address| {
        let subject = TestTopic::at(address).await;
        let mut producer =
            subject.builder().compression(Compression::Lz4).build_transactional().await.unwrap();
        for value in ["first", "second", "aborted", "dropped", "forgotten", "third"] {
            producer.begin().await.unwrap().commit().await.unwrap();
            producer.begin().await.unwrap().abort().await.unwrap();
            let transaction = producer.begin().await.unwrap();
            transaction.send(subject.record(value)).await.unwrap();
            let pending = transaction.try_send(subject.record(value).partition(1)).unwrap();
            match value {
                "aborted" => transaction.abort().await.unwrap(),
                "dropped" => drop(transaction),
                "forgotten" => std::mem::forget(transaction),
                _ => transaction.commit().await.unwrap(),
            }
            assert!(pending.await.err().is_none_or(|error| error.kind() == ErrorKind::Abortable));
        }
        producer.begin().await.unwrap().send(subject.record("dropped with its producer")).await.unwrap();
        drop(producer);
        for partition in 0..2 {
            assert_eq!(subject.values(partition).await, ["first", "second", "third"]);
        }
    })
    .await;
}

#[tokio::test]
async fn a_transaction_can_exceed_the_memory_budget() {
    on_both(async |address| {
        let subject = TestTopic::at(address).await;
        let small = Kafka::builder(address.split(',')).memory_budget(1 << 20).build().unwrap();
        let mut producer =
            small.producer().transactional_id(&subject.name).build_transactional().await.unwrap();
        let values: Vec<_> = (0..400).map(|number| format!("{number:10000}")).collect();
        let transaction = producer.begin().await.unwrap();
        for value in &values {
            drop(transaction.enqueue(subject.record(value)).await.unwrap());
        }
        transaction.commit().await.unwrap();
        assert!(subject.values(0).await == values);
    })
    .await;
}

#[tokio::test]
async fn a_record_that_the_client_or_the_broker_refuses_prevents_the_commit() {
    on_both(async |address| {
        let subject = TestTopic::at(address).await;
        let mut producer = subject.builder().max_request_size(3 << 20).build_transactional().await.unwrap();
        for bytes in [2 << 20, 4 << 20] {
            let transaction = producer.begin().await.unwrap();
            transaction.send(subject.record("part")).await.unwrap();
            drop(transaction.try_send(subject.record(&"x".repeat(bytes))));
            let failed = transaction.commit().await.unwrap_err();
            assert!(
                matches!(&failed, CommitError::Aborted(it) if it.kind() == ErrorKind::InvalidRecord),
                "{failed:?}"
            );
            subject.commit(&mut producer, "whole").await;
        }
        assert_eq!(subject.values(0).await, ["whole", "whole"]);
    })
    .await;
}

#[tokio::test]
async fn a_fenced_producer_stays_fenced() {
    on_both(async |address| {
        let subject = TestTopic::at(address).await;
        for step in ["commit", "same partition", "new partition", "offsets"] {
            let mut old = subject.producer().await;
            let transaction = old.begin().await.unwrap();
            transaction.send(subject.record("old")).await.unwrap();
            let mut new = subject.producer().await;
            let group = GroupMetadata::without_member(&subject.name);
            let kind = match step {
                "same partition" => transaction.send(subject.record("old")).await.unwrap_err().kind(),
                "new partition" => {
                    transaction.send(subject.record("old").partition(1)).await.unwrap_err().kind()
                }
                "offsets" => {
                    transaction.send_offsets(&group, [(&*subject.name, 0, 1)]).await.unwrap_err().kind()
                }
                _ => ErrorKind::Fenced,
            };
            assert_eq!(kind, ErrorKind::Fenced, "{step}");
            let failed = transaction.commit().await;
            assert!(matches!(failed, Err(CommitError::Fenced(_))), "{step}: {failed:?}");
            assert_eq!(old.begin().await.unwrap_err().kind(), ErrorKind::Fenced, "{step}");
            subject.commit(&mut new, "new").await;
        }
        assert_eq!(subject.values(0).await, ["new"; 4]);
        assert_eq!((subject.values(1).await.len(), subject.offset().await), (0, None));
    })
    .await;
}

#[tokio::test]
async fn offsets_take_effect_with_the_commit_and_consumers_wait_for_it() {
    on_both(async |address| {
        let protocols = [GroupProtocol::Classic, GroupProtocol::Consumer];
        for protocol in &protocols[..if env::var_os("OTTLA_NO_KIP848").is_some() { 1 } else { 2 }] {
            let subject = TestTopic::at(address).await;
            let mut producer = subject.producer().await;
            let topic = &*subject.name;
            subject.commit(&mut producer, "one").await;
            subject.commit(&mut producer, "two").await;
            let mut member = subject.consumer().group_protocol(*protocol).subscribe([topic]).unwrap();
            for (commits, next) in [(false, "one"), (true, "two")] {
                assert_eq!(member.recv().await.unwrap().offset(), 0);
                let transaction = producer.begin().await.unwrap();
                transaction.send_offsets(&member.group_metadata().unwrap(), [(topic, 0, 1)]).await.unwrap();
                assert_eq!(subject.offset().await, None);
                let mut successor = subject.consumer().build().unwrap();
                let end = async {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    if commits {
                        transaction.commit().await.unwrap()
                    } else {
                        transaction.abort().await.unwrap()
                    }
                };
                tokio::join!(successor.assign_committed([(topic, 0)]), end).0.unwrap();
                assert_eq!(successor.recv().await.unwrap().value(), Some(next.as_bytes()));
                member.rewind();
            }
            assert_eq!(member.recv().await.unwrap().value(), Some(&b"two"[..]));
            member.close().await.unwrap();
            assert_eq!(subject.offset().await, Some(1));
        }
    })
    .await;
}

#[tokio::test]
async fn the_example_of_the_guide_copies_each_record_once() {
    on_both(async |address| {
        let (from, to) = (TestTopic::at(address).await, TestTopic::at(address).await);
        from.check_example(&to, |_| ()).await;
        let TestTopic { kafka, name } = from;
        let spawned =
            async move { exactly_once::transform(&kafka, &name, &name, &name, &to.name, async {}).await };
        tokio::spawn(spawned).await.unwrap().unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_timeout_aborts_and_fences() {
    on_real(async |address| {
        let subject = TestTopic::at(address).await;
        let with = |seconds| {
            subject.builder().transaction_timeout(Duration::from_secs(seconds)).build_transactional()
        };
        assert_eq!(with(86_400).await.unwrap_err().kind(), ErrorKind::Config);
        let mut producer = with(1).await.unwrap();
        let transaction = producer.begin().await.unwrap();
        // On a busy machine, the time can be over already.
        drop(transaction.send(subject.record("late")).await);
        assert!(subject.values(0).await.is_empty());
        let failed = transaction.commit().await;
        assert!(matches!(failed, Err(CommitError::Fenced(_))), "{failed:?}");
    })
    .await;
}

#[tokio::test]
async fn an_administrator_finds_and_aborts_a_transaction() {
    on_real(async |address| {
        let subject = TestTopic::at(address).await;
        let admin = subject.kafka.admin();
        let name = &*subject.name;
        let unknown = admin.abort_transaction(name).await.unwrap_err();
        assert_eq!(unknown.code_name(), Some("TRANSACTIONAL_ID_NOT_FOUND"));
        let mut producer = subject.producer().await;
        let transaction = producer.begin().await.unwrap();
        transaction.send(subject.record("open")).await.unwrap();

        let described = admin.describe_transactions([name]).await.unwrap().remove(0).1.unwrap();
        assert_eq!((&*described.state, described.timeout.as_secs()), ("Ongoing", 60));
        assert_eq!(described.partitions, [(name.into(), 0)]);
        let listed = admin
            .list_transactions()
            .await
            .unwrap()
            .transactions
            .into_iter()
            .find(|it| it.id == name)
            .unwrap();
        assert_eq!((listed.state, listed.producer_id), (described.state, described.producer_id));
        let writer = admin.describe_producers([(name, 0)]).await.unwrap().remove(0).2.unwrap().remove(0);
        assert_eq!((writer.id, writer.transaction_start_offset), (described.producer_id, Some(0)));
        let end = async |level| {
            admin
                .list_offsets_with(level, [(name, 0, OffsetSpec::Latest)])
                .await
                .unwrap()
                .remove(0)
                .2
                .unwrap()
                .offset
        };
        assert_eq!(end(IsolationLevel::ReadUncommitted).await, Some(1));
        assert_eq!(end(IsolationLevel::ReadCommitted).await, Some(0));

        match admin.abort_hanging_transaction(name, 0, &writer).await {
            Ok(()) => {
                assert!(within(PATIENCE, async || end(IsolationLevel::ReadCommitted).await == Some(2)).await)
            }
            // In an Ottla cluster, a leader does not abort what another broker coordinates.
            Err(error) => {
                assert!(admin.describe_cluster().await.unwrap().brokers.len() > 1, "{error}");
                assert_eq!(error.code_name(), Some("INVALID_TXN_STATE"));
                assert_eq!(end(IsolationLevel::ReadCommitted).await, Some(0));
            }
        }
        admin.abort_transaction(name).await.unwrap();
        assert!(within(PATIENCE, async || end(IsolationLevel::ReadCommitted).await >= Some(2)).await);
        assert!(matches!(transaction.commit().await, Err(CommitError::Fenced(_))));
        assert!(subject.values(0).await.is_empty());
    })
    .await;
}
