//! Reads for consumers: finds the runs of a request, gets their bytes, and cuts out the batches.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_budget::{Reservation, as_own_holder};
use ottla_records::{BatchHeader, Batches, Offset};
use ottla_storage::{Log, LogBounds, PartialRead, Read, ReadError, ReadOrigin, ReadPiece, ReadRequest};

use super::{ClusterLog, Reader};
use crate::{
    bucket::FetchError,
    cache::{Block, Demand, Kind, Segment, Taken, WINDOW_BYTES_MAX},
    incarnation::Incarnation,
    runs::{Placed, Spot},
    state::Owners,
};

/// The most that one read returns, besides its first batch. Copying this takes less than a millisecond.
const READ_BYTES_MAX: usize = 4 << 20;
/// The most runs that one read takes from memory, and that it downloads.
const CACHED_RUNS_MAX: usize = 1024;
pub(super) const DOWNLOADED_RUNS_MAX: usize = 32;

/// The runs for a request.
struct Located {
    bounds: LogBounds,
    /// The offset at which the read stops.
    end: Offset,
    location: Location,
}

/// The runs that a read downloads.
pub(super) struct Plan {
    pub(super) bounds: LogBounds,
    /// The offset at which the read stops.
    pub(super) end: Offset,
    /// In a segment, they go on beyond the request.
    pub(super) runs: Vec<Spot>,
    /// Whether they are the newest runs of a followed log.
    pub(super) is_followed_tail: bool,
    /// See [`Demand::may_wait`].
    pub(super) may_wait: bool,
}

enum Location {
    /// These runs. None at the end of the log.
    Runs(Vec<Placed>),
    /// A segment whose directory is not in memory, or runs that only the leader knows.
    Unknown,
    /// Behind the end, unless another broker leads the log by now.
    Beyond,
}

/// The runs of a read, for [`Log::read_again`], and the position of its first batch in the first one.
type Source = (Vec<Placed>, usize);

/// Collects batches until a request is satisfied.
struct Collector {
    request: ReadRequest,
    end: Offset,
    read: Read,
    source: Source,
    bytes: usize,
    /// The offset after the last batch.
    next: Offset,
    taken: Vec<Taken>,
    /// Whether another read should fill the rest of the request.
    may_continue: bool,
}

impl ClusterLog {
    /// Reads what the cache has. `None` if it lacks the first run.
    pub(super) fn read_cached(&self, request: ReadRequest) -> Result<Option<Read>, ReadError> {
        let Located { bounds, end, location: Location::Runs(runs) } =
            self.locate(request, CACHED_RUNS_MAX)?
        else {
            return Ok(None);
        };
        let mut collector = Collector::new(request, bounds, end);
        for (index, placed) in runs.iter().enumerate() {
            match self.reader.cache.run_with_block(placed) {
                Some((bytes, block)) if collector.add(placed, &bytes, &block)? => {}
                None if index == 0 => return Ok(None),
                _ => break,
            }
        }
        Ok(Some(collector.finish(&self.reader)).filter(|read| after_empty(read).is_none()))
    }

    /// Whether a read may need downloads.
    pub(super) fn is_worth_preparing(&self, request: ReadRequest) -> bool {
        match self.locate(request, 1).map(|located| located.location) {
            Ok(Location::Runs(runs)) => runs.first().is_some_and(|placed| !self.reader.cache.is_live(placed)),
            Ok(Location::Unknown) => true,
            Ok(Location::Beyond) | Err(_) => false,
        }
    }

    /// Reads from wherever the batches are.
    pub(crate) async fn read_stored(&self, request: ReadRequest) -> Result<Read, ReadError> {
        let mut read = self.read_one_location(request).await?;
        // A read ends with its segment, and some consumers fail on a response that has batches but no records.
        while let Some(offset) = after_empty(&read) {
            match self.read_one_location(ReadRequest { offset, ..request }).await {
                Ok(later) if !later.pieces.is_empty() => read = later,
                _ => break,
            }
        }
        Ok(read)
    }

