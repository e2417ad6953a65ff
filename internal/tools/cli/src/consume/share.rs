//! `ottla consume --share`: reads as a member of a share group.
//!
//! Invariant: a record is accepted only after the output has taken all of its bytes, and the reader of a pipe has read them.
//! Any other record that the command holds at its end has used up a delivery. So it acquires few records, and as late as it can.

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
    pin::pin,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use ottla_client::{Admin, ShareConsumer, admin::ConfigResource, consumer::ShareRecord};
use tokio::time::{sleep, timeout};

use super::{
    Flags, Sink, TICK,
    output::Output,
    share_batch::{FILE_BATCH, ShareBatch},
    unreadable::{StorageWarning, check_storage},
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    interrupt::Interrupt,
    lookup::{self, Partition},
    position::Position,
    slow_transfers::SlowTransfers,
    terminal,
};

const OFFSET_RESET: &str = "share.auto.offset.reset";
const MAY_RENEW: &str = "share.renew.acknowledge.enable";
/// A quarter of the shortest lock that a broker can have.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a member must have had its partitions before `--idle` may end the command. Its first fetch takes time.
pub const FIRST_FETCH: Duration = Duration::from_millis(500);

struct Worker<'a> {
    consumer: ShareConsumer,
    batch: ShareBatch,
    /// The limit that the consumer has for a fetch.
    fetch_size: usize,
    /// At most one batch from each broker.
    unwritten: Vec<ShareRecord>,
    /// When their locks began or were last renewed.
    locked_at: Instant,
    may_renew: bool,
    storage_warning: StorageWarning,
    transfers: SlowTransfers,
    output: Output<'a>,
    interrupt: Interrupt,
    flags: &'a Flags,
    context: &'a Context,
}

/// Prints records until a limit, a signal or a failure. Then it leaves the group.
pub async fn run(group: &str, flags: &Flags, context: &Context) -> Result {
    let mut output = Output::new(flags, context)?;
    output.check_writable()?;
    let kafka = context.connect(&[], &[]).await?;
    let admin = kafka.admin();
    let mut partitions = Vec::new();
    let mut leaders = BTreeSet::new();
    output.decoder.connect(&admin);
    for topic in lookup::topics(&admin, &flags.topics).await? {
        partitions.extend(lookup::partitions(&topic, &[])?);
        leaders.extend(topic.partitions.iter().map(|it| it.leader));
    }
    let may_renew = check_group(&admin, group, &flags.topics).await?;
    if io::stderr().is_terminal() && !io::stdout().is_terminal() && !flags.quiet {
        terminal::note(
            "A record counts as done once it is printed. `ottla queue work` waits for a program's outcome.",
        );
    }
    let batch = ShareBatch {
        flag: flags.batch,
        count: flags.count,
        is_file: output.is_file(),
        leaders: leaders.len(),
    };
    let fetch_size = batch.fetch_size(0);
    let mut builder = kafka.consumer().group_id(group).max_acquired_records(fetch_size);
    if batch.grows() && flags.count.is_some() {
        // With this limit, no fetch waits at an idle broker while another broker has records.
        builder = builder.max_unfinished_records(FILE_BATCH);
    }
    let consumer = builder.subscribe_shared(&flags.topics)?;
    let interrupt = Interrupt::listen()?;
    terminal::take_over_progress();
    let mut worker = Worker {
        consumer,
        batch,
        fetch_size,
        unwritten: Vec::new(),
        locked_at: Instant::now(),
        may_renew,
        storage_warning: StorageWarning::new(),
        transfers: SlowTransfers::of(&kafka),
        output,
        interrupt,
        flags,
        context,
    };
    context.check(worker.copy(async || check_cluster(&admin, group, &partitions).await).await);
    let closed = context.limit(worker.consumer.close()).await.and_then(|closed| Ok(closed?));
    context.check(closed.map_err(|failure| failure.hint("The group may get the last records again.")));
    if worker.interrupt.has_arrived() && !flags.quiet {
        terminal::note(&format!("{}.", worker.output.summary()));
    }
    Ok(())
}

