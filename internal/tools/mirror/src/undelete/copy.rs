//! Copies the records that can keep their offsets: in each partition, those before the first record of a client. Unlike a mirror, it
//! gives up if nothing moves.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    lookup::Partition,
    terminal,
};
use ottla_records::{RecordBatch, copied::header_of_copy};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{batches::Batches, space};
use crate::{
    copier::{self, Assignment, Copied},
    mirror::{Mirror, in_source},
    offset_map::OffsetMap,
    partition::{Progress, Progresses},
    progress,
    read::{self, Edge},
    topic::{Topic, Topics},
    topics,
};

pub const AWAITS_EVICTION: &str = "copying: waiting until the broker has moved records to its bucket";
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// How often a log gets a line about the progress.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// The copy may stand still for this many time limits of a call, which is two minutes by default.
const PATIENCE_FACTOR: u32 = 8;
/// A tiered topic waits so long for the broker to move its records to the bucket.
pub const EVICTION_MAX: Duration = Duration::from_hours(1);
/// How often the copy asks for the broker's free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(2);

/// The position of each result is the first offset that could not be kept. The inner error says how a client has disturbed the copy.
/// Unless the caller `can_append`, a record of a client disturbs it.
pub async fn records(
    mirror: &Mirror,
    topic: &Rc<Topic>,
    is_tiered: bool,
    can_append: bool,
) -> Result<Result<Progresses, String>> {
    let copied = Copied { keeps_gaps: true, ..Copied::default() };
    let (assignments, receiver) = mpsc::channel(1);
    let mut displaced = Displaced { is_allowed: can_append, partitions: Progresses::new() };
    let (copying, outcome) = tokio::join!(
        copier::run(mirror, &copied, receiver),
        supervise(mirror, topic, is_tiered, (&copied, &mut displaced), assignments)
    );
    Ok(match outcome {
        Ok(Err(disturbance)) => Err(disturbance),
        outcome => copying.and(outcome)?.map(|()| {
            let mut all = copied.progresses.take();
            all.extend(displaced.partitions);
            all
        }),
    })
}

/// Whether a client has deleted the topic since it was described.
pub async fn is_replaced(mirror: &Mirror, topic: &Topic) -> Result<bool> {
    let described = mirror.target.admin().describe_topics([&*topic.target.name]).await?.remove(0);
    Ok(topics::side(described)?.id != topic.target.id)
}

/// How long the copy may stand still.
pub fn patience(mirror: &Mirror) -> Duration {
    mirror.timeout * PATIENCE_FACTOR
}

pub fn deleted(name: &str) -> String {
    format!("a client has deleted topic {name}")
}

pub fn disk_is_full(name: &str) -> Failure {
    let text = format!("the broker's disk has reached its limit, so topic {name} is incomplete");
    Failure::new(Exit::NeedsAttention, text).hint("Free some space, and the same command continues.")
}

pub fn stands_still(mirror: &Mirror, name: &str) -> Failure {
    let text = format!("no record could be copied for {:?}, so topic {name} is incomplete", patience(mirror));
    Failure::new(Exit::NeedsAttention, text).hint(
        "After an outage, the same command continues. If records are damaged, use --as and an earlier --at, or restore the whole \
         backup and repair it.",
    )
}

/// The partitions in which a client has taken the next offset.
struct Displaced {
    is_allowed: bool,
    partitions: Progresses,
}

/// Starts the partitions, again after each error, until all are complete.
async fn supervise(
    mirror: &Mirror,
    topic: &Rc<Topic>,
    is_tiered: bool,
    (copied, displaced): (&Copied, &mut Displaced),
    assignments: mpsc::Sender<Assignment>,
) -> Result<Result<(), String>> {
    let mut least_lag = i64::MAX;
    let mut moved_at = Instant::now();
    let mut noted_at = Instant::now();
    let name = &topic.target.name;
    let mut show = |line: &str| {
        if noted_at.elapsed() < LINE_INTERVAL {
            terminal::progress(line);
        } else {
            terminal::note(line);
            noted_at = Instant::now();
        }
    };
    let mut space_due = Instant::now();
    let mut waited_at = Instant::now();
    let mut is_full = false;
    copied.pause_at.set(Some(0));
    // If the copier has ended, it reports why.
    while !assignments.is_closed() {
        if Instant::now() >= space_due || (copied.is_paused() && !is_full) {
            let before = copied.bytes.get();
            let measured = mirror.notes.check(space::measure(&mirror.target.admin(), name).await);
            measured.iter().for_each(|space| copied.pause_at.set(space.as_ref().map(|it| before + it.room)));
            is_full = measured.flatten().is_some_and(|it| it.room == 0);
            space_due = Instant::now() + SPACE_INTERVAL;
        }
        match mirror.notes.check(round(mirror, topic, (copied, displaced), &assignments).await) {
            Some(Round::Disturbed(how)) => return Ok(Err(how)),
            Some(Round::Lag(0)) => break,
            Some(Round::Lag(lag)) if lag < least_lag => {
                least_lag = lag;
                moved_at = Instant::now();
                show(&format!("copying: {} MiB done, {lag} offsets left", copied.bytes.get() >> 20));
            }
            _ if is_full && is_tiered && moved_at.elapsed() < EVICTION_MAX => {
                waited_at = Instant::now();
                show(AWAITS_EVICTION);
            }
            _ if is_full => return Err(disk_is_full(name)),
            _ if moved_at.max(waited_at).elapsed() > patience(mirror) => {
                return Err(stands_still(mirror, name));
            }
            _ => {}
        }
        sleep(ROUND_PAUSE).await;
    }
    Ok(Ok(()))
}