    async fn read_one_location(&self, request: ReadRequest) -> Result<Read, ReadError> {
        if self.is_followed() {
            return Box::pin(self.read_followed(request)).await;
        }
        self.reader.suspects.check(self.id(), request.offset).map_err(|error| error.at(request.offset))?;
        match self.try_read(request).await {
            // A merge or retention may have removed an object after the run was located.
            Err(ReadError::Damaged { .. }) => {
                self.reader.cache.forget_segment(self.id());
                self.try_read(request).await
            }
            result => result,
        }
    }

    async fn try_read(&self, request: ReadRequest) -> Result<Read, ReadError> {
        let incarnation = self.incarnation()?;
        self.collect(&incarnation, request, self.plan(&incarnation, request).await?).await
    }

    /// The runs of the largest read at this offset.
    pub(super) async fn runs_for_follower(&self, offset: Offset) -> Result<Vec<Spot>, ReadError> {
        Ok(self.plan(&*self.incarnation()?, ReadRequest::new(offset, READ_BYTES_MAX)).await?.runs)
    }

    pub(super) async fn plan(
        &self,
        incarnation: &Incarnation,
        request: ReadRequest,
    ) -> Result<Plan, ReadError> {
        let located = self.locate_own(request, DOWNLOADED_RUNS_MAX)?;
        let offset = request.offset;
        if matches!(located.location, Location::Beyond) {
            return self.refuse_beyond(incarnation, request).await;
        }
        if let Some(plan) = self.plan_located(request, &located)? {
            return Ok(plan);
        }
        let segment = self.reader.segment_after(incarnation, self.id(), offset).await;
        let segment = segment.map_err(|error| error.at(offset))?.filter(|it| it.row.base <= offset);
        Ok(located.plan_in(&*segment.ok_or_else(|| missing(offset))?, request))
    }

    /// The plan, if it needs neither a segment's directory nor the leader's answer.
    pub(super) fn plan_now(&self, request: ReadRequest) -> Result<Option<Plan>, ReadError> {
        if self.is_followed() {
            return self.plan_followed(request, DOWNLOADED_RUNS_MAX);
        }
        self.plan_located(request, &self.locate_own(request, DOWNLOADED_RUNS_MAX)?)
    }

    fn plan_located(&self, request: ReadRequest, located: &Located) -> Result<Option<Plan>, ReadError> {
        let Located { bounds, end, location: Location::Runs(ref runs) } = *located else { return Ok(None) };
        if request.offset < self.look(|content| content.cut)? && !runs.is_empty() {
            return Ok(self
                .reader
                .cache
                .segment(self.id(), request.offset)
                .map(|it| located.plan_in(&it, request)));
        }
        let state = self.reader.state.read();
        let runs = runs.iter().map(|placed| state.logs.objects().spot(*placed)).collect();
        Ok(Some(Plan { bounds, end, runs, is_followed_tail: false, may_wait: false }))
    }

    /// Downloads the runs of a plan, and cuts out the batches.
    pub(super) async fn collect(
        &self,
        incarnation: &Incarnation,
        request: ReadRequest,
        plan: Plan,
    ) -> Result<Read, ReadError> {
        let mut demand = plan.demand(request);
        let _memory = self.reserve_or_shorten(&mut demand);
        let claims = self.reader.cache.claim(demand);
        let fetch = |index: usize| {
            let placed = &plan.runs[index].placed;
            let claim = &claims[index];
            as_own_holder(async move { (index, self.reader.fetch_claimed(incarnation, placed, claim).await) })
        };
        let mut collector = Collector::new(request, plan.bounds, plan.end);
        let mut fetched = stream::iter(0..claims.len()).map(fetch).buffered(DOWNLOADED_RUNS_MAX);
        let mut is_open = true;
        // Every download ends, even if its run is not needed: other readers may wait for its block.
        while let Some((index, bytes)) = fetched.next().await {
            is_open = match bytes {
                Ok(bytes) => {
                    is_open && collector.add(&plan.runs[index].placed, &bytes, &claims[index].block)?
                }
                Err(error) if is_open && collector.bytes == 0 => return Err(error.at(request.offset)),
                Err(_) => false,
            };
        }
        collector.may_continue &= is_open;
        Ok(collector.finish(&self.reader))
    }

