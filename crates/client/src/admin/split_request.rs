//! Requests that are split between brokers: each leader answers for its partitions, each coordinator for
//! its groups, or each broker for itself.
//!
//! All brokers are asked in parallel, so a silent one does not delay the others. If it does not respond
//! before the deadline, only its part fails.

use std::{cmp::Ordering, iter, sync::Arc};

use futures_util::future::join_all;
use ottla_lean::{Erased, LeanSort, SortedMap, SortedSet, boxed};
use ottla_protocol::Str;
use tokio::time::Instant;

use super::{coordinators, unanswered};
use crate::{
    coordinator::KeyType,
    error::{Error, ErrorKind},
    kafka::{Kafka, Whom},
    metadata::cluster::Cluster,
    net::{
        call::{Call, Request},
        pool::Purpose,
    },
};

/// A partition: topic name and number.
pub(super) type Partition = (Arc<str>, i32);

/// The results that a response contains. If it has an object twice, the last result counts.
pub(super) type Answers<S> = Vec<(<S as SplitRequest>::Key, Result<<S as SplitRequest>::Answer, Error>)>;

/// A request about many objects, such as partitions, each of which belongs to one broker.
pub(super) trait SplitRequest {
    /// Identifies an object.
    type Key: Clone + Ord + Sync;
    /// The question about an object.
    type Question: Sync;
    /// How brokers are asked.
    type Request: Request + 'static;
    /// The answer for an object.
    type Answer: Clone + Send + Sync + 'static;

    /// The first version that can express the request.
    const VERSION_MIN: i16;
    /// The most objects in one request, because the size of a response is limited.
    const PART_MAX: usize = 500;

    /// The name of an object in errors.
    fn name(key: &Self::Key) -> String;

    /// The group or transactional id whose coordinator must answer, if any. `broker` is then only asked who that is.
    fn coordinator(_: &Self::Key) -> Option<(KeyType, &str)> {
        None
    }

    /// The broker to ask, by default any. `failures` is the number of failed attempts so far.
    fn broker(cluster: &Cluster, _: &Self::Key, failures: u32) -> Result<i32, Error> {
        Whom::Any.find(cluster, failures)
    }

    /// Builds the request for one broker's part.
    fn request(part: &[(&Self::Key, &Self::Question)]) -> Self::Request;

    /// Extracts the answers from the response for `part`. An error applies to all its objects.
    fn answers(
        response: <Self::Request as ottla_protocol::Request>::Response,
        part: &[(&Self::Key, &Self::Question)],
    ) -> Result<Answers<Self>, Error>;
}

/// Implements `name` and `coordinator` of a [`SplitRequest`] whose keys have this [`KeyType`].
macro_rules! sent_to_coordinator {
    ($key_type:ident) => {
        fn name(key: &String) -> String {
            $crate::coordinator::KeyType::$key_type.name(key)
        }

        fn coordinator(key: &String) -> Option<($crate::coordinator::KeyType, &str)> {
            Some(($crate::coordinator::KeyType::$key_type, key))
        }
    };
}
pub(super) use sent_to_coordinator;

/// Asks about all objects and returns the answers in the given order. If an object is given more than once,
/// the last question counts. `topics` are the topics whose leaders are needed.
///
/// # Errors
/// No broker returns metadata before the deadline.
pub(super) fn ask_all<S: SplitRequest>(
    kafka: &Kafka,
    topics: &[Arc<str>],
    asked: Vec<(S::Key, S::Question)>,
) -> impl Future<Output = Result<Answers<S>, Error>> {
    ask_all_until::<S>(kafka, topics, asked, kafka.deadline())
}

/// Like [`ask_all`], for a call that has already begun.
pub(super) async fn ask_all_until<S: SplitRequest>(
    kafka: &Kafka,
    topics: &[Arc<str>],
    asked: Vec<(S::Key, S::Question)>,
    deadline: Instant,
) -> Result<Answers<S>, Error> {
    let (objects, numbers) = Typed::<S>::new(&asked);
    let found = ask_objects(kafka, topics, &objects, deadline).await?;
    let mut answers = Vec::with_capacity(asked.len());
    for number in numbers {
        let answer = match &found[&number] {
            Ok(answer) => Ok(answer.get::<S::Answer>().clone()),
            Err(error) => Err(error.clone()),
        };
        answers.push((objects.0[number].0.clone(), answer));
    }
    Ok(answers)
}

