//! One run of an undelete. Each step can be repeated, so a run that continues another one begins at the first step.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use ottla_cli_shared::{failure::Result, lookup, terminal};
use ottla_client::admin::{NewPartitions, RecordsToDelete};

use super::{
    Original, Outcome,
    append::Appender,
    calls::Calls,
    copy, keys,
    mark::{MARK_GROUP, Mark},
    new_topic,
    offsets::{self, Positions, Restored},
    placement::{Placement, length},
    queues::Queue,
    schedule, space,
};
use crate::{
    behaviour::Behaviour,
    groups::Offsets,
    mirror::Mirror,
    partition::Progresses,
    read::{self, Edge},
    selection::OWN_GROUP,
    share_groups,
    topic::{Settings, Topic},
    topics,
};

pub struct Steps<'a> {
    pub mirror: &'a Mirror,
    pub calls: Option<&'a Calls>,
    pub original: &'a Original<'a>,
    pub name: &'a str,
    /// The part of the original's behaviour that comes back.
    pub behaviour: &'a Behaviour,
    pub cluster_flags: &'a str,
}

/// The groups of the deleted topic. The map includes the queues.
struct Readers {
    groups: BTreeMap<String, Offsets>,
    queues: Vec<Queue>,
    /// The stopped groups that this run has moved back in the present topic, with their earlier offsets.
    moved_back: BTreeMap<String, Positions>,
}

