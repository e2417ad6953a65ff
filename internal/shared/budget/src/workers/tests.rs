#![allow(clippy::disallowed_methods, reason = "the tests compress as producers do")]

use std::{
    ops::ControlFlow,
    pin::pin,
    sync::mpsc,
    task::{Context, Waker},
};

use ottla_records::{
    BatchBuilder, Compression, Compressor, NewRecord, Offset, ProduceLimits, RecordBatch, recompress,
};

use super::*;

const MIB: usize = 1 << 20;
const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

#[test]
fn the_largest_record_fits_beside_the_largest_batch_and_a_larger_one_spares_its_neighbours() {
    for codec in CODECS {
        let batch = batch(codec, &[8 * MIB - 100, 8 * MIB + HEADROOM_BYTES - 100, 9 * MIB, 1]);
        let error = RecordTooLarge { offset: Offset(2), next: Offset(3), budget_bytes: 73 * MIB };
        let third = if codec == Compression::None { Ok(2) } else { Err(error) };
        assert_eq!(read(&batch, 0), (vec![Ok(0), Ok(1), third, Ok(3)], 2), "{codec}");
        assert_eq!(error.to_string(), "the record at offset 2 needs a memory.budget of at least 73 MiB");
        assert_eq!(read(&batch, 3), (vec![Ok(3)], 1), "{codec}: earlier records need no memory");
    }
}

#[test]
fn the_largest_window_of_zstd_leaves_memory_for_the_records() {
    let with_window = |sizes| {
        let streamed = recompress(&batch(Compression::None, sizes), Compression::Zstd, usize::MAX);
        let mut bytes = streamed.unwrap().to_vec();
        // The window descriptor of level 22.
        bytes[ottla_records::batch::HEADER_SIZE + 5] = 17 << 3;
        RecordBatch::parse(bytes.into()).unwrap()
    };
    assert_eq!(read(&with_window(&[8 * MIB - 100]), 0).0, [Ok(0)]);
    let rest = RecordTooLarge { offset: Offset(1), next: Offset(3), budget_bytes: 128 * MIB };
    assert_eq!(read(&with_window(&[5 * MIB; 3]), 0).0, [Ok(0), Err(rest)]);
}

#[test]
fn a_producer_gets_no_headroom() {
    let batch = batch(Compression::Zstd, &[8 * MIB - 100, 8 * MIB]);
    let mut seen = Vec::new();
    let read = workers().run_blocking(0, |worker| {
        worker.read_produced(batch.bytes(), &ProduceLimits::default(), &mut |record| {
            seen.push(record.err().map(|error| (error.offset.0, error.budget_bytes)));
            ControlFlow::Continue(())
        })
    });
    assert_eq!((read, seen), (Ok(()), vec![None, Some((1, 65 * MIB))]));
}

#[tokio::test]
async fn a_job_releases_its_memory_before_its_second_and_last_attempt() {
    let workers = workers();
    let (sender, used) = mpsc::channel();
    let observed = workers.clone();
    let job = move |worker: &mut Worker| {
        sender.send(observed.used()).unwrap();
        worker.take(41 * MIB)
    };
    assert_eq!(workers.run(2 * MIB, job).await, Err(ConvertError::Memory));
    assert_eq!((Vec::from_iter(used), workers.used()), (vec![2 * MIB, 40 * MIB], 0));
}

#[tokio::test]
async fn a_small_job_runs_while_writers_hold_all_that_they_can() {
    let workers = workers();
    let keep = |bytes| workers.run_and_keep(bytes, |worker| worker.take(0));
    let ordinary = keep(8 * MIB).await.unwrap();
    let (_, mut large) = keep(9 * MIB).await.unwrap();
    let mut next_large = pin!(keep(9 * MIB));
    assert!(next_large.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert_eq!(workers.run(4 * MIB, |worker| worker.take(4 * MIB)).await, Ok(()));

    drop(ordinary);
    large.shrink(MIB);
    drop(next_large.await.unwrap());
    assert_eq!(workers.used(), MIB);
}

#[tokio::test]
async fn a_cancelled_job_holds_its_memory_until_it_ends() {
    let workers = workers();
    let (end, ended) = mpsc::channel::<()>();
    let mut job = Box::pin(workers.run(8 * MIB, move |worker| worker.take(ended.iter().count())));
    assert!(job.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(job);
    assert_eq!(workers.used(), 8 * MIB);
    drop(end);
    assert_eq!(workers.run(8 * MIB, |worker| worker.take(0)).await, Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn a_network_thread_opens_only_uncompressed_batches() {
    let opens = CODECS.map(|codec| {
        let open = move || {
            forbid_codecs_on_this_thread();
            Worker::inline().for_each_key(&batch(codec, &[1]), &mut |_| ())
        };
        std::thread::spawn(open).join().is_ok()
    });
    assert_eq!(opens, [true, false, false, false, false]);
}

fn workers() -> RecordWorkers {
    RecordWorkers::new(WorkerLimits::of(32 * MIB))
}

fn batch(codec: Compression, value_sizes: &[usize]) -> RecordBatch {
    let mut builder = BatchBuilder::new();
    for size in value_sizes {
        builder.push(&NewRecord { value: Some(&vec![0; *size]), ..NewRecord::default() }).unwrap();
    }
    RecordBatch::parse(builder.build_compressed(&mut Compressor::new(codec).unwrap()).unwrap()).unwrap()
}

/// The offsets from `from` on, and the number of attempts. The last attempt counts the largest batch as its input.
fn read(batch: &RecordBatch, from: i64) -> (Vec<Result<i64, RecordTooLarge>>, usize) {
    let mut seen = Vec::new();
    let mut attempts = 0;
    let read = workers().run_blocking(4 * MIB, |worker| {
        attempts += 1;
        worker.take(if worker.is_last_attempt() { 8 * MIB + HEADROOM_BYTES } else { 0 })?;
        worker.for_each(batch, Offset(from), &mut |record| {
            seen.push(record.map(|record| record.offset.0));
            ControlFlow::Continue(())
        })
    });
    read.unwrap();
    (seen, attempts)
}
