//! Reads, searches, follows, exports and analyses the records of a topic. The answers are streams of lines.
//!
//! | module | contents |
//! |---|---|
//! | `options` | the parameters, and the cursor |
//! | `search` | merges the matches of all partitions by time |
//! | `scan` | finds the next matches in one partition, in either direction |
//! | `reader` | the visible records in a range of offsets |
//! | `judge`, `decoder`, `line` | whether a record matches, its decoding, and its line. The rules are in `ottla-search` |
//! | `own_schemas` | the schema of a record in the broker's registry |
//! | `sender` | the lines of progress, and the last line |
//!
//! A search runs in short steps on other threads. Between steps it holds no thread and no records, only offsets. So a slow
//! client delays nobody, and a search ends with its connection.

mod decoder;
mod judge;
mod line;
mod options;
mod own_schemas;
pub(super) mod reader;
mod scan;
mod search;
mod sender;

use std::{panic::resume_unwind, sync::Arc, thread, time::Duration};

use hyper::StatusCode;
use ottla_engine::{Topic, rules::Operation, settings::BrokerSettings};
use ottla_search::Analysis;
use ottla_storage::Budget;
use serde_json::Value;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

use self::{
    decoder::{Decoder, Schemas},
    judge::Judge,
    options::{Format, Options, Purpose},
    own_schemas::OwnSchemas,
    search::{Search, Status},
    sender::Sender,
};
use super::{partitions, peers::Peers, topics};
use crate::{
    reply::{Answer, Error, Reply},
    request::Request,
};

/// The most searches at a time, including those that follow.
const SEARCHES_MAX: usize = 16;
/// How long the lookup of a key waits for one of them to end. Programs send many lookups, and each is short.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(5);
/// The longest time without a line of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// How often a search that follows looks for new records.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// A search gets about a tenth of a core that another thread wants too.
const NICENESS: i32 = 10;

/// Finds the topic again, and checks that the user may still read it.
type FindTopic = Box<dyn Fn() -> Result<Arc<Topic>, Error>>;

/// The state that all searches share.
#[derive(Clone)]
pub(crate) struct Searches {
    places: Arc<Semaphore>,
    /// Searches take turns, so that together they use one core and the buffers of one step.
    turn: Arc<Semaphore>,
    schemas: Schemas,
    memory: Budget,
}

pub(crate) async fn read(request: Request) -> Answer {
    answer(request, Purpose::Search, None).await
}

pub(crate) async fn last_value(request: Request) -> Answer {
    let place = timeout(LOOKUP_PATIENCE, request.services.searches.places.clone().acquire_owned()).await;
    answer(request, Purpose::LastValue, place.ok().and_then(Result::ok)).await
}

pub(crate) async fn analyze(request: Request) -> Answer {
    answer(request, Purpose::Analysis, None).await
}

async fn answer(request: Request, purpose: Purpose, place: Option<OwnedSemaphorePermit>) -> Answer {
    let topic = topics::find(&request, Operation::Read, &request.names[0])?;
    if let Some(log) = topic.partition(0) {
        request.broker().refresh(log).await;
    }
    let searches = request.services.searches.clone();
    let (mut options, query) = Options::parse(&request.query, &topic, purpose)?;
    let selected = options.partitions(&topic)?;
    let foreign = foreign_among(&topic, &selected);
    // A file has no place for a warning. And any candidate for a key may have its newest record.
    let needs_all = options.format.is_file() || purpose == Purpose::LastValue;
    if let Some(partition) = foreign.first().filter(|_| needs_all || foreign.len() == selected.len()) {
        let mut error = Peers::of(request.broker()).not_leader(&topic, *partition);
        if options.candidates.is_some() {
            error.message += &format!(
                "; the key can be in the partitions {selected:?}, so name one, or run `ottla get`, which reads them all"
            );
        }
        return Err(error);
    }
    options.warning = (!foreign.is_empty()).then(|| {
        let (led, all) = (selected.len() - foreign.len(), selected.len());
        format!("this broker leads {led} of the {all} partitions, and searches only those")
    });
    let led = selected.iter().filter(|it| foreign.binary_search(it).is_err()).map(|it| *it as i32);
    let decoder = Decoder::new(
        searches.schemas.clone(),
        OwnSchemas::new(&request, &topic),
        options::encodings(&request.query)?,
        searches.memory.clone(),
    );
    let judge = Judge::new(query, decoder, (purpose == Purpose::Analysis).then(|| Analysis::new(led)));
    let find = move || {
        let topic = topics::find(&request, Operation::Read, &request.names[0])?;
        // A search that went on would silently miss records, or follow a partition from its start.
        if foreign != foreign_among(&topic, &selected) {
            return Err(Error::unavailable("a partition has moved to another broker; search again"));
        }
        if let Some(log) = topic.partition(0) {
            request.broker().begin_refresh(log);
        }
        Ok(topic)
    };
    searches.start(options, judge, Box::new(find), place)
}

