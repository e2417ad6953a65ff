//! `ottla storage undelete`, with a folder as the bucket.

mod in_use;

use std::fs;

use ottla_client::{Kafka, Record};
use ottla_storage::{Clock, SystemClock};
use ottla_storage_bucket::cuts::show_time;
use ottla_testing_internal::{Signal, eventually};

use super::shell::{Shell, matches};
use crate::http::web::{Web, on_small_disk};

const FORMAT: &str = r"--until end --read-committed -f '%p %o %T %k %h %s\n'";
/// Makes a copy of `big` take many seconds. `slow` starts one, and returns when it has begun.
const SLOW: &str = r#"
    ottla quota set --client-id ottla-mirror producer_byte_rate=300000 >/dev/null
    slow() {
        ottla storage undelete bucket big > output 2>&1 &
        eventually 'ottla consume big -n 1 --until end | grep .'
    }
    fast() { ottla quota unset --client-id ottla-mirror producer_byte_rate >/dev/null; }"#;

/// A broker, and a shell whose directory has the folders `bucket` and `tmp`.
struct Site {
    shell: Shell,
    web: Web,
}

impl Site {
    fn new(flags: &[&str]) -> Self {
        Self::after("", flags)
    }

    /// The script runs before the broker has a bucket, so its records are in the segments of the first base.
    fn after(script: &str, flags: &[&str]) -> Self {
        let shell = Shell::new("127.0.0.1:1");
        ["bucket", "tmp"].iter().for_each(|name| fs::create_dir(shell.dir.path().join(name)).unwrap());
        let mut dir = tempfile::tempdir().unwrap();
        if !script.is_empty() {
            let Web { broker, dir: used, .. } = Web::start(&[]);
            let output = shell.run(&format!("set -e; OTTLA_BOOTSTRAP={}\n{script}", broker.addresses[0]));
            assert!(!output.contains("[exit "), "{output}");
            broker.stop(Signal::TERM);
            dir = used;
        }
        let bucket = format!("--bucket=file://{}", shell.dir.path().join("bucket").display());
        let mut all = [&[bucket.as_str()], flags].concat();
        for default in ["--listen=127.0.0.1:0", "--set=bucket.interval.ms=100"] {
            let name = default.rsplit_once('=').unwrap().0;
            all.extend(flags.iter().all(|it| !it.starts_with(name)).then_some(default));
        }
        Self { shell, web: Web::start_in(dir, &all) }
    }

    /// 12 MB in two partitions, which are deleted, and another topic of that size.
    fn with_big_topic() -> Self {
        let site = Self::after(
            "for topic in big other; do
                ottla topic create $topic -p 2
                for p in 0 1; do seq -f '%01000g' 6000 | ottla produce $topic -p $p; done
            done",
            &[],
        );
        site.change(&format!("ottla consume big {FORMAT} | sort | cksum > before"));
        site.change("ottla topic delete big --yes");
        site
    }

    fn run(&self, script: &str) -> String {
        let output = self.shell.run(&format!(
            "export TMPDIR=$PWD/tmp OTTLA_BOOTSTRAP={}\n{script}",
            self.web.broker.addresses[0]
        ));
        assert_eq!(fs::read_dir(self.shell.dir.path().join("tmp")).unwrap().count(), 0, "{script}\n{output}");
        // A slow run shows its progress, and the write of a killed run can arrive late.
        let is_passing =
            |line: &&str| ["copying: ", "downloading ", "problem: "].iter().any(|it| line.starts_with(it));
        output.split_inclusive('\n').filter(|line| !is_passing(line)).collect()
    }

    #[track_caller]
    fn check(&self, script: &str, expected: &str) {
        let actual = self.run(script);
        assert!(matches(&actual, expected), "$ {script}\n{actual}--- expected:\n{expected}");
    }

