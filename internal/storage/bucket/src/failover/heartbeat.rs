//! The heartbeats in the bucket. Their keys say everything, so listings find the newest.
//!
//! A versioned bucket keeps a marker for each deleted key, and a listing must pass all markers of its folder. So the heartbeats
//! fill one small folder after the other, and an index with two levels leads to the folders that are in use.

use bytes::Bytes;

use crate::{
    bucket::{Bucket, BucketError},
    cuts::keys,
};

pub(super) const HEARTBEATS: &str = "heartbeats";
/// The folder that names the long spans.
const INDEX: &str = "heartbeats/index";
/// The heartbeats of about 15 days. Its folder names the short spans.
const LONG_SPAN: u64 = 1 << 18;
/// The heartbeats of about 21 minutes. Its folder has them.
const SHORT_SPAN: u64 = 1 << 8;
/// The most spans that one deletion visits in a folder. The next heartbeat waits for it.
const VISITED_MAX: usize = 3;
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

/// A range of the heartbeats of one claim. It has a folder, and an entry in the index.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Span {
    claim: u64,
    first: u64,
    len: u64,
}

impl Heartbeat {
    /// Whether its broker is in a crash loop, and serves nobody at the moment.
    pub(super) fn is_failing(self) -> bool {
        self.starts > FAILED_STARTS_MAX && self.stage != Stage::Serving
    }

    pub(super) fn newest(bucket: &Bucket) -> Result<Option<Self>, BucketError> {
        for long in Span::list(bucket, INDEX) {
            for short in Span::list(bucket, &long?.folder()) {
                if let Some(newest) = Self::newest_in(bucket, &short?.folder())? {
                    return Ok(Some(newest));
                }
            }
        }
        // Earlier releases wrote no index.
        Self::newest_in(bucket, HEARTBEATS)
    }

    /// The newest heartbeat in the folder of this one, unless that is full. It takes one request, but can miss a newer folder.
    pub(super) fn newest_nearby(self, bucket: &Bucket) -> Result<Option<Self>, BucketError> {
        Ok(Self::newest_in(bucket, &self.folder())?.filter(|it| it.number % SHORT_SPAN < SHORT_SPAN - 1))
    }

    /// It first writes the entries of the index, unless they have arrived with `previous`.
    pub(super) fn write(self, bucket: &Bucket, previous: Option<Self>) -> Result<(), BucketError> {
        if previous.map(|it| it.span(SHORT_SPAN)) != Some(self.span(SHORT_SPAN)) {
            let long = self.span(LONG_SPAN);
            bucket.write(&long.key_in(INDEX), Bytes::new())?;
            bucket.write(&self.span(SHORT_SPAN).key_in(&long.folder()), Bytes::new())?;
        }
        bucket.write(&self.key(), Bytes::new())
    }

    /// Call this only after its claim was confirmed. A successor's listing could otherwise miss both this one and the earlier ones.
    pub(super) fn delete_earlier(self, bucket: &Bucket) -> Result<(), BucketError> {
        self.delete_earlier_spans(bucket, INDEX, LONG_SPAN, &|long| {
            self.delete_earlier_spans(bucket, &long.folder(), SHORT_SPAN, &|short| {
                let folder = short.folder();
                let listed = bucket.list(&folder, None).take(SHORT_SPAN as usize);
                let mut earlier = listed.collect::<Result<Vec<_>, _>>()?;
                earlier.retain(|key| {
                    Self::parse(&folder, key)
                        .is_some_and(|it| (it.claim, it.number) < (self.claim, self.number))
                });
                bucket.delete(&earlier).map(|()| true)
            })
        })
        .map(drop)
    }

    /// Calls `clear` for this heartbeat's span and for earlier ones, and deletes the entries of the latter once they are empty.
    /// Like `clear`, it returns whether it has finished.
    fn delete_earlier_spans(
        self,
        bucket: &Bucket,
        folder: &str,
        len: u64,
        clear: &dyn Fn(Span) -> Result<bool, BucketError>,
    ) -> Result<bool, BucketError> {
        let own = self.span(len);
        let mut spans = Span::list(bucket, folder).filter(|span| !span.as_ref().is_ok_and(|it| *it > own));
        let mut has_finished = true;
        for span in spans.by_ref().take(VISITED_MAX) {
            let span = span?;
            if !clear(span)? {
                has_finished = false;
            } else if span < own {
                bucket.delete(&[span.key_in(folder)])?;
            }
        }
        Ok(has_finished && spans.next().is_none())
    }

    fn newest_in(bucket: &Bucket, folder: &str) -> Result<Option<Self>, BucketError> {
        bucket
            .list(folder, None)
            .find_map(|key| key.map(|key| Self::parse(folder, &key)).transpose())
            .transpose()
    }

    fn span(self, len: u64) -> Span {
        Span { claim: self.claim, first: self.number - self.number % len, len }
    }

    fn folder(self) -> String {
        self.span(SHORT_SPAN).folder()
    }

    /// The numbers are inverted, so that a listing begins with the newest.
    fn key(self) -> String {
        keys::key(&self.folder(), !self.claim, !self.number, &[self.stage as u64, self.starts])
    }

    fn parse(folder: &str, key: &str) -> Option<Self> {
        let [claim, number, stage, starts] = numbers(folder, key)?[..] else { return None };
        let stage =
            [Stage::Starting, Stage::Serving, Stage::Stopped].into_iter().find(|it| *it as u64 == stage)?;
        // The catalog has 32 bits for a claim.
        let claim = u32::try_from(!claim).ok()?.into();
        Some(Self { claim, number: !number, stage, starts })
    }
}

impl Span {
    /// The spans that a folder names, newest first.
    fn list(bucket: &Bucket, folder: &str) -> impl Iterator<Item = Result<Self, BucketError>> + use<> {
        let keys = bucket.list(folder, None);
        let folder = folder.to_owned();
        keys.filter_map(move |key| key.map(|key| Self::parse(&folder, &key)).transpose())
    }

    fn folder(self) -> String {
        format!("{HEARTBEATS}/{}-{}-{}", self.claim, self.first, self.len)
    }

    fn key_in(self, folder: &str) -> String {
        keys::key(folder, !self.claim, !self.first, &[self.len])
    }

    fn parse(folder: &str, key: &str) -> Option<Self> {
        let [claim, first, len] = numbers(folder, key)?[..] else { return None };
        Some(Self { claim: !claim, first: !first, len })
    }
}

/// The numbers that follow the folder, whose name has numbers too.
fn numbers(folder: &str, key: &str) -> Option<Vec<u64>> {
    keys::numbers("", key.strip_prefix(folder)?)
}
