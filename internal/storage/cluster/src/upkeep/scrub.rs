//! Checks the segments of this broker's shards in the background, and hands suspects to `damage`. Merges read all other objects
//! within hours.
//!
//! Each round looks for all segments in listings, and downloads those that are due. The clock and a segment's key decide
//! when it is due, so a restart or a move loses no progress. The scrub pauses after each request according to its price.

use std::{convert::Infallible, future::pending, time::Duration};

use ottla_health::catalogue::BUCKET_NOT_SCRUBBED;
use ottla_records::{TimestampMs, crc::crc32c};
use ottla_storage::{BucketCall, Clock, conditions::Case};
use tokio::time::{Instant, sleep};

use super::{Upkeep, damage::await_verdicts};
use crate::{
    bucket::FetchError,
    incarnation::Incarnation,
    meta::{Lost, SegmentRow, ShardSet},
    objects::{IncarnationId, ObjectId},
};

/// The first round waits until the shards have moved.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
/// The number of rounds in which all segments are downloaded, and the limits of the time for one round.
const ROUNDS: u32 = 42;
const ROUND_MIN: Duration = Duration::from_secs(1);
const ROUND_MAX: Duration = Duration::from_secs(4 * 3600);
const DOWNLOAD_MAX: usize = 4 << 20;
const LIST_ATTEMPTS: usize = 2;
/// The prices of requests in S3, in dollars.
const GET_PRICE: f64 = 0.0004 / 1000.0;
const LIST_PRICE: f64 = 0.005 / 1000.0;
/// The scrub may spend 90 cents in 30 days for each TB. A broker with less data counts as having 100 GB.
const DOLLARS_PER_BYTE_SECOND: f64 = 0.9 / 1e12 / (30.0 * 24.0 * 3600.0);
const COUNTED_BYTES_MIN: u64 = 100_000_000_000;
/// It may spend this much without a pause.
const SAVINGS_MAX: f64 = 20.0 * LIST_PRICE;

struct Scrub<'a> {
    upkeep: &'a Upkeep,
    incarnation: &'a Incarnation,
    dollars_per_second: f64,
    savings: f64,
    counted_at: Instant,
    /// The last page of a listing. An empty one is the end of that incarnation's objects.
    page: Option<(IncarnationId, Vec<String>)>,
    /// Whether a listing has failed in this round. The directories are then downloaded instead.
    is_listing_failed: bool,
}

pub(super) async fn keep_scrubbing(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    // No lifecycle rule reaches the objects in a database, and reading them all would displace its cache.
    if upkeep.bucket.is_database() {
        return pending().await;
    }
    let interval = upkeep.options.scrub_interval;
    let round_time = interval.map_or(ROUND_MAX, |it| (it / ROUNDS).clamp(ROUND_MIN, ROUND_MAX));
    let mut scrub = Scrub {
        upkeep,
        incarnation,
        dollars_per_second: 0.0,
        savings: SAVINGS_MAX,
        counted_at: Instant::now(),
        page: None,
        is_listing_failed: false,
    };
    let mut is_unchecked =
        !incarnation.meta.segments_by_object(ShardSet::ALL, ObjectId::default()).await?.is_empty();
    let case =
        is_unchecked.then(|| Case::of_broker(&"the first search for missing segments has not finished"));
    upkeep.conditions.set(&BUCKET_NOT_SCRUBBED, Vec::from_iter(case));
    sleep(FIRST_PAUSE).await;
    let mut since = None;
    loop {
        let began = Instant::now();
        let now = upkeep.time.wall();
        let since = since.replace(now).unwrap_or(now);
        let is_complete =
            scrub.round(&|object| interval.is_some_and(|it| is_due(object, it, since, now))).await?;
        if is_unchecked && is_complete {
            await_verdicts(upkeep).await;
            upkeep.conditions.set(&BUCKET_NOT_SCRUBBED, Vec::new());
            is_unchecked = false;
        }
        sleep(round_time.saturating_sub(began.elapsed()).max(ROUND_MIN)).await;
    }
}

/// Whether the object's moment, which returns once in each interval, lies after `since` and not after `now`.
fn is_due(object: ObjectId, interval: Duration, since: TimestampMs, now: TimestampMs) -> bool {
    let interval = interval.as_millis().clamp(1, 1 << 64).cast_signed();
    let phase = (i128::from(crc32c(object.key().as_bytes())) * interval) >> 32;
    let turn = |time: TimestampMs| (i128::from(time.0) - phase).div_euclid(interval);
    turn(since) < turn(now)
}