enum Round {
    /// The number of offsets that are left to copy.
    Lag(i64),
    Disturbed(String),
}

async fn round(
    mirror: &Mirror,
    topic: &Rc<Topic>,
    (copied, displaced): (&Copied, &mut Displaced),
    assignments: &mpsc::Sender<Assignment>,
) -> Result<Round> {
    let topics = Topics::from([(topic.source.name.clone(), topic.clone())]);
    let name = &topic.target.name;
    let is_stopped =
        |it: &Partition| !copied.running.borrow().contains(it) && !displaced.partitions.contains_key(it);
    let stopped = Vec::from_iter(topic.partitions().filter(is_stopped));
    let mut found = progress::find(mirror, &topics, &stopped).await?;
    for (partition, progress) in &mut found {
        let kept = end_of_copy(mirror, partition, progress).await?;
        progress.conflict = None;
        progress.map = OffsetMap::identity(kept);
    }
    // This follows the search, whose result could otherwise describe a successor of the topic.
    if is_replaced(mirror, topic).await? {
        return Ok(Round::Disturbed(deleted(name)));
    }
    // Producers may continue a partition that is complete.
    displaced
        .partitions
        .extend(found.extract_if(.., |_, it| it.position() < it.target.end.min(it.source.end)));
    if let Some((_, number)) = displaced.partitions.keys().next().filter(|_| !displaced.is_allowed) {
        return Ok(Round::Disturbed(format!(
            "a client or a schedule has written to partition {number} of topic {name}"
        )));
    }
    let (_done, done) = oneshot::channel();
    let _ = assignments.send(Assignment { topics, found, _done }).await;
    let _ = done.await;

    // The ends can still grow by the markers of aborted transactions.
    let partitions = Vec::from_iter(topic.partitions().filter(|it| !displaced.partitions.contains_key(it)));
    let mut lag = 0_i64;
    let ends = read::offsets(&mirror.source, &partitions, Edge::End).await.map_err(in_source)?;
    for (partition, end) in partitions.iter().zip(ends) {
        let end = end.map_err(in_source)?;
        let progresses = copied.progresses.borrow();
        lag = lag.saturating_add(progresses.get(partition).map_or(end.max(1), |it| it.lag(end)));
    }
    Ok(Round::Lag(lag))
}

/// The first offset at which the two sides differ, or the end of one. The mirror compares only the last records, which is not enough
/// if clients write to the target.
async fn end_of_copy(mirror: &Mirror, partition: &Partition, progress: &Progress) -> Result<i64> {
    let Progress { source, target, saved_end, topic, .. } = progress;
    let (start, end) = (target.start.max(*saved_end), target.end.min(source.end));
    // Nothing shows that deleted offsets had copies.
    if start >= end || start > source.start.max(*saved_end) {
        return Ok(end.min(*saved_end));
    }
    let mut originals =
        Batches::of(&mirror.source, partition.clone(), start.max(source.start)..end, patience(mirror))?;
    let mut copies = Batches::of(&mirror.target, topic.copy_of(partition.1), start..end, patience(mirror))?;
    let base = |batch: &RecordBatch| batch.header().base_offset.0;
    loop {
        match (originals.next().await.map_err(in_source)?, copies.next().await?) {
            (Some(original), Some(copy))
                if base(&original) == base(&copy)
                    && header_of_copy(original.header()).crc == copy.header().crc => {}
            (original, copy) => return Ok(original.iter().chain(&copy).map(base).fold(end, i64::min)),
        }
    }
}
