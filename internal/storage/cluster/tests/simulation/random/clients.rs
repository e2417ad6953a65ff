//! The clients of a run. Their requests are tasks of a broker, so they freeze and die with it, and go on when the client
//! has given up.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_records::{LeaderEpoch, LogId, Offset, Outcome, ProducerId, ProducerInstance, RecordBatch};
use ottla_storage::{AbortedSearch, AppendError, Produced, ReadError, ReadRequest, Storage};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{
    RECOVERY_MAX, Run,
    history::{Anomaly, Sent},
};
use crate::simulation::broker::{Broker, Step, build, builder, coordinate, millis};

const REQUEST_MAX: Duration = millis(1000);
const RETRY_PAUSE_MS: usize = 150;

impl Run {
    /// A broker that takes itself for the leader of a log, in this epoch or a later one.
    fn leader(&self, log: LogId, least: LeaderEpoch) -> Option<Arc<Broker>> {
        let mut leaders = Vec::from_iter(self.brokers.lock().iter().flatten().cloned());
        leaders.retain(|broker| broker.epoch(log).is_some_and(|epoch| epoch >= least));
        (!leaders.is_empty()).then(|| self.pick(&leaders))
    }

    /// Sends a request. `None` if there is no answer in time.
    async fn request<T: Send + 'static, W: Future<Output = T> + Send + 'static>(
        self: &Arc<Self>,
        broker: Arc<Broker>,
        work: impl FnOnce(Arc<Self>, Arc<Broker>) -> W,
    ) -> Option<T> {
        self.history.lock().operations += 1;
        let (sender, answer) = oneshot::channel();
        let work = work(self.clone(), broker.clone());
        broker.host.spawn(Box::pin(async move { drop(sender.send(work.await)) }));
        timeout(REQUEST_MAX, answer).await.ok()?.ok()
    }
}

/// An idempotent producer.
struct Producer {
    run: Arc<Run>,
    instance: ProducerInstance,
    sequences: BTreeMap<LogId, i32>,
    /// The latest leader epoch of each log. As in Kafka, a producer never returns to an earlier leader.
    epochs: BTreeMap<LogId, LeaderEpoch>,
}

impl Producer {
    fn new(run: &Arc<Run>, id: i64) -> Self {
        let instance = ProducerInstance::new(id, 0);
        Self { run: run.clone(), instance, sequences: BTreeMap::new(), epochs: BTreeMap::new() }
    }

    /// Writes up to three batches, which are in flight together. Returns whether all were acknowledged.
    async fn write(&mut self, log: LogId, transaction: Option<usize>, attempts: usize) -> bool {
        let run = self.run.clone();
        let mut batches = Vec::from_iter((0..=run.below(3)).map(|_| self.new_batch(log, transaction)));
        for _ in 0..attempts {
            let epoch = self.epochs.entry(log).or_insert(LeaderEpoch::NONE);
            // A producer with a zone sends each attempt to any broker.
            let has_zone = self.instance.id.0 % 2 == 1;
            let broker = if has_zone { run.pick(&*run.brokers.lock()) } else { run.leader(log, *epoch) };
            if let Some(broker) = broker {
                *epoch = broker.epoch(log).unwrap_or(*epoch);
                let sent = batches.clone();
                let answers =
                    run.request(broker, |run, broker| append(run, broker, log, sent, has_zone)).await;
                let answers = answers.unwrap_or_default();
                let done = answers.iter().take_while(|answer| answer.is_ok()).count();
                batches.drain(..done);
                match answers.get(done) {
                    _ if batches.is_empty() => return true,
                    None
                    | Some(Err(
                        AppendError::NotLeader
                        | AppendError::Moved
                        | AppendError::Unavailable
                        | AppendError::ReadOnly
                        | AppendError::Failed(_),
                    )) => {}
                    Some(answer) => {
                        run.report(Anomaly::FalseRefusal, format!("batch {}: {answer:?}", batches[0].0));
                        return false;
                    }
                }
            }
            run.pause(RETRY_PAUSE_MS).await;
        }
        false
    }

