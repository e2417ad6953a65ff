//! Finds the base and the cuts that lead to a moment, and reads them. Nothing here writes to the bucket.

use std::ops::Range;

use ottla_records::TimestampMs;
pub use ottla_storage_tools::show_time;
use thiserror::Error;

use super::{
    keys::{BASES, Base, CUTS, Cut, CutId, Link, PARTS, STATE, key},
    stream::{Decoder, Item},
};
use crate::bucket::{Bucket, BucketError, Chunk, Listing};

/// The moment to restore.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Target {
    #[default]
    Newest,
    /// The last cut up to this time. If the clock has shown that time twice, the later base counts.
    At(TimestampMs),
    Cut(CutId),
}

/// A base, and the cuts that follow it without a gap. They can belong to several claims.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Chain {
    pub base: Base,
    pub cuts: Vec<Cut>,
}

#[derive(Clone, Debug, Error)]
pub enum ChainError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the bucket has no complete backup of a broker: check the URL, and that a folder is mounted")]
    NoBase,
    #[error("the backup does not go back that far: its oldest restore point is {}", show_time(*oldest))]
    TooEarly { oldest: TimestampMs },
    #[error("the bucket has no restore point {0}")]
    NoSuchCut(CutId),
    #[error(
        "the backup has a gap, because its restore point {missing} is missing: `--at {}` restores the last one \
         before it",
        show_time(*last_usable)
    )]
    Gap { missing: CutId, last_usable: TimestampMs },
}

/// The chunks of several objects.
pub(crate) type Chunks<'a> = &'a mut dyn Iterator<Item = Result<Chunk, BucketError>>;

