//! The conditions of a broker without HTTP: how it measures them, and how `ottla doctor` shows them.

use std::{sync::Arc, time::Duration};

use ottla_client::{Kafka, block_on};
use ottla_health::catalogue::{BUCKET_NOT_SCRUBBED, TASK_FAILED};
use ottla_protocol::messages::{api_versions::ApiVersionsRequest, init_producer_id::InitProducerIdRequest};
use ottla_records::{BatchBuilder, ProducerEpoch, ProducerId, Sequence};
use ottla_storage::{
    Clock, ManualClock, SystemClock,
    conditions::{AFTER_REFUSAL, Case, Cause, Command, Severity},
};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, eventually};

use super::shell::Shell;
use crate::http::traffic::{create, produce};

const FINDINGS: &str = "ottla doctor -o plain | grep finding | tr '\\t' '|'";
const MINUTE: Duration = Duration::from_secs(60);

/// A cause of a later release.
static NEW: Cause = Cause {
    code: "new",
    severity: Severity::Warning,
    what: "Something is new.",
    why: "It matters.",
    fix: "Look at it:",
    command: Command::client("ottla group describe"),
    ends_after: AFTER_REFUSAL,
    ..TASK_FAILED
};

#[test]
fn doctor_does_not_call_a_bucket_well_before_its_first_scrub() {
    let (broker, _clock, shell) = with_manual_clock();
    broker.broker().conditions().set(&BUCKET_NOT_SCRUBBED, vec![Case::of_broker(&"it has not looked")]);
    shell.check(
        "ottla doctor | tail -4",
        "skipped  bucket [..]\n[..]not checked: at broker 0, it has not looked[..]\n\nFound no fault. Could not complete 1 check.",
    );
}

#[test]
fn doctor_shows_a_cause_that_it_does_not_know_with_its_age_and_its_gaps() {
    let (broker, clock, shell) = with_manual_clock();
    let table = broker.broker().conditions();
    let address = broker.address();
    for _ in 0..2 {
        table.raise(&NEW, Case::of_broker(&"it fails").with_argument("-it's"));
        clock.advance(MINUTE);
    }
    shell.check(
        &FINDINGS.replace("doctor", &format!("doctor -b {address}")),
        &format!(
            "conditions|finding|new|broker 0|it fails (first seen 2 min ago, last 60 s ago)|\
             ottla group describe -b {address} -- '-it'\\''s'\n[exit 6]"
        ),
    );
    table.set(&NEW, (0..103).map(|it| Case::new(&it.to_string(), &"").with_argument("a\nb")).collect());
    shell.check(
        &format!("{FINDINGS} | tail -2"),
        "conditions|finding|new|99||\nconditions|finding|new|broker 0|at least 3 cases [..]|\n[exit 6]",
    );
    table.set(&NEW, Vec::new());
    shell.check("ottla doctor | tail -1", "All is well.");
    table.set_unknown(&NEW, &"no answer");
    shell.check(
        "ottla doctor | tail -3",
        "[..]not checked: at broker 0, new: no answer\n\nFound no fault. Could not complete 1 check.",
    );
}

#[test]
fn a_long_transaction_is_measured_without_a_reader() {
    let (broker, clock, shell) = with_manual_clock();
    let mut client = broker.client();
    create(&mut client, "a", 1);
    let transactional_id = Some("import".into());
    let init =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms: 900_000, ..Default::default() };
    let it = client.call(4, &init);
    let batch = BatchBuilder::new().producer(
        ProducerId(it.producer_id),
        ProducerEpoch(it.producer_epoch),
        Sequence(0),
    );
    let (mut request, _) = produce("a", batch.transactional(), 1, b"");
    request.transactional_id = init.transactional_id;
    client.call(12, &request);

    let cases = || broker.broker().conditions().cases("transaction-long").len();
    clock.advance(6 * MINUTE);
    assert!(eventually(|| cases() == 1));
    // Doctor finds it itself only with the lower limit, because the clock of its machine has not advanced.
    for (limit, detail) in [("5m", "6 minutes"), ("1ms", "[..] s of at most 900 s")] {
        shell.check(
            &FINDINGS.replace("doctor", &format!("doctor --max-transaction-age {limit}")),
            &format!("producers|finding|transaction-long|import|open for {detail}[..]|ottla transaction describe import\n[exit 6]"),
        );
    }
    shell.check("ottla doctor --max-transaction-age 1h | tail -1", "All is well.");
    shell.run("ottla transaction abort import --yes");
    clock.advance(MINUTE);
    assert!(eventually(|| cases() == 0));
}

