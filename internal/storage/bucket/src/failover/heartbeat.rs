//! The heartbeats in the bucket. Their keys say everything, so one listing finds the newest.

use bytes::Bytes;

use crate::{
    bucket::{Bucket, BucketError},
    cuts::keys,
};

pub(super) const HEARTBEATS: &str = "heartbeats";
/// The most keys in memory.
const DELETED_MAX: usize = 1000;
/// After this many failed starts in a row, a waiting machine takes over during the next one.
const FAILED_STARTS_MAX: u64 = 2;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Heartbeat {
    pub(super) claim: u64,
    pub(super) number: u64,
    pub(super) stage: Stage,
    /// How often its directory has started since it last served for a minute.
    pub(super) starts: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    Starting = 0,
    Serving = 1,
    /// The broker has stopped, and no earlier lease is left.
    Stopped = 2,
}

impl Heartbeat {
    /// Whether its broker is in a crash loop, and serves nobody at the moment.
    pub(super) fn is_failing(self) -> bool {
        self.starts > FAILED_STARTS_MAX && self.stage != Stage::Serving
    }

    pub(super) fn newest(bucket: &Bucket) -> Result<Option<Self>, BucketError> {
        bucket.list(HEARTBEATS, None).find_map(|key| key.map(|key| Self::parse(&key)).transpose()).transpose()
    }

    pub(super) fn write(self, bucket: &Bucket) -> Result<(), BucketError> {
        bucket.write(&self.key(), Bytes::new())
    }

    /// Call this only after its claim was confirmed. A successor's listing could otherwise miss both this one and the earlier ones.
    pub(super) fn delete_earlier(self, bucket: &Bucket) -> Result<(), BucketError> {
        let listed = bucket.list(HEARTBEATS, Some(&self.key())).take(DELETED_MAX);
        let mut earlier = listed.collect::<Result<Vec<_>, _>>()?;
        earlier.retain(|key| Self::parse(key).is_some());
        bucket.delete(&earlier)
    }

    /// The numbers are inverted, so that a listing begins with the newest.
    fn key(self) -> String {
        keys::key(HEARTBEATS, !self.claim, !self.number, &[self.stage as u64, self.starts])
    }

    fn parse(key: &str) -> Option<Self> {
        let [claim, number, stage, starts] = keys::numbers(HEARTBEATS, key)?[..] else { return None };
        let stage =
            [Stage::Starting, Stage::Serving, Stage::Stopped].into_iter().find(|it| *it as u64 == stage)?;
        // The catalog has 32 bits for a claim.
        let claim = u32::try_from(!claim).ok()?.into();
        Some(Self { claim, number: !number, stage, starts })
    }
}
