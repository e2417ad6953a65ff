//! The round trips to a distant database, and its late answers.

use ottla_records::{Offset, Outcome, ProducerInstance};
use ottla_storage::Produced;
use ottla_storage_cluster::Options;
use tokio::time::{Instant, sleep};

use super::broker::{
    Broker, LARGE, Step, batch, build, builder, cluster, coordinate, millis, options, seconds,
};

fn transactional(producer: ProducerInstance, sequence: i32) -> Produced {
    build(builder(producer, sequence).transactional(), 0, 10, 1)
}

#[tokio::test(start_paused = true)]
async fn a_leader_needs_two_round_trips_for_a_first_batch_and_three_for_a_marker() {
    let (cluster, topic) = cluster(1).await;
    let producer = ProducerInstance::new(7, 0);
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    // The first commit also checks that the log exists.
    broker.write(log, batch(0, 10)).await.unwrap();
    broker.host.set_answer_delay(millis(30));
    for sequence in 0..5 {
        sleep(millis(100)).await;
        coordinate(&cluster, &topic, producer, Step::Add(log)).await;
        let began = Instant::now();
        broker.write(log, transactional(producer, sequence)).await.unwrap();
        assert_eq!(began.elapsed().as_millis() / 30, 2);
        coordinate(&cluster, &topic, producer, Step::End(Outcome::Commit)).await;
        // The row must be gone when the deletion arrives, which is before its answer.
        sleep(millis(2 * 30 + 20)).await;
        assert!(!broker.cluster().has_pending_markers("7").await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_does_not_end_the_next_transaction() {
    let (cluster, topic) = cluster(1).await;
    let producer = ProducerInstance::new(7, 0);
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    broker.write(log, transactional(producer, 0)).await.unwrap();
    broker.host.set_answer_delay(seconds(1));
    coordinate(&cluster, &topic, producer, Step::End(Outcome::Commit)).await;
    sleep(millis(15)).await;
    broker.host.set_answer_delay(millis(0));
    sleep(millis(100)).await;
    coordinate(&cluster, &topic, producer, Step::Add(log)).await;
    broker.write(log, transactional(producer, 1)).await.unwrap();
    sleep(seconds(2)).await;
    assert_eq!(broker.logs[&log].bounds().high_watermark, Offset(3));
}

#[tokio::test(start_paused = true)]
async fn without_a_bucket_only_frequent_uploads_wait_for_the_interval() {
    let (cluster, topic) = cluster(1).await;
    let options = Options { upload_interval: millis(100), ..options(1) };
    let broker = Broker::start(&cluster.without_bucket(), &topic, options).await;
    let began = Instant::now();
    for expected in [0, 1, 2] {
        broker.write(topic.logs[0], batch(0, LARGE)).await.unwrap();
        assert_eq!(began.elapsed().as_millis() / 100, expected);
    }
}
