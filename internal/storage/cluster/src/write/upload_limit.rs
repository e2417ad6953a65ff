//! Measures the largest upload that the bucket takes, after it has refused one. A proxy often limits the size of requests.
//!
//! Drafts and merges then stay below that size, so only larger batches fail.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use crate::{bucket::Bucket, incarnation::Incarnation, meta::Lost};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a measurement.
const PAUSE: Duration = Duration::from_secs(10);
/// The first size that is tried. A bucket that refuses it counts as failing.
const FIRST_BYTES: usize = 128 << 10;
const ATTEMPTS: usize = 2;
/// The result may be too low by this fraction.
const PRECISION: usize = 32;
/// An upload hangs if it takes this much longer than eight times the previous one.
const LATENESS_MAX: Duration = Duration::from_secs(5);

/// Keeps [`Bucket::upload_max`] up to date.
pub(crate) async fn measure_upload_limit(
    bucket: &Bucket,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    // A store may treat the keys of records differently from others. If the incarnation ends first, the sweep finds this object.
    let mut test_object = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(refused) = bucket.refused_bytes() else { continue };
        let object = *test_object.get_or_insert_with(|| incarnation.new_object());
        let limit = measure(bucket, &object.key(), refused).await;
        bucket.set_upload_max(limit);
        if limit.is_none() {
            incarnation.meta.mark_dead(Vec::from_iter(test_object.take())).await?;
        }
        sleep(PAUSE).await;
    }
}

/// Doubles the size of an upload until it fails, narrows the gap, and returns the largest size that worked. `None` if the
/// refused size works.
async fn measure(bucket: &Bucket, key: &str, refused: usize) -> Option<usize> {
    let zeros = Bytes::from(vec![0; FIRST_BYTES]);
    let known = Some(bucket.upload_max()).filter(|known| *known < refused).unwrap_or(0);
    let mut taken = known;
    let mut too_large = None::<usize>;
    let mut patience = Duration::MAX;
    while taken < refused {
        let size = match too_large {
            None => (taken * 2).max(FIRST_BYTES).min(refused),
            Some(size) if taken == known || size - taken <= taken / PRECISION => return Some(taken),
            Some(size) => taken.midpoint(size),
        };
        let piece = |at: usize| zeros.slice(..FIRST_BYTES.min(size - at));
        let pieces = Vec::from_iter((0..size).step_by(FIRST_BYTES).map(piece));
        let began = Instant::now();
        match timeout(patience, bucket.try_put(key, &pieces, ATTEMPTS)).await {
            Ok(Ok(())) => (taken, patience) = (size, began.elapsed() * 8 + LATENESS_MAX),
            Ok(Err(_)) => too_large = Some(size),
            // Producers wait meanwhile, and each further step would take as long.
            Err(_) => return Some(taken),
        }
    }
    None
}
