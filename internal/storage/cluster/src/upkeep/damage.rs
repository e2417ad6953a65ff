//! Confirms the damage that reads, merges and the scrub meet, stores it, and notices its end. One failed read proves nothing,
//! because a merge, retention or a handover can remove an object at any time.
//!
//! The database has the findings of each shard, so its next owner knows them.

use std::{collections::BTreeMap, convert::Infallible, ops::Range, time::Duration};

use bytes::Bytes;
use ottla_health::catalogue::OBJECTS_DAMAGED;
use ottla_records::{LeaderEpoch, LogId, Offset, crc::crc32c};
use ottla_storage::{Shard, conditions::Case};
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep},
};

use super::Upkeep;
use crate::{
    bucket::FetchError,
    format::{Directory, Finding, Run},
    incarnation::Incarnation,
    meta::{Lost, SegmentQuery, SegmentRow, ShardSet},
    objects::ObjectId,
    read::Confirmed,
    runs::Placed,
};

/// The pause between two rounds. Each round reads one of the findings again, which limits the downloads.
const PAUSE: Duration = Duration::from_secs(1);
/// The shortest time until a finding is read again.
const RECHECK_AFTER: Duration = Duration::from_secs(10);
/// A broker with this many findings examines no further suspects.
const FINDINGS_MAX: usize = 4096;
/// How many suspects are examined before the findings are stored and reported.
const SUSPECTS_AT_ONCE: usize = 64;
const UPLOAD_ATTEMPTS: usize = 2;

/// The epoch in which the findings of each shard were loaded. Only the holder of its lock changes findings.
#[derive(Default)]
pub(crate) struct LoadedFindings(Mutex<BTreeMap<usize, LeaderEpoch>>);

/// The right to change the findings.
pub(super) struct Examiner<'a> {
    upkeep: &'a Upkeep,
    incarnation: &'a Incarnation,
    loaded: MutexGuard<'a, BTreeMap<usize, LeaderEpoch>>,
    unstored: ShardSet,
}

/// Where an offset is stored.
#[derive(Clone, Eq, PartialEq)]
enum Place {
    Run(Placed),
    Segment(SegmentRow),
    /// No row has these offsets.
    Gap(Range<Offset>),
    Deleted,
    /// This broker does not serve the log.
    Elsewhere,
}

enum Verdict {
    Damaged(Finding),
    /// The offset is readable, or deleted.
    Harmless,
    /// The bucket fails, or the records have moved. That ends no damage.
    Unknown,
}

pub(super) async fn keep_confirming(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    // The database may be another one than in the last incarnation.
    upkeep.findings.0.lock().await.clear();
    loop {
        sleep(PAUSE).await;
        let suspects = Vec::from_iter(upkeep.reader.suspects.take());
        for some in suspects.chunks(SUSPECTS_AT_ONCE) {
            let mut examiner = Examiner::new(upkeep, incarnation).await?;
            for (log, offset) in some {
                examiner.examine(*log, *offset).await?;
            }
            examiner.publish().await?;
        }
        let mut examiner = Examiner::new(upkeep, incarnation).await?;
        // Damage often ends in many places at once.
        for _ in 0..SUSPECTS_AT_ONCE {
            if !examiner.recheck_oldest().await? {
                break;
            }
        }
        examiner.publish().await?;
    }
}

/// Waits until the first of the present suspects are examined, and their damage is reported.
pub(super) async fn await_verdicts(upkeep: &Upkeep) {
    sleep(2 * PAUSE).await;
    drop(upkeep.findings.0.lock().await);
}

impl<'a> Examiner<'a> {
    /// Waits for its turn. Then forgets the findings of the shards that have left, and loads those of new ones.
    pub(super) async fn new(upkeep: &'a Upkeep, incarnation: &'a Incarnation) -> Result<Self, Lost> {
        let (mut loaded, confirmed) = (upkeep.findings.0.lock().await, &upkeep.reader.suspects.confirmed);
        let served = {
            let state = upkeep.state.read();
            Vec::from_iter(Shard::all().filter_map(|shard| Some((shard, state.shards.epoch(shard)?))))
        };
        if !served
            .iter()
            .map(|(shard, epoch)| (shard.index(), *epoch))
            .eq(loaded.iter().map(|(a, b)| (*a, *b)))
        {
            let new = served.iter().filter(|(shard, epoch)| loaded.get(&shard.index()) != Some(epoch));
            let new: ShardSet = new.map(|(shard, _)| *shard).collect();
            let texts = if new.is_empty() { Vec::new() } else { incarnation.meta.findings(new).await? };
            let kept = served.iter().map(|(shard, _)| *shard).collect::<ShardSet>().without(&new);
            let mut confirmed = confirmed.lock();
            confirmed.retain(|(log, _), _| kept.has_log(*log));
            for finding in texts.iter().flat_map(|text| text.lines()).filter_map(Finding::parse) {
                confirmed.insert((finding.log, finding.offsets.end), Confirmed { finding, read_at: None });
            }
            *loaded = served.into_iter().map(|(shard, epoch)| (shard.index(), epoch)).collect();
        } else if loaded.is_empty() {
            confirmed.lock().clear();
        }
        Ok(Self { upkeep, incarnation, loaded, unstored: ShardSet::EMPTY })
    }

