//! The memory of records that many consumers read at the same moment.

use std::{collections::HashSet, time::Duration};

use futures_util::future::join_all;
use ottla_records::Offset;
use ottla_storage::{BoxFuture, Read, ReadError, ReadPiece, ReadRequest};
use ottla_storage_cluster::Options;
use tokio::time::{Instant, sleep};

use super::broker::{Broker, LARGE, batch, cluster, millis, options};

/// Lets 200 consumers wait for the download of a run with two batches. Returns how many different buffers they get.
async fn buffers_of_reads(batches: usize) -> usize {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    // The other log makes the download larger than the run.
    for appended in join_all([0, 0, 1].map(|log| broker.append(topic.logs[log], batch(0, LARGE)))).await {
        appended.unwrap();
    }
    assert_eq!(cluster.keys().len(), 1);
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let bytes = batches * batch(0, LARGE).bytes.len();
    let log = &broker.logs[&topic.logs[0]];
    let reads = join_all((0..200).map(|_| log.clone().read(ReadRequest::new(Offset(0), bytes)))).await;
    let buffers = reads.iter().map(|read| match &read.as_ref().unwrap().pieces[..] {
        [ReadPiece::Memory(only)] if only.len() == bytes => only.as_ptr(),
        pieces => panic!("pieces of {:?} bytes", Vec::from_iter(pieces.iter().map(ReadPiece::len))),
    });
    buffers.collect::<HashSet<_>>().len()
}

#[tokio::test(start_paused = true)]
async fn consumers_that_wait_for_one_download_share_one_copy() {
    assert_eq!(buffers_of_reads(2).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_takes_half_of_a_run_does_not_keep_the_rest() {
    assert_eq!(buffers_of_reads(1).await, 200);
}

const CACHE_BYTES: usize = 3 << 20;

/// Stores four batches in separate objects, and empties the cache. Returns a function that reads batches from an offset.
async fn reader_of_four_objects() -> impl Fn(i64, usize) -> BoxFuture<Result<Read, ReadError>> {
    let options = || Options { memory_bytes: 4 * CACHE_BYTES, ..options(1) };
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options()).await;
    for number in 0..4 {
        broker.append(topic.logs[0], batch(number, LARGE)).await.unwrap();
    }
    assert_eq!(cluster.keys().len(), 4);
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, options()).await;
    broker.host.set_object_delay(millis(50));
    let bytes = batch(0, LARGE).bytes.len();
    move |offset, batches| {
        let _running = (&cluster, &broker);
        broker.logs[&topic.logs[0]].clone().read(ReadRequest::new(Offset(offset), batches * bytes))
    }
}

#[tokio::test(start_paused = true)]
async fn reads_that_wait_for_several_runs_fit_into_the_size_of_the_cache() {
    let read = reader_of_four_objects().await;
    let reads = join_all((0..200).map(|_| read(0, 4))).await.into_iter().map(Result::unwrap);
    let (whole, short): (Vec<_>, Vec<_>) = reads.partition(|it| it.pieces.len() == 4);
    assert_eq!(whole.len(), CACHE_BYTES / whole[0].bytes());
    assert!(short.iter().all(|it| it.pieces.len() == 1 && it.more));
    assert_eq!(read(0, 4).await.unwrap().pieces.len(), 4, "the memory is free again");
}

/// Starts 20 reads, and takes their results after `taken_after`. Starts a download at 300 ms, and returns when it ended.
async fn end_of_next_download(taken_after: Duration) -> Duration {
    let read = reader_of_four_objects().await;
    let began = Instant::now();
    let untaken = Vec::from_iter((0..20).map(|_| read(0, 1)));
    tokio::spawn(async move {
        sleep(taken_after).await;
        join_all(untaken).await
    });
    sleep(millis(300)).await;
    read(3, 1).await.unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn untaken_results_pause_downloads_for_at_most_a_second() {
    for (taken_after, expected) in [(0, 300), (650, 650), (60_000, 1000)] {
        let end = end_of_next_download(millis(taken_after)).await;
        assert!((millis(expected)..millis(expected + 250)).contains(&end), "{taken_after}: {end:?}");
    }
}
