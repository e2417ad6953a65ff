//! Commits, pauses and seeks from other threads, and commits of chosen offsets.

use ottla_client::{
    ErrorKind, blocking,
    config::OffsetReset,
    consumer::{Ack, StartAt},
};
use ottla_testing::{Action, ErrorCode, Filter};

use super::*;

fn handle_of(member: &GroupConsumer) -> blocking::ConsumerHandle {
    member.handle().into_blocking()
}

#[test]
fn a_handle_works_while_the_owner_waits() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        let mut member = fake.member_with(|it| it.auto_commit(false));
        let handle = handle_of(&member);
        let (sender, received) = std::sync::mpsc::channel();
        let owner = thread::spawn(move || (0..4).for_each(|_| sender.send(next(&mut member)).unwrap()));
        let receive = || received.recv_timeout(PATIENCE).unwrap();
        fake.append(1);
        receive().ack();
        handle.commit().unwrap();
        assert_eq!(fake.committed(), Some(1));
        handle.pause(TOPIC, 0).unwrap();
        fake.append(1);
        assert!(received.recv_timeout(ms(200)).is_err());
        handle.resume(TOPIC, 0).unwrap();
        let second = receive();
        handle.seek(TOPIC, 0, StartAt::Earliest).unwrap();
        assert_eq!((second.offset(), second.ack()), (1, Ack::Revoked));
        assert_eq!([receive().offset(), receive().offset()], [0, 1]);
        owner.join().unwrap();
    });
}

#[test]
fn a_handle_works_while_the_owner_is_in_the_middle_of_a_batch() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(9);
    let mut member = fake.member_with(|it| it.auto_commit(false));
    let handle = handle_of(&member);
    next(&mut member).ack();
    handle.commit().unwrap();
    handle.pause(TOPIC, 0).unwrap();
    assert!(member.try_recv().unwrap().is_none());
    handle.resume(TOPIC, 0).unwrap();
    assert_eq!((fake.committed(), next(&mut member).offset()), (Some(1), 1));
    handle.seek(TOPIC, 0, StartAt::Offset(6)).unwrap();
    assert_eq!(member.position(TOPIC, 0), Some(6));
    assert_eq!(next(&mut member).offset(), 6);
    // The paused records are from before the seek, so they must not come back.
    handle.pause(TOPIC, 0).unwrap();
    handle.seek(TOPIC, 0, StartAt::Offset(3)).unwrap();
    assert!(member.try_recv().unwrap().is_none());
    handle.resume(TOPIC, 0).unwrap();
    let records = block_on(member.recv_batch()).unwrap();
    assert_eq!(Vec::from_iter(records.iter().map(|it| it.offset())), Vec::from_iter(3..9));
    assert_eq!(handle.pause(TOPIC, 1).unwrap_err().kind(), ErrorKind::UnknownTopic);
    assert_eq!(handle.assignment(), [(TOPIC.into(), 0)]);
}

#[test]
fn pauses_from_another_thread_lose_and_repeat_no_record() {
    const COUNT: i64 = 3000;
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    (0..COUNT / 30).for_each(|_| fake.append(30));
    let mut member = fake.member_with(|it| it.max_partition_fetch_bytes(2000).max_batch_records(70));
    let handle = handle_of(&member);
    let pausing = thread::spawn(move || {
        while handle.pause(TOPIC, 0).and_then(|()| handle.resume(TOPIC, 0)).is_ok() {
            thread::yield_now();
        }
    });
    let mut offsets = Vec::new();
    while offsets.len() < COUNT as usize {
        offsets.push(next(&mut member).offset());
        if offsets.len() < COUNT as usize {
            offsets.extend(block_on(member.recv_batch()).unwrap().iter().map(|it| it.offset()));
        }
    }
    drop(member);
    pausing.join().unwrap();
    assert_eq!(offsets, Vec::from_iter(0..COUNT));
}

#[test]
fn a_run_with_small_batches_handles_each_record_and_follows_a_seek() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(9);
    let member = fake.member_with(|it| it.max_batch_records(2));
    let handle = member.handle();
    let mut offsets = Vec::new();
    let (stop, mut stopped) = tokio::sync::mpsc::unbounded_channel();
    let run = member.run(1, |record| {
        offsets.push(record.offset());
        let result = if offsets.len() == 6 { handle.seek(TOPIC, 0, StartAt::Offset(4)) } else { Ok(()) };
        if record.offset() == 8 {
            stop.send(()).unwrap();
        }
        async { result }
    });
    block_on(run.until(stopped.recv()).into_future()).unwrap();
    assert_eq!((offsets, fake.committed()), (Vec::from_iter((0..6).chain(4..9)), Some(9)));
}