    /// Runs a script that must succeed. Returns a time at which the bucket has its changes.
    #[track_caller]
    fn change(&self, script: &str) -> String {
        let output = self.run(&format!("set -e\n{script}"));
        assert!(!output.contains("[exit "), "{script}\n{output}");
        assert!(eventually(|| self.web.get("/api/v1/findings")["backup"]["lag_ms"] == 0));
        show_time(SystemClock::new().wall())
    }
}

#[test]
fn a_topic_that_was_deleted_without_a_broker_is_reported_and_comes_back() {
    let site = Site::new(&[]);
    site.change(
        "ottla topic create orders; seq 3 | ottla produce orders; ottla consume orders --group billing -n 1",
    );
    let Site { shell, web: Web { broker, dir, .. } } = site;
    broker.stop(Signal::TERM);
    let output = shell.run(&format!(
        "ottla storage delete-topics --data $(dirname $(find {} -name state.db)) orders --yes",
        dir.path().display()
    ));
    assert_eq!(output.trim_end(), "deleted orders (partitions: 1)");
    let bucket = format!("--bucket=file://{}", shell.dir.path().join("bucket").display());
    let web = Web::start_in(dir, &[&bucket, "--set=bucket.interval.ms=100", "--listen=127.0.0.1:0"]);
    Site { shell, web }.check(
        "eventually '{ ottla doctor || true; } | grep \"billing: topic orders was deleted with an unknown number\"'
        eventually 'ottla storage undelete bucket | grep orders'
        ottla storage undelete bucket orders >/dev/null; ottla consume orders --group billing -n 2",
        "2\n3",
    );
}

#[test]
fn a_deleted_topic_comes_back_with_its_offsets_settings_and_groups() {
    let site = Site::after(
        "ottla topic create orders -p 3 --set retention.ms=30d --set max.message.bytes=123456
        ottla topic create other
        seq 10 | ottla produce orders -p 0 -k old -H a=b -z zstd; seq 5 | ottla produce other",
        &[],
    );
    site.change("");
    site.check("ottla storage undelete bucket", "The backup lists no deleted topic. [..]");
    let state = format!(
        "{{ ottla consume orders {FORMAT} | sort; ottla config get --topic orders; ottla topic describe orders -o plain | \
         tail -n +2 | cut -f 1-7; ottla group describe billing -o plain | grep 'orders.[01]'; }}"
    );
    site.change(&format!(
        "seq 11 20 | ottla produce orders -p 0; seq 3 | ottla produce orders -p 1
        ottla topic delete-records orders -p 0 --before 4 --yes
        printf 'orders,0,7\norders,1,2\nother,0,1\n' > offsets; ottla group reset-offsets billing --from-file offsets --yes
        {state} > before"
    ));
    site.change("ottla topic delete orders --yes");
    site.check(
        &format!(
            "ottla storage undelete bucket -o plain
            ottla group reset-offsets billing -t other --to 3 --yes >/dev/null 2>&1
            ottla storage undelete bucket orders
            {state} | diff before -
            ottla consume other --group billing -n 1; ottla topic list -o plain | cut -f 1; ottla group list -o plain | cut -f 1
            echo new | ottla produce orders -p 0 -q; ottla consume orders -p 0 --from=-1 -n 1 -f '%o %s\\n'
            ottla storage undelete bucket orders"
        ),
        "orders\t20[..]Z\t3\t[..]
Restored topic orders as of 20[..]Z: partitions 3, offsets 19, groups 1.
4
orders
other
billing
20 new
ottla: topic orders exists, and stays as it is
  An earlier run has restored it. To get the old records once more, use --as orders-restored
[exit 1]",
    );
    site.check(
        "ottla storage undelete bucket order; echo $?; ottla storage undelete file://$PWD/tmp; echo $?; ottla storage undelete orders",
        "ottla: the backup lists no deleted topic order
  Did you mean orders?
8
ottla: the bucket has no complete backup of a broker[..]
4
ottla: orders is not the URL of a continuous backup
  The bucket comes first[..]
[exit 2]",
    );
}

