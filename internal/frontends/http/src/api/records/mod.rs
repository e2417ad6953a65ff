//! Reads, searches, follows, exports and analyses the records of a topic. The answers are streams of lines.
//!
//! | module | contents |
//! |---|---|
//! | `options` | the parameters, and the cursor |
//! | `source` | the topic, and the partitions of other brokers |
//! | `search` | merges the matches of all partitions by time |
//! | `step_size` | how many lines a step builds |
//! | `scan` | finds the next matches in one partition, in either direction |
//! | `reader` | the reads of a step. The engine's `RecordReader` opens their records |
//! | `judge`, `decoder`, `line` | whether a record matches, its decoding, and its line. The rules are in `ottla-search` |
//! | `own_schemas` | the schema of a record in the broker's registry |
//! | `sender` | the lines of progress, and the last line |
//!
//! A search runs in short steps on other threads. Between steps it holds no thread and no records, only offsets and its
//! unsent lines. So a slow client delays nobody, and a search ends with its connection.

mod decoder;
mod judge;
mod line;
mod options;
mod own_schemas;
mod reader;
mod scan;
mod search;
mod sender;
mod source;
mod step_size;

use std::{panic::resume_unwind, thread, time::Duration};

use hyper::StatusCode;
use ottla_engine::{Topic, rules::Operation};
use ottla_search::Analysis;
use ottla_storage::Shard;
use serde_json::Value;
use tokio::{
    runtime::Handle,
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout},
};

use self::{
    decoder::Decoder,
    judge::Judge,
    options::{Format, Options, Purpose},
    own_schemas::OwnSchemas,
    search::{Search, Status},
    sender::Sender,
    source::Source,
};
use super::topics;
use crate::{
    forward,
    memory::MEMORY_PAUSE,
    reply::{Answer, Error, Reply},
    request::Request,
    searches::{SearchPermit, Searches},
};

/// How long a search waits for memory. A client that does not read loses its memory sooner.
const MEMORY_PATIENCE: Duration = Duration::from_secs(20);
/// The pause between its attempts. Other searches have their turns meanwhile.
const MEMORY_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest time without a line of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// How often a search that follows looks for new records.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// A search gets about a tenth of a core that another thread wants too.
const NICENESS: i32 = 10;

pub(crate) async fn read(request: Request) -> Answer {
    answer(request, Purpose::Search).await
}

pub(crate) async fn last_value(request: Request) -> Answer {
    answer(request, Purpose::LastValue).await
}

pub(crate) async fn analyze(request: Request) -> Answer {
    answer(request, Purpose::Analysis).await
}

async fn answer(request: Request, purpose: Purpose) -> Answer {
    let topic = topics::find(&request, Operation::Read, &request.names[0])?;
    if let Some(log) = topic.partition(0) {
        request.broker().offsets_topic().refresh(log).await;
    }
    let searches = request.services.searches.clone();
    let own_schemas = OwnSchemas::new(&request, &topic);
    let has_key_subject =
        matches!(searches.schemas.registry, Ok(None)).then(|| own_schemas.has_key_subject());
    let (mut options, query) = Options::parse(&request.query, &topic, purpose, has_key_subject)?;
    if let Some(log) = topic.partition(0).filter(|log| request.broker().offsets_topic().needs_refresh(log))
        && let Some(leader) = forward::owner(&request, Shard::of_log(log.id()))
    {
        return search_at(&request, leader, &options).await;
    }
    let permit = searches.permits.take(options.is_long()).await?;
    let decoder = Decoder::new(
        searches.schemas.clone(),
        own_schemas,
        options::encodings(&request.query)?,
        options::protobuf_choice(&request.query)?,
        request.broker().memory().clone(),
    );
    let source = Source::open(request, &topic, &mut options, purpose).await?;
    let searched = source.partitions.iter().map(|it| *it as i32);
    let judge = Judge::new(query, decoder, (purpose == Purpose::Analysis).then(|| Analysis::new(searched)));
    searches.start(options, &topic, judge, source, permit)
}

