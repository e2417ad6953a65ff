//! `ottla storage backup` beside a running broker, and a broker that starts from the copy.

use std::{fs, thread};

use ottla_client::{Kafka, Record, admin::NewTopic, block_on, consumer::StartAt};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::eventually;
use rustix::process::Signal;

use super::process::{ONE_THREAD, Ottla, binary, dir, limited};
use crate::cli::shell::Shell;

/// Runs the command with the broker's working directory. Returns its exit code and output.
fn back_up(dir: &std::path::Path, args: &[&str]) -> (Option<i32>, String) {
    let mut command = binary();
    let output = command.args(["storage", "backup"]).args(args).current_dir(dir).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

/// The values of a topic's only partition.
fn read(broker: &Ottla, topic: &str, count: usize) -> Vec<String> {
    block_on(async {
        let kafka = Kafka::builder([broker.addresses[0].to_string()]).build().unwrap();
        let mut consumer = kafka.consumer().build().unwrap();
        consumer.assign_topic(topic, StartAt::Earliest).await.unwrap();
        let mut values = Vec::new();
        while values.len() < count {
            let record = consumer.recv().await.unwrap();
            values.push(String::from_utf8(record.value().unwrap().to_vec()).unwrap());
        }
        values
    })
}

#[test]
fn a_broker_starts_from_the_copy_of_another_that_keeps_running() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    let kafka = Kafka::builder([broker.addresses[0].to_string()]).build().unwrap();
    block_on(kafka.admin().create_topics([NewTopic::new("orders")])).unwrap().remove(0).1.unwrap();
    let send = |from: usize, to: usize| {
        let producer = kafka.producer().build().unwrap();
        for number in from..to {
            block_on(producer.send(Record::new("orders").value(format!("order {number}")))).unwrap();
        }
    };
    let half = sample_or_full(50, 300);
    send(0, half);
    let copied = thread::scope(|scope| {
        scope.spawn(|| send(half, 2 * half));
        back_up(dir.path(), &["copy"])
    });
    assert_eq!(copied.0, Some(0), "{}", copied.1);
    assert!(copied.1.starts_with("copied ottla-data to copy: 1 topic, "), "{}", copied.1);

    // Both brokers work, each with its own data.
    let restored = Ottla::start(dir.path(), &["--data", "copy"]);
    let expected: Vec<String> = (0..2 * half).map(|number| format!("order {number}")).collect();
    assert_eq!(read(&restored, "orders", half), expected[..half]);
    assert_eq!(read(&broker, "orders", 2 * half), expected);
    restored.stop(Signal::TERM);
    broker.stop(Signal::TERM);

    let (code, text) = back_up(dir.path(), &["copy"]);
    assert_eq!(code, Some(4));
    assert!(text.contains("copy is not empty: use a new directory"), "{text}");
    let (code, text) = back_up(dir.path(), &["other", "--data", "missing"]);
    assert_eq!(code, Some(4));
    assert!(text.contains("missing is not a data directory"), "{text}");
    assert!(!fs::exists(dir.path().join("other")).unwrap());
}

/// The groups have passed the tombstones of the `gone_` values, but not always the end of the partition.
const HELD_TOPICS: &str = r#"set -e
    plant() {
        topic=$1; value=$2; shift 2
        ottla topic create $topic -p 1 --set cleanup.policy=compact "$@"
        printf "a:$value\na:NULL\nb:kept_unread_\nb:last\n" | ottla produce $topic -K: --null NULL
    }
    plant passed gone_passed_ --set retention.wait.for.groups=one,two
    ottla consume passed -g one -n 2; ottla consume passed -g two -n 4
    plant no-queues gone_queue_ --set retention.wait.for.queues=true
    plant plain gone_plain_"#;
const KEEPING_TOPICS: &str = "
    plant behind kept_behind_ --set retention.wait.for.groups=one,two
    ottla consume behind -g one -n 4; ottla consume behind -g two -n 1
    plant missing kept_missing_ --set retention.wait.for.groups=nobody
    plant finished gone_finished_ --set retention.wait.for.queues=true
    ottla queue create finished; ottla queue purge finished --yes
    plant queued kept_queued_ --set retention.wait.for.queues=true
    ottla queue create queued
    plant young kept_young_ --set min.compaction.lag.ms=1h";

