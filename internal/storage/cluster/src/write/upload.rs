//! Uploads the drafts of large batches.

use std::{convert::Infallible, time::Duration};

use futures_util::{StreamExt, stream::FuturesOrdered};
use ottla_storage::Clock;
use tokio::time::{Instant, sleep_until};

use super::{Writer, seal::seal};
use crate::{incarnation::Incarnation, meta::Lost, state::Sealed};

/// How many uploads run at a time.
pub(super) const UPLOADS_MAX: usize = 8;
/// Producers only wait if they have sent nothing for this fraction of the upload interval.
const QUIET_FRACTION: u32 = 10;
/// Merging takes the runs of a fresh object within seconds, unless there is little traffic. See `upkeep::lifetime`.
const FRESH_LIFETIME: Duration = Duration::from_secs(2);

/// Uploads the large draft when it is full or old enough. Hands the objects on in order.
pub(crate) async fn upload_objects(writer: &Writer, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut uploads = FuturesOrdered::new();
    let mut began = None;
    loop {
        let due =
            (uploads.len() < UPLOADS_MAX).then(|| next_upload(writer, uploads.is_empty(), began)).flatten();
        tokio::select! {
            biased;
            Some(sealed) = uploads.next() => writer.state.finish_upload(sealed?),
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                // A later batch may have put it off.
                if next_upload(writer, uploads.is_empty(), began).is_some_and(|due| due <= Instant::now()) {
                    began = Some(Instant::now());
                    let draft = writer.state.begin_upload();
                    uploads.extend(draft.map(|draft| upload(writer, seal(incarnation, draft, writer.time.wall()))));
                }
            }
            () = writer.state.signals.to_upload.notified() => {}
        }
    }
}

/// When the oldest draft of large batches is due. If its producers only wait, it goes early, unless another upload is running.
/// The previous upload `began` at that time.
fn next_upload(writer: &Writer, is_idle: bool, began: Option<Instant>) -> Option<Instant> {
    let state = writer.state.read();
    let (draft, is_urgent) = state.pending.next_upload()?;
    // The batches of other producers must not keep a waiting one from its answer.
    let times = draft.times.map(|(first, last)| (first, draft.awaited_since.unwrap_or(last)))?;
    let due = |may_go_early| upload_time(writer, times, is_urgent, may_go_early);
    let usual = due(is_idle && draft.has_full_window);
    if !writer.bucket.is_database() {
        return Some(usual);
    }
    // An upload into the database has no price, so the interval only limits the number of objects.
    Some(usual.min(began.map_or(due(true), |began| due(true).max(began + writer.upload_interval))))
}

/// When batches are uploaded, of which the first and the last came at these times.
pub(super) fn upload_time(
    writer: &Writer,
    (first, last): (Instant, Instant),
    is_urgent: bool,
    may_go_early: bool,
) -> Instant {
    let interval = writer.upload_interval;
    if is_urgent {
        first
    } else if may_go_early {
        (first + interval).min(last + interval / QUIET_FRACTION)
    } else {
        first + interval
    }
}

/// Fails if the bucket refuses the object. Only the end of the incarnation takes the offsets of its batches back.
async fn upload(writer: &Writer, sealed: Sealed) -> Result<Sealed, Lost> {
    let directory = sealed.row.directory.clone().unwrap_or_default();
    let lifetime = FRESH_LIFETIME.saturating_add(writer.state.read().logs.deletion_delay());
    let put = writer.bucket.put(
        sealed.row.id,
        sealed.batches.pieces(),
        sealed.directory.crc(),
        &directory,
        lifetime,
    );
    let store = writer.bucket.name();
    let bytes = sealed.batches.len();
    let refused =
        || Lost(format!("the {store} does not take an upload of {} KiB", bytes.div_ceil(1024)).into());
    writer.bucket.unless_refused(bytes, put).await.ok_or_else(refused)?;
    Ok(sealed)
}