#[test]
fn records_that_wait_for_a_missing_target_show_once() {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    shell.run("ottla topic create later --set schedule.target=now; echo x | ottla produce later");
    let case = "now: the topic does not exist; records that wait: 1";
    assert!(eventually(|| broker.measured("schedule-blocked") == [case]));
    shell.check(FINDINGS, "queues|finding|schedule-blocked|later|[..]|ottla topic create now\n[exit 6]");
    shell.check("ottla topic create now >/dev/null; ottla doctor | tail -1", "All is well.");
}

#[test]
fn a_note_of_the_broker_excuses_a_lag_unless_the_user_gives_a_limit() {
    let (broker, clock, shell) = with_manual_clock();
    shell.run(
        "ottla topic create t -p 1; ottla group reset-offsets g -t t --to beginning -y; seq 10001 | ottla produce t -q",
    );
    let codes = "ottla doctor -o plain $FLAGS | grep finding | cut -f1,3";
    shell.check(codes, "groups\tlag-without-members\n[exit 6]");
    for _ in 0..28 {
        clock.advance(60 * MINUTE);
        broker.review_groups();
    }
    assert_eq!(broker.measured("group-stopped").len(), 1);
    shell.check("ottla doctor -o plain | grep ^groups | cut -f2", "ok\nnote");
    shell.check(&format!("FLAGS=--max-lag=10000; {codes}"), "groups\tlag-without-members\n[exit 6]");
    shell.check("ottla topic delete-records t --before 1 -y >/dev/null 2>&1", "");
    broker.review_groups();
    shell.check(codes, "groups\trecords-lost\n[exit 6]");
}

#[test]
fn notes_leave_all_well() {
    assert_eq!(TestBroker::start(&[]).measured("durability"), [""; 0]);
    let broker = TestBroker::start(&["durability=os"]);
    let mut client = broker.client();
    client.call(0, &ApiVersionsRequest::default());
    // A storage in memory answers too quickly for real requests to fill the window.
    let window = &broker.broker().metrics().connections.all()[0].usage.window;
    for _ in 0..100 {
        (0..5).for_each(|_| window.begin(16_000));
        (0..5).for_each(|_| window.end());
    }
    Shell::new(broker.address()).check(
        "ottla doctor | tail -5",
        "ok       conditions  reported by 1 of 1 broker\n[..]it has durability=os[..]\n[..]batch.size=1048576[..]\n\nAll is well.",
    );
    drop(client);
    assert!(eventually(|| broker.measured("limited-producer").is_empty()));
}

#[test]
fn a_registry_that_is_almost_full_shows_until_subjects_are_deleted() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let admin = Kafka::builder([broker.address().to_string()]).build().unwrap().admin();
    block_on(admin.describe_cluster()).unwrap();
    let call = |route: &str, subject: usize, rest: &str| {
        let call = format!("registry {route}/{subject:01000}{rest}");
        let answer = block_on(admin.operate(0, call.into())).unwrap().unwrap();
        assert!(answer.starts_with(b"200"), "{answer:?}");
    };
    let until_almost_full = || (0..).take_while(|_| !broker.broker().registry().size().is_almost_full);
    // Settings fill most of the memory, because they need far fewer calls than subjects.
    let settings = format!("\n{}", serde_json::json!({"compatibilityGroup": "g".repeat(1000)}));
    until_almost_full().for_each(|subject| call("PUT /config", subject, &settings));
    call("DELETE /config", 0, "\n");
    assert_eq!(broker.measured("memory-short"), [""; 0]);
    for subject in until_almost_full() {
        call("POST /subjects", subject, concat!("/versions\n", r#"{"schema": "\"int\""}"#));
    }
    assert!(matches!(&broker.measured("memory-short")[..], [case] if case.starts_with("schemas: ")));
    call("DELETE /subjects", 0, "\n");
    call("DELETE /subjects", 0, "?permanent=true\n");
    assert_eq!(broker.measured("memory-short"), [""; 0]);
}

fn with_manual_clock() -> (TestBroker, Arc<ManualClock>, Shell) {
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let setup = Setup { clock: clock.clone(), ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let shell = Shell::new(broker.address());
    (broker, clock, shell)
}
