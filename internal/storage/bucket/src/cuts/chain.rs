//! Finds the base and the cuts that lead to a moment, and reads them. Nothing here writes to the bucket.

use std::ops::Range;

use ottla_records::TimestampMs;
use thiserror::Error;

use super::{
    keys::{BASES, Base, CUTS, Cut, CutId, PARTS, STATE, key},
    stream::{Decoder, Item},
};
use crate::bucket::{Bucket, BucketError};

/// The moment to restore.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Target {
    #[default]
    Newest,
    /// The last cut up to this time. If the clock has shown that time twice, the later base counts.
    At(TimestampMs),
    Cut(CutId),
}

/// A base, and the cuts that follow it without a gap.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Chain {
    pub base: Base,
    pub cuts: Vec<Cut>,
}

#[derive(Clone, Debug, Error)]
pub enum ChainError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the bucket has no complete copy of a broker: check the URL, and that a folder is mounted")]
    NoBase,
    #[error("the copy in the bucket does not go back that far: its oldest moment is {}", show_time(*oldest))]
    TooEarly { oldest: TimestampMs },
    #[error("the bucket has no cut {0}")]
    NoSuchCut(CutId),
    #[error(
        "the copy in the bucket has a gap, because cut {missing} is missing: `--at {}` restores the last moment \
         before it",
        show_time(*last_usable)
    )]
    Gap { missing: CutId, last_usable: TimestampMs },
}

/// The objects of a cut, or of a whole state database.
struct Stream<'a> {
    folder: &'static str,
    claim: u64,
    parts: Range<u64>,
    head: Option<(String, &'a Cut)>,
}

impl Chain {
    /// The newest moment takes three requests, however long the history is.
    pub fn find(bucket: &Bucket, target: Target) -> Result<Self, ChainError> {
        let mut oldest = None;
        for base in newest_first(bucket) {
            let base = base?;
            if !target.is_before(&base.cut) {
                return Self::up_to(bucket, base, target);
            }
            oldest = Some(base.cut.time);
        }
        Err(match (target, oldest) {
            (_, None) => ChainError::NoBase,
            (Target::Cut(id), _) => ChainError::NoSuchCut(id),
            (_, Some(oldest)) => ChainError::TooEarly { oldest },
        })
    }

    /// A base with all its cuts.
    pub fn of(bucket: &Bucket, base: Base) -> Result<Self, ChainError> {
        Self::up_to(bucket, base, Target::Newest)
    }

    pub fn last(&self) -> &Cut {
        self.cuts.last().unwrap_or(&self.base.cut)
    }

    /// Fails if the newest base is lost, and `target` needs it. If it was the first base of its claim, only the cuts after it
    /// show that loss.
    pub(crate) fn check_later_claims(&self, bucket: &Bucket, target: Target) -> Result<(), ChainError> {
        let last = self.last();
        let mut listing = bucket.list(CUTS, Some(&key(CUTS, last.id.claim, u64::MAX, &[])));
        let later = listing.find_map(|key| key.map(|key| Cut::parse(&key)).transpose()).transpose()?;
        let Some(later) = later.filter(|cut| target != Target::At(last.time) && !target.is_before(cut))
        else {
            return Ok(());
        };
        // A broker may have started since the bases were listed.
        let newest = newest_first(bucket).next().transpose()?;
        if newest.is_some_and(|base| base.cut.id.claim >= later.id.claim) {
            return Ok(());
        }
        let missing = CutId { number: later.id.number.saturating_sub(1), ..later.id };
        Err(ChainError::Gap { missing, last_usable: last.time })
    }

    /// The number of objects that [`read`](Self::read) downloads.
    pub(crate) fn objects(&self) -> u64 {
        self.streams().map(|stream| stream.objects()).fold(0, u64::saturating_add)
    }

    /// Sends the items of the whole state database, of the base, and of each cut, in this order.
    pub fn read<E: From<BucketError>>(
        &self,
        bucket: &Bucket,
        after_object: &dyn Fn(),
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read_from(0, bucket, after_object, each)
    }

    /// Like [`read`](Self::read), without the whole state database.
    pub(crate) fn read_cuts<E: From<BucketError>>(
        &self,
        bucket: &Bucket,
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read_from(1, bucket, &|| (), each)
    }

    fn read_from<E: From<BucketError>>(
        &self,
        first_stream: usize,
        bucket: &Bucket,
        after_object: &dyn Fn(),
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut chunks = bucket.read_all(self.streams().skip(first_stream).flat_map(|stream| stream.keys()));
        for stream in self.streams().skip(first_stream) {
            let mut decoder = Decoder::new(stream.keys().next_back().unwrap_or_else(|| self.base.key()));
            let mut objects_left = stream.objects();
            while objects_left > 0
                && let Some(chunk) = chunks.next().transpose()?
            {
                decoder.push(&chunk.bytes, each)?;
                if chunk.is_last {
                    objects_left -= 1;
                    after_object();
                }
            }
            decoder.finish()?;
            if let Some((_, cut)) = stream.head {
                each(Item::End(cut))?;
            }
        }
        Ok(())
    }

