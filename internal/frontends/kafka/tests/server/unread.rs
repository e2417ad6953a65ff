//! The conditions of groups that are stuck, lose records, or only look unhealthy. The clock moves by hand.

use std::{path::Path, sync::Arc, time::Duration};

use ottla_budget::block_thread_on;
use ottla_protocol::{
    ErrorCode,
    messages::{
        delete_topics::DeleteTopicsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        leave_group::LeaveGroupRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_storage::{Clock, ManualClock, conditions::Severity};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually, scratch_dir};

use crate::{
    delete_records::delete,
    members::{self, Member, commit_one},
    support::{CREATED, Topic, create, create_with, produce},
    transactions::producer::Producer,
};

const HOUR: u64 = 60;
const DAY: u64 = 24 * HOUR;
const SETTINGS: [&str; 4] = [
    members::AT_ONCE[0],
    "group.max.session.timeout.ms=2000000000",
    "log.retention.check.interval.ms=200",
    "log.cleaner.backoff.ms=200",
];

struct Site {
    client: TestClient,
    broker: TestBroker,
    clock: Arc<ManualClock>,
}

impl Site {
    fn start(dir: &Path, clock: Arc<ManualClock>) -> Self {
        // With the same seed, a restarted broker would give out the same topic ids again.
        let seed = clock.monotonic().as_secs();
        let broker = TestBroker::in_directory_with(
            dir,
            &Setup { settings: &SETTINGS, clock: clock.clone(), seed, ..Setup::default() },
        );
        broker.review_groups();
        Self { client: broker.client(), broker, clock }
    }

    fn new(dir: &Path) -> Self {
        Self::start(dir, Arc::new(ManualClock::at(CREATED)))
    }

    fn restart(self, dir: &Path) -> Self {
        let clock = self.clock.clone();
        drop(self);
        Self::start(dir, clock)
    }

    /// Lets minutes pass between two reviews.
    fn wait(&self, minutes: u64) {
        self.broker.review_groups();
        self.clock.advance(Duration::from_secs(60 * minutes));
        self.broker.review_groups();
    }

    /// Returns the new end.
    fn produce(&mut self, topic: &Topic, count: usize) -> i64 {
        let mut builder = BatchBuilder::new();
        let record = NewRecord { timestamp: self.clock.wall(), key: Some(b"k"), ..NewRecord::default() };
        (0..count).for_each(|_| builder.push(&record).unwrap());
        produce(&mut self.client, 9, topic, 0, &builder.build().unwrap()).base_offset + count as i64
    }

    fn fetch(&mut self, topic: &Topic, fetch_offset: i64) -> ErrorCode {
        let partitions =
            vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.name.into(), partitions, ..Default::default() }];
        self.client.call(12, &FetchRequest { topics, ..Default::default() }).responses[0].partitions[0]
            .error_code
    }

    /// Adds a member that subscribes to `orders`, and stays.
    fn join(&mut self, group: &'static str) -> Member {
        let mut request = members::joining(group, "");
        request.session_timeout_ms = 2_000_000_000;
        members::alone_as(&mut self.client, group, request)
    }

    fn leave(&mut self, member: &Member) {
        let group_id = member.group.into();
        let member_id = member.id.clone();
        let left = self.client.call(1, &LeaveGroupRequest { group_id, member_id, ..Default::default() });
        assert_eq!(left.error_code, ErrorCode::NONE);
    }

    /// Asks for the end of the partition, and fetches there.
    fn start_at_end(&mut self, topic: &Topic) {
        let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: topic.name.into(), partitions, ..Default::default() }];
        let answer =
            self.client.call(1, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
        // A connection reports an empty answer only once a second.
        self.clock.advance(Duration::from_secs(1));
        assert_eq!(self.fetch(topic, answer.topics[0].partitions[0].offset), ErrorCode::NONE);
    }

    /// The cases about groups with this severity, each as its code, its subject and its detail.
    fn cases(&self, severity: Severity) -> Vec<String> {
        let all =
            self.broker.broker().conditions().all().into_iter().filter(|it| it.cause.severity == severity);
        let cases = all.flat_map(|it| it.cases.into_iter().map(move |open| (it.cause.code, open.case)));
        let of_groups =
            cases.filter(|(_, case)| case.names.iter().any(|it| format!("{it:?}").starts_with("Group")));
        of_groups.map(|(code, case)| format!("{code} {}: {}", case.subject, case.detail)).collect()
    }

    #[track_caller]
    fn expect(&self, warnings: &[&str], notes: &[&str]) {
        assert_eq!([self.cases(Severity::Warning), self.cases(Severity::Note)], [warnings, notes]);
    }

    /// The subjects of a condition.
    fn subjects(&self, code: &str) -> Vec<String> {
        self.broker.broker().conditions().cases(code).into_iter().map(|it| it.subject).collect()
    }
}

