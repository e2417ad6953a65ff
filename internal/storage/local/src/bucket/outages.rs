//! Remembers which reads have failed, and lets them fail at once until the bucket answers a probe in the background.
//!
//! A fetch reads its partitions in turn. If it waited for each failure, it would hardly get to its local partitions.

use std::{ops::Range, sync::Arc, time::Duration};

use ottla_storage::Clock;
use ottla_storage_files::disk::RemoteError;
use ottla_storage_state::catalog::{FileId, Piece};
use parking_lot::Mutex;

use super::cache::{ObjectSource, Probe};

/// After a read has failed this slowly, all reads fail for at least as long as it took. The bucket may answer only small requests.
const SLOW_FAILURE: Duration = Duration::from_secs(2);
/// Limits the requests that run in the background.
const PROBES_MAX: usize = 256;

pub(super) struct Outages {
    source: Arc<dyn ObjectSource>,
    clock: Arc<dyn Clock>,
    present: Mutex<Vec<Outage>>,
}

struct Outage {
    /// `None` for the whole bucket.
    place: Option<(FileId, Range<u64>)>,
    error: RemoteError,
    earliest_end: Duration,
    has_ended: Probe,
}

impl Outages {
    pub(super) fn new(source: Arc<dyn ObjectSource>, clock: Arc<dyn Clock>) -> Self {
        Self { source, clock, present: Mutex::default() }
    }

    pub(super) fn check(&self, file: FileId, at: u64) -> Result<(), RemoteError> {
        let now = self.clock.monotonic();
        let mut present = self.present.lock();
        present.retain(|it| now < it.earliest_end || !(it.has_ended)());
        let applies =
            |it: &&Outage| it.place.as_ref().is_none_or(|(id, range)| *id == file && range.contains(&at));
        present.iter().find(applies).map_or(Ok(()), |it| Err(it.error.clone()))
    }

    /// The fault may be in this piece or in the whole bucket, so each gets a probe.
    pub(super) fn add(&self, file: FileId, piece: &Piece, error: &RemoteError, began: Duration) {
        let now = self.clock.monotonic();
        let mut present = self.present.lock();
        let earliest_end = if now - began >= SLOW_FAILURE { now + (now - began) } else { now };
        for place in [None, Some((file, piece.position..piece.position + piece.len))] {
            if (place.is_none() || present.len() < PROBES_MAX) && present.iter().all(|it| it.place != place) {
                let has_ended = self.source.probe(place.as_ref().map(|_| piece.object));
                present.push(Outage { place, error: error.clone(), earliest_end, has_ended });
            }
        }
    }
}
