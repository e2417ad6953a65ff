//! `ottla mirror run`. Beside the copier, it works in rounds: topics, ACLs, stopped partitions, groups, and a report.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup::Partition,
    position,
    table::Format,
    terminal,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use crate::{
    conflicts::Conflicts,
    copier::{self, Assignment, Copied},
    group_settings::CopiedSettings,
    groups::{self, CopiedOffsets, Occasion},
    left_behind,
    mirror::{Mirror, in_source},
    partition::Progresses,
    permissions::{self, CopiedAcls, Outcome},
    progress,
    read::{self, Edge},
    report::{Reporter, Summary},
    rest::{PAUSE_MIN, Rest, Watch},
    settings,
    source_group::SourceGroup,
    switch,
    topic::{Topic, Topics},
    topics, transactions,
};

/// The pause between rounds is this many times as long as a round, so that large clusters are asked less often.
const PAUSE_FACTOR: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a mirror that is stopped in a rest tries to copy the changes that it has not seen.
const LAST_ROUNDS_MAX: Duration = Duration::from_secs(5);

/// The flags.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// End as soon as both sides are equal, for a source that does not change
    #[arg(long)]
    until_equal: bool,
    /// Do not copy permissions
    #[arg(long)]
    no_acls: bool,
    /// The number of replicas of new topics [default: that of the target]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
}

/// Runs the command.
pub async fn run(mirror: &Mirror, flags: &Flags, format: Format) -> Result {
    let interrupt = Interrupt::listen()?;
    if flags.until_equal {
        switch::selected(mirror).await?;
    } else if topics::find(mirror).await?.is_empty() && !mirror.notes.has_problems() {
        mirror.notes.warn(switch::NO_TOPIC.into());
    }
    terminal::note(match mirror.keeps_offsets {
        true => "Records keep their offsets in the target.",
        false => "The target assigns its own offsets. The mirror translates those of groups.",
    });
    if !flags.no_acls {
        permissions::name_missing_users(mirror).await;
    }
    left_behind::warn_of_registry(mirror);
    transactions::warn_in_advance(mirror).await;
    let copied = Copied::default();
    let (assignments, receiver) = mpsc::channel(1);
    let mut rounds = Rounds {
        mirror,
        flags,
        copied: &copied,
        assignments,
        ready: Topics::new(),
        conflicts: Conflicts::default(),
        acls: CopiedAcls::default(),
        groups: BTreeMap::new(),
        share_settings: CopiedSettings::default(),
        // A copy that ends by itself would leave a group behind.
        source_group: if flags.until_equal { None } else { SourceGroup::of(mirror).await? },
        has_skipped: false,
    };
    // The copier finishes its write and saves its progress, however the rounds end.
    let rounds = async move {
        tokio::select! {
            result = rounds.repeat(Reporter::new(format)) => return result,
            () = interrupt.arrived() => {}
        }
        if flags.until_equal {
            return Err(Failure::new(Exit::Interrupted, ""));
        }
        if timeout(LAST_ROUNDS_MAX, rounds.catch_up()).await.is_err() {
            mirror.notes.warn("the target may lack the latest changes; see `ottla mirror status`".into());
        }
        // After a failure, the source only keeps some records longer.
        let _ = timeout(LAST_ROUNDS_MAX, rounds.commit_in_source(true)).await;
        Ok(())
    };
    let (copying, rounds) = tokio::join!(copier::run(mirror, &copied, receiver), rounds);
    copying.and(rounds)
}

struct Rounds<'a> {
    mirror: &'a Mirror,
    flags: &'a Flags,
    copied: &'a Copied,
    assignments: mpsc::Sender<Assignment>,
    /// The topics whose settings are copied.
    ready: Topics,
    conflicts: Conflicts,
    acls: CopiedAcls,
    groups: BTreeMap<String, CopiedOffsets>,
    share_settings: CopiedSettings,
    source_group: Option<SourceGroup>,
    /// Whether a rest has skipped a round, and no round has ended since.
    has_skipped: bool,
}