impl Steps<'_> {
    pub async fn run(&self, mut mark: Mark) -> Result<Outcome> {
        let Self { mirror, original, name, .. } = *self;
        let admin = mirror.target.admin();
        let topic = self.topic().await?;
        let mut readers = Readers {
            groups: offsets::find(mirror, &topic).await?,
            queues: Vec::new(),
            moved_back: BTreeMap::new(),
        };
        for (queue, _) in readers.groups.iter().filter(|it| it.1.is_share) {
            readers.queues.push(Queue::read(mirror, &topic, queue).await?);
        }
        let is_first_run = mark.paused.is_none();
        if is_first_run {
            if mark.is_recreated() && keys::have_values(original) {
                keys::check_partitions(mirror, &topic).await?;
            }
            if let Some(calls) = self.calls.filter(|_| name == original.name) {
                readers.moved_back = offsets::restart(mirror, calls, &topic, &readers.groups).await?;
            }
            let mut paused = Vec::new();
            for queue in &readers.queues {
                paused.extend(queue.own_pause(mirror).await?);
            }
            mark.paused = Some(paused);
            mark.write(&admin, name).await?;
        }
        if mark.groups.is_none() {
            let filled = match self.fill(&topic, &mark, &mut readers, is_first_run).await {
                Err(_) if copy::is_replaced(mirror, &topic).await.unwrap_or(false) => {
                    Err(copy::deleted(name))
                }
                filled => filled?,
            };
            match filled {
                Ok(groups) => mark.groups = Some(groups),
                Err(disturbance) => {
                    self.resume(&readers, &mark).await?;
                    return Ok(Outcome::Disturbed(disturbance));
                }
            }
            // Once compaction runs again, the log no longer tells which records were appended.
            mark.write(&admin, name).await?;
        }
        new_topic::finish(mirror, name, original, self.cluster_flags).await?;
        self.resume(&readers, &mark).await?;
        let partitions = Vec::from_iter(topic.partitions());
        let mut offsets = 0;
        let mut ends = 0;
        let starts = read::offsets(&mirror.source, &partitions, Edge::Start).await?;
        for (start, end) in
            starts.into_iter().zip(read::offsets(&mirror.source, &partitions, Edge::End).await?)
        {
            let end = end?;
            offsets = offsets + end - start?;
            ends += end;
        }
        // The broker must refuse a second undelete before the mark goes. A run that continues needs the mirror's progress.
        if let Some(calls) = self.calls
            && let lost @ 1.. = calls.complete(original.id, ends, &topic.target).await?
        {
            mirror.notes.warn(format!("records that arrived after the restore point, and are lost: {lost}"));
        }
        self.forget(MARK_GROUP, 1).await?;
        self.forget(OWN_GROUP, topic.source.partitions).await?;
        Ok(Outcome::Complete { offsets, groups: mark.groups.unwrap_or(0) })
    }

    /// Restores the records and the groups, and returns the number of groups that have their old offsets. The inner error says how a
    /// client has disturbed that.
    async fn fill(
        &self,
        begun: &Topic,
        mark: &Mark,
        readers: &mut Readers,
        is_first_run: bool,
    ) -> Result<Result<usize, String>> {
        let Self { mirror, calls, original, name, .. } = *self;
        let admin = mirror.target.admin();
        new_topic::prepare(mirror, begun, original, mark.is_recreated()).await?;
        if begun.target.partitions < begun.source.partitions {
            admin
                .create_partitions([NewPartitions::increase_to(name, begun.source.partitions)])
                .await?
                .remove(0)
                .1?;
            lookup::wait_until_known(&admin, &[name.into()], begun.source.partitions as usize).await;
        }
        let topic = Rc::new(self.topic().await?);
        let present = new_topic::settings(&admin, name).await?;
        if !topic.is_same(begun) {
            return Ok(Err(copy::deleted(name)));
        }
        let is_tiered = new_topic::is_tiered(&present);
        if !is_first_run && !is_tiered {
            space::check(&admin, name, original).await?;
        }
        if let Some(calls) = calls.filter(|_| self.behaviour.has_partner()) {
            calls.allow_copies(&topic.target).await?;
        }
        for queue in &readers.queues {
            queue.prepare(mirror, calls, &topic, mark).await?;
        }
        if let Some(calls) = calls.filter(|_| name == original.name) {
            let filled = (0..).zip(&original.partition_bytes).filter(|it| *it.1 > 0).map(|it| it.0);
            offsets::prepare(mirror, calls, &topic, &readers.groups, &Vec::from_iter(filled)).await?;
        }

        let progresses = match copy::records(mirror, &topic, is_tiered, calls.is_some()).await? {
            Ok(progresses) => progresses,
            Err(disturbance) => return Ok(Err(disturbance)),
        };
        let appender = Appender::new(mirror, &topic, is_tiered);
        let mut placements = append_rest(&appender, &progresses, readers).await?;
        if keys::have_values(original) {
            appender.persist(async || keys::let_new_records_win(&appender, &mut placements).await).await?;
        }
        report(mark, &progresses, &placements);

        let mut outcomes = Vec::new();
        if let Some(calls) = calls {
            for queue in &readers.queues {
                queue.finish_jobs(mirror, calls, &topic, &placements).await?;
                outcomes.push(Restored::Exactly);
            }
        }
        for (group, old) in readers.groups.iter_mut().filter(|it| !it.1.is_share || calls.is_none()) {
            if old.is_share {
                share_groups::add_new_partitions(&mut old.commits, &progresses);
            }
            outcomes
                .push(offsets::restore(mirror, &topic, (group, old), &placements, self.cluster_flags).await?);
        }
        for (group, before) in &readers.moved_back {
            offsets::offer_return(
                &topic,
                (group, readers.groups.get(group)),
                before,
                &placements,
                self.cluster_flags,
            );
        }
        // This removes the gap before the first record. A consumer that stands in the gap would then reset its offset, and might skip
        // records. If it fails, as in a compacted topic, readers skip the gap. In an ordered topic, it could empty the view.
        if !mark.is_recreated() && self.behaviour.view.is_none() && !outcomes.contains(&Restored::Refused) {
            let gaps = progresses.iter().filter(|(_, it)| (1..=it.position()).contains(&it.source.start));
            let gaps =
                Vec::from_iter(gaps.map(|(it, at)| (name, it.1, RecordsToDelete::Before(at.source.start))));
            if !gaps.is_empty() && !copy::is_replaced(mirror, &topic).await? {
                let _ = admin.delete_records(gaps).await;
            }
        }
        if copy::is_replaced(mirror, &topic).await? {
            return Ok(Err(copy::deleted(name)));
        }
        if let (Some(calls), Some(target)) = (calls, self.behaviour.schedule_target.as_deref()) {
            schedule::restore(mirror, calls, (&*topic, target), &progresses, &placements).await?;
        }
        Ok(Ok(outcomes.iter().filter(|it| **it == Restored::Exactly).count()))
    }

    async fn topic(&self) -> Result<Topic> {
        let admin = self.mirror.target.admin();
        let of_source = self.mirror.source.admin();
        let source = topics::side(of_source.describe_topics([self.original.name]).await?.remove(0))?;
        let target = topics::side(admin.describe_topics([self.name]).await?.remove(0))?;
        let present = new_topic::settings(&admin, self.name).await?;
        let policy =
            present.get("cleanup.policy").and_then(|it| Some((it.name.clone(), (it.value.clone()?, true))));
        let settings =
            Rc::new(Settings { copied: policy.into_iter().collect(), behaviour: Behaviour::default() });
        Ok(Topic { source, target, settings })
    }

    async fn resume(&self, readers: &Readers, mark: &Mark) -> Result {
        for queue in readers.queues.iter().filter(|_| self.calls.is_some()) {
            queue.resume(self.mirror, mark).await?;
        }
        Ok(())
    }

    /// Deletes the commits of a group in the first partitions.
    async fn forget(&self, group: &str, partitions: i32) -> Result {
        let admin = self.mirror.target.admin();
        let deleted = admin.delete_group_offsets(group, (0..partitions).map(|it| (self.name, it))).await;
        match deleted.and_then(|all| all.into_iter().try_for_each(|(_, _, result)| result)) {
            Err(error) if error.code_name() != Some("GROUP_ID_NOT_FOUND") => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Appends the records that could not keep their offsets. Returns a placement for each partition of the running broker.
async fn append_rest(
    appender: &Appender<'_>,
    progresses: &Progresses,
    readers: &Readers,
) -> Result<Vec<Placement>> {
    let mut placements = Vec::new();
    for (partition, progress) in progresses {
        let number = partition.1;
        let mut placement = Placement::new(progress.position());
        let old = progress.position().max(progress.source.start)..progress.source.end;
        if !old.is_empty() {
            let finished = readers.queues.iter().flat_map(|it| &it.finished[number as usize]);
            let commits = readers.groups.values().filter_map(|it| Some(it.commits.get(partition)?.offset));
            let points = BTreeSet::from_iter(finished.flat_map(|it| [it.start, it.end]).chain(commits));
            let points = Vec::from_iter(points);
            appender
                .persist(async || appender.restore(number, old.clone(), &points, &mut placement).await)
                .await?;
        }
        placements.push(placement);
    }
    placements.resize_with(appender.topic.target.partitions as usize, Placement::default);
    Ok(placements)
}

/// Says which offsets have changed.
fn report(mark: &Mark, progresses: &Progresses, placements: &[Placement]) {
    for (((_, number), progress), placement) in progresses.iter().zip(placements) {
        let Some(first) = placement.appended.first() else { continue };
        let among = match placement.restored_end() - first.start - length(&placement.appended) {
            0 => String::new(),
            count => format!(" {count} of these offsets belong to new records."),
        };
        terminal::note(&format!(
            "Partition {number}: the old offsets {} to {} are now {} to {}.{among}",
            placement.kept.max(progress.source.start),
            progress.source.end - 1,
            first.start,
            placement.restored_end() - 1
        ));
    }
    if placements.iter().any(|it| !it.appended.is_empty()) {
        terminal::note("All other restored records and all new records keep their offsets.");
    } else if mark.is_recreated() {
        terminal::note("The topic existed again, but no offset changes.");
    }
    let repeated: i64 = placements.iter().map(|it| length(&it.repeated)).sum();
    if repeated > 0 {
        terminal::note(&format!(
            "New records written again, behind the restored records of their keys: {repeated}."
        ));
    }
}
