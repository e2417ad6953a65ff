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
use ottla_protocol::{Request, Str};
use tokio::time::Instant;

use super::{coordinators, unanswered};
use crate::{
    coordinator::KeyType,
    error::{Error, ErrorKind},
    kafka::{Kafka, Whom},
    metadata::cluster::Cluster,
};

/// A partition: topic name and number.
pub(super) type Partition = (Arc<str>, i32);

/// The part of a request that goes to one broker.
pub(super) type Part<'a, S> = Vec<(&'a <S as SplitRequest>::Key, &'a <S as SplitRequest>::Question)>;

/// The results that a response contains.
pub(super) type Answers<S> = BTreeMap<<S as SplitRequest>::Key, Result<<S as SplitRequest>::Answer, Error>>;

/// A request about many objects, such as partitions, each of which belongs to one broker.
pub(super) trait SplitRequest {
    /// Identifies an object.
    type Key: Clone + Ord;
    /// The question about an object.
    type Question;
    /// How brokers are asked.
    type Request: Request;
    /// The answer for an object.
    type Answer: Clone;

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
pub(super) async fn ask_all<S: SplitRequest>(
    kafka: &Kafka,
    topics: &[Arc<str>],
    asked: Vec<(S::Key, S::Question)>,
) -> Result<Vec<(S::Key, Result<S::Answer, Error>)>, Error> {
    let (deadline, mut failures) = (kafka.deadline(), 0);
    let keys: Vec<S::Key> = asked.iter().map(|(key, _)| key.clone()).collect();
    let mut wanted: BTreeMap<S::Key, S::Question> = asked.into_iter().collect();
    let mut found = BTreeMap::new();
    let mut cluster = kafka.cluster(topics, deadline).await?;
    // The metadata may be outdated, so an unknown topic or partition may exist by now.
    let mut is_new = false;
    loop {
        let mut open = BTreeMap::new();
        for (key, told) in ask_once::<S>(kafka, &cluster, &wanted, failures, deadline).await {
            match told {
                Err(error)
                    if error.kind() == ErrorKind::Retriable
                        || (!is_new && error.kind() == ErrorKind::UnknownTopic) =>
                {
                    open.insert(key, error);
                }
                told => drop(found.insert(key, told)),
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
                found.extend(open.into_iter().map(|(key, error)| (key, Err(given_up(&late, error)))));
                break;
            }
        }
        wanted.retain(|key, _| open.contains_key(key));
    }
    // Every object has a result now.
    Ok(keys.into_iter().map(|key| (key.clone(), found[&key].clone())).collect())
}

async fn ask_once<S: SplitRequest>(
    kafka: &Kafka,
    cluster: &Cluster,
    wanted: &BTreeMap<S::Key, S::Question>,
    failures: u32,
    deadline: Instant,
) -> Vec<(S::Key, Result<S::Answer, Error>)> {
    let mut parts: BTreeMap<i32, Part<'_, S>> = BTreeMap::new();
    let mut all = Vec::with_capacity(wanted.len());
    let places = &coordinators::places();
    let brokers = wanted.keys().map(|key| async move {
        let broker = S::broker(cluster, key, failures)?;
        let Some(key) = S::coordinator(key) else { return Ok(broker) };
        let _place = places.acquire().await;
        // Boxed, so that only the searches in flight take much memory.
        Box::pin(coordinators::find(kafka, broker, key, deadline)).await
    });
    let brokers = join_all(brokers).await;
    for ((key, what), broker) in wanted.iter().zip(brokers) {
        match broker {
            Ok(broker) => parts.entry(broker).or_default().push((key, what)),
            Err(error) => all.push((key.clone(), Err(error))),
        }
    }
    let answers = parts.into_iter().map(|(broker, part)| async move {
        let mut told = Vec::with_capacity(part.len());
        for part in part.chunks(S::PART_MAX) {
            let response = kafka.ask(broker, S::VERSION_MIN, |_| S::request(part), deadline).await;
            let mut answers = response.and_then(|response| S::answers(response, part));
            for &(key, _) in part {
                let answer = match &mut answers {
                    Ok(answers) => answers.remove(key).unwrap_or_else(|| Err(unanswered(&S::name(key)))),
                    Err(error) => Err(error.clone()),
                };
                told.push((key.clone(), answer));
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