    /// Whether this broker has served the shard ever since it loaded its findings.
    pub(super) fn is_current(&self, shard: Shard) -> bool {
        let epoch = self.upkeep.state.read().shards.epoch(shard);
        epoch.is_some() && epoch.as_ref() == self.loaded.get(&shard.index())
    }

    /// Adds or replaces a finding. It keeps the origin of the one that it replaces.
    pub(super) fn note(&mut self, mut finding: Finding) {
        let key = (finding.log, finding.offsets.end);
        let mut confirmed = self.upkeep.reader.suspects.confirmed.lock();
        let earlier = confirmed.get(&key).map(|it| &it.finding);
        finding.origin = finding.origin.or(earlier.and_then(|it| it.origin));
        if let Some((object, _)) = finding.origin {
            finding.detail = format!("object {object} is missing or damaged");
        }
        if earlier != Some(&finding) {
            self.unstored.insert(Shard::of_log(finding.log));
        }
        confirmed.insert(key, Confirmed { finding, read_at: Some(Instant::now()) });
    }

    /// Stores the changed findings, and reports the first one of each log.
    pub(super) async fn publish(&mut self) -> Result<(), Lost> {
        let Upkeep { state, bucket, conditions, reader, .. } = self.upkeep;
        let mut findings =
            Vec::from_iter(reader.suspects.confirmed.lock().values().map(|it| it.finding.clone()));
        let text = |shard: Shard| {
            let own = findings.iter().filter(|it| Shard::of_log(it.log) == shard);
            (shard, Vec::from_iter(own.map(Finding::to_string)).join("\n"))
        };
        let texts = Vec::from_iter(self.unstored.iter().filter(|shard| self.is_current(*shard)).map(text));
        self.unstored = ShardSet::EMPTY;
        if !texts.is_empty() {
            self.incarnation.meta.store_findings(texts).await?;
        }
        findings.dedup_by_key(|it| it.log);
        let case = |Finding { log, offsets, detail, .. }: &Finding| {
            // After a start, the engine may not have opened the log yet.
            let name = state.read().open.get(*log).map(|it| it.settings.lock().name.clone());
            let name = name.unwrap_or_else(|| format!("log {log}").into());
            bucket.with_check(Case::of_log(&name, &format_args!("at offset {}, {detail}", offsets.start)))
        };
        conditions.set(&OBJECTS_DAMAGED, findings.iter().map(case).collect());
        Ok(())
    }

    async fn examine(&mut self, log: LogId, offset: Offset) -> Result<(), Lost> {
        let suspects = &self.upkeep.reader.suspects;
        // A follower that fails sends its readers to the leader, which then meets the damage.
        if self.is_current(Shard::of_log(log))
            && suspects.check(log, offset).is_ok()
            && suspects.confirmed.lock().len() < FINDINGS_MAX
            && let Verdict::Damaged(finding) = self.judge(log, offset, None).await?
        {
            self.note(finding);
        }
        Ok(())
    }

    /// Reads the finding again that has waited longest, if it is due. Returns whether it has ended.
    async fn recheck_oldest(&mut self) -> Result<bool, Lost> {
        let Upkeep { state, reader, .. } = self.upkeep;
        let Finding { log, offsets, origin, .. } = {
            let mut confirmed = reader.suspects.confirmed.lock();
            let oldest = confirmed.values_mut().min_by_key(|it| it.read_at);
            let due = oldest.filter(|it| it.read_at.is_none_or(|at| at.elapsed() >= RECHECK_AFTER));
            let Some(due) = due else { return Ok(false) };
            due.read_at = Some(Instant::now());
            due.finding.clone()
        };
        let first = state.read().logs.get(log).map_or(offsets.start, |it| it.start.max(offsets.start));
        let verdict =
            if first < offsets.end { self.judge(log, first, origin).await? } else { Verdict::Harmless };
        let remaining = match verdict {
            Verdict::Unknown => return Ok(false),
            Verdict::Damaged(finding) => Some(finding),
            Verdict::Harmless => None,
        };
        let has_ended = remaining.as_ref().is_none_or(|it| it.offsets.end != offsets.end);
        if has_ended {
            reader.suspects.confirmed.lock().remove(&(log, offsets.end));
            self.unstored.insert(Shard::of_log(log));
            state.forget_damage(Some(log));
        }
        remaining.into_iter().for_each(|finding| self.note(finding));
        Ok(has_ended)
    }