#[test]
fn a_stopped_group_stays_stuck_across_a_restart_and_then_becomes_a_note() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create_with(&mut site.client, "orders", 1, &[("retention.ms", "-1")]);
    site.produce(&topic, 500);
    commit_one(&mut site.client, "billing", &topic, 0, 100);
    site.wait(4);
    site.expect(&[], &[]);
    site.wait(2);
    let stuck = ["group-stuck billing: records that wait in topic orders: 400, for at least 6 min"];
    site.expect(&stuck, &[]);
    let mut site = site.restart(dir.path());
    site.expect(&stuck, &[]);
    site.wait(26 * HOUR);
    assert_eq!([site.subjects("group-stuck"), site.subjects("group-stopped")], [&[][..], &["billing"]]);
    commit_one(&mut site.client, "billing", &topic, 0, 500);
    site.wait(0);
    site.expect(&[], &[]);
}

#[test]
fn one_outage_does_not_hide_the_next() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    let mut end = 0;
    for expected in [&["billing"][..], &["billing"], &[]] {
        commit_one(&mut site.client, "billing", &topic, 0, end);
        site.wait(0);
        end = site.produce(&topic, 5);
        site.wait(6);
        assert_eq!(site.subjects("group-stuck"), expected);
        site.wait(4);
    }
}

#[test]
fn a_large_loss_stays_listed_among_hundreds_of_small_ones() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let [orders, tests] = ["orders", "tests"].map(|it| create(&mut site.client, it, 1));
    site.produce(&orders, 3000);
    commit_one(&mut site.client, "payments", &orders, 0, 0);
    delete(&mut site.client, 2, "orders", &[(0, 3000)]);
    site.wait(1);
    site.produce(&tests, 1);
    (0..320).for_each(|it| commit_one(&mut site.client, &format!("ci-{it}"), &tests, 0, 0));
    delete(&mut site.client, 2, "tests", &[(0, 1)]);
    site.wait(1);
    let site = site.restart(dir.path());
    let large = "payments: a request has deleted 3000 unread records of topic orders";
    assert!(site.broker.cases("records-lost").iter().any(|it| it == large));
    let counts = || {
        let mut all = site.broker.broker().conditions().all().into_iter();
        all.find(|it| it.cause.code == "records-lost")
            .map(|it| (it.cases.len(), it.left_out, it.fingerprints.len()))
    };
    // The consumer history has 300 losses, and knows that there were more.
    assert_eq!(counts(), Some((100, 201, 200)));
    site.wait(26 * HOUR);
    assert_eq!(counts(), Some((0, 0, 0)));
}

#[test]
fn a_partition_that_compaction_has_emptied_is_no_loss() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let settings =
        [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1"), ("delete.retention.ms", "0")];
    let topic = create_with(&mut site.client, "orders", 1, &settings);
    commit_one(&mut site.client, "billing", &topic, 0, 0);
    let end = site.produce(&topic, 5);
    assert!(eventually(|| {
        site.wait(1);
        site.fetch(&topic, end - 1) == ErrorCode::OFFSET_OUT_OF_RANGE
    }));
    site.wait(1);
    assert_eq!(site.subjects("records-lost"), [""; 0]);
}

