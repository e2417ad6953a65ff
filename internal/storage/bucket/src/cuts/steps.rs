//! The steps of `durability = "bucket"`. Each is one small object with the changes since the previous step, or since its cut.
//!
//! The next cut repeats these changes, so only the steps of the newest cut count. That keeps chains and listings as short as without steps.

use bytes::Bytes;
use ottla_records::TimestampMs;

use super::{
    keys::{self, CutId, STEPS},
    stream::{Decoder, END, Item, START},
};
use crate::bucket::{Bucket, BucketError};

/// All steps of a cut have at most this length together.
pub(crate) const BYTES_MAX: usize = 1 << 20;
/// A cut has at most this many steps.
pub(crate) const COUNT_MAX: u64 = 100;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Step {
    /// The cut that it continues.
    pub(crate) cut: CutId,
    /// The first step of a cut has the number 1.
    pub(crate) number: u64,
    pub(crate) time: TimestampMs,
}

/// The stream of a step.
pub(crate) struct StepWriter {
    bytes: Vec<u8>,
    bytes_max: usize,
}

/// The steps of a cut, in memory. A running broker deletes them soon after its next cut, so a restore downloads them first.
#[derive(Default)]
pub(crate) struct Steps(Vec<(Step, Bytes)>);

impl Step {
    /// The steps of a cut, in their order.
    pub(crate) fn list(bucket: &Bucket, cut: CutId) -> Result<Vec<Self>, BucketError> {
        let mut steps = Vec::new();
        for key in bucket.list(STEPS, Some(&keys::key(STEPS, cut.claim, cut.number, &[]))) {
            match Self::parse(&key?) {
                Some(step) if step.cut == cut => steps.push(step),
                Some(_) => break,
                None => {}
            }
        }
        steps.sort_by_key(|it| it.number);
        Ok(steps)
    }

    pub(crate) fn key(self) -> String {
        keys::key(STEPS, self.cut.claim, self.cut.number, &[self.number, self.time.0.cast_unsigned()])
    }

    pub(super) fn parse(key: &str) -> Option<Self> {
        let [claim, cut, number @ 1..=COUNT_MAX, time] = keys::numbers(STEPS, key)?[..] else { return None };
        Some(Self { cut: CutId { claim, number: cut }, number, time: TimestampMs(time.cast_signed()) })
    }
}

impl StepWriter {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes: START.to_vec(), bytes_max }
    }

    /// Returns `false` if the step would become too long.
    pub(crate) fn write(&mut self, item: &Item<'_>) -> bool {
        let (first, second) = item.encode();
        let fits = self.bytes.len() + first.len() + second.len() + END.len() <= self.bytes_max;
        if fits {
            self.bytes.extend(first);
            self.bytes.extend_from_slice(second);
        }
        fits
    }

    pub(crate) fn finish(mut self) -> Bytes {
        self.bytes.extend_from_slice(END);
        self.bytes.into()
    }
}

impl Steps {
    /// Fails if a step is missing before a later one.
    pub(crate) fn download(bucket: &Bucket, cut: CutId) -> Result<Self, BucketError> {
        let steps = Step::list(bucket, cut)?;
        if let Some((number, _)) = (1..).zip(&steps).find(|(number, step)| step.number != *number) {
            return Err(BucketError::Missing(keys::key(STEPS, cut.claim, cut.number, &[number])));
        }
        let mut chunks = bucket.read_all(steps.iter().map(|it| it.key()));
        let mut left = BYTES_MAX;
        let mut read = |step: &Step| {
            let mut bytes = Vec::new();
            while let Some(chunk) = chunks.next().transpose()? {
                left = left.checked_sub(chunk.bytes.len()).ok_or_else(|| BucketError::Damaged(step.key()))?;
                bytes.extend_from_slice(&chunk.bytes);
                if chunk.is_last {
                    break;
                }
            }
            Ok((*step, bytes.into()))
        };
        steps.iter().map(&mut read).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn last(&self) -> Option<Step> {
        self.0.last().map(|(step, _)| *step)
    }

    /// Sends the items of all steps.
    pub(crate) fn read<E: From<BucketError>>(
        &self,
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.0.iter().try_for_each(|(step, bytes)| {
            let mut decoder = Decoder::new(step.key());
            decoder.push(bytes, each)?;
            Ok(decoder.finish()?)
        })
    }
}