impl Worker<'_> {
    async fn copy(&mut self, check: impl AsyncFn() -> Result) -> Result {
        while self.flags.count != Some(self.output.count()) && !self.output.is_closed() {
            if self.unwritten.is_empty() {
                let first = match self.adapt_fetch_size().await? {
                    None => self.wait(&check).await?,
                    fetched => fetched,
                };
                self.unwritten.extend(first);
                self.locked_at = Instant::now();
            }
            if self.unwritten.is_empty() {
                let is_early = self.interrupt.has_arrived() && self.flags.count.is_some();
                return if is_early { Err(Failure::new(Exit::Interrupted, "")) } else { Ok(()) };
            }
            self.print_batch()?;
        }
        Ok(())
    }

    /// Sets the limit for the next fetches. Before it falls, the running fetches should end, because they could exceed `--count`
    /// together with new ones. If one of them brings a record, this returns the record instead.
    async fn adapt_fetch_size(&mut self) -> Result<Option<ShareRecord>> {
        let size = self.batch.fetch_size(self.output.count());
        if size < self.fetch_size
            && let Ok(fetched) = timeout(TICK, self.consumer.recv_remaining()).await
            && let Some(record) = fetched?
        {
            return Ok(Some(record));
        }
        self.consumer.set_max_acquired_records(size)?;
        self.fetch_size = size;
        Ok(None)
    }

    /// Prints and accepts the first unwritten records. The output can block, so another thread renews the locks.
    fn print_batch(&mut self) -> Result {
        let Self { consumer, unwritten, locked_at, may_renew, output, .. } = self;
        let mut received = take_arrived(consumer, unwritten);
        let count = self.batch.write_size(output.count()).min(unwritten.len());
        let batch = Vec::from_iter(unwritten[..count].iter().map(|it| it.as_record().clone()));
        let mut renew_until = |printed: mpsc::Receiver<()>| {
            while printed.recv_timeout(RENEWAL_INTERVAL.saturating_sub(locked_at.elapsed()))
                == Err(RecvTimeoutError::Timeout)
            {
                // A fetch from another broker may have ended since.
                if received.is_ok() {
                    received = take_arrived(consumer, unwritten);
                }
                unwritten.iter_mut().for_each(ShareRecord::renew);
                *locked_at = Instant::now();
            }
        };
        let mut ends = Vec::with_capacity(count);
        let outcome = thread::scope(|scope| {
            let (_printing, printed) = mpsc::channel();
            if *may_renew {
                let started = thread::Builder::new().spawn_scoped(scope, move || renew_until(printed));
                started.map_err(|error| Failure::other(format!("cannot start a thread: {error}")))?;
            }
            for record in batch {
                output.take(record)?;
                ends.push(output.end());
            }
            output.flush()?;
            output.wait_until_read()
        });
        // After a failure, a file keeps the records that it has taken whole. The group must not deliver them again.
        let in_file =
            if self.batch.is_file { ends.partition_point(|end| *end <= output.written()) } else { 0 };
        let done = if outcome.is_ok() { count } else { in_file };
        unwritten.drain(..done).for_each(ShareRecord::accept);
        outcome.and(received)
    }

    /// Waits for a record. Returns `None` if the command should end instead.
    async fn wait(&mut self, check: &impl AsyncFn() -> Result) -> Result<Option<ShareRecord>> {
        let Self { consumer, storage_warning, transfers, output, interrupt, flags, context, .. } = self;
        storage_warning.check(|| consumer.storage_error());
        let mut since = Instant::now();
        let mut assigned_at = None;
        if interrupt.has_arrived() {
            return Ok(None);
        } else if let Ok(record) = timeout(TICK, consumer.recv()).await {
            return Ok(Some(record?));
        }
        for error in
            context.limit(consumer.commit()).await?.into_iter().filter_map(|(.., result)| result.err())
        {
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
            if transfers.have_moved() {
                since = Instant::now();
            }
            let has_partitions = !consumer.assignment().is_empty();
            assigned_at = has_partitions.then(|| assigned_at.unwrap_or_else(Instant::now));
            let has_fetched = assigned_at.is_some_and(|at| output.has_read() || at.elapsed() >= FIRST_FETCH);
            if flags.idle.is_some_and(|limit| since.elapsed() >= limit)
                && (has_fetched || since.elapsed() > context.timeout())
            {
                return tokio::select! {
                    checked = check() => checked.and_then(|()| check_storage(consumer.storage_error())).map(|()| None),
                    () = interrupt.arrived() => Ok(None),
                };
            }
            storage_warning.check(|| consumer.storage_error());
            output.show_waiting(if has_partitions { "records" } else { "the group" });
        }
    }
}

/// Takes the records that the consumer has acquired already.
fn take_arrived(consumer: &mut ShareConsumer, records: &mut Vec<ShareRecord>) -> Result {
    while let Some(record) = consumer.try_recv()? {
        records.push(record);
    }
    Ok(())
}

/// Refuses a consumer group, and warns if the share group will skip the records that a topic has.
/// Returns whether its members may renew locks.
pub async fn check_group(admin: &Admin, group: &str, topics: &[String]) -> Result<bool> {
    // A member needs no permission for the group's settings, so errors are left to the consumer.
    let (described, offsets, settings) = tokio::join!(
        admin.describe_groups([group]),
        admin.list_share_group_offsets([group]),
        admin.describe_named_configs([ConfigResource::group(group)], &[OFFSET_RESET, MAY_RENEW]),
    );
    if described?.remove(0).1.is_ok_and(|it| !it.is_share_group()) {
        let failure = Failure::usage(format!("group {group} is a consumer group, and no share group"));
        return Err(failure.hint("Join it with --group, or choose another name."));
    }
    let settings = settings?.remove(0).1.ok();
    let has_default = |name: &str, default: &str| {
        let value = settings.as_ref().and_then(|it| it.get(name)?.value.as_ref());
        value.is_none_or(|it| it.eq_ignore_ascii_case(default))
    };
    let may_renew = has_default(MAY_RENEW, "true");
    let Ok(offsets) = offsets?.remove(0).1 else { return Ok(may_renew) };
    let has_started =
        |topic: &String| offsets.iter().any(|(key, it)| *key.0 == **topic && it.start.is_some());
    if !topics.iter().all(has_started) && has_default(OFFSET_RESET, "latest") {
        terminal::note(&format!(
            "A new share group starts at the end of a topic, unless you first run \
             `ottla config set --group={} {OFFSET_RESET}=earliest`.",
            terminal::quoted(group)
        ));
    }
    Ok(may_renew)
}

/// Fails if a leader or the coordinator does not answer.
pub async fn check_cluster(admin: &Admin, group: &str, partitions: &[Partition]) -> Result {
    Position::End.offsets(admin, partitions).await?;
    Ok(admin.describe_share_groups([group]).await?.remove(0).1.map(drop)?)
}
