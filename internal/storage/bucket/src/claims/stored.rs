//! The claims in the bucket, and the token that keeps clusters out.

use bytes::Bytes;
use ottla_storage::{BUCKET_TOKEN_KEY, Creation, SINGLE_BROKER_TOKEN};

use super::ClaimError;
use crate::bucket::{Bucket, BucketError, Pending};

pub(crate) const PREFIX: &str = "claims";

/// A claim in the bucket, compared with a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Found {
    Missing,
    Own,
    Foreign,
    Damaged,
}

/// Refuses the bucket of a cluster. This writes nothing.
pub fn check_kind(bucket: &Bucket) -> Result<(), ClaimError> {
    read_token(bucket).map(drop)
}

/// Marks the bucket as that of a single broker. A new bucket is probed first. On a known one, creating the mark again must
/// fail, which shows that the store still has conditional writes.
pub(crate) fn reserve(bucket: &Bucket) -> Result<(), ClaimError> {
    let mark = || bucket.create_plain(BUCKET_TOKEN_KEY, SINGLE_BROKER_TOKEN.into());
    let is_new = read_token(bucket)?.is_none();
    let has_conditions = if is_new { bucket.probe()?.has_conditions } else { mark()? == Creation::Exists };
    if !has_conditions && !bucket.trusts_create() {
        return Err(ClaimError::Unfenced { url: bucket.url().into() });
    }
    if is_new && mark()? != Creation::Stored {
        // A cluster may have been quicker.
        check_kind(bucket)?;
    }
    Ok(())
}

/// Describes the damage of the token and of the newest claim. A start reads no earlier claim.
pub(crate) fn find_damage(bucket: &Bucket) -> Result<Vec<String>, ClaimError> {
    let mut problems = Vec::new();
    if read_token(bucket)?.is_some_and(|token| token != SINGLE_BROKER_TOKEN) {
        let damage = BucketError::Damaged(BUCKET_TOKEN_KEY.into());
        problems.push(format!(
            "{damage}. No record is lost. Delete it, and the broker's next start writes it again"
        ));
    }
    let number = newest(bucket)?;
    if find(bucket, number, 0)? == Found::Damaged {
        let damage = BucketError::Damaged(key(number));
        problems.push(format!("{damage}. No record is lost. The broker's next start writes a new claim"));
    }
    Ok(problems)
}

fn read_token(bucket: &Bucket) -> Result<Option<Bytes>, ClaimError> {
    match bucket.read_plain(BUCKET_TOKEN_KEY)? {
        // A cluster's token is hexadecimal. Anything else is that of a single broker, perhaps with damage.
        Some(token) if !token.is_empty() && token.iter().all(u8::is_ascii_hexdigit) => {
            Err(ClaimError::OfCluster { url: bucket.url().into() })
        }
        token => Ok(token),
    }
}

pub(super) fn find(bucket: &Bucket, number: u64, token: u64) -> Result<Found, BucketError> {
    start_find(bucket, number, token).wait()
}

pub(super) fn start_find(bucket: &Bucket, number: u64, token: u64) -> Pending<Found> {
    bucket.start_read_small(&key(number), move |read| match read {
        Ok(stored) if stored == content(token) => Ok(Found::Own),
        Ok(_) => Ok(Found::Foreign),
        Err(BucketError::Missing(_)) => Ok(Found::Missing),
        Err(BucketError::Damaged(_)) => Ok(Found::Damaged),
        Err(error) => Err(error),
    })
}

/// Creates a claim if its number is free. Returns whether it has this token now.
pub(super) fn create(bucket: &Bucket, number: u64, token: u64) -> Result<bool, BucketError> {
    bucket.create(&key(number), &content(token))?;
    Ok(bucket.read_small(&key(number))? == content(token))
}

/// Whether this claim only announces a start.
pub(crate) fn is_announcement(bucket: &Bucket, number: u64) -> Result<bool, BucketError> {
    let Some(token) = token(bucket, number)? else { return Ok(false) };
    Ok(find(bucket, number.saturating_sub(1), !token)? == Found::Own)
}

/// Announces a start as a clone of this claim's directory would. A running broker answers with the next claim.
/// Returns `false` if the claim is missing or damaged.
pub(crate) fn announce_after(bucket: &Bucket, number: u64) -> Result<bool, BucketError> {
    let Some(token) = token(bucket, number)? else { return Ok(false) };
    create(bucket, number + 1, !token).map(|_| true)
}

fn token(bucket: &Bucket, number: u64) -> Result<Option<u64>, BucketError> {
    let stored = match bucket.read_small(&key(number)) {
        Err(BucketError::Missing(_) | BucketError::Damaged(_)) => return Ok(None),
        stored => stored?,
    };
    Ok(str::from_utf8(&stored).ok().and_then(|text| text.trim_end().rsplit_once(' ')?.1.parse().ok()))
}

/// The highest number of a claim, or 0.
pub(crate) fn newest(bucket: &Bucket) -> Result<u64, BucketError> {
    let parse = |text: String| {
        let number = !u64::from_str_radix(text.rsplit_once('/')?.1, 16).ok()?;
        // The catalog has 32 bits for the number.
        (u32::try_from(number).is_ok() && key(number) == text).then_some(number)
    };
    bucket.list(PREFIX, None).find_map(|key| key.map(parse).transpose()).unwrap_or(Ok(0))
}

/// The number is inverted, so that a listing begins with the newest claim.
fn key(number: u64) -> String {
    format!("{PREFIX}/{:016x}", !number)
}

fn content(token: u64) -> Bytes {
    format!("ottla-claim-1 {token}\n").into()
}
