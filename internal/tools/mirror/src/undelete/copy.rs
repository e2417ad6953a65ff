//! Copies the records and the offsets of groups. Unlike a mirror, it gives up if nothing moves.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use ottla_cli_base::{
    failure::{Exit, Failure, Result},
    terminal::{self, quoted},
};
use ottla_lean::SortedMap;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{MARK_GROUP, space};
use crate::{
    copier::{self, Assignment, Copied},
    group_settings::CopiedSettings,
    groups::{self, Occasion, Offsets},
    mirror::{Mirror, in_source},
    offset_map::OffsetMap,
    partition::Progresses,
    progress,
    read::{self, Edge},
    topic::{Topic, Topics},
    topics,
};

const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// How often a log gets a line about the progress.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// The copy may stand still for this many time limits of a call, which is two minutes by default.
const PATIENCE_FACTOR: u32 = 8;
/// A tiered topic waits so long for the broker to move its records to the bucket.
const EVICTION_MAX: Duration = Duration::from_hours(1);
/// How often the copy asks for the broker's free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(2);

/// The inner error says how a client has disturbed the copy.
pub async fn records(
    mirror: &Mirror,
    topic: &Rc<Topic>,
    is_tiered: bool,
) -> Result<Result<Progresses, String>> {
    let (copied, (assignments, receiver)) = (Copied::default(), mpsc::channel(1));
    let (copying, outcome) = tokio::join!(
        copier::run(mirror, &copied, receiver),
        supervise(mirror, topic, is_tiered, &copied, assignments)
    );
    Ok(match outcome {
        Ok(Err(disturbance)) => Err(disturbance),
        outcome => copying.and(outcome)?.map(|()| copied.progresses.take()),
    })
}

/// Gives the groups their offsets, and returns the number of those that have them now. A group with members takes none.
pub async fn groups(
    mirror: &Mirror,
    topic: &Topic,
    progresses: &Progresses,
    cluster_flags: &str,
) -> Result<usize> {
    mirror.notes.take_problem_count();
    let mut found = groups::find(mirror, progresses, Occasion::Following).await?;
    found.retain(|group, it| group != MARK_GROUP && !it.commits.is_empty());
    // With an offset in a topic of another name, the workers of a queue would run its jobs again.
    found.retain(|_, it| !it.is_share || topic.source.name == topic.target.name);
    restore_queue_settings(mirror, &found).await?;
    groups::copy_all(mirror, found.clone(), progresses, &mut SortedMap::new(), Occasion::Following).await?;
    if mirror.notes.has_problems() {
        return Err(Failure::other("the records are back, but not all offsets of groups")
            .hint("When the problems above are solved, run the same command again."));
    }
    let mut complete = 0;
    for (group, mut offsets) in found {
        let present = groups::read_one(&mirror.target, &group, offsets.is_share, false).await?;
        offsets.commits.retain(|partition, commit| {
            let progress = &progresses[partition];
            commit.offset = commit.offset.min(progress.position());
            let readable = |offset: i64| offset.max(progress.source.start);
            present
                .get(&topic.copy_of(partition.1))
                .is_none_or(|it| readable(it.offset) != readable(commit.offset))
        });
        if offsets.commits.is_empty() {
            complete += 1;
            continue;
        }
        let lines = offsets
            .commits
            .iter()
            .map(|(it, commit)| format!(" {},{},{}", topic.target.name, it.1, commit.offset));
        terminal::note(&format!("To give group {group} its earlier offsets, stop its members, and run"));
        terminal::note(&format!(
            "  printf '%s\\n'{} | ottla group reset-offsets {} --from-file /dev/stdin --yes{cluster_flags}",
            String::from_iter(lines),
            quoted(&group)
        ));
    }
    Ok(complete)
}

/// Gives the deleted queues their settings back, before their offsets create them again. Without its settings, a queue would drop
/// the jobs that fail.
async fn restore_queue_settings(mirror: &Mirror, groups: &SortedMap<String, Offsets>) -> Result {
    let mut deleted = Vec::new();
    for (queue, _) in groups.iter().filter(|it| it.1.is_share) {
        match mirror.target.admin().describe_share_groups([queue]).await?.remove(0).1 {
            Err(error) if error.code_name() == Some("GROUP_ID_NOT_FOUND") => deleted.push(queue.as_str()),
            described => drop(described?),
        }
    }
    CopiedSettings::default().copy(mirror, &deleted).await
}