#[test]
fn another_name_leaves_the_new_topic_alone() {
    let site = Site::new(&[]);
    site.change("ottla topic create orders; echo first | ottla produce orders");
    site.change("ottla topic delete orders --yes; ottla topic create orders");
    site.check(
        "ottla storage undelete bucket orders --as saved -o plain; ottla consume saved orders --until end",
        "saved\t20[..]Z\t1\t1\t0\nfirst",
    );
    site.change("ottla topic delete orders --yes");
    site.check(
        "ottla storage undelete bucket orders 2>&1 | tee output
        ottla storage undelete bucket orders $(grep -o -- '--as.*' output); ottla consume orders-earlier --until end",
        "An earlier topic had the same name. To get that one, use --as orders-earlier --at 20[..]
Restored topic orders as of [..]: partitions 1, offsets 0, groups 0.
Restored topic orders-earlier as of [..]: partitions 1, offsets 1, groups 0.
first",
    );
}

#[test]
fn a_deletion_that_the_bucket_lacks_comes_before_the_listed_ones() {
    let site = Site::new(&[]);
    site.change("ottla topic create orders; echo first | ottla produce orders");
    site.change("ottla topic delete orders --yes");
    site.change("ottla topic create orders; echo second | ottla produce orders");
    site.web.broker.signal(Signal::KILL);
    Site { shell: site.shell, web: Web::start(&[]) }.check(
        "ottla storage undelete bucket orders; ottla consume orders --until end",
        "An earlier topic had the same name. [..]\nRestored topic orders as of [..]\nsecond",
    );
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn the_copy_stops_before_the_disk_limit() {
    let site = Site::with_big_topic();
    let (web, disk) = on_small_disk(&["--set=log.retention.disk.percent=50"]);
    Site { shell: site.shell, web }.check(
        &format!(
            "{SLOW}
            slow; head -c 125M /dev/zero > {disk:?}/other; wait $!; echo $?; cat output; fast
            ottla storage undelete bucket big
            rm {disk:?}/other; ottla storage undelete bucket big
            ottla consume big {FORMAT} | sort | cksum | diff before -"
        ),
        "6
ottla: the broker's disk has reached its limit, so topic big is incomplete
  Free some space[..]
Continuing [..]
ottla: the topic needs [..] MiB, but the broker's disk has only 0 MiB free below log.retention.disk.percent=50
Continuing [..]
Restored topic big as of [..]: partitions 2, offsets 12000, groups 0.",
    );
}

#[test]
fn deleted_records_come_back_and_outlast_retention() {
    let site = Site::new(&[]);
    let time = site.change(
        r#"ottla topic create aged --set deletion.protection.enable=true --set retention.ms=7d; ottla topic create large --set retention.bytes=1000
        ottla topic create young
        for topic in aged young; do
            echo "{\"value\":\"old\",\"timestamp\":$(($(date +%s) - 156 * 3600))000}" | ottla produce $topic --json
        done
        seq 1000 | ottla produce large"#,
    );
    site.change("ottla topic delete-records large --before end --yes");
    site.check(
        &format!(
            "ottla storage undelete bucket large --as large2
            for topic in aged large young; do
                ottla storage undelete bucket $topic --as ${{topic}}2 --at {time}; ottla config get --topic ${{topic}}2 -o plain | cut -f 1,2
            done
            ottla storage undelete bucket none --at {time}"
        ),
        "ottla: topic large exists, so the command needs a time
  [..]--at TIME[..]
retention.ms is -1 now, because it could delete restored records within a day. To put it back, run
  ottla topic alter aged2 --set retention.ms=604800000
Restored topic aged2 [..]
deletion.protection.enable\ttrue
retention.ms\t-1
retention.bytes is -1 now, [..]
  ottla topic alter large2 --set retention.bytes=1000
Restored topic large2 as of [..]: partitions 1, offsets 1000, groups 0.
retention.bytes\t-1
Restored topic young2 [..]
ottla: the backup has no topic none at [..]
  Choose another time [..]
[exit 8]",
    );
}

/// Only a deletion makes a restore point here.
#[test]
fn records_come_back_that_were_deleted_right_after_their_arrival() {
    let site = Site::new(&["--set=bucket.interval.ms=3600000"]);
    assert!(eventually(|| site.web.get("/api/v1/findings")["backup"]["copied_at_ms"].is_number()));
    for (topic, mistake) in [
        ("orders", "ottla topic delete-records orders --before end --yes"),
        ("payments", "ottla topic delete payments --yes"),
        ("clicks", "ottla topic alter clicks --set retention.ms=1 --yes"),
    ] {
        site.run(&format!("ottla topic create {topic}; seq 3 | ottla produce {topic}; {mistake}"));
        let logged_time = || {
            let log = fs::read_to_string(site.web.dir.path().join("log")).unwrap();
            let mut lines = log.lines().filter(|line| line.contains(topic));
            lines.find_map(|line| Some(line.split_once("undelete --at ")?.1.split_once(')')?.0.to_owned()))
        };
        assert!(eventually(|| logged_time().is_some()), "{mistake}");
        let time = logged_time().unwrap();
        site.check(
            &format!(
                "ottla storage undelete bucket {topic} --at {time} --as {topic}-before >/dev/null
                ottla consume {topic}-before --until end"
            ),
            "1\n2\n3",
        );
    }
}

#[test]
fn deleted_records_that_the_restore_point_lacks_are_named() {
    let site = Site::new(&[]);
    let time = site.change("ottla topic create orders; seq 20 | ottla produce orders");
    site.change("seq 5 | ottla produce orders; ottla topic delete-records orders --before end --yes");
    site.check(
        &format!("ottla storage undelete bucket orders --as before --at {time}"),
        "warning: this restore point lacks the deleted offsets 20 to 24 of partition 0. [..]
Restored topic before as of [..]: partitions 1, offsets 20, groups 0.",
    );
}

#[test]
fn only_an_administrator_brings_a_topic_back() {
    let mut site = Site::new(&["--listen=SASL_PLAINTEXT://127.0.0.1:0", "--set=admin.password=the-secret"]);
    site.web.log_in("admin", "the-secret");
    site.change(
        r"for user in admin alice; do
            printf 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=%s\nsasl.password=the-secret\n' $user > $user
        done
        echo the-secret | ottla user add alice -t orders -F admin
        ottla quota set --default-user consumer_byte_rate=1 -F admin
        ottla topic create orders -F alice; echo tea | ottla produce orders -F alice",
    );
    site.change("ottla topic delete orders --yes -F admin; ottla quota unset --default-user consumer_byte_rate -F admin");
    site.check(
        "ottla storage undelete bucket orders -F alice; echo $?
        ottla storage undelete bucket orders -F admin; ottla consume orders --until end -F alice",
        "ottla: only an administrator can bring back a topic
  Log in as a super user[..]
7
Restored topic orders as of [..]: partitions 1, offsets 1, groups 0.
tea",
    );
}

#[test]
fn an_interrupted_restore_continues_and_keeps_no_segments() {
    Site::with_big_topic().check(
        &format!(
            "{SLOW}
            slow
            sleep 2; ls -ld tmp/* | cut -c 1-10; find tmp -name '*.log' -size +100k
            kill -TERM $!; wait $!; echo $?; cat output; ls tmp
            slow; eventually 'ls tmp/*/data'; kill -KILL $!; wait $! 2>/dev/null
            fast; ottla storage undelete bucket big
            ottla consume big {FORMAT} | sort | cksum | diff before -"
        ),
        "drwx------
130
ottla: interrupted
  The same command continues where this one has stopped.
Continuing the interrupted undelete, from the restore point [..]
Restored topic big as of [..]: partitions 2, offsets 12000, groups 0.",
    );
}

#[test]
fn damaged_records_end_the_restore() {
    // Small batches keep the damage out of the first one, whose time the command looks up.
    let script = "ottla topic create orders
        seq -f '%0100g' 3000 | ottla produce orders -X batch.size=16384";
    let site = Site::after(script, &[]);
    site.change("");
    site.change("ottla topic delete orders --yes");
    site.check(
        "dd if=/dev/zero of=$(find bucket/data -type f -size +200k) bs=1 seek=200000 count=9 conv=notrunc 2>/dev/null
        ottla storage undelete bucket orders --timeout 4s",
        "ottla: no record could be copied for 32s, so topic orders is incomplete
  [..]If records are damaged[..]
[exit 6]",
    );
}

#[test]
fn a_group_with_members_gets_its_offsets_by_a_printed_command() {
    let site = Site::new(&["--set=group.initial.rebalance.delay.ms=0"]);
    site.change(
        "ottla topic create orders other; seq 3 | ottla produce orders; echo a | ottla produce other
        ottla consume orders --group billing -n 2",
    );
    site.change("ottla topic delete orders --yes");
    site.check(
        "ottla consume other --group billing -q > member & eventually 'grep a member'
        ottla storage undelete bucket orders 2>&1 | tee output; kill $!; wait
        eval \"$(grep printf output)\" >/dev/null 2>&1; ottla consume orders --group billing -n 1",
        "warning: group billing has members, [..]
To give group billing its earlier offsets, stop its members, and run
  printf [..]
Restored topic orders as of [..]: partitions 1, offsets 3, groups 0.
3",
    );
}

#[test]
fn special_topics_come_back_into_another_broker_and_the_bucket_stays_unchanged() {
    let site = Site::after(
        "ottla config set --all-brokers log.cleaner.backoff.ms=100
        ottla topic create compacted --set cleanup.policy=compact --set segment.ms=1 --set min.cleanable.dirty.ratio=0
        for value in a b c; do echo $value | ottla produce compacted -k same; done
        eventually '[ $(ottla consume compacted --until end | head -1) != a ]'",
        &["--set=log.retention.check.interval.ms=100"],
    );
    site.change(
        "ottla topic create ordered -p 2 --set order.view=view; ottla topic create due
        ottla topic create later --set schedule.target=due
        ottla topic create tiered --set remote.storage.enable=true --set segment.ms=1 --set local.retention.bytes=0
        ottla queue create jobs; seq 3 | ottla produce jobs; ottla consume jobs --share jobs -n 1
        echo job | ottla produce later -H deliver-after=1h
        for value in a b c; do
            echo $value | ottla produce tiered
            echo $value | ottla produce ordered -p 1 --transactional-id done
        done",
    );
    let topics = "ordered view later tiered jobs";
    site.change(&format!("for topic in {topics}; do ottla consume $topic {FORMAT} > $topic; done"));
    // This transaction is open at the moment of the backup.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let kafka = Kafka::builder([site.web.broker.addresses[0].to_string()]).build().unwrap();
        let mut producer = kafka.producer().transactional_id("open").build_transactional().await.unwrap();
        let transaction = producer.begin().await.unwrap();
        transaction.enqueue(Record::new("ordered").value("undecided")).await.unwrap().await.unwrap();
        site.change("");
        site.web.broker.signal(Signal::KILL);
    });
    let site = Site { shell: site.shell, web: Web::start(&[]) };
    site.check(
        &format!(
            "objects() {{ find bucket -type f | sort | xargs cksum; }}; objects > objects
            for topic in {topics}; do
                [ $topic = view ] || ottla storage undelete bucket $topic | cut -d ' ' -f 1-3
                ottla consume $topic {FORMAT} | diff $topic -
                ottla consume $topic --until end -X isolation.level=read_uncommitted | tail -n 1
            done
            ottla consume jobs --share jobs -n 1
            ottla storage undelete bucket compacted; ottla consume compacted --until end -f '%o %s\\n' | grep -v '1 b'
            ottla config get --topic compacted -o plain | grep policy | cut -f 2; objects | diff objects -"
        ),
        "Restored the view view.
Restored topic ordered
c
c
The schedule delivers to due again. Restored waiting records: 1.
Restored topic later
job
warning: this broker refuses remote.storage.enable, so all records stay on its disk
Restored topic tiered
c
Queue jobs is paused until the topic is restored.
Restored topic jobs
3
2
Restored topic compacted [..]
2 c
compact",
    );
}