#[test]
fn a_slow_group_falls_behind_and_one_that_catches_up_does_not() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    site.produce(&topic, 2000);
    for minute in 0..20 {
        site.produce(&topic, 20);
        commit_one(&mut site.client, "slow", &topic, 0, minute);
        commit_one(&mut site.client, "quick", &topic, 0, 50 * minute);
        site.wait(1);
    }
    assert_eq!(site.subjects("group-falls-behind"), ["slow"]);
    assert_eq!(site.cases(Severity::Warning).len(), 1);
}

#[test]
fn a_member_that_never_commits_is_judged_by_its_fetches() {
    for (is_failing, expected) in [(false, &[][..]), (true, &["reader"])] {
        let dir = scratch_dir();
        let mut site = Site::new(dir.path());
        let topic = create(&mut site.client, "orders", 1);
        let mut end = 0;
        site.join("reader");
        for _ in 0..12 {
            let from = if is_failing { 0 } else { end };
            end = site.produce(&topic, 3);
            site.fetch(&topic, from);
            site.wait(1);
        }
        assert_eq!(site.subjects("group-stuck"), expected);
        // Now it hangs.
        site.produce(&topic, 3);
        (0..7).for_each(|_| site.wait(1));
        assert_eq!(site.subjects("group-stuck"), ["reader"]);
    }
}

#[test]
fn a_consumer_in_a_loop_of_crashes_stays_stuck_until_it_gets_past_its_record() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    site.produce(&topic, 500);
    for _ in 0..7 {
        let member = site.join("reader");
        assert_eq!(members::committed(&mut site.client, "reader", &topic, 0), -1);
        site.fetch(&topic, 0);
        site.leave(&member);
        site.wait(2);
    }
    assert_eq!(site.subjects("group-stuck"), ["reader"]);
    let mut site = site.restart(dir.path());
    site.join("reader");
    for (from, expected) in [(0, &["reader"][..]), (500, &["reader"]), (500, &[])] {
        site.fetch(&topic, from);
        site.wait(3);
        assert_eq!(site.subjects("group-stuck"), expected);
    }
}

/// Waits until the group `billing` has removed its member.
fn join_again(site: &mut Site, member: &Member) {
    let heartbeat = members::heartbeat_of(member);
    assert!(eventually(|| site.client.call(4, &heartbeat).error_code == ErrorCode::UNKNOWN_MEMBER_ID));
    site.join("billing");
}

fn delete_orders(site: &mut Site) {
    let request =
        DeleteTopicsRequest { topic_names: vec!["orders".into()], timeout_ms: 30_000, ..Default::default() };
    assert_eq!(site.client.call(4, &request).responses[0].error_code, ErrorCode::NONE);
}

#[test]
fn a_running_group_begins_a_topic_that_was_created_again_at_its_start_even_after_a_restart() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    create(&mut site.client, "orders", 1);
    let member = site.join("billing");
    delete_orders(&mut site);
    site.wait(1);
    let mut site = site.restart(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    join_again(&mut site, &member);
    assert_eq!(members::committed(&mut site.client, "billing", &topic, 0), 0);
}

#[test]
fn a_stopped_group_is_judged_by_its_position_in_a_topic_that_was_created_again() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    commit_one(&mut site.client, "billing", &topic, 0, 0);
    delete_orders(&mut site);
    let topic = create(&mut site.client, "orders", 1);
    // The coordinator stores the group's new offset in the background. The clock must not jump before that.
    let has_offset = || block_thread_on(site.broker.storage().groups().has_offsets("billing")).unwrap();
    site.broker.review_groups();
    assert!(eventually(has_offset));
    site.produce(&topic, 50);
    site.wait(6);
    assert_eq!(site.subjects("group-stuck"), ["billing"]);
    delete(&mut site.client, 1, "orders", &[(0, 20)]);
    site.wait(1);
    assert_eq!(
        site.broker.cases("records-lost"),
        ["billing: a request has deleted 20 unread records of topic orders"]
    );
}

