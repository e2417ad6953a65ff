//! Runs beside the live broker leave the last run little to do, and never change its result.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use ottla_client::{
    Kafka, Record,
    admin::{ConfigChanges, ConfigResource, NewPartitions, NewTopic, OffsetSpec, RecordsToDelete},
    block_on,
    config::IsolationLevel::{self, ReadCommitted, ReadUncommitted},
    consumer::{Event, StartAt},
};
use ottla_records::crc::crc32c;
use ottla_storage::{Clock, Random, SeededRandom, SystemClock};
use ottla_testing_internal::{Signal, eventually};
use tempfile::TempDir;

use super::site::{Site, connect};
use crate::serve::process::{Ottla, binary, dir};

/// With this `min.compaction.lag.ms`, only [`Single::compact`] compacts.
const NEVER: &str = "9000000000000";

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_last_run_copies_only_new_records_and_changed_logs() {
    let kept = ["idle", "longer", "spanned", "tiered", "trimmed", "wider"];
    let copied_again = ["recreated", "repaired", "states"];
    let mut single = Single::start(&[&kept[..], &copied_again, &["deleted"]].concat());
    let site = Site::new();
    for topic in kept.into_iter().chain(copied_again) {
        single.append(topic, 8, if topic == "tiered" { 400_000 } else { 10_000 });
    }
    // A start takes a base, after which segments can leave the disk.
    single.restart();
    assert!(eventually(|| files_with(&single.data().join("logs"), "tiered 0").is_empty()));
    single.transact("spanned", false, &|| single.catch_up(&site, "spanned"));
    let output = site.run(&["serve", "--listen", "127.0.0.1:0", "--set", "http.listen=off"], 4);
    assert!(output.contains("an import is running or was interrupted"), "{output}");

    single.append("longer", 1, 100);
    single.append("tiered", 1, 100);
    single.delete_records("trimmed", 3);
    single.add_partition("wider");
    single.delete("deleted");
    single.delete("recreated");
    single.create("recreated");
    single.append("recreated", 8, 10_000);
    single.compact();
    single.stop();
    single.damage_and_repair("repaired 3");

    // This run fails at its last change.
    interrupt(&site, "UPDATE ON shard", 1);
    single.import(&site, 4);
    resume(&site);
    let output = single.import(&site, 0);
    for topic in kept {
        assert!(copied_bytes(&output, topic) < 1000, "{topic}: {output}");
    }
    for topic in copied_again {
        assert!(copied_bytes(&output, topic) > 10_000, "{topic}: {output}");
    }
    assert_eq!(site.sql("SELECT count(*) FROM fact WHERE name LIKE 'import%'"), "0");
    single.compare_with_plain_import(&site);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn records_that_a_restore_has_replaced_do_not_stay() {
    let mut single = Single::start(&["orders"]);
    let site = Site::new();
    single.append("orders", 2, 100);
    single.mark_moment();
    single.append("orders", 2, 100);
    single.catch_up(&site, "orders");
    single.restore();
    single.append("orders", 2, 100);
    single.stop();
    let output = single.import(&site, 0);
    assert!(!output.contains("keeping the earlier copies"), "{output}");
    single.compare_with_plain_import(&site);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn any_runs_and_changes_end_like_a_plain_import() {
    for seed in 0..ottla_sweep::amount("OTTLA_SEEDS", 1, 2) {
        println!("seed {seed}");
        let random = SeededRandom::new(seed);
        let below = |count: u64| random.next_u64() % count;
        let topics = ["one", "states", "tiered", "two"];
        let mut single = Single::start(&topics);
        let site = Site::new();
        single.append("tiered", 6, 400_000);
        single.append("states", 6, 100);
        single.mark_moment();
        single.import(&site, 4);
        for _ in 0..30 {
            let topic = topics[below(4) as usize];
            match below(16) {
                0..=3 => single.append(topic, 1 + below(4), [100, 300_000][below(2) as usize]),
                4 => single.transact(topic, below(2) == 0, &|| {}),
                5 => single.transact(topic, below(2) == 0, &|| single.catch_up(&site, topic)),
                6 | 7 if topic != "states" => single.delete_records(topic, below(5)),
                6..=8 => single.compact(),
                9 => single.add_partition(topic),
                10 => {
                    single.delete(topic);
                    single.create(topic);
                }
                11 => single.restart(),
                12 => single.restore(),
                13 => {
                    interrupt(&site, "INSERT ON segment", 1 + below(2));
                    single.import(&site, 4);
                    resume(&site);
                }
                14 => {
                    single.stop();
                    interrupt(&site, "UPDATE ON shard", 1);
                    single.import(&site, 4);
                    resume(&site);
                    single.serve(&[]);
                }
                _ => drop(single.import(&site, 4)),
            }
        }
        single.stop();
        single.import(&site, 0);
        single.compare_with_plain_import(&site);
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_backup_refuses_an_older_copy_of_the_directory_but_not_the_newest() {
    let mut single = Single::start(&["orders"]);
    let site = Site::new();
    single.append("orders", 2, 100);
    single.stop();
    let older = single.copy_data("older");
    single.serve(&[]);
    single.append("orders", 2, 100);
    single.stop();
    let newest = single.copy_data("newest");

    for flags in [&["--dry-run"][..], &[]] {
        let output = site.run(&[&["cluster", "import", older.to_str().unwrap()], flags].concat(), 4);
        assert!(output.contains("may be an older copy"), "{output}");
    }
    let output = site.run(&["cluster", "import", newest.to_str().unwrap()], 0);
    assert!(!output.contains("backup cannot confirm"), "{output}");

    fs::remove_dir_all(single.dir.path().join("backup")).unwrap();
    let output = single.import(&Site::new(), 0);
    assert!(output.contains("backup cannot confirm"), "{output}");
}

/// A single broker with a continuous backup in a folder.
struct Single {
    dir: TempDir,
    running: Option<(Kafka, Ottla)>,
    /// The time to which [`restore`](Self::restore) goes back.
    moment: i64,
}

impl Single {
    fn start(topics: &[&str]) -> Self {
        let mut single = Self { dir: dir(), running: None, moment: 0 };
        let backup = single.dir.path().join("backup");
        fs::create_dir(&backup).unwrap();
        let settings = [
            &format!("bucket.url=file://{}", backup.display()),
            "bucket.interval.ms=100",
            "log.cleaner.backoff.ms=20",
            "log.retention.check.interval.ms=50",
            "log.segment.bytes=1048576",
        ];
        fs::write(single.dir.path().join("old.properties"), settings.join("\n")).unwrap();
        single.serve(&[]);
        topics.iter().for_each(|topic| single.create(topic));
        single
    }

    fn serve(&mut self, more: &[&str]) {
        let broker = Ottla::start(self.dir.path(), &[&["--config", "old.properties"], more].concat());
        self.running = Some((connect(&broker), broker));
    }

    fn stop(&mut self) {
        let (kafka, broker) = self.running.take().unwrap();
        drop(kafka);
        broker.stop(Signal::TERM);
    }

    /// The backup then has everything.
    fn restart(&mut self) {
        self.stop();
        self.serve(&[]);
    }

    fn mark_moment(&mut self) {
        self.stop();
        self.moment = SystemClock::new().wall().0;
        self.serve(&[]);
    }

    fn restore(&mut self) {
        self.stop();
        fs::remove_dir_all(self.data()).unwrap();
        self.serve(&["--restore", "--set", &format!("bucket.restore.at={}", self.moment)]);
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("ottla-data")
    }

    fn copy_data(&self, name: &str) -> PathBuf {
        let copy = self.dir.path().join(name);
        assert!(Command::new("cp").arg("-a").arg(self.data()).arg(&copy).status().unwrap().success());
        copy
    }

    fn kafka(&self) -> &Kafka {
        &self.running.as_ref().unwrap().0
    }

    fn import(&self, site: &Site, code: i32) -> String {
        let config = self.dir.path().join("old.properties");
        site.await_no_connections();
        site.run(
            &["cluster", "import", self.data().to_str().unwrap(), "--config", config.to_str().unwrap()],
            code,
        )
    }

    /// Runs imports until the backup, and so the cluster, has the last record of the topic's first partition.
    fn catch_up(&self, site: &Site, topic: &str) {
        let end = self.offset(topic, OffsetSpec::Latest).to_string();
        let query = format!(
            "SELECT max(end_offset) FROM segment JOIN log ON log.id = log JOIN topic ON topic.id = topic
             WHERE name = '{topic}' AND partition = 0"
        );
        assert!(eventually(|| self.import(site, 4).contains(topic) && site.sql(&query) == end));
    }

    fn create(&self, name: &str) {
        let topic = NewTopic::new(name).partitions(1);
        let topic = match name {
            "states" => topic
                .setting("cleanup.policy", "compact")
                .setting("delete.retention.ms", "0")
                .setting("min.compaction.lag.ms", NEVER),
            "tiered" => topic.setting("remote.storage.enable", "true").setting("local.retention.bytes", "0"),
            _ => topic,
        };
        block_on(self.kafka().admin().create_topics([topic])).unwrap().remove(0).1.unwrap();
    }

    fn delete(&self, topic: &str) {
        block_on(self.kafka().admin().delete_topics([topic])).unwrap().remove(0).1.unwrap();
    }

    fn add_partition(&self, topic: &str) {
        block_on(async {
            let admin = self.kafka().admin();
            let count = admin.describe_topics([topic]).await.unwrap().remove(0).1.unwrap().partitions.len();
            let more = NewPartitions::increase_to(topic, count as i32 + 1);
            admin.create_partitions([more]).await.unwrap().remove(0).1.unwrap();
        });
    }

    /// Appends a batch for each of the keys `TOPIC 0`, `TOPIC 1` and so on. Their values cannot be compressed.
    fn append(&self, topic: &str, count: u64, bytes: usize) {
        let producer = self.kafka().producer().build().unwrap();
        let random = SeededRandom::new(SystemClock::new().wall().0.cast_unsigned());
        for number in 0..count {
            let value = Vec::from_iter((0..bytes / 16).flat_map(|_| random.next_16()));
            let record = Record::new(topic).partition(0).key(format!("{topic} {number}")).value(value);
            block_on(producer.send(record)).unwrap();
        }
    }

    /// Calls `meanwhile` while the transaction is open.
    fn transact(&self, topic: &str, commits: bool, meanwhile: &dyn Fn()) {
        let builder = self.kafka().producer().transactional_id("writer");
        let mut producer = block_on(builder.build_transactional()).unwrap();
        let transaction = block_on(producer.begin()).unwrap();
        block_on(transaction.send(Record::new(topic).partition(0).key("in a transaction").value("it")))
            .unwrap();
        meanwhile();
        if commits { block_on(transaction.commit()).unwrap() } else { block_on(transaction.abort()).unwrap() }
    }

    fn offset(&self, topic: &str, spec: OffsetSpec) -> i64 {
        block_on(self.kafka().admin().list_offsets([(topic, 0, spec)]))
            .unwrap()
            .remove(0)
            .2
            .unwrap()
            .offset
            .unwrap()
    }

    fn delete_records(&self, topic: &str, count: u64) {
        let start = self.offset(topic, OffsetSpec::Earliest) + count.cast_signed();
        let before = RecordsToDelete::Before(start.min(self.offset(topic, OffsetSpec::Latest)));
        block_on(self.kafka().admin().delete_records([(topic, 0, before)])).unwrap().remove(0).2.unwrap();
    }

    /// Deletes a key of `states`, and waits until its tombstone is gone too.
    fn compact(&self) {
        let set_lags = |min, max| {
            let lags = ConfigChanges::of(ConfigResource::topic("states"))
                .set("min.compaction.lag.ms", min)
                .set("max.compaction.lag.ms", max);
            block_on(self.kafka().admin().alter_configs([lags])).unwrap().remove(0).1.unwrap();
        };
        let producer = self.kafka().producer().build().unwrap();
        block_on(producer.send(Record::new("states").partition(0).key("states 1"))).unwrap();
        self.append("states", 1, 100);
        set_lags("0", "1");
        let records = || block_on(read(self.kafka(), "states", ReadUncommitted));
        assert!(eventually(|| records().iter().all(|record| !record.contains("states 1"))));
        set_lags(NEVER, NEVER);
    }

    /// The write-ahead log may still have the batch too, and a repair would take it from there.
    fn damage_and_repair(&self, key: &str) {
        for (path, at) in files_with(&self.data(), key) {
            let mut bytes = fs::read(&path).unwrap();
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
        let repaired = binary().args(["storage", "repair", "--yes"]).arg(self.data()).output().unwrap();
        let has_loss = String::from_utf8_lossy(&repaired.stdout).contains("is lost");
        assert!(repaired.status.success() && has_loss, "{repaired:?}");
    }

    fn compare_with_plain_import(&self, site: &Site) {
        let plain = Site::new();
        self.import(&plain, 0);
        assert_eq!(observe(site), observe(&plain));
        let wrong_sizes = "SELECT count(*) FROM log
                           WHERE segment_bytes <> (SELECT coalesce(sum(size), 0) FROM segment WHERE segment.log = log.id)";
        assert_eq!(site.sql(wrong_sizes), "0");
        assert!(site.run(&["cluster", "check", "--records"], 0).contains("All records are intact."));
    }
}

/// The files below a path that have this key, each with its position.
fn files_with(path: &Path, key: &str) -> Vec<(PathBuf, usize)> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| files_with(&entry.path(), key)).collect();
    }
    let at = fs::read(path).unwrap_or_default().windows(key.len()).position(|it| it == key.as_bytes());
    Vec::from_iter(at.map(|at| (path.into(), at)))
}

/// Lets each run fail at this event of the database, from its `count`th time on.
fn interrupt(site: &Site, event: &str, count: u64) {
    site.sql(&format!(
        "CREATE SEQUENCE events;
         CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN IF nextval('events') >= {count} THEN RAISE 'interrupted'; END IF; RETURN NULL; END $$;
         CREATE TRIGGER failing BEFORE {event} EXECUTE FUNCTION fail()"
    ));
}

fn resume(site: &Site) {
    site.sql("DROP FUNCTION fail CASCADE; DROP SEQUENCE events");
}

/// The number in a line such as `[1/2] orders: 3 partitions, 100 bytes`.
fn copied_bytes(output: &str, topic: &str) -> u64 {
    let line = output.lines().find(|line| line.contains(&format!("] {topic}: "))).unwrap();
    line.rsplit(' ').nth(1).unwrap().parse().unwrap()
}

/// Starts a broker, and collects what its clients see of each topic. The broker sweeps all objects that have no row at once.
fn observe(site: &Site) -> BTreeMap<String, Vec<String>> {
    let [web] = site.start_with(&["--set", "cluster.deletion.delay.ms=1000"]);
    assert!(eventually(
        || site.sql("SELECT count(*) FROM life WHERE ended_at IS NOT NULL AND NOT is_swept") == "0"
    ));
    assert!(eventually(|| site.sql("SELECT count(*) FROM dead") == "0"));
    let kafka = connect(&web.broker);
    let admin = kafka.admin();
    let mut seen = BTreeMap::new();
    block_on(async {
        // Each broker makes up its own offsets for Kafka's internal topics.
        for name in
            admin.list_topics().await.unwrap().into_iter().filter(|it| !it.is_internal).map(|it| it.name)
        {
            let topic = admin.describe_topics([&name]).await.unwrap().remove(0).1.unwrap();
            let settings = admin.describe_configs([ConfigResource::topic(&name)]).await.unwrap();
            let mut facts = vec![format!("{:?} {settings:?}", topic.id)];
            for spec in [OffsetSpec::Earliest, OffsetSpec::Latest] {
                let partitions = (0..topic.partitions.len() as i32).map(|it| (&*name, it, spec));
                let offsets = admin.list_offsets(partitions).await.unwrap();
                facts.extend(offsets.into_iter().map(|it| it.2.unwrap().offset.unwrap().to_string()));
            }
            for level in [ReadCommitted, ReadUncommitted] {
                seen.insert(format!("{name}, {level:?}"), read(&kafka, &name, level).await);
            }
            seen.insert(name, facts);
        }
    });
    seen
}

/// Describes each record of the first partition.
async fn read(kafka: &Kafka, topic: &str, level: IsolationLevel) -> Vec<String> {
    let mut consumer = kafka.consumer().isolation_level(level).report_partition_ends(true).build().unwrap();
    consumer.assign_topic(topic, StartAt::Earliest).await.unwrap();
    let mut records = Vec::new();
    loop {
        match consumer.next_event().await.unwrap() {
            Event::Record(it) => {
                let key = it.key().map(String::from_utf8_lossy);
                records.push(format!(
                    "{} {} {key:?} {:?}",
                    it.offset(),
                    it.leader_epoch(),
                    it.value().map(crc32c)
                ));
            }
            Event::EndOfPartition { partition: 0, .. } => return records,
            _ => {}
        }
    }
}