#[test]
fn a_consumer_without_membership_has_a_handle() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(5);
    let mut consumer = fake.consumer(fake.client()).build().unwrap().into_blocking();
    consumer.assign([(TOPIC, 0, StartAt::Earliest)]);
    let handle = consumer.handle();
    assert_eq!(consumer.recv().unwrap().offset(), 0);
    handle.seek(TOPIC, 0, StartAt::Offset(3)).unwrap();
    handle.commit_offsets([(TOPIC, 0, 1)]).unwrap();
    assert_eq!((consumer.recv().unwrap().offset(), fake.committed()), (3, Some(1)));
    assert_eq!(handle.commit().unwrap_err().kind(), ErrorKind::Config);
    drop(consumer);
    assert_eq!(handle.commit_offsets([(TOPIC, 0, 2)]).unwrap_err().kind(), ErrorKind::Closed);
}

#[test]
fn the_calls_of_a_handle_end_when_the_member_is_dropped() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    let member = fake.member_with(|it| it.auto_commit(false));
    let handle = handle_of(&member);
    let held = fake.cluster.on_request(Filter::api(ApiKey::OFFSET_COMMIT), Action::Hold);
    let calls = [1, 2, 3].map(|offset| {
        let handle = handle.clone();
        thread::spawn(move || handle.commit_offsets([(TOPIC, 0, offset)]))
    });
    held.wait_for_hits(1);
    drop(member);
    for call in calls {
        let kind = call.join().unwrap().unwrap_err().kind();
        assert!(matches!(kind, ErrorKind::Closed | ErrorKind::Fenced), "{kind:?}");
    }
    let later = [
        handle.commit(),
        handle.pause(TOPIC, 0),
        handle.resume(TOPIC, 0),
        handle.seek(TOPIC, 0, StartAt::Latest),
    ];
    assert_eq!(later.map(|it| it.unwrap_err().kind()), [ErrorKind::Closed; 4]);
    held.remove();
    assert!(eventually(|| fake.cluster.group_members(GROUP).is_empty()));
}

#[test]
fn commits_that_wait_behind_others_time_out() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    let builder = fake.consumer(fake.client().call_timeout(ms(500))).auto_commit(false);
    let mut member = builder.subscribe([TOPIC]).unwrap();
    rebalance(&mut member);
    let busy = Action::Fail(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    let _busy = fake.cluster.on_request(Filter::api(ApiKey::OFFSET_COMMIT), busy);
    let handle = member.handle();
    let begun = Instant::now();
    let calls = (0..100).map(|offset| handle.commit_offsets([(TOPIC, 0, offset)]));
    for result in block_on(futures_util::future::join_all(calls)) {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Timeout);
    }
    assert!(begun.elapsed() < PATIENCE, "each call has waited for its own timeout");
}

#[test]
fn automatic_commits_keep_a_chosen_offset_until_a_later_acknowledgement() {
    in_each_mode(|mode| {
        // The offset to choose after the acknowledgement of record 3, the next acknowledgement, and the last commit.
        for (chosen, acked, expected) in [(6, 4, 6), (6, 7, 8), (2, 0, 2), (2, 2, 3), (50, 8, 50)] {
            let fake = GroupCluster::new(mode, NEVER);
            fake.append(9);
            let mut member = fake.member();
            let read = [(); 9].map(|()| next(&mut member));
            read[3].ack();
            fake.cluster.wait_for_committed(GROUP, TOPIC, 0, 4);
            block_on(member.commit_offsets([(TOPIC, 0, chosen)])).unwrap();
            assert_eq!((fake.committed(), member.committed(TOPIC, 0)), (Some(chosen), Some(chosen)));
            read[acked].ack();
            block_on(member.close()).unwrap();
            assert_eq!(fake.committed(), Some(expected));
        }
    });
}

#[test]
fn a_chosen_offset_commits_no_other_partition_and_delays_no_automatic_commit() {
    for auto_commit in [false, true] {
        let fake = GroupCluster::on(Cluster::builder().topic(TOPIC, 2), Mode::Eager, NEVER);
        let mut member = fake.member_with(|it| it.auto_commit(auto_commit).commit_interval(ms(300)));
        fake.append(1);
        next(&mut member).ack();
        let handle = handle_of(&member);
        let begun = Instant::now();
        handle.commit_offsets([(TOPIC, 1, 0)]).unwrap();
        while auto_commit && fake.committed() != Some(1) && begun.elapsed() < PATIENCE {
            handle.commit_offsets([(TOPIC, 1, 0)]).unwrap();
        }
        assert_eq!(fake.committed(), auto_commit.then_some(1));
        assert_eq!(fake.cluster.committed(GROUP, TOPIC, 1), Some(0));
    }
}