enum Found {
    Chain(Chain),
    /// The head of the base has arrived after a later claim had continued an earlier cut.
    Stray(Chain),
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
        let mut follows_stray = false;
        for base in newest_first(bucket) {
            let base = base?;
            oldest = Some(base.cut.time);
            if !target.is_before(&base.cut) {
                let next = base.next.filter(|_| !follows_stray);
                match Self::up_to(bucket, Base { next, ..base }, target)? {
                    Found::Chain(chain) => return Ok(chain),
                    Found::Stray(_) => follows_stray = true,
                }
            }
        }
        Err(match (target, oldest) {
            (_, None) => ChainError::NoBase,
            (Target::Cut(id), _) => ChainError::NoSuchCut(id),
            (_, Some(oldest)) => ChainError::TooEarly { oldest },
        })
    }

    /// Like [`find`](Self::find), but also fails if a later base is lost.
    pub(crate) fn to_restore(bucket: &Bucket, target: Target) -> Result<Self, ChainError> {
        let chain = Self::find(bucket, target)?;
        chain.check_later_claims(bucket, target).map(|()| chain)
    }

    /// A base with all its cuts.
    pub fn of(bucket: &Bucket, base: Base) -> Result<Self, ChainError> {
        let (Found::Chain(chain) | Found::Stray(chain)) = Self::up_to(bucket, base, Target::Newest)?;
        Ok(chain)
    }

    /// The cut of the base, and all later ones.
    pub(crate) fn all_cuts(&self) -> impl Iterator<Item = &Cut> {
        [&self.base.cut].into_iter().chain(&self.cuts)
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
        if newest.is_some_and(|base| base.cut.id.claim >= later.id.claim)
            || Self::find(bucket, Target::Newest)?.last().id >= later.id
        {
            return Ok(());
        }
        let missing = CutId { number: later.id.number.saturating_sub(1), ..later.id };
        Err(ChainError::Gap { missing, last_usable: last.time })
    }

    /// The number of objects that [`read`](Self::read) downloads.
    pub(crate) fn objects(&self) -> u64 {
        self.streams().map(|stream| stream.objects()).fold(0, u64::saturating_add)
    }

    /// The objects of the whole state database, of the base, and of each cut, in this order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = String> {
        self.streams().flat_map(|stream| stream.keys())
    }

    /// Sends the items in the chunks of [`keys`](Self::keys).
    pub(crate) fn read<E: From<BucketError>>(
        &self,
        chunks: Chunks<'_>,
        after_object: &dyn Fn(),
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read_from(0, chunks, after_object, each)
    }

    /// Downloads the items of the base and of each cut.
    pub(crate) fn read_cuts<E: From<BucketError>>(
        &self,
        bucket: &Bucket,
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let keys = self.streams().skip(1).flat_map(|stream| stream.keys());
        self.read_from(1, &mut bucket.read_all(keys), &|| (), each)
    }

    fn read_from<E: From<BucketError>>(
        &self,
        first_stream: usize,
        chunks: Chunks<'_>,
        after_object: &dyn Fn(),
        each: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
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

    /// The parts that the claim of the last cut has stored since that cut.
    pub(crate) fn count_later_parts(&self, bucket: &Bucket) -> Result<usize, BucketError> {
        let Cut { id, parts, .. } = self.last();
        let [first, end] = [parts.end, u64::MAX].map(|number| key(PARTS, id.claim, number, &[]));
        let listing = bucket.list(PARTS, Some(&first[..first.len() - 1]));
        listing
            .take_while(|it| !it.as_ref().is_ok_and(|it| *it > end))
            .try_fold(0, |count, key| key.map(|_| count + 1))
    }

    fn up_to(bucket: &Bucket, base: Base, target: Target) -> Result<Found, ChainError> {
        let mut listing = bucket.list(CUTS, Some(&key(CUTS, base.cut.id.claim, base.cut.id.number, &[])));
        let mut chain = Self { base, cuts: Vec::new() };
        loop {
            let Cut { id: last, time: last_usable, .. } = *chain.last();
            let next = CutId { number: last.number.wrapping_add(1), ..last };
            if target == Target::Cut(last) || chain.base.next == Some(next) {
                break;
            }
            let next_base = chain.base.next;
            let is_gap = match next_cut(&mut listing)? {
                Some((cut, None)) if cut.id == next && target.is_before(&cut) => break,
                Some((cut, None)) if cut.id == next => {
                    chain.cuts.push(cut);
                    continue;
                }
                Some((cut, Some(after))) if after <= last && target.is_before(&cut) => break,
                Some((_, Some(after))) if after < chain.base.cut.id => return Ok(Found::Stray(chain)),
                // A stopped or replaced broker can have one head on its way, which may arrive after the link.
                Some((cut, Some(after))) if chain.all_cuts().any(|it| it.id == after) => {
                    chain.cuts.retain(|it| it.id <= after);
                    chain.cuts.push(cut);
                    continue;
                }
                Some((cut, after)) if after.unwrap_or(cut.id).claim == last.claim => true,
                _ => next_base.is_some_and(|id| id.claim == last.claim),
            };
            // A running broker may have added a base since the bases were listed.
            if !is_gap || target == Target::At(last_usable) || is_base(bucket, next)? {
                break;
            }
            return Err(ChainError::Gap { missing: next, last_usable });
        }
        match target {
            Target::Cut(id) if id != chain.last().id => Err(ChainError::NoSuchCut(id)),
            _ => Ok(Found::Chain(chain)),
        }
    }

    fn streams(&self) -> impl Iterator<Item = Stream<'_>> {
        let base = &self.base;
        let claim = self.base.cut.id.claim;
        let state = Stream { folder: STATE, claim, parts: base.state.clone(), head: None };
        let heads = [(base.key(), &base.cut)].into_iter().chain(self.cuts.iter().map(|cut| (cut.key(), cut)));
        let cuts = heads.map(|head| Stream {
            folder: PARTS,
            claim: head.1.id.claim,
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
        let folder = self.folder;
        let claim = self.claim;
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
        Some(Base { next: later.replace(base.cut.id), ..base })
    };
    bucket.list(BASES, None).filter_map(move |key| key.map(&mut parse).transpose())
}

/// The next cut of a listing. If it is the first of its claim, this also returns the cut that it continues.
fn next_cut(listing: &mut Listing) -> Result<Option<(Cut, Option<CutId>)>, BucketError> {
    let mut link = None::<Link>;
    for key in listing {
        let key = key?;
        if let Some(cut) = Cut::parse(&key) {
            let after = link.filter(|it| cut.id == CutId { claim: it.claim, number: 1 }).map(|it| it.after);
            return Ok(Some((cut, after)));
        }
        link = Link::parse(&key).or(link);
    }
    Ok(None)
}

fn is_base(bucket: &Bucket, id: CutId) -> Result<bool, BucketError> {
    let first = bucket.list(BASES, Some(&key(BASES, !id.claim, !id.number, &[]))).next().transpose()?;
    Ok(first.and_then(|key| Base::parse(&key)).is_some_and(|base| base.cut.id == id))
}
