//! The bucket, as one host reaches it.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    ops::{Bound, Range},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::crc::crc32c_append;
use ottla_storage::Random;
use ottla_storage_cluster::objects::{ObjectError, Objects, Revision};

use crate::{
    Flaw, SimHost,
    faults::{CallOutcome, pause},
};

/// The keys in one answer. It is small, so that listings have several pages.
const PAGE: usize = 16;
/// The pause before a stalled call checks again.
const STALL_PAUSE: Duration = Duration::from_millis(10);
const DENIED: &str = "AccessDenied";

impl SimHost {
    fn is_protected(&self, key: &str) -> bool {
        self.state.lock().protected_prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix))
    }

    async fn stall(&self, key: &str) {
        if key.starts_with("o/") {
            let delay = {
                let mut state = self.state.lock();
                if std::mem::take(&mut state.drops_next_object_call) {
                    Duration::MAX / 4
                } else {
                    state.object_delay
                }
            };
            pause(delay).await;
        }
        while self.state.lock().stalled_prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix)) {
            pause(STALL_PAUSE).await;
        }
    }

    async fn call_bucket<T: Send + 'static>(
        &self,
        call: impl Fn(&mut BTreeMap<String, Bytes>) -> T + Send + 'static,
    ) -> Result<T, ObjectError> {
        let failed = || ObjectError::Failed("503 Service Unavailable".into());
        let objects = self.cluster.objects.clone();
        let apply = move || call(&mut objects.lock());
        let is_cut_off = {
            let state = self.state.lock();
            state.lacks_bucket || (state.lacks_database && self.cluster.is_without_bucket)
        };
        let outcome = if is_cut_off {
            CallOutcome::Refused
        } else {
            self.cluster.chance.outcome(|faults| faults.bucket)
        };
        match outcome {
            CallOutcome::Answered(before, after) => {
                pause(before).await;
                let result = apply();
                pause(after).await;
                Ok(result)
            }
            CallOutcome::Late(delay) => self.later(delay, apply).await.map_err(|_| failed()),
            CallOutcome::Refused => Err(failed()),
            CallOutcome::Unanswered(delay) => {
                self.later(delay, apply);
                Err(failed())
            }
            CallOutcome::Dropped => pending().await,
            CallOutcome::Repeated(delay) => {
                let result = apply();
                self.later(delay, apply);
                Ok(result)
            }
        }
    }
}

#[async_trait]
impl Objects for SimHost {
    fn is_database(&self) -> bool {
        self.cluster.is_without_bucket
    }

    fn renewal_failure(&self) -> Option<String> {
        self.state.lock().fails_renewals.then(|| "503 Service Unavailable".into())
    }

    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        self.stall(key).await;
        if self.state.lock().upload_max.is_some_and(|max| pieces.iter().map(Bytes::len).sum::<usize>() > max)
        {
            if self.state.lock().hangs_above_upload_max {
                std::future::pending::<()>().await;
            }
            return Err(ObjectError::Failed("413 Content Too Large".into()));
        }
        let key = key.to_owned();
        let mut bytes = pieces.concat();
        let chance = &self.cluster.chance;
        let is_checked = self.cluster.tables.lock().flaw != Some(Flaw::NoChecksum);
        if key.starts_with("o/") && chance.happens(|faults| faults.damage) {
            if is_checked {
                return Err(ObjectError::Failed("XAmzContentSHA256Mismatch".into()));
            }
            let at = chance.random.next_u64() as usize % bytes.len();
            bytes[at] ^= 1;
        }
        let bytes = Bytes::from(bytes);
        self.call_bucket(move |objects| drop(objects.insert(key.clone(), bytes.clone()))).await
    }

    async fn put_with_crc(&self, key: &str, pieces: Vec<Bytes>, crc: u32) -> Result<(), ObjectError> {
        debug_assert_eq!(
            crc,
            pieces.iter().fold(0, |crc, piece| crc32c_append(crc, piece)),
            "the CRC of {key}"
        );
        self.put(key, pieces).await
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.stall(key).await;
        let key = key.to_owned();
        self.call_bucket(move |objects| {
            let bytes = objects.get(&key).ok_or_else(|| ObjectError::Missing(key.clone()))?;
            let [start, end] = [range.start, range.end].map(|at| at.min(bytes.len() as u64) as usize);
            Ok(bytes.slice(start..end))
        })
        .await?
    }

    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError> {
        self.stall(key).await;
        let key = key.to_owned();
        self.call_bucket(move |objects| {
            objects.get(&key).map(|bytes| Revision { bytes: bytes.clone(), ..Revision::default() })
        })
        .await
    }

    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError> {
        self.stall(key).await;
        let key = key.to_owned();
        let seen = seen.map(|it| it.bytes.clone());
        self.call_bucket(move |objects| {
            let is_unchanged = objects.get(&key) == seen.as_ref();
            objects.extend(is_unchanged.then(|| (key.clone(), bytes.clone())));
            is_unchanged
        })
        .await
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        let (kept, keys): (BTreeSet<_>, _) = keys.into_iter().partition(|key| self.is_protected(key));
        self.call_bucket(move |objects| keys.iter().for_each(|key| drop(objects.remove(key)))).await?;
        if kept.is_empty() { Ok(()) } else { Err(ObjectError::Undeleted { keys: kept, why: DENIED.into() }) }
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        if self.is_protected(prefix) {
            return Err(ObjectError::Failed(DENIED.into()));
        }
        let prefix = format!("{prefix}/");
        let after = after.unwrap_or(&prefix).to_owned();
        self.call_bucket(move |objects| {
            let later = objects.range((Bound::Excluded(after.clone()), Bound::Unbounded)).map(|(key, _)| key);
            later.take_while(|key| key.starts_with(&prefix)).take(PAGE).cloned().collect()
        })
        .await
    }
}