impl Scrub<'_> {
    /// Returns whether the bucket has answered for each segment.
    async fn round(&mut self, is_due: &(dyn Fn(ObjectId) -> bool + Sync)) -> Result<bool, Lost> {
        let (shards, bytes) = {
            let state = self.upkeep.state.read();
            (*state.shards.served(), state.logs.all().values().map(|it| it.segment_bytes).sum::<u64>())
        };
        self.dollars_per_second = bytes.max(COUNTED_BYTES_MIN) as f64 * DOLLARS_PER_BYTE_SECOND;
        self.is_listing_failed = false;
        let mut is_complete = true;
        let suspects = &self.upkeep.reader.suspects;
        let mut after = ObjectId::default();
        while bytes > 0
            && let rows @ [.., last] = &self.incarnation.meta.segments_by_object(shards, after).await?[..]
        {
            after = last.object;
            for row in rows.iter().filter(|row| suspects.check_directory(row).is_ok()) {
                let is_due = is_due(row.object);
                if !is_due && self.is_listed(row.object).await {
                    continue;
                }
                match self.download(row, is_due).await {
                    Err(FetchError::Lost(lost)) => return Err(lost),
                    Err(FetchError::Invalid(..)) => suspects.add(row.log, row.end.plus(-1)),
                    // The bucket reports its own failures.
                    Err(_) => is_complete = false,
                    Ok(()) => {}
                }
            }
        }
        self.page = None;
        Ok(is_complete)
    }

    /// The objects must come in the order of their keys.
    async fn is_listed(&mut self, object: ObjectId) -> bool {
        let bucket = &self.upkeep.bucket;
        let key = object.key();
        self.page
            .take_if(|(id, keys)| *id != object.incarnation || keys.last().is_some_and(|last| *last < key));
        if self.page.is_none() && !self.is_listing_failed {
            // A store that does not sort needs many requests for one page.
            let requests = || bucket.calls.lock()[BucketCall::List as usize].requests;
            let before = requests();
            let previous = ObjectId { seq: object.seq - 1, ..object }.key();
            let keys = bucket.list(&object.incarnation.prefix(), Some(&previous), LIST_ATTEMPTS).await;
            self.is_listing_failed = keys.is_err();
            self.page = keys.ok().map(|keys| (object.incarnation, keys));
            self.pay((requests() - before) as f64 * LIST_PRICE).await;
        }
        self.page.as_ref().is_some_and(|(_, keys)| keys.binary_search(&key).is_ok())
    }

    /// Downloads the directory of a segment, and perhaps its runs. Damaged runs become suspects.
    async fn download(&mut self, row: &SegmentRow, with_runs: bool) -> Result<(), FetchError> {
        let Upkeep { bucket, limits, reader, .. } = self.upkeep;
        self.pay(GET_PRICE).await;
        let directory =
            bucket.download_directory(self.incarnation, row.object, row.size, row.directory_len).await?;
        let mut runs = directory.runs;
        runs.retain(|(log, run)| with_runs && reader.suspects.check(*log, run.base).is_ok());
        let mut runs = runs.into_iter().peekable();
        // Consumers keep most of the memory for downloads.
        let size = DOWNLOAD_MAX.min(limits.loading / 3);
        while let Some((_, first)) = runs.next() {
            let mut together = vec![first];
            let mut range = first.range();
            while let Some((_, run)) = runs.next_if(|(_, run)| run.range().end <= range.start + size) {
                range.end = run.range().end;
                together.push(run);
            }
            self.pay(GET_PRICE).await;
            let _memory = bucket.reserve(range.len()).await;
            let bytes = bucket.download(self.incarnation, row.object, false, range.clone()).await?;
            for run in together {
                if crc32c(&bytes[run.at as usize - range.start..][..run.len as usize]) != run.crc {
                    reader.suspects.add(row.log, run.next.plus(-1));
                }
            }
        }
        Ok(())
    }

    /// Waits until the scrub has saved this many dollars.
    async fn pay(&mut self, price: f64) {
        let earned = self.counted_at.elapsed().as_secs_f64() * self.dollars_per_second;
        self.savings = (self.savings + earned).min(SAVINGS_MAX) - price;
        self.counted_at = Instant::now();
        if self.savings < 0.0 {
            sleep(Duration::from_secs_f64(-self.savings / self.dollars_per_second)).await;
        }
    }
}