/// The result for one object.
type Outcome = Result<Erased, Error>;

/// Identifies the objects of a [`SplitRequest`] by number instead of by key, so that the retry loop is compiled once.
trait Objects: Sync {
    fn count(&self) -> usize;
    fn version_min(&self) -> i16;
    fn part_max(&self) -> usize;
    fn name(&self, number: usize) -> String;
    fn coordinator(&self, number: usize) -> Option<(KeyType, &str)>;
    fn broker(&self, cluster: &Cluster, number: usize, failures: u32) -> Result<i32, Error>;
    fn request<'a>(&'a self, part: &'a [usize]) -> Box<dyn Call + 'a>;
    /// Extracts the outcomes from a response. `part` must be sorted.
    fn outcomes(&self, response: Erased, part: &[usize]) -> Result<SortedMap<usize, Outcome>, Error>;
}

/// Each object with its last question, sorted by key.
struct Typed<'a, S: SplitRequest>(Vec<(&'a S::Key, &'a S::Question)>);

impl<'a, S: SplitRequest> Typed<'a, S> {
    /// Also returns the number of each object in `asked`.
    fn new(asked: &'a [(S::Key, S::Question)]) -> (Self, Vec<usize>) {
        let mut order = Vec::from_iter(0..asked.len());
        order.lean_sort_by(|one, other| asked[*one].0.cmp(&asked[*other].0));
        let (mut objects, mut numbers) = (Vec::new(), vec![0; asked.len()]);
        for index in order {
            let (key, question) = &asked[index];
            match objects.as_mut_slice() {
                [.., (last, earlier)] if key == *last => *earlier = question,
                _ => objects.push((key, question)),
            }
            numbers[index] = objects.len() - 1;
        }
        (Self(objects), numbers)
    }

    fn select(&self, part: &[usize]) -> Vec<(&'a S::Key, &'a S::Question)> {
        let mut selected = Vec::with_capacity(part.len());
        for number in part {
            selected.push(self.0[*number]);
        }
        selected
    }
}

impl<S: SplitRequest> Objects for Typed<'_, S> {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn version_min(&self) -> i16 {
        S::VERSION_MIN
    }

    fn part_max(&self) -> usize {
        S::PART_MAX
    }

    fn name(&self, number: usize) -> String {
        S::name(self.0[number].0)
    }

    fn coordinator(&self, number: usize) -> Option<(KeyType, &str)> {
        S::coordinator(self.0[number].0)
    }

    fn broker(&self, cluster: &Cluster, number: usize, failures: u32) -> Result<i32, Error> {
        S::broker(cluster, self.0[number].0, failures)
    }

    fn request<'a>(&'a self, part: &'a [usize]) -> Box<dyn Call + 'a> {
        Box::new(move |_| S::request(&self.select(part)))
    }

    fn outcomes(&self, response: Erased, part: &[usize]) -> Result<SortedMap<usize, Outcome>, Error> {
        let mut outcomes = SortedMap::new();
        for (key, answer) in S::answers(response.take(), &self.select(part))? {
            let compare: &dyn Fn(&usize) -> Ordering = &|number| self.0[*number].0.cmp(&key);
            if let Ok(index) = part.binary_search_by(compare) {
                outcomes.insert(part[index], answer.map(Erased::new));
            }
        }
        Ok(outcomes)
    }
}

/// Returns an outcome for every object.
#[boxed(Sync)]
async fn ask_objects(
    kafka: &Kafka,
    topics: &[Arc<str>],
    objects: &dyn Objects,
    deadline: Instant,
) -> Result<SortedMap<usize, Outcome>, Error> {
    let mut failures = 0;
    let mut wanted = Vec::from_iter(0..objects.count());
    let mut found = SortedMap::new();
    let mut cluster = kafka.cluster(topics, deadline).await?;
    // The metadata may be outdated, so an unknown topic or partition may exist by now.
    let mut is_new = false;
    loop {
        let mut open = SortedMap::new();
        for (number, told) in ask_once(kafka, &cluster, objects, &wanted, failures, deadline).await {
            match told {
                Err(error)
                    if error.kind() == ErrorKind::Retriable
                        || (!is_new && error.kind() == ErrorKind::UnknownTopic) =>
                {
                    open.insert(number, error);
                }
                told => drop(found.insert(number, told)),
            }
        }
        let Some(last) = open.values().next_back().cloned() else { break };
        // The first refresh of outdated metadata needs no backoff unless something else has failed.
        let has_failed = open.values().any(|error| error.kind() == ErrorKind::Retriable);
        failures += u32::from(has_failed);
        is_new = true;
        match kafka.again(topics, deadline, failures, last).await {
            Ok(refreshed) => cluster = refreshed,
            Err(late) => {
                found.extend(open.into_iter().map(|(number, error)| (number, Err(given_up(&late, error)))));
                break;
            }
        }
        wanted.retain(|number| open.contains_key(number));
    }
    Ok(found)
}

