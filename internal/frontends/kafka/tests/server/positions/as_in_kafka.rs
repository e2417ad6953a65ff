//! The behavior that no rule may change.

use super::*;

#[test]
fn a_consumer_that_never_commits_tails_an_older_topic_after_each_start_and_each_rebalance() {
    let mut site = Site::with_history();
    for _ in 0..2 {
        let (mut consumer, member) = site.start_at_end();
        site.write(0, 3);
        let member = join(&mut consumer, &member.id);
        assert_eq!(committed(&mut consumer, GROUP, &site.orders, 0), NO_OFFSET);
        leave(&mut consumer, &member);
    }
}

#[test]
fn a_program_that_commits_with_metadata_outside_a_group_gets_no_position() {
    let mut site = Site::new();
    let offset =
        OffsetCommitRequestPartition { committed_metadata: Some("progress".into()), ..members::offset(0, 0) };
    members::commit(&mut site.admin, 9, &members::committing(9, GROUP, &site.orders, vec![offset]));
    site.add_partition();
    site.write(1, 5);
    assert_eq!([site.offset(0), site.offset(1)], [0, NO_OFFSET]);
}

#[test]
fn a_member_with_none_finds_no_offset_at_each_start_even_in_an_empty_partition() {
    let mut site = Site::new();
    site.add_partition();
    site.write(0, 3);
    for _ in 0..2 {
        let mut consumer = site.connect();
        let member = join(&mut consumer, "");
        assert_eq!([0, 1, 0, 1].map(|it| committed(&mut consumer, GROUP, &site.orders, it)), [NO_OFFSET; 4]);
        leave(&mut consumer, &member);
    }
}

#[test]
fn a_member_with_none_gets_its_error_after_lost_records() {
    let site = Site::with_lost_records();
    let mut consumer = site.connect();
    join(&mut consumer, "");
    for _ in 0..2 {
        assert_eq!(committed(&mut consumer, GROUP, &site.orders, 0), 2);
        assert_eq!(site.fetch(&mut consumer, 2), ErrorCode::OFFSET_OUT_OF_RANGE);
    }
}

#[test]
fn a_seek_beyond_the_end_resets_to_the_end() {
    let site = Site::with_lost_records();
    assert_eq!(list(&mut site.out_of_range_at(11), LATEST), 10);
}

#[test]
fn a_question_for_both_bounds_and_other_clients_see_the_true_end_during_a_reset() {
    let mut site = Site::with_lost_records();
    let mut consumer = site.out_of_range_at(2);
    for client in [&mut site.connect(), &mut consumer] {
        assert_eq!([list(client, EARLIEST), list(client, LATEST)], [5, 10]);
    }
    assert_eq!([list(&mut site.admin, LATEST), site.offset(0)], [10, 2]);
    assert_eq!(list(&mut consumer, LATEST), 5);
}