    fn new_batch(&mut self, log: LogId, transaction: Option<usize>) -> (usize, Produced) {
        let run = &self.run;
        let sequence = self.sequences.entry(log).or_default();
        let builder = builder(self.instance, *sequence);
        let records = 1 + run.below(3) as i32;
        *sequence += records;
        let number = run.history.lock().send(Sent { log, producer: self.instance.id, transaction });
        let builder = if transaction.is_some() { builder.transactional() } else { builder };
        (number, build(builder, number, run.pick(&[8, 8, 50, 400]), records))
    }
}

/// The broker's side of [`Producer::write`].
async fn append(
    run: Arc<Run>,
    broker: Arc<Broker>,
    log: LogId,
    batches: Vec<(usize, Produced)>,
    has_zone: bool,
) -> Vec<Result<(), AppendError>> {
    let mut tickets = Vec::new();
    let mut answers = Vec::new();
    for (number, batch) in batches {
        if run.below(3) == 0 {
            run.pause(40).await;
        }
        broker.appender.ready(batch.bytes.len()).await;
        tickets.push((
            number,
            if has_zone { broker.append_anywhere(log, batch) } else { broker.append(log, batch) },
        ));
    }
    for (number, ticket) in tickets {
        answers
            .push(ticket.await.map(|appended| run.history.lock().acknowledge(number, appended.base_offset)));
    }
    answers
}

pub(super) async fn produce(run: Arc<Run>, id: i64) {
    let mut producer = Producer::new(&run, id);
    while run.goes_on() {
        producer.write(run.pick(&run.topic.logs), None, usize::MAX).await;
        run.pause(150).await;
    }
}

/// Writes one batch of a new producer. It gets its offset even if the broker is frozen.
pub(super) async fn write_once(run: &Arc<Run>, broker: &Arc<Broker>, log: LogId, id: i64) {
    let batch = Producer::new(run, id).new_batch(log, None);
    append(run.clone(), broker.clone(), log, vec![batch], false).await;
}

/// Writes bursts to one log, and nothing between them.
pub(super) async fn produce_bursts(run: Arc<Run>, id: i64) {
    let mut producer = Producer::new(&run, id);
    let log = run.pick(&run.topic.logs);
    while run.goes_on() {
        for _ in (0..run.below(30)).take_while(|_| run.goes_on()) {
            producer.write(log, None, usize::MAX).await;
        }
        run.pause(2000).await;
    }
}

/// Checks that the running brokers return to their normal latency, for all logs in a row.
pub(super) async fn check_latency(run: &Arc<Run>, id: i64) {
    // The batches of a write may need two uploads, at a relay and again at the owner.
    let normal = run.options.upload_interval * 4 + millis(200);
    let mut producer = Producer::new(run, id);
    let began = Instant::now();
    loop {
        let mut slowest = Duration::ZERO;
        for log in &run.topic.logs {
            let sent_at = Instant::now();
            producer.write(*log, None, usize::MAX).await;
            slowest = slowest.max(sent_at.elapsed());
        }
        if slowest <= normal {
            return;
        }
        if began.elapsed() > RECOVERY_MAX / 2 {
            return run.report(Anomaly::Slow, format!("a write took {slowest:?}"));
        }
    }
}

/// A transactional producer, together with its coordinator.
pub(super) async fn transact(run: Arc<Run>, id: i64) {
    let mut producer = Producer::new(&run, id);
    while run.goes_on() {
        let (transaction, mut is_written) = (run.history.lock().begin(), true);
        for _ in 0..=run.below(3) {
            let log = run.pick(&run.topic.logs);
            coordinate(&run.cluster, &run.topic, producer.instance, Step::Add(log)).await;
            is_written = is_written && producer.write(log, Some(transaction), run.pick(&[1, 3, 30])).await;
            run.pause(50).await;
        }
        let outcome = if is_written && run.below(3) > 0 { Outcome::Commit } else { Outcome::Abort };
        run.history.lock().decide(transaction, outcome);
        // A batch without an answer may still arrive. Only a new epoch keeps it out of the next transaction.
        let step = if is_written {
            Step::End(outcome)
        } else {
            producer.instance.epoch.0 += 1;
            producer.sequences.clear();
            Step::Fence
        };
        coordinate(&run.cluster, &run.topic, producer.instance, step).await;
        while run.goes_on() && has_pending_markers(&run, id).await {
            run.pause(RETRY_PAUSE_MS).await;
        }
    }
}

