//! A cluster shows its clients what the single broker showed them.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::Command,
};

use ottla_client::{
    Kafka, Record,
    admin::{
        Acl, AclFilter, AclOperation, AclResourceType, ConfigResource, NewTopic, OffsetSpec, QuotaChanges,
        QuotaEntity, RecordsToDelete, ScramMechanism, UserChange,
    },
    block_on,
    config::IsolationLevel::{self, ReadCommitted, ReadUncommitted},
    consumer::{Event, StartAt},
};
use ottla_records::crc::crc32c;
use ottla_testing_internal::eventually;

use super::site::{AUTHORIZER, Site, connect};
use crate::serve::process::{Ottla, dir};

/// The view of `orders`.
const VIEW: &str = "all-orders";
const TOPICS: [(&str, i32); 7] =
    [(VIEW, 1), ("orders", 4), ("payments", 2), ("states", 1), ("large", 1), ("emptied", 1), ("unused", 1)];

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn clients_find_everything_again_and_continue() {
    let site = Site::new();
    let dir = dir();
    let data = dir.path().join("ottla-data");
    let import = ["cluster", "import", data.to_str().unwrap()];
    let broker = Ottla::start(dir.path(), &[AUTHORIZER, &["--set", "log.cleaner.backoff.ms=20"]].concat());
    let kafka = connect(&broker);
    block_on(fill(&kafka));
    assert!(eventually(|| block_on(read(&kafka, "states", 1, ReadCommitted)).len() < 100));
    drop(kafka);
    // The next start has a new leader epoch, and compacts no more.
    broker.kill();
    let broker = Ottla::start(
        dir.path(),
        &[AUTHORIZER, &["--set", "log.cleaner.min.compaction.lag.ms=86400000"]].concat(),
    );
    let kafka = connect(&broker);
    block_on(transact(&kafka));
    assert!(eventually(|| block_on(read(&kafka, "payments", 2, ReadCommitted)).len() == 9));
    let before = block_on(observe(&kafka));
    let after_gap =
        block_on(read(&kafka, "states", 1, ReadCommitted)).into_iter().find(|it| it.1 >= 50).unwrap().1;
    assert!(after_gap > 50);
    assert!(site.run(&import, 4).contains("in use"));
    block_on(async {
        let mut producer = kafka.producer().transactional_id("late").build_transactional().await.unwrap();
        let transaction = producer.begin().await.unwrap();
        transaction.send(Record::new("open").value("never")).await.unwrap();
        broker.kill();
    });
    drop(kafka);

    let untouched = files(&data);
    let output = site.run(&import, 0);
    assert!(output.contains("aborted the open transaction of \"late\""), "{output}");
    assert!(output.contains("imported 8 topics"), "{output}");
    fs::remove_file(data.join("moved-to-cluster")).unwrap();
    assert_eq!(files(&data), untouched);
    let other = released();
    let import_other = ["cluster", "import", other.path().to_str().unwrap()];
    assert!(site.run(&import_other, 4).contains("this cluster is not empty: it has topics"));
    assert_eq!(site.sql("SELECT min(epoch) > 1 FROM shard"), "t");
    assert_eq!(site.sql("SELECT producer_epoch, is_committed FROM txn WHERE id = 'late'"), "1|f");
    assert_eq!(site.sql("SELECT count(*) FROM fact WHERE name IN ('cluster_id', 'decoy_secret')"), "2");

    let brokers = site.start::<2>();
    assert!(site.run(&import_other, 4).contains("is running: stop all brokers first"));
    let kafka = connect(&brokers[0].broker);
    let after = block_on(observe(&kafka));
    for (what, value) in &before {
        assert_eq!(after[what], *value, "{what}");
    }
    block_on(async {
        let mut member = kafka.consumer().group_id("billing").subscribe(["states"]).unwrap();
        assert_eq!(member.recv_batch().await.unwrap().into_iter().next().unwrap().offset(), after_gap);
        member.close().await.unwrap();

        let mut producer = kafka.producer().transactional_id("late").build_transactional().await.unwrap();
        let transaction = producer.begin().await.unwrap();
        transaction.send(Record::new("open").value("again")).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(Vec::from_iter(read(&kafka, "open", 1, ReadCommitted).await.iter().map(|it| it.1)), [2]);

        let producer = kafka.producer().build().unwrap();
        for (topic, end) in [("orders", 100), ("states", 200), ("emptied", 10), ("unused", 0)] {
            producer.send(Record::new(topic).partition(0).key("new").value("new")).await.unwrap();
            let records =
                read(&kafka, topic, TOPICS.iter().find(|it| it.0 == topic).unwrap().1, ReadCommitted).await;
            assert_eq!(records.iter().rfind(|it| it.0 == 0).unwrap().1, end, "{topic}");
        }
        assert_eq!(read(&kafka, VIEW, 1, ReadCommitted).await.last().unwrap().1, 400);
        // A producer id that was used before would have replaced the earlier entry.
        assert_eq!(
            kafka.admin().describe_producers([("orders", 0)]).await.unwrap().remove(0).2.unwrap().len(),
            2
        );
    });
    assert!(site.run(&["cluster", "check", "--records"], 0).contains("All records are intact."));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn brokers_refuse_an_interrupted_import_and_the_next_one_replaces_it() {
    let site = Site::new();
    let intact = released();
    let damaged = released();
    let single = released();
    let size = |path: &PathBuf| fs::metadata(path).unwrap().len();
    let segments = files(&damaged.path().join("logs")).into_keys();
    let largest =
        segments.filter(|path| path.extension().is_some_and(|it| it == "log")).max_by_key(size).unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    bytes[100] ^= 1;
    fs::write(largest, bytes).unwrap();

    // A broker that has only started leaves the cluster empty.
    site.start::<1>().into_iter().for_each(|web| web.broker.kill());
    site.await_no_connections();
    let output = site.run(&["cluster", "import", damaged.path().to_str().unwrap()], 4);
    assert!(output.contains("orders: 2 partitions") && output.contains("is damaged"), "{output}");

    // This import stops at its first line of output.
    let import = ["cluster", "import", intact.path().to_str().unwrap()];
    let (mut full, _unread) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[0; 1024]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    site.await_no_connections();
    let failed = site.sql("SELECT life FROM broker");
    let mut stuck = site.aim(command.args(import)).stdout(OwnedFd::from(full)).spawn().unwrap();
    let new_runs = format!("SELECT count(*) FROM broker WHERE life <> {failed}");
    assert!(eventually(|| site.sql(&new_runs) == "1"));
    let output = site.run(&import, 4);
    stuck.kill().and_then(|()| stuck.wait()).unwrap();
    assert!(output.contains("another import into this cluster is running"), "{output}");
    site.await_no_connections();
    let output = site.run(&["serve", "--listen", "127.0.0.1:0", "--set", "http.listen=off"], 4);
    assert!(output.contains("an import is running or was interrupted"), "{output}");

    // The refused broker's last statement may still hold the lock that shows a running import.
    site.await_no_connections();
    let output = site.run(&import, 0);
    assert!(output.contains("imported 3 topics") && output.contains("4 groups"), "{output}");
    assert_eq!(site.sql("SELECT count(*) FROM member"), "2");
    // The records are years old. Both brokers must keep them, however long the comparison takes.
    let keeping = ["--set=log.cleaner.min.compaction.lag.ms=9000000000000", "--set=log.retention.ms=-1"];
    let [web] = site.start_with(&[AUTHORIZER, &keeping].concat());
    let cwd = dir();
    let single = Ottla::start(cwd.path(), &[["--data", single.path().to_str().unwrap()], keeping].concat());
    let cluster = connect(&web.broker);
    let single = (connect(&single), single);
    for (topic, partitions, count) in [("orders", 2, 600), ("compacted", 1, 600), ("trimmed", 1, 1496)] {
        let records = block_on(read(&cluster, topic, partitions, ReadCommitted));
        assert_eq!(records.len(), count);
        assert_eq!(records, block_on(read(&single.0, topic, partitions, ReadCommitted)));
    }
    let offsets =
        block_on(cluster.admin().list_group_offsets(["consumer-static"])).unwrap().remove(0).1.unwrap();
    assert_eq!(offsets, [(("orders".into(), 1), 150)].into());
    assert!(site.run(&["cluster", "check", "--records"], 0).contains("All records are intact."));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn users_arrive_from_a_directory_that_no_broker_has_used() {
    let site = Site::new();
    let dir = dir();
    let data = dir.path().join("data");
    let password = dir.path().join("password");
    fs::write(&password, "a secret").unwrap();
    let mut add = Command::new(env!("CARGO_BIN_EXE_ottla"));
    add.args(["user", "add", "alice", "--data"]).arg(&data).stdin(fs::File::open(password).unwrap());
    assert!(add.env_clear().status().unwrap().success());
    let output = site.run(&["cluster", "import", data.to_str().unwrap()], 0);
    assert!(output.contains("imported 0 topics"), "{output}");
    let [web] = site.start();
    let users = block_on(connect(&web.broker).admin().list_users()).unwrap();
    assert_eq!(Vec::from_iter(users.iter().map(|it| &*it.name)), ["alice"]);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_cluster_goes_on_compacting_an_imported_log() {
    const EAGER: &[&str] = &["--set", "log.cleaner.backoff.ms=20"];
    let site = Site::new();
    let dir = dir();
    let offsets = |kafka: &Kafka, level| {
        Vec::from_iter(block_on(read(kafka, "states", 1, level)).into_iter().map(|it| it.1))
    };
    let write = async |kafka: &Kafka, keys: &[&'static str]| {
        let producer = kafka.producer().build().unwrap();
        for key in keys {
            producer.send(Record::new("states").key(*key).value("plain")).await.unwrap();
        }
    };

    // The log begins with cleaned segments, which have gaps.
    let broker =
        Ottla::start(dir.path(), &[EAGER, &["--set", "log.cleaner.max.compaction.lag.ms=1"]].concat());
    let kafka = connect(&broker);
    let topic = NewTopic::new("states")
        .partitions(1)
        .setting("cleanup.policy", "compact")
        .setting("min.cleanable.dirty.ratio", "0.01");
    block_on(kafka.admin().create_topics([topic])).unwrap().remove(0).1.unwrap();
    block_on(write(&kafka, &["a", "a", "b", "c", "c", "d"]));
    assert!(eventually(|| offsets(&kafka, ReadCommitted) == [1, 2, 4, 5]));
    drop(kafka);
    broker.kill();

    // The rest is not cleaned: a plain value, a committed one, an aborted one, and one whose transaction stays open.
    let broker = Ottla::start(dir.path(), &["--set", "log.cleaner.min.compaction.lag.ms=86400000"]);
    let kafka = connect(&broker);
    block_on(async {
        write(&kafka, &["a"]).await;
        let mut producer = kafka.producer().transactional_id("writer").build_transactional().await.unwrap();
        for (key, commits) in [("b", true), ("c", false)] {
            let transaction = producer.begin().await.unwrap();
            transaction.send(Record::new("states").key(key).value("ended")).await.unwrap();
            if commits { transaction.commit().await.unwrap() } else { transaction.abort().await.unwrap() }
        }
        let transaction = producer.begin().await.unwrap();
        transaction.send(Record::new("states").key("d").value("open")).await.unwrap();
        let records = read(&kafka, "states", 1, ReadUncommitted).await;
        assert_eq!(Vec::from_iter(records.iter().map(|it| it.1)), [1, 2, 4, 5, 6, 7, 9, 11]);
        broker.kill();
    });
    drop(kafka);

    let output = site.run(&["cluster", "import", dir.path().join("ottla-data").to_str().unwrap()], 0);
    assert!(!output.contains("does not compact"), "{output}");
    let [web] = site.start_with(&[EAGER, &["--set", "log.cleaner.min.compaction.lag.ms=0"]].concat());
    let kafka = connect(&web.broker);
    assert!(eventually(|| offsets(&kafka, ReadUncommitted) == [4, 5, 6, 7]));
    assert_eq!(offsets(&kafka, ReadCommitted), [4, 5, 6, 7]);
    // A new value replaces an imported one.
    block_on(write(&kafka, &["c"]));
    assert!(eventually(|| offsets(&kafka, ReadCommitted) == [5, 6, 7, 13]));
    assert_eq!(site.sql("SELECT count(*) FROM segment WHERE has_aborted OR clean_end IS NULL"), "0");
    assert!(site.run(&["cluster", "check", "--records"], 0).contains("All records are intact."));
}

async fn fill(kafka: &Kafka) {
    let admin = kafka.admin();
    let producer = kafka.producer().build().unwrap();
    let topics = TOPICS.into_iter().skip(1).chain([("open", 1)]).map(|(name, partitions)| {
        let topic = NewTopic::new(name).partitions(partitions);
        match name {
            "states" => topic
                .setting("cleanup.policy", "compact")
                .setting("segment.ms", "1")
                .setting("min.cleanable.dirty.ratio", "0.01"),
            "orders" => topic.setting("order.view", VIEW),
            _ => topic,
        }
    });
    admin.create_topics(topics).await.unwrap().into_iter().for_each(|(_, created)| created.unwrap());
    let orders = (0..400).map(|it| Record::new("orders").partition(it % 4).value(format!("order {it}")));
    let large = (0..200_u8).map(|it| Record::new("large").value(vec![it; 100_000]));
    let mut deliveries = Vec::new();
    for record in orders.chain(large).chain((0..10).map(|_| Record::new("emptied").value("gone"))) {
        deliveries.push(producer.enqueue(record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    for number in 0..200 {
        let key = if number % 40 == 0 { number } else { 1 };
        producer.send(Record::new("states").key(key.to_string()).value(number.to_string())).await.unwrap();
    }
    let deletions = [
        ("orders", 0, RecordsToDelete::Before(37)),
        (VIEW, 0, RecordsToDelete::Before(0)),
        ("emptied", 0, RecordsToDelete::All),
    ];
    assert!(admin.delete_records(deletions).await.unwrap().iter().all(|it| it.2.is_ok()));
    let offsets = admin.alter_group_offsets("billing", [("states", 0, 50), ("orders", 3, 17)]).await.unwrap();
    assert!(offsets.iter().all(|it| it.2.is_ok()));
    let user =
        UserChange::set_password("alice", ScramMechanism::Sha256, "a password for tests", 4096).unwrap();
    admin.alter_users([user]).await.unwrap().remove(0).1.unwrap();
    let acl = Acl::allow("User:alice", AclOperation::Read, AclResourceType::Topic, "private");
    admin.create_acls([acl]).await.unwrap().remove(0).1.unwrap();
    let quota = QuotaChanges::of(QuotaEntity::new().user("alice")).set("producer_byte_rate", 1e6);
    admin.alter_quotas([quota]).await.unwrap().remove(0).1.unwrap();
}

async fn transact(kafka: &Kafka) {
    let mut producer = kafka.producer().transactional_id("payer").build_transactional().await.unwrap();
    for number in 0..5 {
        let transaction = producer.begin().await.unwrap();
        for partition in [0, 1, 0] {
            transaction
                .send(Record::new("payments").partition(partition).value(number.to_string()))
                .await
                .unwrap();
        }
        if number % 2 == 0 { transaction.commit().await.unwrap() } else { transaction.abort().await.unwrap() }
    }
    producer.close().await.unwrap();
}

/// Collects everything that clients can see, with a label for each item.
async fn observe(kafka: &Kafka) -> BTreeMap<String, String> {
    let admin = kafka.admin();
    let mut seen = BTreeMap::new();
    let mut note = |what: &str, value: &dyn std::fmt::Debug| seen.insert(what.into(), format!("{value:?}"));
    note("cluster id", &admin.describe_cluster().await.unwrap().cluster_id);
    note("offsets", &admin.list_group_offsets(["billing"]).await.unwrap());
    note("users", &admin.list_users().await.unwrap());
    note("ACLs", &admin.describe_acls(AclFilter::all()).await.unwrap());
    note("quotas", &admin.describe_quotas(QuotaEntity::new()).await.unwrap());
    note(
        "transactions",
        &admin.describe_transactions(["payer"]).await.unwrap().remove(0).1.unwrap().producer_epoch,
    );
    for (topic, partitions) in TOPICS {
        note(
            &format!("id of {topic}"),
            &admin.describe_topics([topic]).await.unwrap().remove(0).1.unwrap().id,
        );
        let settings =
            admin.describe_configs([ConfigResource::topic(topic)]).await.unwrap().remove(0).1.unwrap();
        note(&format!("policy of {topic}"), &settings.get("cleanup.policy").unwrap().value);
        for level in [ReadCommitted, ReadUncommitted] {
            note(&format!("{topic}, {level:?}"), &read(kafka, topic, partitions, level).await);
        }
        for spec in [OffsetSpec::Earliest, OffsetSpec::Latest, OffsetSpec::Timestamp(1)] {
            let offsets = admin.list_offsets((0..partitions).map(|it| (topic, it, spec))).await.unwrap();
            note(&format!("{topic}, {spec:?}"), &offsets);
        }
        let producers = admin.describe_producers([(topic, 0)]).await.unwrap().remove(0).2.unwrap();
        let producers = Vec::from_iter(producers.iter().map(|it| (it.id, it.epoch, it.last_sequence)));
        note(&format!("producers of {topic}"), &producers);
    }
    seen
}

/// The partition, the offset, the time and the CRC of the value of each record, sorted.
async fn read(
    kafka: &Kafka,
    topic: &str,
    partitions: i32,
    level: IsolationLevel,
) -> Vec<(i32, i64, i64, u32)> {
    let mut consumer = kafka.consumer().isolation_level(level).report_partition_ends(true).build().unwrap();
    consumer.assign_topic(topic, StartAt::Earliest).await.unwrap();
    let mut records = Vec::new();
    let mut ends = 0;
    while ends < partitions {
        match consumer.next_event().await.unwrap() {
            Event::Record(it) => {
                records.push((it.partition(), it.offset(), it.timestamp(), crc32c(it.value().unwrap())))
            }
            Event::EndOfPartition { .. } => ends += 1,
            _ => {}
        }
    }
    records.sort();
    records
}

/// The CRC of each file below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), crc32c(&fs::read(path).unwrap()));
        }
    }
    found
}

/// The data directory that `serve/released_data.rs` describes.
fn released() -> tempfile::TempDir {
    let dir = dir();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/serve/released/fcab3af.tar.gz");
    assert!(Command::new("tar").args(["-xzf", archive, "-C"]).arg(dir.path()).status().unwrap().success());
    dir
}
