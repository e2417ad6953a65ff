//! `ottla consume --share`: reads as a member of a share group.
//!
//! Invariant: a record is accepted only after the output has taken all of its bytes.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use ottla_client::{Admin, ShareConsumer, admin::ConfigResource, consumer::ShareRecord};
use tokio::time::{sleep, timeout};

use super::{Flags, Sink, TICK, output::Output};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup::{self, Partition},
    position::Position,
    terminal,
};

const OFFSET_RESET: &str = "share.auto.offset.reset";
/// The most records to acquire and to print at once.
const RECORDS_MAX: usize = 500;
/// How long a member must have had its partitions before `--idle` may end the command. Its first fetch takes time.
const FIRST_FETCH: Duration = Duration::from_millis(500);

struct Worker<'a> {
    consumer: ShareConsumer,
    /// The records since the last flush.
    unwritten: Vec<ShareRecord>,
    output: Output<'a>,
    interrupt: Interrupt,
    flags: &'a Flags,
    context: &'a Context,
}

/// Prints records until a limit, a signal or a failure. Then it leaves the group.
pub async fn run(group: &str, flags: &Flags, context: &Context) -> Result {
    let output = Output::new(flags, context)?;
    let kafka = context.connect(&[], &[]).await?;
    let (admin, mut partitions) = (kafka.admin(), Vec::new());
    for topic in lookup::topics(&admin, &flags.topics).await? {
        partitions.extend(lookup::partitions(&topic, &[])?);
    }
    check_group(&admin, group, &flags.topics).await?;
    let records = flags.count.map_or(RECORDS_MAX, |count| count.clamp(1, RECORDS_MAX as u64) as usize);
    let consumer =
        kafka.consumer().group_id(group).max_acquired_records(records).subscribe_shared(&flags.topics)?;
    let interrupt = Interrupt::listen()?;
    terminal::take_over_progress();
    let mut worker = Worker { consumer, unwritten: Vec::new(), output, interrupt, flags, context };
    context.check(worker.copy(async || check_cluster(&admin, group, &partitions).await).await);
    // The unwritten records outlive the consumer. Dropping them earlier would count as a failed attempt.
    let closed = worker.consumer.close().await;
    context.check(
        closed.map_err(|error| Failure::from(error).hint("The group may get the last records again.")),
    );
    if worker.interrupt.has_arrived() && !flags.quiet {
        terminal::note(&format!("{}.", worker.output.summary()));
    }
    Ok(())
}

impl Worker<'_> {
    async fn copy(&mut self, check: impl AsyncFn() -> Result) -> Result {
        while !self.has_enough() {
            let mut next = self.wait(&check).await?;
            if next.is_none() {
                let is_early = self.interrupt.has_arrived() && self.flags.count.is_some();
                return if is_early { Err(Failure::new(Exit::Interrupted, "")) } else { Ok(()) };
            }
            let mut received = Ok(());
            while let Some(record) = next.take() {
                let contents = record.as_record().clone();
                self.unwritten.push(record);
                self.output.take(contents)?;
                if !self.has_enough() && self.unwritten.len() < RECORDS_MAX {
                    received = self.consumer.try_recv().map(|record| next = record);
                }
            }
            self.output.flush()?;
            self.unwritten.drain(..).for_each(ShareRecord::accept);
            received?;
        }
        Ok(())
    }

    fn has_enough(&self) -> bool {
        self.flags.count == Some(self.output.count())
    }

    /// Waits for a record. Returns `None` if the command should end instead.
    async fn wait(&mut self, check: &impl AsyncFn() -> Result) -> Result<Option<ShareRecord>> {
        let Self { consumer, output, interrupt, flags, context, .. } = self;
        let (since, mut assigned_at) = (Instant::now(), None);
        if interrupt.has_arrived() {
            return Ok(None);
        } else if let Ok(record) = timeout(TICK, consumer.recv()).await {
            return Ok(Some(record?));
        }
        for error in consumer.commit().await.into_iter().filter_map(|(.., result)| result.err()) {
            terminal::note(&format!("Some records may be repeated: {error}"));
        }
        let mut outage = pin!(super::outage(check, context.has_own_timeout()));
        loop {
            tokio::select! {
                record = consumer.recv() => return Ok(Some(record?)),
                failure = &mut outage => return Err(failure),
                () = interrupt.arrived() => return Ok(None),
                () = sleep(TICK) => {}
            }
            if output.is_closed() {
                return Ok(None);
            }
            let has_partitions = !consumer.assignment().is_empty();
            assigned_at = has_partitions.then(|| assigned_at.unwrap_or_else(Instant::now));
            let has_fetched = assigned_at.is_some_and(|at| output.has_read() || at.elapsed() >= FIRST_FETCH);
            if flags.idle.is_some_and(|limit| since.elapsed() >= limit)
                && (has_fetched || since.elapsed() > context.timeout())
            {
                return tokio::select! {
                    checked = check() => checked.map(|()| None),
                    () = interrupt.arrived() => Ok(None),
                };
            }
            output.show_waiting(if has_partitions { "records" } else { "the group" });
        }
    }
}

/// Refuses a consumer group, and warns if the share group will skip the records that a topic has.
async fn check_group(admin: &Admin, group: &str, topics: &[String]) -> Result {
    // A member needs no permission for the group's settings, so errors are left to the consumer.
    let (described, offsets, settings) = tokio::join!(
        admin.describe_groups([group]),
        admin.list_share_group_offsets([group]),
        admin.describe_named_configs([ConfigResource::group(group)], &[OFFSET_RESET]),
    );
    if described?.remove(0).1.is_ok_and(|it| !it.is_share_group()) {
        let failure = Failure::usage(format!("group {group} is a consumer group, and no share group"));
        return Err(failure.hint("Join it with --group, or choose another name."));
    }
    let Ok(offsets) = offsets?.remove(0).1 else { return Ok(()) };
    let has_started =
        |topic: &String| offsets.iter().any(|(key, it)| *key.0 == **topic && it.start.is_some());
    let reset = settings?.remove(0).1.ok().and_then(|it| it.get(OFFSET_RESET)?.value.clone());
    if !topics.iter().all(has_started) && reset.is_none_or(|it| it.eq_ignore_ascii_case("latest")) {
        terminal::note(&format!(
            "A new share group starts at the end of a topic, unless you first run \
             `ottla config set --group={} {OFFSET_RESET}=earliest`.",
            terminal::quoted(group)
        ));
    }
    Ok(())
}

/// Fails if a leader or the coordinator does not answer.
async fn check_cluster(admin: &Admin, group: &str, partitions: &[Partition]) -> Result {
    Position::End.offsets(admin, partitions).await?;
    Ok(admin.describe_share_groups([group]).await?.remove(0).1.map(drop)?)
}
