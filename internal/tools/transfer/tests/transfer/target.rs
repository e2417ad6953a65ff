//! Tests how an import changes an existing data directory.

use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_storage::Storage;
use ottla_transfer::{Job, export, import};

use crate::{kafka::*, ottla::*};

fn source() -> Kafka {
    let kafka = Kafka::new(1);
    kafka.metadata(0, &[topic("a", 101), partition(101, 0, &[1]), topic("b", 102), partition(102, 0, &[1])]);
    kafka.segment("a-0", 0, &[batch(0)]);
    kafka.segment("b-0", 0, &[batch(0), batch(1)]);
    kafka
}

#[tokio::test]
async fn topics_join_those_of_any_earlier_format() {
    for name in ["v1", "v2", "v3", "v4", "cleaned"] {
        let kafka = source();
        let ottla = golden(name);
        let ids = |it: ottla_storage_tools::offline::StoredData| (it.offsets().unwrap(), it.next_producer_id);
        let before = ids(ottla.stored());
        let import = |topics| ottla.run(topics, |job| import(job, &[kafka.path()], &[], false));
        says(import(&["a"]).unwrap(), "1 topic with 79 bytes");
        says(import(&[]).unwrap_err(), "already has the topic a");
        says(import(&["c"]).unwrap_err(), "no topic c");
        import(&["b"]).unwrap();
        assert_eq!(ids(ottla.stored()), before);
        let mut found = ottla.read().await;
        assert_eq!(["a-0", "b-0"].map(|name| found.remove(name).unwrap().bounds), [(0, 1), (0, 2)]);
        assert_eq!(found, golden(name).read().await);
    }
}

#[tokio::test]
async fn a_start_or_the_next_import_removes_an_interrupted_one() {
    for starts in [false, true] {
        let kafka = source();
        let ottla = Ottla::new();
        let print = &|line: &str| panic!("interrupted after {line}");
        let interrupted =
            || ottla.run(&[], |job| import(&Job { print, ..*job }, &[kafka.path()], &[], false));
        assert!(catch_unwind(AssertUnwindSafe(interrupted)).is_err());
        assert!(ottla.data.join("logs/1").exists());
        if starts {
            assert!(ottla.read().await.is_empty());
            assert!(!ottla.data.join("logs/1").exists());
        }
        ottla.import(&[&kafka]).unwrap();
        assert_eq!(ottla.data.join("logs").read_dir().unwrap().count(), 2);
        assert_eq!(ottla.read().await["b-0"].batches, [batch(0), batch(1)]);
    }
}

#[tokio::test]
async fn unsuitable_directories_are_refused() {
    let kafka = source();
    let other = source();
    let mut ottla = golden("v4");
    let broker = ottla.start();
    says(ottla.import(&[&kafka]).unwrap_err(), "in use");
    broker.close().await.unwrap();
    std::fs::remove_dir_all(ottla.data.join("checkpoint")).unwrap();
    says(ottla.import(&[&kafka]).unwrap_err(), "is incomplete");
    ottla.data = kafka.path().join("new/data");
    says(ottla.import(&[&kafka]).unwrap_err(), "lies in the source");
    ottla.data = other.path();
    says(ottla.import(&[&kafka]).unwrap_err(), "has Kafka's files");
}

#[test]
fn only_an_import_may_write_to_one_folder_of_its_source() {
    let kafka = source();
    let mut ottla = Ottla::new();
    ottla.data = kafka.path().join("ottla.new");
    says(ottla.import(&[&kafka]).unwrap(), "2 topics");
    let exported = ottla.run(&[], |job| export(job, &job.data.join("ottla.new"), 1, false));
    says(exported.unwrap_err(), "lies in the source");
}

#[tokio::test]
async fn a_deleted_topic_can_be_imported_again() {
    let kafka = Kafka::with(&["t", "__consumer_offsets"]);
    kafka.segment(
        "__consumer_offsets-0",
        0,
        &[keyed(0, None, &commit_key("g"), Some(&commit_value(3, 0, 3)))],
    );
    let ottla = Ottla::imported(&kafka);
    let id = ottla.stored().topics[0].id;
    let broker = ottla.start();
    broker.topics().mark_deleting(id).await.unwrap();
    broker.close().await.unwrap();
    kafka.segment("t-0", 0, &[batch(0)]);
    kafka.segment("__consumer_offsets-0", 0, &[]);
    ottla.import(&[&kafka]).unwrap();
    assert_eq!(ottla.read().await["t-0"].batches, [batch(0)]);
    assert!(ottla.stored().offsets().unwrap().is_empty());
    assert!(!ottla.data.join("logs/1").exists());
}