async fn has_pending_markers(run: &Arc<Run>, id: i64) -> bool {
    let Some(broker) = run.leader(run.pick(&run.topic.logs), LeaderEpoch::NONE) else { return true };
    let ask = async move |_, broker: Arc<Broker>| broker.cluster().has_pending_markers(&id.to_string()).await;
    !matches!(run.request(broker, ask).await, Some(Ok(false)))
}

/// Reads all logs, sometimes from an earlier position. It also asks followers, and brokers that lead no longer.
pub(super) async fn consume(run: Arc<Run>, is_committed: bool) {
    let mut positions: BTreeMap<LogId, Vec<Offset>> = BTreeMap::new();
    while run.goes_on() {
        run.pause(80).await;
        let log = run.pick(&run.topic.logs);
        let any = (run.below(2) == 0).then(|| run.pick(&*run.brokers.lock())).flatten();
        let Some(broker) = any.or_else(|| run.leader(log, LeaderEpoch::NONE)) else { continue };
        let positions = positions.entry(log).or_insert_with(|| vec![Offset::ZERO]);
        let offset = if run.below(3) == 0 { run.pick(positions) } else { *positions.iter().max().unwrap() };
        let request = ReadRequest::new(offset, run.pick(&[1, 500, 1 << 20]));
        let work = async move |run: Arc<Run>, broker: Arc<Broker>| {
            let _following = match broker.cluster().following(log) {
                Some(following) => following,
                None => broker.cluster().follow(log).await.ok()?,
            };
            fetch(&run, &broker, log, request, is_committed).await
        };
        positions.extend(run.request(broker, work).await.flatten());
    }
}

/// Reads as the handler of Fetch does, and notes the result. Returns the position after it.
async fn fetch(
    run: &Run,
    broker: &Broker,
    log: LogId,
    request: ReadRequest,
    is_committed: bool,
) -> Option<Offset> {
    let read = async {
        let mut aborted = None;
        let mut end = request.end;
        if is_committed {
            let bounds = broker.logs[&log].bounds();
            let mut search = AbortedSearch::new(request.offset..bounds.last_stable, run.pick(&[1, 100]));
            if (bounds.log_start..bounds.last_stable).contains(&request.offset) {
                search = broker.logs[&log].clone().find_aborted(search).await?;
            }
            end = search.range().end;
            aborted = Some(search.into_found());
        }
        Ok::<_, ReadError>((broker.read(log, ReadRequest { end, ..request }).await?, aborted))
    };
    type Aborted = Option<Vec<(Offset, ProducerId)>>;
    let read: Result<(Vec<RecordBatch>, Aborted), _> = read.await;
    let mut history = run.history.lock();
    match read {
        Ok((batches, aborted)) => {
            history.read(log, request.offset, &batches, aborted);
            return batches.last().map(|batch| batch.header().next_offset());
        }
        Err(ReadError::OutOfRange { offset, bounds }) => {
            history.out_of_range(log, offset);
            return Some(bounds.log_start).filter(|start| *start > offset);
        }
        Err(ReadError::Moved | ReadError::Failed(_)) => {}
        Err(error) => history.report(Anomaly::Damage, format!("log {log}: {error}")),
    }
    None
}

/// Deletes some records now and then.
pub(super) async fn delete_records(run: Arc<Run>) {
    while run.goes_on() {
        run.pause(700).await;
        let log = run.pick(&run.topic.logs);
        let Some(broker) = run.leader(log, LeaderEpoch::NONE) else { continue };
        let work = async move |run: Arc<Run>, broker: Arc<Broker>| {
            let offset = run.history.lock().ask_to_delete(log, run.below(100));
            if let Ok(start) = broker.storage.delete_records(&broker.logs[&log], offset).await {
                run.history.lock().deleted(log, start);
            }
        };
        run.request(broker, work).await;
    }
}

/// Reads a log for the last time, and judges its history.
pub(super) async fn read_to_the_end(run: &Run, broker: &Broker, log: LogId) {
    let bounds = broker.logs[&log].bounds();
    run.history.lock().begin_last_read(log);
    for is_committed in [false, true] {
        let mut offset = bounds.log_start;
        while let Some(next) = fetch(run, broker, log, ReadRequest::new(offset, 1 << 20), is_committed).await
            && next > offset
        {
            offset = next;
            sleep(millis(1)).await;
        }
    }
    run.history.lock().judge(log, bounds);
}
