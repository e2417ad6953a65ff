//! Plants a marker for each way to delete data, and searches all bytes of the data directory a day after the deletion.
//!
//! A marker's prefix tells its fate: `gone_` and `kept_`, or `key_` for the key of a tombstone, which goes a day later.

use std::{collections::BTreeSet, path::Path, sync::Arc, thread, time::Duration};

use ottla_mqtt::{MqttConfig, Routes};
use ottla_records::TimestampMs;
use ottla_storage::{Clock, ManualClock, SystemClock};
use ottla_testing_internal::{
    Setup, TestBroker, eventually,
    mqtt::client::{Client, Hello, Message},
};

use crate::cli::shell::Shell;

/// These pauses follow the real time. All other settings have their defaults.
const PAUSES: [&str; 2] = ["log.cleaner.backoff.ms=10", "log.retention.check.interval.ms=10"];
/// The broker has run for this long when the test deletes. Its first checks after the start are over by then.
const UPTIME: Duration = Duration::from_hours(50);

/// The record expires at the moment of the other deletions, and shares its open segment with a later one.
const PLANT_EXPIRING: &str = "
    ottla topic create expiring -p 1 --set retention.ms=180000000 --set message.timestamp.type=LogAppendTime
    echo gone_expired_ | ottla produce expiring";

const PLANT: &str = r#"
    echo kept_unexpired_ | ottla produce expiring
    for topic in head emptied deleted target; do ottla topic create $topic -p 1; done
    printf 'gone_head_\nkept_tail_\n' | ottla produce head
    echo gone_emptied_ | ottla produce emptied
    echo gone_topic_ | ottla produce deleted
    ottla consume head -g gone_group_ -n 1
    ottla topic create table -p 1 --set cleanup.policy=compact
    printf 'key_row_:gone_row_\nother:kept_row_\n' | ottla produce table -K:
    ottla topic create people -p 2 --set cleanup.policy=compact --set order.view=people-view
    printf 'key_person_:gone_person_\nother:kept_old_\nother:kept_new_\n' | ottla produce people -K: -p 0
    for topic in ordered ledger; do ottla topic create $topic -p 2 --set order.view=$topic-view; done
    echo gone_ordered_ | ottla produce ordered
    printf 'gone_ledger_\nkept_ledger_\n' | ottla produce ledger -p 0
    ottla topic create later -p 1 --set schedule.target=target
    printf 'a:gone_cancelled_\nb:kept_scheduled_\n' | ottla produce later -K: --header deliver-after=30d
    echo gone_delivered_ | ottla produce later --header deliver-after=1s
    for queue in discarded retried purged dropped failed; do ottla queue create $queue; done
    for queue in discarded retried purged dropped; do echo gone_${queue}_ | ottla produce $queue; done
    echo kept_letter_ | ottla produce failed
    for queue in discarded retried dropped failed; do
        ottla queue work $queue --reject-on 1 -- false & worker=$!
        eventually "ottla queue dead-letters $queue | grep 0:0"
        kill $worker; wait $worker || true
    done
    for name in gone_schema_ kept_schema_; do
        echo '{"type": "record", "name": "'$name'", "fields": []}' > schema.avsc
        ottla schema add ${name%%_*} schema.avsc
    done"#;

const DELETE: &str = r#"
    empty() { for topic; do ottla topic delete-records $topic --before end -y; done; }
    ottla topic delete-records head --before 1 -y
    ottla topic delete deleted -y
    ottla group delete gone_group_ -y
    printf 'key_row_:NULL\nnobody:NULL\n' | ottla produce table -K: --null NULL
    printf 'key_person_:NULL\nother:last\n' | ottla produce people -K: --null NULL -p 0
    ottla topic delete-records ledger -p 0 --before 1 --view-before 1 -y
    ottla queue cancel later --key a -y
    eventually 'ottla consume target --until end | grep gone_delivered_'
    ottla queue discard discarded --all -y
    ottla queue retry retried
    ottla queue purge purged -y
    ottla queue delete dropped -y
    empty emptied ordered later target discarded dlq.discarded retried dlq.retried purged failed mqtt
    ottla schema delete gone --permanent -y"#;