#[test]
fn a_member_commits_a_chosen_offset_only_while_it_owns_the_partition() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        fake.cluster.create_topic("others", 1);
        let mut member = fake.member_with(|it| it.auto_commit(false));
        let handle = handle_of(&member);
        let refusal =
            |offsets: &[(&str, i32, i64)]| handle.commit_offsets(offsets.iter().copied()).unwrap_err();
        let foreign = refusal(&[(TOPIC, 0, 1), ("others", 0, 1)]);
        assert_eq!((foreign.kind(), foreign.topic()), (ErrorKind::Fenced, Some("others")));
        assert_eq!((refusal(&[(TOPIC, 0, -1)]).kind(), fake.committed()), (ErrorKind::Config, None));

        member.subscribe(["others"]).unwrap();
        assert!(matches!(rebalance(&mut member), Rebalance::Revoking(_)));
        handle.commit_offsets([(TOPIC, 0, 2)]).unwrap();
        assert!(matches!(rebalance(&mut member), Rebalance::Assigned(_)));
        assert_eq!((refusal(&[(TOPIC, 0, 3)]).kind(), fake.committed()), (ErrorKind::Fenced, Some(2)));
    });
}

#[test]
fn a_partition_that_was_lost_and_came_back_takes_no_commit_until_the_program_knows() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        let mut member = fake.member_with(|it| it.auto_commit(false));
        let handle = handle_of(&member);
        fake.append(2);
        next(&mut member).ack();
        let fetches = || fake.cluster.counts().requests_of(ApiKey::OFFSET_FETCH);
        let before = fetches();
        assert!(fake.cluster.expel(GROUP, &fake.cluster.group_members(GROUP)[0].id));
        assert!(eventually(|| fetches() > before));
        let refused = [handle.commit(), handle.commit_offsets([(TOPIC, 0, 1)])];
        assert_eq!(
            (refused.map(|it| it.unwrap_err().kind()), fake.committed()),
            ([ErrorKind::Fenced; 2], None)
        );
        assert_eq!(next(&mut member).offset(), 0);
        handle.commit_offsets([(TOPIC, 0, 1)]).unwrap();
        assert_eq!(fake.committed(), Some(1));
    });
}

#[test]
fn a_commit_is_not_repeated_after_its_partition_has_gone() {
    let fake = GroupCluster::new(Mode::Kip848, NEVER);
    fake.cluster.create_topic("others", 1);
    let mut member = fake.member_with(|it| it.auto_commit(false));
    let handle = handle_of(&member);
    let busy = Action::Fail(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    let busy = fake.cluster.on_request(Filter::api(ApiKey::OFFSET_COMMIT), busy);
    let call = thread::spawn(move || handle.commit_offsets([(TOPIC, 0, 1)]));
    busy.wait_for_hits(1);
    member.subscribe(["others"]).unwrap();
    while !matches!(rebalance(&mut member), Rebalance::Assigned(_)) {}
    assert_eq!((call.join().unwrap().unwrap_err().kind(), fake.committed()), (ErrorKind::Fenced, None));
}

#[test]
fn a_commit_keeps_its_time_limit_behind_an_automatic_one() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    let client = fake.client().call_timeout(ms(500)).request_timeout(NEVER);
    let held = fake.cluster.on_request(Filter::api(ApiKey::OFFSET_COMMIT), Action::Hold);
    let mut member = fake.consumer(client).subscribe([TOPIC]).unwrap();
    rebalance(&mut member);
    held.wait_for_hits(1);
    let result = runtime().block_on(async { tokio::time::timeout(PATIENCE, member.commit()).await });
    assert_eq!(result.expect("the call ends").unwrap_err().kind(), ErrorKind::Timeout);
    held.remove();
}

#[test]
fn automatic_commits_keep_each_chosen_offset_before_the_start() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(9);
    let mut member = fake.member_with(|it| it.offset_reset(OffsetReset::Latest));
    fake.cluster.wait_for_committed(GROUP, TOPIC, 0, 9);
    for offset in [2, 4] {
        block_on(member.commit_offsets([(TOPIC, 0, offset)])).unwrap();
    }
    block_on(member.close()).unwrap();
    assert_eq!(fake.committed(), Some(4));
}