    /// A read keeps the runs that have arrived until its last download ends, and hundreds of other downloads can come first.
    /// So a read that gets no memory for its runs takes only one, and keeps nothing while it waits.
    fn reserve_or_shorten(&self, demand: &mut Demand<'_>) -> Option<Reservation> {
        let runs = &demand.runs[..demand.needed];
        if runs.len() < 2 {
            return None;
        }
        let bytes: usize = runs.iter().map(|it| it.placed.run.len as usize).sum();
        let memory = self.reader.collecting.try_reserve(bytes.min(self.reader.collecting.total()));
        if memory.is_none() {
            demand.needed = 1;
        }
        memory
    }

    /// Answers a request for an offset behind the end. A consumer resets its position after that error. So the broker
    /// first confirms that it is alive: otherwise, the consumer may have come from the log's next leader.
    async fn refuse_beyond(
        &self,
        incarnation: &Incarnation,
        request: ReadRequest,
    ) -> Result<Plan, ReadError> {
        let begun = incarnation.heartbeats_begun.load(Ordering::SeqCst);
        self.reader.status.heartbeat_now.notify_one();
        let is_over = |state: &Owners| state.shards.incarnation().is_none_or(|it| it.id != incarnation.id);
        let mut done = incarnation.heartbeats_done.subscribe();
        tokio::select! {
            biased;
            _ = done.wait_for(|done| *done > begun) => {}
            () = self.reader.state.wait_for(is_over) => {}
        }
        match self.locate_own(request, 0)? {
            Located { bounds, location: Location::Beyond, .. } if !is_over(&self.reader.state.read()) => {
                Err(ReadError::OutOfRange { offset: request.offset, bounds })
            }
            _ => Err(ReadError::Moved),
        }
    }

    /// See [`Log::read_again`].
    pub(super) async fn read_stored_again(
        &self,
        origin: ReadOrigin,
        skip: u64,
        len: usize,
    ) -> Result<Bytes, ReadError> {
        let gone = || ReadError::Failed("the records were deleted after they were read".into());
        let source = origin.source.and_then(|source| source.downcast::<Source>().ok()).ok_or_else(gone)?;
        let mut skip = usize::try_from(skip).map_err(|_| gone())? + source.1;
        for placed in &source.0 {
            if skip < placed.run.len as usize {
                let bytes = self
                    .fetch_moved(&*self.incarnation()?, placed)
                    .await
                    .map_err(|error| error.at(origin.offset))?;
                return Ok(Bytes::copy_from_slice(&bytes[skip..bytes.len().min(skip.saturating_add(len))]));
            }
            skip -= placed.run.len as usize;
        }
        Err(gone())
    }

    /// Gets a run that may have been merged since it was located. The bucket keeps replaced objects for a while, but the
    /// database does not.
    pub(super) async fn fetch_moved(
        &self,
        incarnation: &Incarnation,
        placed: &Placed,
    ) -> Result<Bytes, FetchError> {
        let mut error = match self.reader.fetch_run(incarnation, placed).await {
            Err(error @ FetchError::Invalid(..)) => error,
            result => return result,
        };
        let base = placed.run.base;
        let merged = match self.look(|it| (base >= it.cut).then(|| it.runs_after(base).next().copied())) {
            Ok(Some(merged)) => merged,
            Ok(None) => {
                let segment = self.reader.segment_after(incarnation, self.id(), base).await?;
                if segment
                    .as_ref()
                    .is_some_and(|it| it.row.clean_end.is_some() && it.row.object != placed.object)
                {
                    error = FetchError::Compacted;
                }
                segment.and_then(|it| it.runs_after(base).next())
            }
            Err(ReadError::Moved) => {
                self.ask_for_runs(base).await.ok().and_then(|runs| Some(runs.first()?.placed))
            }
            Err(_) => None,
        };
        let bytes = self.reader.fetch_run(incarnation, &merged.ok_or_else(|| error.clone())?).await?;
        let mut at = 0;
        while let Some(header) = bytes.get(at..).and_then(|rest| BatchHeader::parse(rest).ok())
            && header.base_offset < base
        {
            at += header.length;
        }
        let same = bytes.get(at..at + placed.run.len as usize);
        let same = same.filter(|same| ottla_records::crc::crc32c(same) == placed.run.crc);
        same.map(|same| bytes.slice_ref(same)).ok_or(error)
    }