#[test]
fn an_undeleted_schedule_delivers_its_waiting_and_new_records_and_no_old_one() {
    for is_recreated in [false, true] {
        let site = Site::new(&[]);
        site.change(
            "ottla topic create mails; ottla topic create later --set schedule.target=mails
            echo old | ottla produce later; eventually 'ottla consume mails --until end | grep old'
            seq -f %0200000g 1 | ottla produce later -k large -H deliver-after=1h
            for key in kept cancelled; do echo a | ottla produce later -k $key -H deliver-after=2h; done
            ottla queue cancel later --key cancelled; ottla queue waiting later -o json > before",
        );
        site.change("ottla topic delete later --yes");
        if is_recreated {
            site.change("ottla topic create later; echo between | ottla produce later");
        }
        site.check(
            "ottla storage undelete bucket later --as other
            ottla storage undelete bucket later 2>&1 | grep schedule
            echo new | ottla produce later -q; eventually 'ottla consume mails --until end | grep new'
            ottla queue waiting later -o json | diff before -; ottla consume mails --until end | xargs",
            &format!(
                "ottla: topic later would lose its schedule for mails
  A view and a schedule come back only without --as. [..]
The schedule delivers to mails again. Restored waiting records: 2.
old {}new",
                if is_recreated { "between " } else { "" }
            ),
        );
    }
}

