//! The memory of records that many consumers read at the same moment.

use std::collections::HashSet;

use futures_util::future::join_all;
use ottla_records::Offset;
use ottla_storage::{ReadPiece, ReadRequest};

use super::broker::{Broker, LARGE, batch, cluster, options};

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