/// The selected partitions that other brokers lead.
fn foreign_among(topic: &Topic, selected: &[usize]) -> Vec<usize> {
    let existing = selected.iter().copied().filter(|partition| *partition < topic.partitions.len());
    existing.filter(|partition| partitions::led_bounds(topic, *partition).is_none()).collect()
}

/// Lets producers and consumers have the cores first. This needs a new thread, because a thread cannot raise its priority again.
fn with_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, Error> {
    let runtime = Handle::current();
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("search".into()).spawn_scoped(scope, || {
            // Only on Linux does each thread have its own priority.
            if cfg!(target_os = "linux") {
                let _ = rustix::process::nice(NICENESS);
            }
            let _entered = runtime.enter();
            work()
        });
        Ok(thread.map_err(Error::unavailable)?.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

impl Searches {
    pub(crate) fn new(settings: &BrokerSettings, memory: &Budget) -> Self {
        let (places, turn) = (Arc::new(Semaphore::new(SEARCHES_MAX)), Arc::new(Semaphore::new(1)));
        Self { places, turn, schemas: Schemas::new(settings), memory: memory.clone() }
    }

    /// Waits until no step of a search runs.
    pub(crate) async fn idle(&self) {
        let _ = self.turn.acquire().await;
    }

    fn start(
        self,
        options: Options,
        judge: Judge,
        find: FindTopic,
        place: Option<OwnedSemaphorePermit>,
    ) -> Answer {
        let place = place.or_else(|| self.places.clone().try_acquire_owned().ok()).ok_or_else(|| {
            Error::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!("{SEARCHES_MAX} searches are running; stop one, or try again later"),
            )
        })?;
        let format = options.format;
        let search = Search::new(options, &*find()?, judge, self.memory.clone())?;
        let reply = Reply::lines(async move |lines| {
            let (sender, mut last) = (Sender { lines, format }, search.progress());
            sender.begin().await;
            if let Err(error) = self.run(search, &find, &sender, &mut last).await {
                (last["reason"], last["error"]) = ("error".into(), error.message.into());
            }
            last["type"] = "end".into();
            drop(place);
            sender.end(&last).await;
        });
        Ok(if format == Format::Csv { reply.with_type("text/csv; charset=utf-8") } else { reply })
    }

    /// Runs steps until the search ends. `progress` always belongs to the records that were sent.
    async fn run(
        &self,
        mut search: Search,
        find: &FindTopic,
        sender: &Sender,
        progress: &mut Value,
    ) -> Result<(), Error> {
        loop {
            let (topic, turn) = (find()?, self.turn.clone());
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
            let (records, status) = found?;
            for record in records {
                sender.lines.send_bytes(record).await;
            }
            *progress = search.progress();
            match status? {
                Status::Searching => sender.progress(progress).await,
                Status::Waiting => {
                    sender.progress(progress).await;
                    sleep(FOLLOW_INTERVAL).await;
                }
                status @ (Status::Limit | Status::Complete) => {
                    progress["reason"] =
                        if matches!(status, Status::Limit) { "limit" } else { "complete" }.into();
                    if matches!(status, Status::Complete) {
                        progress["cursor"] = Value::Null;
                    }
                    search.conclude(progress);
                    return Ok(());
                }
            }
        }
    }
}
