//! Requests that are split between brokers: each leader answers for its partitions, each coordinator for
//! its groups, or each broker for itself.
//!
//! All brokers are asked in parallel, so a silent one does not delay the others. If it does not respond
//! before the deadline, only its part fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use futures_util::future::join_all;
use ottla_protocol::{
    ErrorCode, Request, Str,
    messages::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse},
};
use tokio::{sync::Semaphore, time::Instant};

use super::{check, unanswered};
use crate::{
    coordinator::KeyType,
    error::{Error, ErrorKind},
    kafka::{Kafka, Whom},
    metadata::cluster::Cluster,
    net::wire::TooLong,
};

/// The most requests that a call has in flight to one broker. Other calls wait behind them.
const PARTS_IN_FLIGHT_MAX: usize = 16;
/// The same if the broker takes only one object in each request.
const SINGLES_IN_FLIGHT_MAX: usize = 128;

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
    type Request: Request;
    /// The answer for an object.
    type Answer: Clone + Send + Sync;

    /// The first version that can express the request.
    const VERSION_MIN: i16;
    /// The first version that takes several objects, if earlier ones do not. A part of one object uses those.
    const SEVERAL_FROM: Option<i16> = None;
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

    /// Removes the fields that a version lacks.
    fn adapt(request: Self::Request, _version: i16) -> Self::Request {
        request
    }

    /// Extracts the answers from the response for `part`. An error applies to all its objects.
    fn answers(
        response: <Self::Request as Request>::Response,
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
    let (objects, numbers) = Objects::<S>::new(&asked);
    let found = ask_objects(kafka, topics, &objects, deadline).await?;
    Ok(numbers.into_iter().map(|number| (objects.key(number).clone(), found[&number].clone())).collect())
}

/// The result for one object.
type Outcome<S> = Result<<S as SplitRequest>::Answer, Error>;

/// Each object with its last question, sorted by key. An object's number is its position here.
struct Objects<'a, S: SplitRequest>(Vec<(&'a S::Key, &'a S::Question)>);

impl<'a, S: SplitRequest> Objects<'a, S> {
    /// Also returns the number of each object in `asked`.
    fn new(asked: &'a [(S::Key, S::Question)]) -> (Self, Vec<usize>) {
        let mut order = Vec::from_iter(0..asked.len());
        order.sort_by(|one, other| asked[*one].0.cmp(&asked[*other].0));
        let mut objects = Vec::new();
        let mut numbers = vec![0; asked.len()];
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

    fn key(&self, number: usize) -> &'a S::Key {
        self.0[number].0
    }

    fn select(&self, part: &[usize]) -> Vec<(&'a S::Key, &'a S::Question)> {
        part.iter().map(|number| self.0[*number]).collect()
    }

    /// Extracts the outcomes from a response. `part` must be sorted.
    fn outcomes(
        &self,
        response: <S::Request as Request>::Response,
        part: &[usize],
    ) -> Result<BTreeMap<usize, Outcome<S>>, Error> {
        let mut outcomes = BTreeMap::new();
        for (key, answer) in S::answers(response, &self.select(part))? {
            if let Ok(index) = part.binary_search_by(|number| self.key(*number).cmp(&key)) {
                outcomes.insert(part[index], answer);
            }
        }
        Ok(outcomes)
    }
}