async fn ask_once(
    kafka: &Kafka,
    cluster: &Cluster,
    objects: &dyn Objects,
    wanted: &[usize],
    failures: u32,
    deadline: Instant,
) -> Vec<(usize, Outcome)> {
    let mut parts: SortedMap<i32, Vec<usize>> = SortedMap::new();
    let mut all = Vec::with_capacity(wanted.len());
    let places = &coordinators::places();
    let brokers = wanted.iter().map(|&number| async move {
        let broker = objects.broker(cluster, number, failures)?;
        let Some(key) = objects.coordinator(number) else { return Ok(broker) };
        let _place = places.acquire().await;
        // Boxed, so that only the searches in flight take much memory.
        Box::pin(coordinators::find(kafka, broker, key, deadline)).await
    });
    let brokers = join_all(brokers).await;
    for (&number, broker) in wanted.iter().zip(brokers) {
        match broker {
            Ok(broker) => parts.entry(broker).or_default().push(number),
            Err(error) => all.push((number, Err(error))),
        }
    }
    let answers = parts.into_iter().map(|(broker, part)| async move {
        let mut told = Vec::with_capacity(part.len());
        for part in part.chunks(objects.part_max()) {
            let (versions, request) = (objects.version_min().into(), objects.request(part));
            let response = kafka.ask_erased(Purpose::Calls, broker, versions, &*request, deadline).await;
            let mut outcomes = response.and_then(|response| objects.outcomes(response, part));
            for &number in part {
                let outcome = match &mut outcomes {
                    Ok(outcomes) => {
                        outcomes.remove(&number).unwrap_or_else(|| Err(unanswered(&objects.name(number))))
                    }
                    Err(error) => Err(error.clone()),
                };
                told.push((number, outcome));
            }
        }
        told
    });
    all.extend(join_all(answers).await.into_iter().flatten());
    all
}

/// The error for an object if the deadline prevents another attempt.
pub(super) fn given_up(late: &Error, last: Error) -> Error {
    match late.kind() {
        ErrorKind::Timeout => {
            let what = "the deadline has passed; the last attempt failed";
            Error::because(ErrorKind::Timeout, what, last)
        }
        _ => late.clone(),
    }
}

/// The topics of partitions, without duplicates.
pub(super) fn topics_of<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Vec<Arc<str>> {
    let topics: SortedSet<Arc<str>> = partitions.map(|(topic, _)| topic.clone()).collect();
    topics.into_iter().collect()
}

/// Groups partitions and their questions by topic.
pub(super) fn by_topic<'a, W>(part: &[(&'a Partition, &'a W)]) -> SortedMap<&'a Arc<str>, Vec<(i32, &'a W)>> {
    let mut topics: SortedMap<_, Vec<_>> = SortedMap::new();
    for ((topic, partition), what) in part {
        topics.entry(topic).or_default().push((*partition, *what));
    }
    topics
}

/// Pairs each partition in a response with the name of its topic.
pub(super) fn flatten<P>(topics: impl Iterator<Item = (Str, Vec<P>)>) -> impl Iterator<Item = (Arc<str>, P)> {
    topics.flat_map(|(topic, partitions)| iter::repeat(Arc::from(&*topic)).zip(partitions))
}

/// Gives results the form that calls about partitions return.
pub(super) fn spread<T>(told: impl IntoIterator<Item = (Partition, T)>) -> Vec<(Arc<str>, i32, T)> {
    told.into_iter().map(|((topic, partition), told)| (topic, partition, told)).collect()
}

/// The name used in errors.
pub(super) fn partition_name((topic, partition): &Partition) -> String {
    format!("partition {partition} of topic {topic}")
}