    fn locate(&self, request: ReadRequest, runs_max: usize) -> Result<Located, ReadError> {
        match self.locate_own(request, runs_max) {
            Err(ReadError::Moved) if self.is_followed() => {
                Ok(match self.plan_followed(request, runs_max)? {
                    Some(Plan { bounds, end, runs, .. }) => Located {
                        bounds,
                        end,
                        location: Location::Runs(runs.iter().map(|it| it.placed).collect()),
                    },
                    None => Located { bounds: self.bounds(), end: request.end, location: Location::Unknown },
                })
            }
            own => own,
        }
    }

    fn locate_own(&self, request: ReadRequest, runs_max: usize) -> Result<Located, ReadError> {
        let offset = request.offset;
        self.look(|content| {
            let bounds = content.bounds();
            let end = request.end.min(content.end);
            let location = if offset < content.start {
                return Err(ReadError::OutOfRange { offset, bounds });
            } else if offset < content.next_start {
                // A search may have missed the aborted transactions of these records. The client asks again.
                return Err(ReadError::Moved);
            } else if offset > content.end {
                Location::Beyond
            } else if offset >= end || (request.max_bytes == 0 && !request.at_least_one) {
                Location::Runs(Vec::new())
            } else if offset >= content.cut {
                let runs = select(content.runs_after(offset).copied(), request, end, runs_max.max(1));
                let has_offset = runs.first().is_some_and(|first| first.run.base <= offset);
                Location::Runs(has_offset.then_some(runs).ok_or_else(|| missing(offset))?)
            } else {
                let segment = self.reader.cache.segment(self.id(), offset);
                segment.map_or(Location::Unknown, |it| {
                    Location::Runs(select(it.runs_after(offset), request, end, runs_max))
                })
            };
            Ok(Located { bounds, end, location })
        })?
    }
}

impl Located {
    fn plan_in(&self, segment: &Segment, request: ReadRequest) -> Plan {
        let runs =
            select(segment.runs_after(request.offset), with_window(request), self.end, DOWNLOADED_RUNS_MAX);
        let spot = |placed| Spot { placed, object_size: segment.row.size, is_in_segment: true };
        // With too many aborted transactions, each attempt of a waiting read would download directories.
        let may_wait = !segment.later.lock().is_full;
        let runs = runs.into_iter().map(spot).collect();
        Plan { bounds: self.bounds, end: self.end, runs, is_followed_tail: false, may_wait }
    }
}

impl Plan {
    pub(super) fn demand(&self, request: ReadRequest) -> Demand<'_> {
        let needed = select(self.runs.iter().map(|it| it.placed), request, self.end, usize::MAX).len();
        let Self { runs, is_followed_tail, may_wait, .. } = self;
        Demand {
            runs,
            needed,
            request,
            is_announced: false,
            may_wait: *may_wait,
            is_followed_tail: *is_followed_tail,
        }
    }
}

/// The request whose runs are enough for a window in a segment.
pub(super) fn with_window(request: ReadRequest) -> ReadRequest {
    ReadRequest { max_bytes: request.max_bytes.max(WINDOW_BYTES_MAX), ..request }
}

/// The run of each piece of a read.
pub(super) fn runs_of(origin: &ReadOrigin) -> &[Placed] {
    origin.source.as_ref().and_then(|source| source.downcast_ref::<Source>()).map_or(&[], |(runs, _)| runs)
}

