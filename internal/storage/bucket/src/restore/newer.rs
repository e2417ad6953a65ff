//! Looks for objects that show whether the original had newer data than a restored cut. It only lists keys.

use ottla_records::TimestampMs;

use crate::{
    bucket::{Bucket, BucketError},
    claims::{is_announcement, newest_claim},
    cuts::{
        Base, Cut, CutId,
        keys::{self, BASES, CUTS, DELETED, Link, PARTS, STOPS, Stop},
        show_time,
    },
};

pub(super) struct Evidence {
    /// A sentence that describes the evidence to the operator.
    pub(super) text: String,
    /// Whether a later cut may have been complete. Otherwise a broker that waits for its bucket has acknowledged nothing of that data.
    pub(super) may_be_acknowledged: bool,
}

/// The strongest evidence. `own_claim` is that of a takeover.
pub(super) fn evidence(bucket: &Bucket, restored: &Cut, own_claim: Option<u64>) -> Option<Evidence> {
    // The restore itself has all that it needs.
    find(bucket, restored, own_claim).unwrap_or_else(|error| {
        let text = format!("the search for later restore points has failed: {error}");
        Some(Evidence { text, may_be_acknowledged: true })
    })
}

/// When the original has stopped, if the cut had all its changes then.
pub(crate) fn clean_stop(bucket: &Bucket, restored: CutId) -> Option<TimestampMs> {
    let first = bucket.list(STOPS, Some(&keys::key(STOPS, restored.claim, restored.number, &[]))).next()?;
    Stop::parse(&first.ok()?).filter(|stop| stop.after == restored).map(|stop| stop.time)
}

/// The claim that a takeover has followed. Its announcement shows no start.
fn claim_before(bucket: &Bucket, own: u64) -> Result<u64, BucketError> {
    Ok(own - 1 - u64::from(is_announcement(bucket, own - 1)?))
}

fn find(bucket: &Bucket, restored: &Cut, own_claim: Option<u64>) -> Result<Option<Evidence>, BucketError> {
    let CutId { claim, number } = restored.id;
    let base = bucket.list(BASES, None).find_map(|key| key.map(|key| Base::parse(&key)).transpose());
    let mut later = base.transpose()?.map(|base| base.cut).filter(|cut| cut.id > restored.id);
    let from = later.as_ref().unwrap_or(restored).id;
    let mut has_lost_cut = false;
    for key in bucket.list(CUTS, Some(&keys::key(CUTS, from.claim, from.number, &[]))) {
        let key = key?;
        later = Cut::parse(&key).filter(|cut| cut.id > from).or(later);
        has_lost_cut |= Link::parse(&key).is_some_and(|link| link.after > restored.id);
    }
    let has_from = |folder: &str, number: u64| {
        let first = keys::key(folder, claim, number, &[]);
        let mut listing = bucket.list(folder, Some(&first[..first.len() - 1]));
        let is_later = |key: &String| *key >= first && keys::numbers(folder, key).is_some();
        listing.find(|key| key.as_ref().map_or(true, is_later)).transpose().map(|key| key.is_some())
    };
    // The head that was on its way during a takeover can arrive late, but its broker then finds the new claim.
    let next = CutId { claim, number: number.saturating_add(1) };
    let may_be_acknowledged = later.as_ref().is_some_and(|it| it.id != next) || has_lost_cut;
    let text = if let Some(later) = later {
        format!("the backup has later restore points, up to {}", show_time(later.time))
    } else if has_lost_cut {
        "the backup names a later restore point, which is missing".into()
    } else if has_from(PARTS, restored.parts.end)? || has_from(DELETED, number.saturating_add(1))? {
        "the backup has parts of a later restore point, which is incomplete".into()
    } else if own_claim.map_or_else(|| newest_claim(bucket), |own| claim_before(bucket, own))? > claim {
        "a broker has started on the backup after the restore point, and none of its changes are there".into()
    } else {
        return Ok(None);
    };
    Ok(Some(Evidence { text, may_be_acknowledged }))
}
