//! Tests the limit for records that were read, and that their callers have not taken yet.

use std::{
    sync::Arc,
    task::{Context, Waker},
};

use ottla_records::Offset;
use ottla_storage::{BoxFuture, Log, Read, ReadError, ReadRequest};
use ottla_storage_local::LocalLog;
use ottla_testing_internal::PATIENCE;
use tokio::time::timeout;

use crate::harness::{Store, batch, settle, simulated};

const BATCH_BYTES: usize = 60_000;

/// Begins reads of one batch, and returns those that have not ended at once. The batch is too short to be sent from a file.
async fn begin_reads(
    store: &mut Store,
    log: &Arc<LocalLog>,
    count: usize,
) -> Vec<BoxFuture<Result<Read, ReadError>>> {
    store.append(log, batch(&"x".repeat(BATCH_BYTES), 1)).await.unwrap();
    let mut reads =
        Vec::from_iter((0..count).map(|_| log.clone().read(ReadRequest::new(Offset(0), 1 << 20))));
    reads.retain_mut(|read| read.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    reads
}

#[test]
fn reader_threads_wait_for_busy_callers() {
    simulated(async || {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::open(dir.path(), &[1]);
        let log = store.log(1);
        let reads = begin_reads(&mut store, &log, 10_000).await;
        settle().await;
        // Only reads that have already got their records succeed after this.
        store.delete(&log).await;
        let mut early = 0;
        for read in reads {
            early += usize::from(read.await.is_ok());
        }
        // Two threads read 70 batches, and as many again in each second.
        assert!(early < 2000, "{early}");
        store.close();
    });
}

#[tokio::test]
async fn callers_that_never_take_their_records_do_not_stop_others() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    let _untaken = begin_reads(&mut store, &log, 100).await;
    let read = timeout(PATIENCE, log.clone().read(ReadRequest::new(Offset(0), 1))).await;
    assert!(read.unwrap().unwrap().bytes() > BATCH_BYTES);
    store.close();
}
