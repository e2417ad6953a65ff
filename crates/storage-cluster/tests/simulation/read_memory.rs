//! The limit for records that were read, and that their callers have not taken yet.

use std::task::{Context, Waker};

use ottla_records::Offset;
use ottla_storage::{ReadRequest, Storage};
use ottla_storage_cluster::Options;
use tokio::time::{sleep, timeout};

use super::broker::{Broker, LARGE, batch, cluster, millis, options, seconds};

#[tokio::test(start_paused = true)]
async fn a_download_is_not_copied_for_all_waiting_consumers_at_once() {
    let (cluster, topic) = cluster(1).await;
    let (broker, id) = (Broker::start(&cluster, &topic, options(1)).await, topic.logs[0]);
    broker.write(id, batch(0, LARGE)).await.unwrap();
    broker.host.kill();
    let broker = Broker::start(&cluster, &topic, Options { memory_bytes: 96 << 20, ..options(1) }).await;
    let (log, request) = (&broker.logs[&id], ReadRequest::new(Offset(0), 1 << 20));
    let mut reads = Vec::from_iter((0..200).map(|_| log.clone().read(request)));
    for read in &mut reads {
        assert!(read.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    // The last read finds no memory, and still does not wait for the others.
    let last = timeout(millis(500), reads.pop().unwrap()).await;
    assert!(last.unwrap().unwrap().bytes() > LARGE);

    // Only reads that have already got their records succeed after the deletion.
    sleep(seconds(2)).await;
    broker.storage.topics().mark_deleting(topic.id).await.unwrap();
    broker.storage.delete_log(log).await.unwrap();
    let mut early = 0;
    for read in reads {
        early += usize::from(read.await.is_ok());
    }
    assert_eq!(early, 16);
}