const MARKERS: &str = "gone_cancelled_ gone_delivered_ gone_discarded_ gone_dropped_ gone_emptied_ gone_expired_ gone_group_ \
    gone_head_ gone_ledger_ gone_ordered_ gone_purged_ gone_retained_ gone_retried_ gone_row_ gone_schema_ gone_session_ \
    gone_topic_ gone_will_ kept_ledger_ kept_letter_ kept_retained_ kept_row_ kept_scheduled_ kept_schema_ kept_tail_ \
    kept_unexpired_ key_row_ gone_person_ kept_new_ kept_old_ key_person_";

#[test]
fn deleted_data_leaves_the_data_directory_within_a_day() {
    let dir = tempfile::tempdir().unwrap();
    let start = TimestampMs(SystemClock::new().wall().0 - UPTIME.as_millis() as i64);
    let clock = Arc::new(ManualClock::at(start.0));
    let routes = Routes::new(Vec::new(), "mqtt").unwrap();
    let mqtt = MqttConfig { checkpoint_interval: Duration::from_millis(100), ..MqttConfig::new(routes) };
    let setup = Setup { settings: &PAUSES, clock: clock.clone(), mqtt: Some(mqtt), ..Setup::default() };
    let broker = TestBroker::in_directory_with(dir.path(), &setup);
    let shell = Shell::new(broker.address());
    let run = |script: &str| {
        let output = shell.run(&format!("set -e\n{script}"));
        assert!(!output.contains("[exit"), "{output}");
    };
    let expect = |prefixes: &[&str]| {
        let is_expected = |marker: &&str| prefixes.iter().any(|prefix| marker.starts_with(prefix));
        let expected = BTreeSet::from_iter(MARKERS.split(' ').filter(is_expected).map(String::from));
        let is_reached = eventually(|| {
            clock.advance(Duration::from_secs(2));
            search(&shell, dir.path()) == expected
        });
        assert!(is_reached, "expected {expected:?}, but found:\n{}", locate(&shell, dir.path()));
    };

    run(PLANT_EXPIRING);
    pass(&clock, UPTIME);
    run(PLANT);
    let will = Some(Message::new("wills/7", "gone_will_", 1));
    let mut device =
        Client::connect(broker.mqtt_address(), &Hello { will, ..Hello::persistent("gone_session_") });
    device.publish(&Message::retained("lamps/7", "gone_retained_", 1));
    device.publish(&Message::retained("lamps/8", "kept_retained_", 1));
    let is_retained = || shell.run("ottla consume __mqtt_state --until end").contains("kept_retained_");
    assert!(eventually(is_retained));
    expect(&["gone_", "kept_", "key_"]);

    device.publish(&Message::retained("lamps/7", "", 1));
    device.disconnect();
    Client::connect(broker.mqtt_address(), &Hello::new("gone_session_")).disconnect();
    run(DELETE);
    // The search advances the clock by the rest of the day at most.
    pass(&clock, Duration::from_mins(23 * 60 + 40));
    expect(&["kept_", "key_"]);
    pass(&clock, Duration::from_hours(24));
    expect(&["kept_"]);
    shell.check(
        "ottla consume table -n 1; ottla consume ledger --ordered --until end",
        "kept_row_\nkept_ledger_",
    );
    shell.check("ottla consume people --ordered --until end", "kept_old_\nkept_new_\nlast");
}

/// Advances the clock in steps, and lets the broker's threads see each.
fn pass(clock: &ManualClock, time: Duration) {
    const STEP: Duration = Duration::from_mins(20);
    for _ in 0..time.as_secs() / STEP.as_secs() {
        thread::park_timeout(Duration::from_millis(30));
        clock.advance(STEP);
    }
}

fn search(shell: &Shell, dir: &Path) -> BTreeSet<String> {
    locate(shell, dir).lines().filter_map(|line| Some(line.rsplit_once(':')?.1.to_owned())).collect()
}

/// A line `FILE:MARKER` for each file that has a marker.
fn locate(shell: &Shell, dir: &Path) -> String {
    shell
        .run(&format!("LC_ALL=C grep -r -a -o -s -E '(gone|kept|key)_[a-z]+_' '{}' | sort -u", dir.display()))
}