/// Copies the pieces that are only a part of their run. A response counts only the bytes that it has, so it must not keep many
/// more alive. This runs on the caller's thread, so that no copy waits to be counted.
pub(super) fn release_unread_bytes(mut read: Read) -> Read {
    for (piece, placed) in read.pieces.iter_mut().zip(runs_of(&read.origin)) {
        if let ReadPiece::Memory(bytes) = piece
            && bytes.len() <= placed.run.len as usize / 4 * 3
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }
    read
}

/// The offset after a read that has only batches without records, if the log goes on.
fn after_empty(read: &Read) -> Option<Offset> {
    let mut next = None;
    for piece in read.pieces.iter().filter(|_| read.more) {
        let ReadPiece::Memory(bytes) = piece else { return None };
        for batch in Batches::new(bytes.clone()) {
            next = Some(batch.ok().filter(|batch| batch.header().record_count == 0)?.header().next_offset());
        }
    }
    next
}

fn missing(offset: Offset) -> ReadError {
    ReadError::Damaged { offset, detail: "no row of the database has this offset".into() }
}

/// The first consecutive runs that can satisfy a request. The first one may begin long before the offset.
pub(super) fn select(
    runs: impl Iterator<Item = Placed>,
    request: ReadRequest,
    end: Offset,
    runs_max: usize,
) -> Vec<Placed> {
    let mut selected = Vec::<Placed>::new();
    let mut bytes = 0;
    for placed in runs.take(runs_max).take_while(|placed| placed.run.base < end) {
        if selected.last().is_some_and(|last| last.run.next != placed.run.base) {
            break;
        }
        bytes += if placed.run.base < request.offset { 0 } else { placed.run.len as usize };
        selected.push(placed);
        if bytes >= request.max_bytes.clamp(1, READ_BYTES_MAX) {
            break;
        }
    }
    selected
}

impl Collector {
    fn new(request: ReadRequest, bounds: LogBounds, end: Offset) -> Self {
        let read = Read::new(bounds, Vec::new(), false, request.offset.into());
        let (source, taken) = Default::default();
        Self { request, end, read, source, bytes: 0, next: request.offset, taken, may_continue: false }
    }

    /// Takes the wanted batches of a run. Returns whether it took all that follow the offset.
    fn add(&mut self, placed: &Placed, run: &Bytes, block: &Arc<Block>) -> Result<bool, ReadError> {
        let mut start = 0;
        let mut at = 0;
        while at < run.len() {
            let header = BatchHeader::parse(&run[at..]).ok().filter(|header| header.length <= run.len() - at);
            let header = header.ok_or_else(|| FetchError::damaged(placed).at(self.next))?;
            let is_first = self.bytes == 0;
            if is_first && header.next_offset() <= self.request.offset {
                start = at + header.length;
            } else if header.base_offset < self.end
                && ((is_first && self.request.at_least_one)
                    || self.bytes + header.length <= self.request.max_bytes)
            {
                self.bytes += header.length;
                self.next = header.next_offset();
            } else {
                break;
            }
            at += header.length;
        }
        if start < at {
            if self.source.0.is_empty() {
                self.source.1 = start;
            }
            self.source.0.push(*placed);
            self.read.pieces.push(ReadPiece::Memory(run.slice(start..at)));
            if !block.kind.is_live() {
                let run_at = placed.run.at as usize;
                self.taken.push(Taken { block: block.clone(), run_at, range: run_at + start..run_at + at });
            }
        }
        self.may_continue = at == run.len() && block.kind != Kind::Short;
        Ok(at == run.len())
    }

    fn finish(mut self, reader: &Arc<Reader>) -> Read {
        reader.note_read(&self.taken);
        self.read.more = self.next < self.end;
        self.read.origin.source = (self.bytes > 0).then(|| Arc::new(self.source) as _);
        let continues =
            self.may_continue && self.read.more && (1..self.request.max_bytes).contains(&self.bytes);
        self.read.continued_at(continues.then_some(self.next))
    }
}
