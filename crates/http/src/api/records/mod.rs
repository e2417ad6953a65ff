//! Reads, searches and follows the records of a topic, as JSON lines.
//!
//! | module | contents |
//! |---|---|
//! | `options` | the parameters, and the cursor |
//! | `search` | merges the matches of all partitions by time |
//! | `scan` | finds the next matches in one partition, in either direction |
//! | `reader` | the visible records in a range of offsets |
//! | `filter`, `decoder`, `line` | whether a record matches, its schema, and its JSON |
//!
//! A search runs in short steps on other threads. Between steps it holds no thread and no records, only offsets. So a slow
//! client delays nobody, and a search ends with its connection.

mod decoder;
mod filter;
mod line;
mod options;
mod reader;
mod scan;
mod search;

use std::{ops::Range, sync::Arc, time::Duration};

use hyper::StatusCode;
use ottla_engine::{Topic, rules::Operation, settings::BrokerSettings};
use ottla_storage::Budget;
use serde_json::Value;
use tokio::{
    sync::Semaphore,
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

use self::{
    decoder::Decoder,
    options::Options,
    search::{Search, Status},
};
use super::{partitions, peers::Peers, topics};
use crate::{
    reply::{Answer, Error, Lines, Reply},
    request::Request,
};

/// The most searches at a time, including those that follow.
const SEARCHES_MAX: usize = 16;
/// The longest time without a line of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// How often a search that follows looks for new records.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// Finds the topic again, and checks that the user may still read it.
type FindTopic = Box<dyn Fn() -> Result<Arc<Topic>, Error>>;

/// The state that all searches share.
#[derive(Clone)]
pub(crate) struct Searches {
    places: Arc<Semaphore>,
    /// Searches take turns, so that together they use one core and the buffers of one step.
    turn: Arc<Semaphore>,
    decoder: Decoder,
    memory: Budget,
}

pub(crate) async fn read(request: Request) -> Answer {
    let topic = topics::find(&request, Operation::Read, &request.names[0])?;
    let (searches, mut options) =
        (request.services.searches.clone(), Options::parse(&request.query, &topic)?);
    let selected = partitions::select(&topic, options.partition)?;
    let foreign = foreign_among(&topic, &selected);
    if foreign.len() == selected.len() {
        return Err(Peers::of(request.broker()).not_leader(&topic, selected.start));
    }
    options.warning = (!foreign.is_empty()).then(|| {
        let (led, all) = (selected.len() - foreign.len(), selected.len());
        format!("this broker leads {led} of the {all} partitions, and searches only those")
    });
    let find = move || {
        let topic = topics::find(&request, Operation::Read, &request.names[0])?;
        // A search that went on would silently miss records, or follow a partition from its start.
        if foreign != foreign_among(&topic, &selected) {
            return Err(Error::unavailable("a partition has moved to another broker; search again"));
        }
        Ok(topic)
    };
    searches.start(options, Box::new(find))
}

/// The selected partitions that other brokers lead.
fn foreign_among(topic: &Topic, selected: &Range<usize>) -> Vec<usize> {
    let existing = selected.start..selected.end.min(topic.partitions.len());
    existing.filter(|partition| partitions::led_bounds(topic, *partition).is_none()).collect()
}

impl Searches {
    pub(crate) fn new(settings: &BrokerSettings, memory: &Budget) -> Self {
        let (places, turn) = (Arc::new(Semaphore::new(SEARCHES_MAX)), Arc::new(Semaphore::new(1)));
        Self { places, turn, decoder: Decoder::new(settings), memory: memory.clone() }
    }

    /// Waits until no step of a search runs.
    pub(crate) async fn idle(&self) {
        let _ = self.turn.acquire().await;
    }

    fn start(self, options: Options, find: FindTopic) -> Answer {
        let place = self.places.clone().try_acquire_owned().map_err(|_| {
            Error::new(
                StatusCode::TOO_MANY_REQUESTS,
                format!("{SEARCHES_MAX} searches are running; stop one, or try again later"),
            )
        })?;
        let search = Search::new(options, &*find()?, self.decoder.clone(), self.memory.clone())?;
        Ok(Reply::lines(async move |lines| {
            let mut last = search.progress();
            match self.run(search, &find, &lines, &mut last).await {
                Ok(Status::Limit) => last["reason"] = "limit".into(),
                Ok(_) => (last["reason"], last["cursor"]) = ("complete".into(), Value::Null),
                Err(error) => (last["reason"], last["error"]) = ("error".into(), error.message.into()),
            }
            last["type"] = "end".into();
            drop(place);
            lines.send(&last).await;
        }))
    }

    /// Runs steps until the search ends. `progress` always belongs to the records that were sent.
    async fn run(
        &self,
        mut search: Search,
        find: &FindTopic,
        lines: &Lines,
        progress: &mut Value,
    ) -> Result<Status, Error> {
        loop {
            let (topic, turn) = (find()?, self.turn.clone());
            // A task, because a client that does not read must not keep its turn. The set ends it if the client leaves.
            let mut step = JoinSet::new();
            step.spawn(async move {
                let turn = turn.acquire_owned().await;
                spawn_blocking(move || {
                    let _turn = turn;
                    (search.step(&topic), search)
                })
                .await
            });
            let found;
            (found, search) = loop {
                match timeout(PROGRESS_INTERVAL, step.join_next()).await {
                    Ok(Some(done)) => break done??,
                    _ => lines.send(progress).await,
                }
            };
            let (records, status) = found?;
            for record in records {
                lines.send_bytes(record).await;
            }
            *progress = search.progress();
            match status? {
                Status::Searching => lines.send(progress).await,
                Status::Waiting => {
                    lines.send(progress).await;
                    sleep(FOLLOW_INTERVAL).await;
                }
                status @ (Status::Limit | Status::Complete) => return Ok(status),
            }
        }
    }
}
