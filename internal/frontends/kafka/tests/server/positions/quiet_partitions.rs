//! Rule 2: an older partition gets the end at which the group has provably begun.

use super::*;

#[test]
fn the_first_commit_gives_a_quiet_partition_the_end_at_which_the_member_began() {
    let mut site = Site::with_history();
    let (mut consumer, member) = site.start_at_end();
    site.write(1, 4);
    assert_eq!(site.offset(1), NO_OFFSET);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!([site.offset(1), list_in(&mut consumer, "orders", 1, LATEST, -1)], [3, 7]);
}

#[test]
fn a_quiet_partition_gets_its_offset_at_a_later_commit_if_its_first_fetch_comes_late() {
    let mut site = Site::with_history();
    let (mut consumer, member) = site.member_without_offsets();
    site.read_from("orders", 0, LATEST);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!(site.offset(1), NO_OFFSET);
    site.read_from("orders", 1, LATEST);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!(site.offset(1), 3);
}

#[test]
fn a_quiet_partition_of_another_topic_gets_its_offset_unless_the_client_resets_by_topic() {
    for (version, expected) in [(7, 1), (4, NO_OFFSET)] {
        let mut site = Site::with_history();
        let other = create(&mut site.admin, "other", 1);
        produce(&mut site.admin, 9, &other, 0, &batch(&["history"]));
        let mut consumer = site.connect();
        let member = join_for(&mut consumer, "", &["orders", "other"]);
        let topic = |name: &'static str| OffsetFetchRequestTopic {
            name: name.into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let topics = Some(vec![topic("orders"), topic("other")]);
        consumer.call(version, &OffsetFetchRequest { group_id: GROUP.into(), topics, ..Default::default() });
        ["orders", "other"].into_iter().for_each(|topic| site.read_from(topic, 0, LATEST));
        site.commit_new_record(&mut consumer, &member);
        assert_eq!(committed(&mut site.admin, GROUP, &other, 0), expected);
    }
}

#[test]
fn an_empty_partition_gets_its_first_record_with_any_commit_of_a_member() {
    let mut site = Site::new();
    site.add_partition();
    let (mut consumer, member) = site.member_without_offsets();
    site.write(1, 4);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!(site.offset(1), 0);
}

#[test]
fn a_seek_of_kafkajs_to_the_end_of_a_partition_that_was_empty_stays() {
    let dir = scratch_dir();
    let mut site = Site::new();
    let setup = Setup { settings: members::AT_ONCE, clock: site.clock.clone(), ..Default::default() };
    site.broker = TestBroker::in_directory_with(dir.path(), &setup);
    site.admin = site.connect();
    site.orders = create(&mut site.admin, "orders", 2);
    let (mut consumer, member) = site.member_without_offsets();
    site.write(0, 5);
    site.commit_as(&mut consumer, &member, NO_OFFSET);
    assert_eq!([site.offset(0), site.offset(1)], [NO_OFFSET, 0]);
}

#[test]
fn a_member_with_earliest_keeps_its_backlog_beside_a_consumer_that_tails() {
    for case in [
        "reads both",
        "pauses one",
        "seeks in one",
        "seeks in one and pauses the other",
        "loses the older records",
    ] {
        let mut site = Site::with_history();
        let (mut consumer, member) = site.member_without_offsets();
        match case {
            "seeks in one" | "seeks in one and pauses the other" => site.read_from("orders", 0, LATEST),
            "loses the older records" => _ = delete_records::delete(&mut site.admin, 2, "orders", &[(0, 3)]),
            _ => site.read_from("orders", 0, EARLIEST),
        }
        if matches!(case, "reads both" | "seeks in one") {
            site.read_from("orders", 1, EARLIEST);
        } else {
            list_in(&mut consumer, "orders", 1, EARLIEST, -1);
        }
        if case != "seeks in one and pauses the other" {
            site.read_from("orders", 1, LATEST);
        }
        fetch_in(&mut site.connect(), "orders", 1, 3);
        site.commit_new_record(&mut consumer, &member);
        assert_eq!(site.offset(1), NO_OFFSET, "{case}");
    }
}

#[test]
fn a_later_question_of_a_member_that_has_fetched_its_backlog_notes_no_end() {
    for restarts in [false, true] {
        let dir = scratch_dir();
        let mut site = Site::with_history();
        let setup = Setup { settings: members::AT_ONCE, clock: site.clock.clone(), ..Default::default() };
        site.broker = TestBroker::in_directory_with(dir.path(), &setup);
        site.admin = site.connect();
        site.orders = create(&mut site.admin, "orders", 2);
        [0, 1].into_iter().for_each(|partition| _ = site.write(partition, 3));
        let (mut consumer, member) = site.member_without_offsets();
        [0, 1].into_iter().for_each(|partition| site.read_from("orders", partition, EARLIEST));
        if restarts {
            site.broker = TestBroker::start(&[]);
            site.broker = TestBroker::in_directory_with(dir.path(), &Setup { seed: 2, ..setup });
            site.admin = site.connect();
            consumer = site.connect();
        }
        // The application measures its own lag, and its library has fetched everything.
        for partition in [0, 1] {
            committed(&mut consumer, GROUP, &site.orders, partition);
            site.read_from("orders", partition, LATEST);
        }
        site.commit_new_record(&mut consumer, &member);
        assert_eq!(site.offset(1), NO_OFFSET, "{restarts}");
    }
}

#[test]
fn a_monitor_that_asks_for_other_topics_does_not_give_a_group_their_ends() {
    let mut site = Site::with_history();
    let other = create(&mut site.admin, "other", 1);
    let (mut consumer, member) = site.start_at_end();
    assert_eq!(committed(&mut site.admin, GROUP, &other, 0), NO_OFFSET);
    site.commit_new_record(&mut consumer, &member);
    assert_eq!([site.offset(1), committed(&mut site.admin, GROUP, &other, 0)], [3, NO_OFFSET]);
}

#[test]
fn a_commit_from_outside_the_group_proves_nothing() {
    let mut site = Site::with_history();
    let (mut consumer, member) = site.start_at_end();
    leave(&mut consumer, &member);
    site.write(0, 1);
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 4);
    assert_eq!(site.offset(1), NO_OFFSET);
}
