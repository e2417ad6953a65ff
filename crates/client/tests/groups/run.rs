//! Concurrent handlers.

use std::{
    future::IntoFuture,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use ottla_client::{
    Kafka,
    consumer::{OnError, Record, RunError},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{PATIENCE, TestGroup, in_each_mode};

fn finish<T>(run: impl IntoFuture<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async { timeout(PATIENCE, run).await.expect("the run ends") })
}

async fn when(is_so: impl Fn() -> bool) {
    while !is_so() {
        sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn partitions_stay_in_order_through_a_rebalance() {
    in_each_mode(4, |group| {
        (0..4).for_each(|partition| group.produce(partition, 200));
        let next = &Mutex::new([0; 4]);
        let running = &AtomicUsize::new(0);
        let most = &AtomicUsize::new(0);
        let has_moved = &AtomicUsize::new(0);
        let handler = |record: Record| async move {
            most.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
            assert_eq!(next.lock()[record.partition() as usize], record.offset());
            sleep(Duration::from_millis(if has_moved.load(SeqCst) > 0 { 0 } else { 100 })).await;
            next.lock()[record.partition() as usize] += 1;
            running.fetch_sub(1, SeqCst);
            Ok::<_, ()>(())
        };
        let done = || when(|| *next.lock() == [200; 4]);
        let first = group.member().run(3, handler).until(done()).into_future();
        let second = async {
            when(|| next.lock().iter().sum::<i64>() > 9).await;
            assert_eq!(most.load(SeqCst), 3);
            let counting = |record| {
                has_moved.fetch_add(1, SeqCst);
                handler(record)
            };
            group.member().run(3, counting).until(done()).await
        };
        finish(async { tokio::try_join!(first, second) }).unwrap();
        assert!(has_moved.load(SeqCst) > 0);
        assert_eq!([0, 1, 2, 3].map(|partition| group.committed(partition)), [200; 4]);
    });
}

#[test]
fn an_unfinished_record_holds_back_the_commit_and_only_its_partition() {
    let group = TestGroup::new(2);
    (0..2).for_each(|partition| group.produce(partition, 100));
    let handled = &Mutex::new([0; 2]);
    let handler = |record: Record| async move {
        if (record.partition(), record.offset()) == (0, 5) {
            when(|| handled.lock()[1] == 100).await;
            sleep(Duration::from_millis(50)).await;
            return Err("spilled");
        }
        handled.lock()[record.partition() as usize] += 1;
        Ok(())
    };
    let error = finish(group.member().run(4, handler).unordered(10)).unwrap_err();
    assert!(matches!(error, RunError::Handler { partition: 0, offset: 5, error: "spilled", .. }), "{error}");
    assert_eq!((*handled.lock(), group.committed(0), group.committed(1)), ([14, 100], 5, 100));
}

#[test]
fn failures_are_retried_or_skipped() {
    let group = TestGroup::new(1);
    group.produce(0, 4);
    let seen = &Mutex::new(Vec::new());
    let handler = |record: Record| async move {
        seen.lock().push(record.offset());
        if record.offset() % 2 == 1 { Err(()) } else { Ok(()) }
    };
    let run = group.member().run(4, handler).until(when(|| seen.lock().contains(&3)));
    let run = run.on_error(|record, (), attempts| match (record.offset(), attempts) {
        (1, 1..3) => OnError::Retry(Duration::from_millis(1)),
        (1, _) => OnError::Skip,
        _ => OnError::Retry(Duration::MAX),
    });
    finish(run).unwrap();
    assert_eq!((seen.lock().clone(), group.committed(0)), (vec![0, 1, 1, 1, 2, 3], 3));
}

#[test]
fn the_partition_of_a_hung_handler_goes_to_another_member() {
    let group = TestGroup::new(1);
    group.produce(0, 2);
    let member =
        group.builder().max_poll_interval(Duration::from_millis(500)).subscribe([&group.name]).unwrap();
    let handler = |record: Record| async move {
        when(|| record.offset() == 0).await;
        Ok::<_, ()>(())
    };
    let successor = async {
        when(|| group.committed(0) == 1).await;
        group.member().recv().await.unwrap().offset()
    };
    finish(async {
        tokio::select! {
            ended = member.run(4, handler) => panic!("{ended:?}"),
            offset = successor => assert_eq!(offset, 1),
        }
    });
}

#[test]
fn a_hung_handler_does_not_prevent_the_end() {
    let group = TestGroup::new(1);
    group.produce(0, 2);
    let started = &AtomicUsize::new(0);
    let handler = |record: Record| async move {
        started.fetch_add(1, SeqCst);
        when(|| record.offset() == 0).await;
        Ok::<_, ()>(())
    };
    let run = group.member().run(4, handler).until(when(|| started.load(SeqCst) == 2));
    finish(run.grace(Duration::from_millis(10))).unwrap();
    assert_eq!(group.committed(0), 1);
}

#[test]
fn stuck_partitions_leave_memory_for_the_others() {
    let mut group = TestGroup::new(4);
    let broker = &finish(group.kafka.admin().describe_cluster()).unwrap().brokers[0];
    let small = Kafka::builder([&broker.address]).memory_budget(1 << 20);
    let producer = std::mem::replace(&mut group.kafka, small.build().unwrap()).producer().build().unwrap();
    let send = |partition| {
        producer.send(ottla_client::Record::new(&group.name).partition(partition).value(vec![0; 30_000]))
    };
    (0..60).for_each(|number| _ = finish(send(number % 3)).unwrap());
    let seen = &Mutex::new([false; 4]);
    let handler = |record: Record| async move {
        seen.lock()[record.partition() as usize] = true;
        Err(())
    };
    let last_is_read = async {
        when(|| seen.lock()[..3] == [true; 3]).await;
        sleep(Duration::from_millis(200)).await;
        send(3).await.unwrap();
        when(|| seen.lock()[3]).await;
    };
    let member = group.builder().fetch_max_bytes(100_000).subscribe([&group.name]).unwrap();
    finish(member.run(4, handler).on_error(|_, (), _| OnError::Retry(PATIENCE)).until(last_is_read)).unwrap();
}