#[test]
fn a_group_that_never_commits_has_an_explained_lag_and_loses_nothing() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    site.join("billing");
    let topic = create(&mut site.client, "orders", 1);
    site.produce(&topic, 50);
    assert_eq!(members::committed(&mut site.client, "billing", &topic, 0), 0);
    site.fetch(&topic, 50);
    delete(&mut site.client, 1, "orders", &[(0, 20)]);
    site.wait(6);
    assert_eq!(site.subjects("lag-explained"), ["billing"]);
    delete_orders(&mut site);
    site.wait(1);
    for code in ["group-stuck", "records-lost", "topic-deleted"] {
        assert_eq!(site.subjects(code), [""; 0], "{code}");
    }
}

#[test]
fn a_new_consumer_that_starts_at_the_end_of_a_new_topic_has_lost_nothing() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    site.produce(&topic, 30);
    site.fetch(&topic, 0);
    delete_orders(&mut site);
    let topic = create(&mut site.client, "orders", 1);
    site.produce(&topic, 50);
    site.client = site.broker.client();
    assert_eq!(crate::positions::list(&mut site.client, -1), 50);
    site.fetch(&topic, 50);
    site.wait(6);
    assert_eq!(site.subjects("records-lost"), [""; 0]);
}

#[test]
fn an_old_position_in_a_new_topic_is_a_loss_unless_the_consumer_or_its_group_goes_back() {
    for case in ["goes on", "goes back", "is a member"] {
        let dir = scratch_dir();
        let mut site = Site::new(dir.path());
        let topic = create(&mut site.client, "orders", 1);
        site.produce(&topic, 30);
        site.fetch(&topic, 0);
        let member = (case == "is a member").then(|| site.join("billing"));
        delete_orders(&mut site);
        let topic = create(&mut site.client, "orders", 1);
        site.produce(&topic, 50);
        // The broker knows only the old connection.
        site.client = site.broker.client();
        assert_eq!(site.fetch(&topic, 30), ErrorCode::NONE);
        if let Some(member) = member {
            join_again(&mut site, &member);
        }
        site.wait(0);
        if case == "goes back" {
            site.fetch(&topic, 0);
        }
        site.wait(1);
        site.wait(1);
        let loss = "topic orders: topic orders was created again, and a running consumer has skipped 30 records at its start";
        assert_eq!(
            site.broker.cases("records-lost"),
            Vec::from_iter((case == "goes on").then_some(loss)),
            "{case}"
        );
    }
}

#[test]
fn a_start_at_the_end_is_a_loss_unless_an_operator_has_chosen_it() {
    for is_reset in [false, true] {
        let dir = scratch_dir();
        let mut site = Site::new(dir.path());
        let topic = create(&mut site.client, "orders", 1);
        site.produce(&topic, 500);
        commit_one(&mut site.client, "billing", &topic, 0, 0);
        delete(&mut site.client, 2, "orders", &[(0, 100)]);
        site.wait(6);
        if is_reset {
            commit_one(&mut site.client, "billing", &topic, 0, 500);
        }
        site.join("billing");
        if is_reset {
            assert_eq!(site.fetch(&topic, 500), ErrorCode::NONE)
        } else {
            site.start_at_end(&topic)
        }
        site.wait(0);
        let skipped = "a consumer has started at the end of topic orders, and skipped 400 unread records; ";
        let deleted = "a request has deleted 100 unread records of topic orders";
        site.expect(
            &[&format!("records-lost billing: {}{deleted}", if is_reset { "" } else { skipped })],
            &[],
        );
    }
}