    /// Reads the run with this offset from the storage, and not from the cache.
    async fn judge(
        &self,
        log: LogId,
        offset: Offset,
        origin: Option<(ObjectId, u32)>,
    ) -> Result<Verdict, Lost> {
        let place = self.locate(log, offset).await?;
        let (offsets, is_directory, outcome) = match &place {
            Place::Deleted => return Ok(Verdict::Harmless),
            Place::Elsewhere => return Ok(Verdict::Unknown),
            Place::Gap(offsets) => {
                let detail = "no row of the database has this offset".into();
                (offsets.clone(), false, Err(FetchError::Known(detail)))
            }
            Place::Run(placed) => {
                (placed.run.base..placed.run.next, false, self.read(placed).await.map(drop))
            }
            Place::Segment(row) => {
                let bucket = &self.upkeep.bucket;
                match bucket
                    .download_directory(self.incarnation, row.object, row.size, row.directory_len)
                    .await
                {
                    Ok(directory) => {
                        let run = directory.runs.iter().map(|(_, run)| *run).find(|run| run.next > offset);
                        let Some(run) = run else { return Ok(Verdict::Harmless) };
                        (run.base..run.next, false, self.read_or_restore(row, &directory, run, origin).await)
                    }
                    Err(error) => (row.base..row.end, true, Err(error)),
                }
            }
        };
        Ok(match outcome {
            Ok(()) => Verdict::Harmless,
            Err(FetchError::Lost(lost)) => return Err(lost),
            Err(error @ (FetchError::Invalid(..) | FetchError::Known(_)))
                if self.locate(log, offset).await? == place =>
            {
                Verdict::Damaged(Finding {
                    log,
                    offsets,
                    is_directory,
                    origin: None,
                    detail: error.to_string(),
                })
            }
            Err(_) => Verdict::Unknown,
        })
    }

    async fn locate(&self, log: LogId, offset: Offset) -> Result<Place, Lost> {
        let cut = {
            let state = self.upkeep.state.read();
            if state.epoch(log).is_none() {
                return Ok(Place::Elsewhere);
            }
            let content =
                state.logs.get(log).filter(|it| (it.start.max(it.next_start)..it.end).contains(&offset));
            let Some(content) = content else { return Ok(Place::Deleted) };
            if offset >= content.cut {
                return Ok(match content.runs_after(offset).next() {
                    Some(placed) if placed.run.base <= offset => Place::Run(*placed),
                    later => Place::Gap(offset..later.map_or(content.end, |it| it.run.base)),
                });
            }
            content.cut
        };
        Ok(match self.incarnation.meta.segments(&[SegmentQuery::after(log, offset)], 1).await?.pop() {
            Some(row) if row.base <= offset => Place::Segment(row),
            later => Place::Gap(offset..later.map_or(cut, |row| row.base)),
        })
    }

    async fn read(&self, placed: &Placed) -> Result<Bytes, FetchError> {
        let bucket = &self.upkeep.bucket;
        let run = placed.run;
        let _memory = bucket.reserve(run.len as usize).await;
        let bytes = bucket.download(self.incarnation, placed.object, placed.is_inline, run.range()).await?;
        if crc32c(&bytes) == run.crc { Ok(bytes) } else { Err(FetchError::damaged(placed)) }
    }

    /// Reads a run of a segment. If the segment is the [stand-in](super::stand_in) for a run whose object is back, it gets
    /// the bytes that its directory describes.
    async fn read_or_restore(
        &self,
        row: &SegmentRow,
        directory: &Directory,
        run: Run,
        origin: Option<(ObjectId, u32)>,
    ) -> Result<(), FetchError> {
        let placed = Placed { object: row.object, is_inline: false, level: u8::MAX, run };
        if let Some((object, at)) = origin.filter(|_| directory.runs.len() == 1)
            && let Ok(bytes) = self.read(&Placed { object, run: Run { at, ..run }, ..placed }).await
        {
            let encoded = directory.encode();
            let pieces = [bytes, encoded.clone(), Directory::tail(&encoded)];
            // The read below shows a failure.
            let _ = self.upkeep.bucket.try_put(&row.object.key(), &pieces, UPLOAD_ATTEMPTS).await;
        }
        self.read(&placed).await.map(drop)
    }
}