    /// Whether a listing shows all its parts. It has found the heads already.
    pub(crate) fn has_all_parts(&self, bucket: &Bucket) -> Result<bool, BucketError> {
        for folder in [STATE, PARTS] {
            let streams = self.streams().filter(|stream| stream.folder == folder);
            let mut wanted = streams.flat_map(|stream| Stream { head: None, ..stream }.keys()).peekable();
            let Some(first) = wanted.peek() else { continue };
            let mut listing = bucket.list(folder, Some(&first[..first.len() - 1]));
            for key in wanted {
                if listing.find(|it| !it.as_ref().is_ok_and(|it| *it < key)).transpose()? != Some(key) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn up_to(bucket: &Bucket, base: Base, target: Target) -> Result<Self, ChainError> {
        let CutId { claim, number } = base.cut.id;
        let mut listing = bucket.list(CUTS, Some(&key(CUTS, claim, number, &[])));
        let mut chain = Self { base, cuts: Vec::new() };
        loop {
            let last = chain.last();
            let next = CutId { claim, number: last.id.number.wrapping_add(1) };
            if target == Target::Cut(last.id) || chain.base.next == Some(next.number) {
                break;
            }
            let listed = listing.find_map(|key| key.map(|key| Cut::parse(&key)).transpose()).transpose()?;
            match listed.filter(|cut| cut.id.claim == claim) {
                Some(cut) if cut.id == next && target.is_before(&cut) => break,
                Some(cut) if cut.id == next => chain.cuts.push(cut),
                None if chain.base.next.is_none() => break,
                // A running broker may have added a base since the bases were listed.
                _ if target == Target::At(last.time) || is_base(bucket, next)? => break,
                _ => return Err(ChainError::Gap { missing: next, last_usable: last.time }),
            }
        }
        match target {
            Target::Cut(id) if id != chain.last().id => Err(ChainError::NoSuchCut(id)),
            _ => Ok(chain),
        }
    }

    fn streams(&self) -> impl Iterator<Item = Stream<'_>> {
        let (base, claim) = (&self.base, self.base.cut.id.claim);
        let state = Stream { folder: STATE, claim, parts: base.state.clone(), head: None };
        let heads = [(base.key(), &base.cut)].into_iter().chain(self.cuts.iter().map(|cut| (cut.key(), cut)));
        let cuts = heads.map(move |head| Stream {
            folder: PARTS,
            claim,
            parts: head.1.parts.clone(),
            head: Some(head),
        });
        [state].into_iter().chain(cuts)
    }
}

/// The bases of all claims, oldest first.
pub fn bases(bucket: &Bucket) -> Result<Vec<Base>, BucketError> {
    let mut bases = newest_first(bucket).collect::<Result<Vec<_>, _>>()?;
    bases.reverse();
    Ok(bases)
}

/// Every moment that can be restored, oldest first.
pub fn all_cuts(bucket: &Bucket) -> Result<Vec<Cut>, ChainError> {
    let mut all = Vec::new();
    for base in bases(bucket)? {
        let Chain { base, cuts } = Chain::of(bucket, base)?;
        all.push(base.cut);
        all.extend(cuts);
    }
    Ok(all)
}

/// The exact time in UTC, as `--at` accepts it.
pub fn show_time(time: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time.0).map_or_else(|_| time.0.to_string(), |time| time.to_string())
}

impl Target {
    fn is_before(self, cut: &Cut) -> bool {
        match self {
            Self::Newest => false,
            Self::At(time) => time < cut.time,
            Self::Cut(id) => id < cut.id,
        }
    }
}

impl Stream<'_> {
    fn keys(&self) -> impl DoubleEndedIterator<Item = String> + use<> {
        let (folder, claim) = (self.folder, self.claim);
        let parts = self.parts.clone().map(move |number| key(folder, claim, number, &[]));
        parts.chain(self.head.as_ref().map(|(key, _)| key.clone()))
    }

    fn objects(&self) -> u64 {
        self.parts.end.saturating_sub(self.parts.start).saturating_add(self.head.is_some().into())
    }
}

fn newest_first(bucket: &Bucket) -> impl Iterator<Item = Result<Base, BucketError>> {
    let mut later: Option<CutId> = None;
    let mut parse = move |key: String| {
        let base = Base::parse(&key)?;
        let next = later.replace(base.cut.id).filter(|later| later.claim == base.cut.id.claim);
        Some(Base { next: next.map(|id| id.number), ..base })
    };
    bucket.list(BASES, None).filter_map(move |key| key.map(&mut parse).transpose())
}

fn is_base(bucket: &Bucket, id: CutId) -> Result<bool, BucketError> {
    let first = bucket.list(BASES, Some(&key(BASES, !id.claim, !id.number, &[]))).next().transpose()?;
    Ok(first.and_then(|key| Base::parse(&key)).is_some_and(|base| base.cut.id == id))
}