#[test]
fn records_wait_in_a_partition_without_a_commit_and_behind_an_open_transaction() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 2);
    site.produce(&topic, 7);
    let member = site.join("billing");
    site.leave(&member);
    commit_one(&mut site.client, "billing", &topic, 1, 0);
    site.wait(1);
    site.produce(&topic, 500);
    let mut site = site.restart(dir.path());
    delete(&mut site.client, 2, "orders", &[(0, 107)]);
    site.wait(0);
    site.expect(&["records-lost billing: a request has deleted 100 unread records of topic orders"], &[]);
    let producer = Producer { name: "job", id: -1, epoch: -1 }.init(&mut site.client, 5, 900_000).unwrap();
    producer.send(&mut site.client, 12, &topic, 0, 0).unwrap();
    site.produce(&topic, 50);
    delete_orders(&mut site);
    site.wait(0);
    let deleted = site.broker.cases("topic-deleted");
    assert!(
        deleted[0].starts_with("billing: topic orders was deleted with 451 unread records"),
        "{deleted:?}"
    );
}

#[test]
fn members_for_another_topic_do_not_hide_a_listener_that_has_died() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "mails", 1);
    site.produce(&topic, 500);
    commit_one(&mut site.client, "shop", &topic, 0, 0);
    site.join("shop");
    site.wait(6);
    assert_eq!(site.subjects("group-stuck"), ["shop"]);
    site.wait(26 * HOUR);
    assert_eq!([site.subjects("group-stuck"), site.subjects("group-stopped")], [&[][..], &["shop"]]);
}

#[test]
fn a_group_that_catches_up_more_slowly_than_its_records_age_is_at_risk() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create_with(&mut site.client, "orders", 1, &[("retention.ms", "3600000")]);
    site.produce(&topic, 500);
    for minute in 1..=50 {
        site.clock.advance(Duration::from_secs(60));
        commit_one(&mut site.client, "slow", &topic, 0, minute);
        site.wait(0);
        assert_eq!(site.subjects("records-at-risk").len(), usize::from(minute >= 45), "minute {minute}");
    }
}

#[test]
fn markers_aborted_records_and_open_transactions_are_no_fault_of_a_group() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    let mut producer =
        Producer { name: "job", id: -1, epoch: -1 }.init(&mut site.client, 5, 900_000).unwrap();
    for commits in [true, false, false] {
        producer.send(&mut site.client, 12, &topic, 0, 0).unwrap();
        producer = producer.end(&mut site.client, 5, commits).unwrap();
    }
    commit_one(&mut site.client, "billing", &topic, 0, 1);
    site.wait(10);
    site.expect(&[], &[]);
    producer.send(&mut site.client, 12, &topic, 0, 0).unwrap();
    site.wait(6);
    site.expect(
        &[],
        &["lag-explained billing: in topic orders, it waits for the open transaction of producer \"job\""],
    );
    delete(&mut site.client, 2, "orders", &[(0, 6)]);
    site.wait(0);
    assert_eq!(site.subjects("records-lost"), [""; 0]);
    assert_eq!(site.restart(dir.path()).cases(Severity::Warning), [""; 0]);
}

#[test]
fn a_loss_is_announced_and_counted_although_the_consumer_skips_at_once() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create_with(&mut site.client, "orders", 1, &[("retention.ms", "14400000")]);
    site.produce(&topic, 500);
    commit_one(&mut site.client, "billing", &topic, 0, 100);
    site.wait(2 * HOUR);
    assert_eq!(site.subjects("records-at-risk"), [""; 0]);
    site.wait(HOUR);
    let risk = "records-at-risk billing: unread records in topic orders: 400; retention.ms can delete the oldest in 60 min";
    assert_eq!(site.cases(Severity::Warning)[1], risk);
    site.clock.advance(Duration::from_secs(3700));
    assert!(ottla_testing_internal::eventually(|| site.fetch(&topic, 100) == ErrorCode::OFFSET_OUT_OF_RANGE));
    commit_one(&mut site.client, "billing", &topic, 0, 500);
    site.wait(0);
    let lost = ["records-lost billing: retention has deleted 400 unread records of topic orders"];
    site.expect(&lost, &[]);
    let site = site.restart(dir.path());
    site.expect(&lost, &[]);
    site.wait(26 * HOUR);
    site.expect(&[], &[]);
}