/// Returns an outcome for every object.
async fn ask_objects<S: SplitRequest>(
    kafka: &Kafka,
    topics: &[Arc<str>],
    objects: &Objects<'_, S>,
    deadline: Instant,
) -> Result<BTreeMap<usize, Outcome<S>>, Error> {
    let mut failures = 0;
    let mut wanted = Vec::from_iter(0..objects.0.len());
    let mut found = BTreeMap::new();
    let mut cluster = kafka.cluster(topics, deadline).await?;
    // The metadata may be outdated, so an unknown topic or partition may exist by now.
    let mut is_new = false;
    loop {
        let mut open = BTreeMap::new();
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

async fn ask_once<S: SplitRequest>(
    kafka: &Kafka,
    cluster: &Cluster,
    objects: &Objects<'_, S>,
    wanted: &[usize],
    failures: u32,
    deadline: Instant,
) -> Vec<(usize, Outcome<S>)> {
    let mut brokers =
        Vec::from_iter(wanted.iter().map(|&number| S::broker(cluster, objects.key(number), failures)));
    let keys = wanted.iter().filter_map(|&number| S::coordinator(objects.key(number)));
    let keys = Vec::from_iter(keys.map(|(key_type, key)| (key.to_owned(), key_type)));
    if let Some(&Ok(any)) = brokers.first().filter(|_| !keys.is_empty()) {
        let (keys, numbers) = Objects::<FindCoordinator>::new(&keys);
        let found = ask_broker(kafka, any, &keys, (0..keys.0.len()).collect(), deadline).await;
        for (broker, number) in brokers.iter_mut().zip(numbers) {
            *broker = found[&number].clone();
        }
    }
    let mut shares: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    let mut all = Vec::with_capacity(wanted.len());
    for (&number, broker) in wanted.iter().zip(brokers) {
        match broker {
            Ok(broker) => shares.entry(broker).or_default().push(number),
            Err(error) => all.push((number, Err(error))),
        }
    }
    let answers =
        shares.into_iter().map(|(broker, share)| ask_broker(kafka, broker, objects, share, deadline));
    all.extend(join_all(answers).await.into_iter().flatten());
    all
}

/// Returns an outcome for each of the sorted numbers. It asks for an object alone if its part was too large.
async fn ask_broker<S: SplitRequest>(
    kafka: &Kafka,
    broker: i32,
    objects: &Objects<'_, S>,
    mut wanted: Vec<usize>,
    deadline: Instant,
) -> BTreeMap<usize, Outcome<S>> {
    let mut found = BTreeMap::new();
    for (part_max, in_flight_max) in [(S::PART_MAX, PARTS_IN_FLIGHT_MAX), (1, SINGLES_IN_FLIGHT_MAX)] {
        let places = &Semaphore::new(in_flight_max);
        let answers = wanted.chunks(part_max).map(|part| async move {
            let _place = places.acquire().await;
            if Instant::now() >= deadline {
                let what = format!("broker {broker} did not respond in time");
                return (part, Err(Error::new(ErrorKind::Timeout, what)));
            }
            let least = S::SEVERAL_FROM.filter(|_| part.len() > 1).unwrap_or(S::VERSION_MIN);
            let request = |version| S::adapt(S::request(&objects.select(part)), version);
            let response = kafka.ask(broker, least, request, deadline).await;
            (part, response.and_then(|response| objects.outcomes(response, part)))
        });
        for (part, mut outcomes) in join_all(answers).await {
            for &number in part {
                let outcome = match &mut outcomes {
                    Ok(outcomes) => outcomes
                        .remove(&number)
                        .unwrap_or_else(|| Err(unanswered(&S::name(objects.key(number))))),
                    Err(error) => Err(error.clone()),
                };
                if part.len() == 1 || !outcome.as_ref().is_err_and(|error| is_part_too_large::<S>(error)) {
                    found.insert(number, outcome);
                }
            }
        }
        wanted.retain(|number| !found.contains_key(number));
    }
    found
}

fn is_part_too_large<S: SplitRequest>(error: &Error) -> bool {
    // Ottla answers INVALID_REQUEST for the groups whose offsets do not fit into the response.
    let is_refused =
        error.kind() == ErrorKind::UnsupportedVersion || error.code() == Some(ErrorCode::INVALID_REQUEST);
    (is_refused && S::SEVERAL_FROM.is_some()) || TooLong::find(error).is_some()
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
    let topics: BTreeSet<Arc<str>> = partitions.map(|(topic, _)| topic.clone()).collect();
    topics.into_iter().collect()
}

/// Groups partitions and their questions by topic.
pub(super) fn by_topic<'a, W>(part: &[(&'a Partition, &'a W)]) -> BTreeMap<&'a Arc<str>, Vec<(i32, &'a W)>> {
    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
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

/// All keys of a call have the same type.
struct FindCoordinator;

impl SplitRequest for FindCoordinator {
    type Key = String;
    type Question = KeyType;
    type Request = FindCoordinatorRequest;
    type Answer = i32;

    const VERSION_MIN: i16 = 0;
    // KIP-699, Kafka 3.0.
    const SEVERAL_FROM: Option<i16> = Some(4);
    // Even with ids of 32 KiB, a request fits into Ottla's smallest budget.
    const PART_MAX: usize = 200;

    fn name(key: &String) -> String {
        format!("the coordinator of {key}")
    }

    fn request(part: &[(&String, &KeyType)]) -> FindCoordinatorRequest {
        if let [(key, key_type)] = part {
            return key_type.request(key);
        }
        let coordinator_keys = part.iter().map(|(key, _)| key.as_str().into()).collect();
        FindCoordinatorRequest { coordinator_keys, key_type: *part[0].1 as i8, ..Default::default() }
    }

    fn answers(told: FindCoordinatorResponse, part: &[(&String, &KeyType)]) -> Result<Answers<Self>, Error> {
        let answer = |key: &str, code, reason: Option<&str>, node| {
            let doing = || format!("finding the coordinator of {}", part[0].1.name(key));
            (key.to_owned(), check(code, reason, doing).map(|()| node))
        };
        if let [(key, _)] = part {
            return Ok(vec![answer(key, told.error_code, told.error_message.as_deref(), told.node_id)]);
        }
        let found = told.coordinators.iter();
        Ok(found.map(|it| answer(&it.key, it.error_code, it.error_message.as_deref(), it.node_id)).collect())
    }
}