/// Starts a broker without a bucket, and runs the script against it.
fn with_held_topics(script: &str) -> (Shell, Ottla) {
    let shell = Shell::new("127.0.0.1:1");
    let broker = Ottla::start(shell.dir.path(), &[]);
    let output = Shell::new(broker.addresses[0].to_string()).run(script);
    assert!(!output.contains("[exit"), "{output}");
    (shell, broker)
}

fn markers_below(dir: &str) -> String {
    format!("LC_ALL=C grep -r -a -o -h -E '(gone|kept)_[a-z]+_' {dir} | sort -u")
}

#[test]
fn a_backup_keeps_a_value_under_a_tombstone_only_if_its_topic_must_and_says_so() {
    let (shell, broker) = with_held_topics(&[HELD_TOPICS, KEEPING_TOPICS].concat());
    let (code, text) = back_up(shell.dir.path(), &["copy"]);
    broker.stop(Signal::TERM);
    let waits = "the topic waits for a group or a schedule that has not passed";
    let reasons =
        [("behind", waits), ("missing", waits), ("queued", waits), ("young", "min.compaction.lag.ms delays")]
            .map(|(topic, why)| {
                format!(
                    "{topic}-0: cannot erase the values under tombstones: {why} the tombstone at offset 1"
                )
            });
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains(&format!("may contain deleted records: {}\n", reasons.join("; "))), "{text}");
    shell.check(
        &markers_below("copy"),
        "kept_behind_\nkept_missing_\nkept_queued_\nkept_unread_\nkept_young_",
    );
}

#[test]
fn a_new_continuous_backup_has_no_value_whose_tombstone_the_groups_have_passed() {
    let (shell, broker) = with_held_topics(HELD_TOPICS);
    broker.stop(Signal::TERM);
    let bucket = shell.dir.path().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let broker = Ottla::start(shell.dir.path(), &["--bucket", &format!("file://{}", bucket.display())]);
    assert!(eventually(|| fs::read_dir(bucket.join("bases")).is_ok_and(|mut it| it.next().is_some())));
    broker.stop(Signal::TERM);
    shell.check(&markers_below("bucket"), "kept_unread_");
}

#[test]
fn a_backup_of_compacted_topics_needs_no_more_open_files_than_the_broker() {
    const PARTITIONS: i32 = 40;
    const LIMIT: &str = "ulimit -n 200";
    let dir = dir();
    let args = [ONE_THREAD, ["--set", "log.cleaner.backoff.ms=50"]].concat();
    let broker = Ottla::start_limited(dir.path(), LIMIT, &args);
    let kafka = Kafka::builder([broker.addresses[0].to_string()]).build().unwrap();
    let topic = NewTopic::new("state").partitions(PARTITIONS).setting("cleanup.policy", "compact");
    let topic = topic.setting("max.compaction.lag.ms", "100").setting("min.cleanable.dirty.ratio", "0");
    block_on(kafka.admin().create_topics([topic])).unwrap().remove(0).1.unwrap();
    let producer = kafka.producer().build().unwrap();
    let send = |key: &'static str| {
        let record = |partition| Record::new("state").partition(partition).key(key).value(key);
        let deliveries = Vec::from_iter((0..PARTITIONS).map(|it| producer.try_send(record(it)).unwrap()));
        deliveries.into_iter().for_each(|delivery| drop(block_on(delivery).unwrap()));
    };
    let files = |root: &str, extension: &str| {
        let logs = fs::read_dir(dir.path().join(root).join("logs")).unwrap();
        let files = logs.flat_map(|log| fs::read_dir(log.unwrap().path()).unwrap());
        files
            .filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|it| it == extension))
            .count()
    };
    send("first");
    assert!(eventually(|| files("ottla-data", "cleaned") == PARTITIONS as usize));
    send("second");
    broker.stop(Signal::TERM);

    let copied = limited(dir.path(), LIMIT).args(["storage", "backup", "copy"]).output().unwrap();
    assert!(copied.status.success(), "{copied:?}");
    assert_eq!(files("copy", "cleaned"), files("ottla-data", "cleaned"));
    let mut values = read(&Ottla::start(dir.path(), &["--data", "copy"]), "state", 2 * PARTITIONS as usize);
    values.sort();
    assert_eq!(values, [["first"; PARTITIONS as usize], ["second"; PARTITIONS as usize]].concat());
}
