//! Rule 3: a reset after lost records leads to the first record that exists.

use super::*;

#[test]
fn a_reset_after_lost_records_leads_to_the_first_record_for_five_minutes() {
    let site = Site::with_lost_records();
    let mut consumer = site.out_of_range_at(2);
    assert_eq!(list(&mut consumer, LATEST), 5);
    site.wait(299);
    assert_eq!(list(&mut consumer, LATEST), 5);
    site.wait(1);
    assert_eq!(list(&mut consumer, LATEST), 10);
}

#[test]
fn no_other_connection_shares_a_reset() {
    let site = Site::with_lost_records();
    let _consumers = [12, KAFKAJS_FETCH].map(|version| site.out_of_range_in(version, 2));
    assert_eq!(list(&mut site.connect(), LATEST), 10);
}

#[test]
fn a_member_that_gives_up_its_commit_gets_the_first_record_only_after_lost_records() {
    let mut site = Site::with_lost_records();
    let mut consumer = site.connect();
    let member = join(&mut consumer, "");
    for expected in [5, NO_OFFSET] {
        site.commit_as(&mut consumer, &member, NO_OFFSET);
        assert_eq!(site.offset(0), expected);
    }
}

#[test]
fn a_reset_from_a_position_of_a_deleted_topic_leads_to_the_first_record() {
    let mut site = Site::new();
    site.write(0, 10);
    site.recreate();
    site.write(0, 4);
    assert_eq!(list(&mut site.out_of_range_at(11), LATEST), 4);
    assert_eq!(list(&mut site.out_of_range_at(10), LATEST), 0);
}

#[test]
fn a_connection_cannot_continue_at_its_old_position_in_a_longer_new_topic() {
    for case in ["continues", "asks for the end", "seeks back", "is sarama", "has a commit there", "is new"] {
        let mut site = Site::new();
        let mut consumer = site.connect();
        site.write(0, 10);
        site.write(0, 10);
        assert_eq!(site.fetch(&mut consumer, 10), ErrorCode::NONE);
        site.recreate();
        site.write(0, 20);
        match case {
            "continues" => {
                assert_eq!(site.fetch(&mut consumer, 20), ErrorCode::OFFSET_OUT_OF_RANGE);
                assert_eq!(list(&mut consumer, LATEST), 0);
            }
            "asks for the end" => assert_eq!(list(&mut consumer, LATEST), 20),
            "seeks back" => assert_eq!(site.fetch(&mut consumer, 5), ErrorCode::NONE),
            "is sarama" => greet_as(&mut consumer, "sarama"),
            "has a commit there" => commit_one(&mut site.admin, GROUP, &site.orders, 0, 20),
            _ => consumer = site.connect(),
        }
        assert_eq!(site.fetch(&mut consumer, 20), ErrorCode::NONE, "{case}");
    }
}

#[test]
fn a_removed_member_cannot_commit_its_old_position_as_an_outsider() {
    let mut site = Site::new();
    let mut consumer = site.connect();
    let member = join(&mut consumer, "");
    site.recreate();
    site.write(0, 100);
    let heartbeat = members::heartbeat_of(&member);
    assert!(eventually(|| consumer.call(4, &heartbeat).error_code == ErrorCode::UNKNOWN_MEMBER_ID));
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 40, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }];
    let answer =
        consumer.call(8, &OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() });
    assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(site.offset_for_member(GROUP, "orders", &site.orders), 0);
}

#[test]
fn each_connection_that_has_read_a_deleted_topic_starts_the_next_at_its_first_record() {
    let mut site = Site::new();
    site.write(0, 10);
    let mut consumers = [(); 4].map(|()| site.connect());
    consumers.iter_mut().for_each(|it| assert_eq!(site.fetch(it, 10), ErrorCode::NONE));
    site.recreate();
    site.write(0, 100);
    site.wait(3600);
    for consumer in &mut consumers {
        assert_eq!((site.fetch(consumer, 10), list(consumer, LATEST)), (ErrorCode::OFFSET_OUT_OF_RANGE, 0));
    }
}

#[test]
fn a_seek_beyond_the_end_of_a_new_topic_resets_to_the_end_once_the_connection_has_read_there() {
    let mut site = Site::new();
    site.write(0, 10);
    site.recreate();
    site.write(0, 4);
    let mut consumer = site.connect();
    assert_eq!(
        [4, 8].map(|it| site.fetch(&mut consumer, it)),
        [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE]
    );
    assert_eq!(list(&mut consumer, LATEST), 4);
}

#[test]
fn librdkafka_may_repeat_its_question_for_five_seconds_in_a_new_topic() {
    let mut site = Site::new();
    site.write(0, 10);
    site.recreate();
    site.write(0, 4);
    let mut consumer = site.connect();
    greet_as(&mut consumer, "librdkafka");
    assert_eq!(
        [10, 0].map(|it| site.fetch(&mut consumer, it)),
        [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::NONE]
    );
    assert_eq!(list(&mut consumer, LATEST), 0);
    site.wait(5);
    assert_eq!(list(&mut consumer, LATEST), 4);
}

#[test]
fn our_admin_client_sees_the_true_end_during_a_reset_of_its_consumer() {
    let site = Site::with_lost_records();
    let mut client = site.out_of_range_at(2);
    greet_as(&mut client, "ottla-client");
    assert_eq!([list(&mut client, LATEST), list_in_epoch(&mut client, LATEST, 0)], [10, 5]);
}

#[test]
fn a_reset_of_librdkafka_between_its_questions_for_the_bounds_leads_to_the_first_record() {
    let site = Site::with_lost_records();
    let mut client = site.out_of_range_at(2);
    greet_as(&mut client, "librdkafka");
    let answers = [(EARLIEST, -1), (LATEST, 0), (LATEST, -1)]
        .map(|(time, epoch)| list_in_epoch(&mut client, time, epoch));
    assert_eq!(answers, [5, 5, 10]);
}

#[test]
fn a_successful_fetch_ends_a_reset() {
    let site = Site::with_lost_records();
    let mut consumer = site.connect();
    greet_as(&mut consumer, "librdkafka");
    assert_eq!(
        [2, 5].map(|it| site.fetch(&mut consumer, it)),
        [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::NONE]
    );
    assert_eq!([list(&mut consumer, LATEST), list(&mut site.connect(), LATEST)], [10, 10]);
}

#[test]
fn only_a_member_that_uses_sarama_gets_its_commit_raised_to_the_first_record() {
    let site = Site::with_lost_records();
    let mut member = site.connect();
    join(&mut member, "");
    let offset = |client: &mut TestClient, software| {
        greet_as(client, software);
        committed(client, GROUP, &site.orders, 0)
    };
    assert_eq!(offset(&mut member, "sarama"), 5);
    assert_eq!([offset(&mut site.connect(), "sarama"), offset(&mut member, "librdkafka")], [2, 2]);
}