impl Rounds<'_> {
    async fn repeat(&mut self, mut reporter: Reporter) -> Result {
        let notes = &self.mirror.notes;
        let mut rest = Rest::default();
        let mut last_length = Duration::ZERO;
        let mut last_reason = String::new();
        while !self.assignments.is_closed() {
            let start = Instant::now();
            let mut summary = notes.check(self.round().await).unwrap_or_default();
            if let Some(refusal) = summary.refusal {
                return Err(refusal);
            }
            summary.problems = notes.take_problem_count();
            reporter.report(&summary, self.copied)?;
            if let Some(partition) = summary.held_back.as_ref().filter(|_| self.flags.until_equal) {
                let reason = transactions::explain_open(self.mirror, partition).await;
                if reason != last_reason {
                    terminal::note(&format!("Waiting: {reason}"));
                    last_reason = reason;
                }
            }
            if self.flags.until_equal && summary.is_caught_up() {
                let progresses = self.copied.progresses.borrow().clone();
                let groups = groups::find(self.mirror, &progresses, Occasion::Switch).await?;
                return switch::finish(self.mirror, &self.ready, &progresses, groups).await;
            }
            if self.flags.until_equal
                && summary.conflicts > 0
                && summary.conflicts == summary.stopped
                && summary.lag == Some(0)
            {
                return Err(Failure::new(Exit::NeedsAttention, "some partitions cannot be copied"));
            }
            // A single long round has waited for a cluster. That says nothing about its size.
            let length = if summary.problems == 0 { start.elapsed() } else { Duration::ZERO };
            let pause = (length.min(last_length) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            last_length = length;
            self.has_skipped = false;
            let state =
                (&self.ready, &self.groups, &self.share_settings, self.acls.changes, self.copied.bytes.get());
            let objects = summary.topics + summary.partitions + summary.groups;
            let length = rest.after(summary.is_caught_up().then_some(state), objects, pause);
            self.wait(length, pause).await;
        }
        Ok(())
    }

    /// Waits for `length`. After each `pause`, it looks for a reason to begin the next round at once.
    async fn wait(&mut self, length: Duration, pause: Duration) {
        let end = Instant::now() + length;
        let watch = (length > pause).then(|| Watch::new(self.mirror, self.copied, &self.ready));
        sleep(pause).await;
        let Some(watch) = watch else { return };
        while Instant::now() < end && !self.assignments.is_closed() {
            self.has_skipped = true;
            if !watch.is_calm().await {
                return;
            }
            sleep(pause.min(end.saturating_duration_since(Instant::now()))).await;
        }
    }

    /// Copies what has changed during a rest, with the records of new partitions.
    async fn catch_up(&mut self) {
        if !self.has_skipped {
            return;
        }
        // The stop may have cut a round short. Its assignment must be in effect, or a partition would start twice.
        self.assign(Progresses::new()).await;
        loop {
            let summary = self.mirror.notes.check(self.round().await).unwrap_or_default();
            if let Some(refusal) = summary.refusal {
                return self.mirror.notes.problem(&refusal.message);
            }
            if summary.lag == Some(0) {
                return;
            }
            sleep(PAUSE_MIN).await;
        }
    }

    async fn round(&mut self) -> Result<Summary> {
        let mirror = self.mirror;
        self.conflicts.add(&self.copied.progresses.borrow());
        let (topics, unknown_topics) = topics::find_and_count_failures(mirror).await?;
        let mut admitted = self.conflicts.admit(mirror, &topics, &self.ready).await?;
        if !self.flags.no_acls {
            match mirror.notes.check_one(self.acls.copy(mirror, &topics, &admitted).await)? {
                Some(Outcome::Copied) => {}
                Some(Outcome::Withheld(reason)) if !self.flags.until_equal => {
                    mirror.notes.problem(&reason.message)
                }
                Some(Outcome::Withheld(reason) | Outcome::Unprotected(reason)) => {
                    return Ok(Summary { refusal: Some(reason), ..Summary::default() });
                }
                None => self.hold_back_new(&mut admitted).await?,
            }
        }
        if topics::create(mirror, &admitted, self.flags.replication_factor).await? {
            admitted = topics::find(mirror)
                .await?
                .into_iter()
                .filter(|(name, _)| admitted.contains_key(name))
                .collect();
        }
        self.ready = settings::copy(mirror, &admitted, &self.ready, false).await?;
        self.start_partitions().await?;
        self.commit_in_source(false).await;

        let mut progresses = self.copied.progresses.borrow().clone();
        progresses.retain(|_, it| it.conflict.is_none());
        let (lag, held_back) = self.lag(&mut progresses).await?;
        mirror.notes.check(self.copy_groups(&progresses).await);
        let partitions = topics.values().map(|it| it.source.partitions as usize).sum();
        let loss = switch::loss(mirror, &progresses);
        Ok(Summary {
            topics: topics.len(),
            unknown_topics,
            partitions,
            groups: self.groups.len(),
            lag,
            held_back,
            stopped: partitions.saturating_sub(self.copied.running.borrow().len()),
            conflicts: self.conflicts.partitions(),
            problems: 0,
            missed: progresses.values().map(|it| it.missed).fold(0, i64::saturating_add),
            has_loss: loss.is_some(),
            refusal: loss.filter(|_| self.flags.until_equal && lag == Some(0)),
        })
    }

    async fn commit_in_source(&mut self, is_last: bool) {
        if let Some(group) = &mut self.source_group {
            let progresses = self.copied.progresses.borrow().clone();
            group.follow(self.mirror, &progresses, is_last).await;
        }
    }

    /// Removes the topics that no mirror has begun to copy. Their records must not arrive before the ACLs that protect them.
    async fn hold_back_new(&self, topics: &mut Topics) -> Result {
        let is_ready = |topic: &Topic| self.ready.get(&topic.source.name).is_some_and(|it| topic.is_same(it));
        let unknown = topics.values().filter(|it| !is_ready(it) && it.target.partitions > 0);
        let firsts = Vec::from_iter(unknown.map(|it| (it.source.name.clone(), 0)));
        let found = progress::find(self.mirror, topics, &firsts).await?;
        topics.retain(|name, topic| {
            is_ready(topic) || found.get(&(name.clone(), 0)).is_some_and(|it| it.is_resumed)
        });
        Ok(())
    }

    async fn start_partitions(&self) -> Result {
        let mut stopped = Vec::new();
        for topic in self.ready.values() {
            let progresses = self.copied.progresses.borrow();
            let running = self.copied.running.borrow();

            stopped.extend(topic.partitions().filter(|partition| {
                let known = progresses.get(partition).filter(|it| topic.is_same(&it.topic));
                known.is_none_or(|it| it.conflict.is_none() && !running.contains(partition))
            }));
        }
        let found = progress::find(self.mirror, &self.ready, &stopped).await?;
        self.assign(found).await;
        Ok(())
    }

    async fn assign(&self, found: Progresses) {
        let (_done, done) = oneshot::channel();
        // If the copier has ended, it reports why.
        let _ = self.assignments.send(Assignment { topics: self.ready.clone(), found, _done }).await;
        let _ = done.await;
    }

    /// The sum of the lags unless an end is unknown, and the first partition that an open transaction holds back.
    async fn lag(&self, progresses: &mut Progresses) -> Result<(Option<i64>, Option<Partition>)> {
        let partitions = Vec::from_iter(progresses.keys().cloned());
        let ends = read::offsets(&self.mirror.source, &partitions, Edge::End).await.map_err(in_source)?;
        self.follow_gaps(progresses, &partitions, &ends).await?;
        let mut lag = Some(0_i64);
        let mut behind = Vec::new();
        for ((partition, progress), end) in progresses.iter().zip(ends) {
            let end = self.mirror.notes.check(end.map_err(in_source));
            lag = lag.zip(end).map(|(sum, end)| sum.saturating_add(progress.lag(end)));
            behind.extend(end.filter(|end| progress.position() < *end).map(|_| partition.clone()));
        }
        let stables = read::offsets(&self.mirror.source, &behind, Edge::Stable).await.map_err(in_source)?;
        let mut held_back = None;
        for (partition, stable) in behind.into_iter().zip(stables) {
            match self.mirror.notes.check(stable.map_err(in_source)) {
                Some(stable) if progresses[&partition].position() >= stable => {
                    held_back.get_or_insert(partition);
                }
                Some(_) => {}
                None => lag = None,
            }
        }
        Ok((lag, held_back))
    }

    /// A restore of the source gives the consumer no error, so each round asks for the gaps. `partitions` are the keys of `progresses`.
    async fn follow_gaps(
        &self,
        progresses: &mut Progresses,
        partitions: &[Partition],
        ends: &[Result<i64>],
    ) -> Result {
        let ends = ends.iter().map(|it| it.as_ref().map_or(0, |end| *end));
        let gaps = position::gaps(&self.mirror.source.admin(), partitions, ends).await.map_err(in_source)?;
        for (partition, gaps) in partitions.iter().zip(gaps).filter(|(_, it)| !it.ranges().is_empty()) {
            if let Some(current) = self.copied.progresses.borrow_mut().get_mut(partition) {
                current.follow_gaps(self.mirror, gaps.clone());
            }
            if let Some(progress) = progresses.get_mut(partition) {
                progress.gaps = gaps;
            }
        }
        Ok(())
    }

    async fn copy_groups(&mut self, progresses: &Progresses) -> Result {
        let found = groups::find(self.mirror, progresses, Occasion::Following).await?;
        if !self.mirror.notes.has_problems() {
            self.groups.retain(|group, _| found.contains_key(group));
        }
        // After a failover without a switch, a share group without its settings would drop its failed jobs.
        let shares = Vec::from_iter(found.iter().filter(|(_, it)| it.is_share).map(|(id, _)| &**id));
        self.share_settings.follow(self.mirror, &shares).await?;
        groups::copy_all(self.mirror, found, progresses, &mut self.groups, Occasion::Following).await
    }
}