#[test]
fn an_undeleted_ordered_topic_has_its_view_unless_the_operator_accepts_the_loss() {
    let site = Site::new(&[]);
    site.change(
        "ottla topic create orders -p 2 --set order.view=all
        for value in 1 2 3; do echo $value | ottla produce orders -p $((value % 2)); done
        ottla consume all --group audit -n 1",
    );
    site.change("ottla topic delete orders --yes");
    site.check(
        "ottla storage undelete bucket orders --as plain
        ottla storage undelete bucket orders --as plain --accept-loss
        ottla storage undelete bucket orders
        echo 4 | ottla produce orders -p 0 -q; ottla consume all --group audit -n 3 -q",
        "ottla: topic orders would lose its view all
  [..] add --accept-loss.
Restored topic plain as of [..]: partitions 2, offsets 3, groups 0.
Restored the view all.
Restored topic orders as of [..]: partitions 2, offsets 3, groups 0.
2
3
4",
    );
}

#[test]
fn a_deleted_queue_gets_its_settings_back_and_waiting_letters_follow_the_restored_ones() {
    let site = Site::new(&[]);
    site.change(
        "ottla queue create other; ottla queue create q --set share.delivery.count.limit=1
        echo old | ottla produce q; ottla queue work q --idle 0s -- false
        eventually 'ottla consume dlq.q --until end | grep old'; echo new | ottla produce q; ottla config get --group q > before",
    );
    site.change("ottla queue delete q --yes");
    site.check(
        "ottla storage undelete bucket q; ottla config get --group q | diff before -",
        "Queue q is paused [..]\nRestored topic q as of [..]: partitions 1, offsets 2, groups 1.",
    );
    site.change(
        "ottla queue work q --idle 0s -- false; eventually 'ottla queue list -o plain | grep ^q.*1$'",
    );
    site.check(
        "ottla storage undelete bucket dlq.q | cut -d ' ' -f 1-3; ottla consume dlq.q -n 2",
        "Restored topic dlq.q\nold\nnew",
    );
}