/// For `__consumer_offsets`, whose records exist only in the memory of its leader.
async fn search_at(request: &Request, leader: i32, options: &Options) -> Answer {
    if options.follows {
        let why = format!("only broker {leader} can follow this topic, because it keeps the only copy");
        return Err(Error::new(StatusCode::MISDIRECTED_REQUEST, why));
    }
    let reply = forward::work_at(request, leader).await?;
    Ok(if reply.status.is_success() { reply.with_type(content_type(options.format)) } else { reply })
}

fn content_type(format: Format) -> &'static str {
    if format == Format::Csv { "text/csv; charset=utf-8" } else { "application/jsonl" }
}

/// Lets producers and consumers have the cores first. This needs a new thread, because a thread cannot raise its priority again.
fn with_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, Error> {
    let runtime = Handle::current();
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("search".into()).spawn_scoped(scope, || {
            // Only on Linux does each thread have its own priority.
            if cfg!(target_os = "linux") && ottla_storage::OptionalCall::Setpriority.is_allowed() {
                let _ = rustix::process::nice(NICENESS);
            }
            let _entered = runtime.enter();
            work()
        });
        Ok(thread.map_err(Error::unavailable)?.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

impl Searches {
    fn start(
        self,
        options: Options,
        topic: &Topic,
        judge: Judge,
        source: Source,
        permit: SearchPermit,
    ) -> Answer {
        let format = options.format;
        let search = Search::new(options, topic, judge, &self, source.reads_at_once())?;
        let reply = Reply::lines(async move |lines| {
            let sender = Sender { lines, format };
            let mut last = search.progress();
            sender.begin().await;
            if let Err(error) = self.run(search, source, &sender, &mut last).await {
                (last["reason"], last["error"]) = ("error".into(), error.message.into());
            }
            last["type"] = "end".into();
            drop(permit);
            sender.end(&last).await;
        });
        Ok(reply.with_type(content_type(format)))
    }

    /// Runs steps until the search ends. `progress` always belongs to the records that were sent.
    async fn run(
        &self,
        mut search: Search,
        mut source: Source,
        sender: &Sender,
        progress: &mut Value,
    ) -> Result<(), Error> {
        let mut short_since = None;
        loop {
            let current = source.topic().await?;
            let topic = current.clone();
            let turn = self.turn.clone();
            // A task, because a client that does not read must not keep its turn. The set ends it if the client leaves.
            let mut step = JoinSet::new();
            step.spawn(async move {
                let turn = turn.acquire_owned().await;
                spawn_blocking(move || {
                    let _turn = turn;
                    (with_low_priority(|| search.step(&topic)).and_then(|found| found), search)
                })
                .await
            });
            let found;
            (found, search) = loop {
                match timeout(PROGRESS_INTERVAL, step.join_next()).await {
                    Ok(Some(done)) => break done??,
                    _ => sender.progress(progress).await,
                }
            };
            let status = match found {
                Ok((records, status)) => {
                    if !records.is_empty() {
                        short_since = None;
                    }
                    for record in records {
                        sender.lines.send_bytes(record).await;
                    }
                    *progress = search.progress();
                    status
                }
                Err(error) => Err(error),
            };
            match &status {
                Ok(_) => short_since = None,
                Err(_) if source.has_moved(&current) => continue,
                Err(error) if error.is_short_of_memory => {
                    // The time that the client needs for its own lines does not count.
                    while search.has_unsent_lines() {
                        sleep(MEMORY_PAUSE).await;
                    }
                    if short_since.get_or_insert_with(Instant::now).elapsed() < MEMORY_PATIENCE {
                        sender.progress(progress).await;
                        sleep(MEMORY_RETRY_INTERVAL).await;
                        continue;
                    }
                }
                Err(_) => {}
            }
            match status? {
                Status::Searching => sender.progress(progress).await,
                Status::Waiting => {
                    sender.progress(progress).await;
                    sleep(FOLLOW_INTERVAL).await;
                }
                status @ (Status::Limit | Status::Complete) => {
                    progress["reason"] =
                        if matches!(status, Status::Limit) { "limit" } else { "complete" }.into();
                    search.conclude(&status, progress);
                    return Ok(());
                }
            }
        }
    }
}