#[test]
fn a_stopped_group_reports_its_losses_once_and_a_reset_is_no_loss() {
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let topic = create(&mut site.client, "orders", 1);
    site.produce(&topic, 500);
    ["stopped", "reset"].into_iter().for_each(|group| commit_one(&mut site.client, group, &topic, 0, 0));
    site.wait(1);
    commit_one(&mut site.client, "reset", &topic, 0, 500);
    delete(&mut site.client, 2, "orders", &[(0, 100)]);
    site.wait(1);
    assert_eq!(site.subjects("records-lost"), ["stopped"]);
    let mut site = site.restart(dir.path());
    site.wait(26 * HOUR);
    site.wait(26 * HOUR);
    delete(&mut site.client, 2, "orders", &[(0, 150)]);
    site.wait(0);
    assert_eq!(site.cases(Severity::Warning), [""; 0]);
    let earlier = site.broker.cases("earlier-losses");
    assert_eq!(earlier, ["stopped: a request has deleted 150 unread records of topic orders"]);
}

#[test]
fn a_healthy_site_has_no_warning_after_its_third_day() {
    const STEP: u64 = 4;
    let dir = scratch_dir();
    let mut site = Site::new(dir.path());
    let events = create_with(
        &mut site.client,
        "events",
        1,
        &[("retention.ms", "172800000"), ("segment.ms", "21600000")],
    );
    let prices = create_with(
        &mut site.client,
        "prices",
        1,
        &[("cleanup.policy", "compact"), ("segment.ms", "3600000")],
    );
    let payments = create_with(
        &mut site.client,
        "payments",
        1,
        &[("message.timestamp.type", "LogAppendTime"), ("retention.ms", "7200000")],
    );
    let mut producer =
        Producer { name: "job", id: -1, epoch: -1 }.init(&mut site.client, 5, 900_000).unwrap();
    let mut ends = [0; 2];
    let mut paid = 0;
    let mut first_alerts = 0;
    for minute in (0..sample_or_full(5, 30) * DAY).step_by(STEP as usize) {
        // The live consumers are one step behind.
        commit_one(&mut site.client, "live", &events, 0, ends[0]);
        commit_one(&mut site.client, "cache", &prices, 0, ends[1]);
        // The nightly jobs run at slightly different times.
        if minute % DAY == (2 + minute / DAY % 3) * HOUR {
            commit_one(&mut site.client, "report", &events, 0, ends[0]);
            commit_one(&mut site.client, "export", &prices, 0, ends[1]);
        }
        ends = [site.produce(&events, 40), site.produce(&prices, 3)];
        // Payments come only by day. Each transaction takes 8 minutes, and every third one aborts.
        match (minute % DAY / HOUR, minute % (3 * STEP) / STEP) {
            (8..18, 0) => paid = producer.send(&mut site.client, 12, &payments, 0, 0).unwrap() + 1,
            (8..18, 2) => {
                let commits = minute % (9 * STEP) != 2 * STEP;
                producer = producer.end(&mut site.client, 5, commits).unwrap();
                if commits {
                    commit_one(&mut site.client, "ledger", &payments, 0, paid);
                }
            }
            _ => {}
        }
        site.wait(STEP);
        let warnings = site.cases(Severity::Warning);
        assert!(minute < 3 * DAY || warnings.is_empty(), "minute {minute}: {warnings:?}");
        first_alerts += warnings.len();
        if minute % (3 * DAY) == 2 * DAY + 20 * HOUR {
            site = site.restart(dir.path());
        }
    }
    let start = |topic: &Topic| {
        site.broker.broker().topics().named(topic.name).unwrap().partitions[0].bounds().log_start.0
    };
    assert!(first_alerts > 0 && start(&events) > 0 && start(&payments) > 0);
    assert_eq!(site.subjects("lag-explained").iter().filter(|it| *it == "report").count(), 1);
}