/// Starts the partitions, again after each error, until all are complete.
async fn supervise(
    mirror: &Mirror,
    topic: &Rc<Topic>,
    is_tiered: bool,
    copied: &Copied,
    assignments: mpsc::Sender<Assignment>,
) -> Result<Result<(), String>> {
    let (mut least_lag, mut moved_at, mut noted_at) = (i64::MAX, Instant::now(), Instant::now());
    let (name, patience) = (&topic.target.name, mirror.timeout * PATIENCE_FACTOR);
    let mut show = |line: &str| {
        if noted_at.elapsed() < LINE_INTERVAL {
            terminal::progress(line);
        } else {
            terminal::note(line);
            noted_at = Instant::now();
        }
    };
    let (mut space_due, mut waited_at, mut is_full) = (Instant::now(), Instant::now(), false);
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
        match mirror.notes.check(round(mirror, topic, copied, &assignments).await) {
            Some(Round::Disturbed(how)) => return Ok(Err(how)),
            Some(Round::Lag(0)) => break,
            Some(Round::Lag(lag)) if lag < least_lag => {
                (least_lag, moved_at) = (lag, Instant::now());
                show(&format!("copying: {} MiB done, {lag} offsets left", copied.bytes.get() >> 20));
            }
            _ if is_full && is_tiered && moved_at.elapsed() < EVICTION_MAX => {
                waited_at = Instant::now();
                show("copying: waiting until the broker has moved records to its bucket");
            }
            _ if is_full => {
                let text = format!("the broker's disk has reached its limit, so topic {name} is incomplete");
                return Err(Failure::new(Exit::NeedsAttention, text)
                    .hint("Free some space, and the same command continues."));
            }
            _ if moved_at.max(waited_at).elapsed() > patience => {
                let text =
                    format!("no record could be copied for {patience:?}, so topic {name} is incomplete");
                return Err(Failure::new(Exit::NeedsAttention, text).hint(
                    "After an outage, the same command continues. If records are damaged, use --as and an earlier --at, or \
                     restore the whole backup and repair it.",
                ));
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
    copied: &Copied,
    assignments: &mpsc::Sender<Assignment>,
) -> Result<Round> {
    let (topics, name) = (Topics::from([(topic.source.name.clone(), topic.clone())]), &topic.target.name);
    let stopped = Vec::from_iter(topic.partitions().filter(|it| !copied.running.borrow().contains(it)));
    let mut found = progress::find(mirror, &topics, &stopped).await?;
    // This follows the search, whose result could otherwise describe a successor of the topic.
    if topics::side(mirror.target.admin().describe_topics([&**name]).await?.remove(0))?.id != topic.target.id
    {
        return Ok(Round::Disturbed(format!("a client has deleted topic {name}")));
    }
    for (partition, progress) in &mut found {
        if progress.conflict.is_some() && progress.saved_end >= progress.source.end {
            // Producers may continue a partition that is complete.
            (progress.conflict, progress.map) = (None, OffsetMap::identity(progress.source.end));
        } else if let Some(conflict) = &progress.conflict {
            let number = partition.1;
            return Ok(Round::Disturbed(format!(
                "a client or a schedule has changed partition {number} of topic {name} ({conflict})"
            )));
        }
    }
    let (_done, done) = oneshot::channel();
    let _ = assignments.send(Assignment { topics, found, _done }).await;
    let _ = done.await;

    // The ends can still grow by the markers of aborted transactions.
    let (partitions, mut lag) = (Vec::from_iter(topic.partitions()), 0_i64);
    let ends = read::offsets(&mirror.source, &partitions, Edge::End).await.map_err(in_source)?;
    for (partition, end) in partitions.iter().zip(ends) {
        let (end, progresses) = (end.map_err(in_source)?, copied.progresses.borrow());
        lag = lag.saturating_add(progresses.get(partition).map_or(end.max(1), |it| it.lag(end)));
    }
    Ok(Round::Lag(lag))
}
