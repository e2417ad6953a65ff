//! Lists, describes, creates, changes and deletes topics.

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use hyper::StatusCode;
use ottla_engine::{
    CreateError, Topic, TopicRequest,
    rules::{Operation, ResourceKind},
    settings::schedule_target,
    settings::{BrokerSettings, TOPIC, TopicSettings, describe_topic},
};
use ottla_records::TopicId;
use ottla_storage::Shard;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Sees, complete, done, partitions,
    peers::Peers,
    ranked_list,
    settings::{self, NewSettings},
};
use crate::{
    lag::LagSnapshot,
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Query, Request, parse_json},
};

/// The most partitions that one request may create, as in Kafka.
const NEW_PARTITIONS_MAX: i64 = 10_000;
/// How many of its groups a topic names.
const GROUPS_SHOWN: usize = 5;

pub(crate) async fn list(request: Request) -> Answer {
    let lag = request.services.lag.snapshot(&request.services).await;
    let topics = request.broker().topics();
    let all = Vec::from_iter(topics.all().map(|it| &**it));
    let sees = |kind, name: &str| request.sees(kind, name);
    Usage::new(&lag, &sees, &Peers::of(request.broker()), &|id| request.services.rates.of_topic(id)).list(
        &all,
        &sees,
        &request.query,
    )
}

pub(crate) async fn get(request: Request) -> Answer {
    let topic = find(&request, Operation::Describe, &request.names[0])?;
    Ok(describe(&request, &topic, &*request.services.lag.snapshot(&request.services).await))
}

pub(crate) async fn partitions(request: Request) -> Answer {
    list_partitions(
        &*find(&request, Operation::Describe, &request.names[0])?,
        &Peers::of(request.broker()),
        &request.query,
    )
}

pub(crate) async fn create(request: Request) -> Answer {
    let TopicBody { name, partitions, settings } = TopicBody::parse(&request.body)?;
    let name = name.ok_or_else(|| Error::invalid("the topic needs a name"))?;
    check_create(&request, &name)?;
    check_growth(0, partitions.unwrap_or(0))?;
    let new = TopicRequest { name, partitions, replication_factor: None, settings: settings.texts() };
    check_schedule(&request, &new.name, schedule_target(&new.settings))?;
    new.view_name().map_or(Ok(()), |view| check_create(&request, view))?;
    complete(Box::pin(async move {
        let topic = request.broker().create(new).await.map_err(|error| not_created(&request, error))?;
        request.audit("created a topic", &topic.name);
        Ok(describe(&request, &topic, &LagSnapshot::default()).with_status(StatusCode::CREATED))
    }))
    .await?
}

fn check_schedule(request: &Request, topic: &str, target: Option<&str>) -> Result<(), Error> {
    let Some(target) = target else { return Ok(()) };
    request.check(Operation::Write, ResourceKind::Topic, target)?;
    request.check(Operation::Read, ResourceKind::Topic, topic)
}

pub(crate) async fn change(request: Request) -> Answer {
    let TopicBody { name: None, partitions, settings } = TopicBody::parse(&request.body)? else {
        return Err(Error::invalid("the name of a topic cannot change"));
    };
    complete(Box::pin(async move {
        let (broker, name, names) = (request.broker(), &request.names[0], settings.names());
        // An invalid number of partitions must leave the settings unchanged too.
        if let Some(count) = partitions {
            check_growth(find(&request, Operation::Alter, name)?.partitions.len(), count)?;
            broker.add_partitions(name, count, true).await?;
        }
        if partitions.is_none() || !names.is_empty() {
            request.check(Operation::AlterConfigs, ResourceKind::Topic, name)?;
            check_schedule(&request, name, settings.changes().schedule_target())?;
            broker.alter_topic(name, settings.changes(), false).await?;
            request.audit("changed settings", &(format_args!("Topic({name:?})"), names));
        }
        if let Some(count) = partitions {
            broker.add_partitions(name, count, false).await?;
            request.audit("added partitions to a topic", name);
        }
        done()
    }))
    .await?
}

pub(crate) async fn delete(request: Request) -> Answer {
    complete(Box::pin(async move {
        let name = &request.names[0];
        if !request.allows(Operation::Delete, ResourceKind::Cluster, CLUSTER) {
            request.check(Operation::Describe, ResourceKind::Topic, name)?;
            request.check(Operation::Delete, ResourceKind::Topic, name)?;
        }
        let id = request.broker().topics().named(name).ok_or_else(|| unknown(name))?.id;
        request.broker().delete(id).await?;
        request.audit("deleted a topic", name);
        done()
    }))
    .await?
}

/// A topic on which the user has this permission.
pub(crate) fn find(request: &Request, operation: Operation, name: &str) -> Result<Arc<Topic>, Error> {
    request.check(operation, ResourceKind::Topic, name)?;
    request.broker().topics().named(name).cloned().ok_or_else(|| unknown(name))
}

/// Checks that the user may create this topic.
pub(super) fn check_create(request: &Request, name: &str) -> Result<(), Error> {
    if request.allows(Operation::Create, ResourceKind::Cluster, CLUSTER) {
        return Ok(());
    }
    request.check(Operation::Create, ResourceKind::Topic, name)
}

/// The error, without the name of a topic that the user may not see.
pub(super) fn not_created(request: &Request, error: CreateError) -> Error {
    match &error {
        CreateError::Collision(_, other) if !request.sees(ResourceKind::Topic, other) => Error::new(
            StatusCode::CONFLICT,
            "the name collides with another topic's: '.' and '_' are treated as equal",
        ),
        _ => error.into(),
    }
}

fn describe(request: &Request, topic: &Topic, lag: &LagSnapshot) -> Reply {
    let given =
        request.allows(Operation::DescribeConfigs, ResourceKind::Topic, &topic.name).then_some(&topic.given);
    Usage::new(lag, &|kind, name| request.sees(kind, name), &Peers::of(request.broker()), &|id| {
        request.services.rates.of_topic(id)
    })
    .describe(topic, given, &request.broker().settings())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicBody {
    name: Option<String>,
    partitions: Option<i32>,
    #[serde(default)]
    settings: NewSettings,
}

impl TopicBody {
    fn parse(body: &[u8]) -> Result<Self, Error> {
        parse_json(body)
    }
}

/// Whether a group has members, its lag in the topic, and its id.
type GroupOfTopic<'a> = (bool, Option<i64>, &'a str);

/// How clients use the topics.
struct Usage<'a> {
    /// The groups that the user sees, by topic.
    groups: HashMap<&'a str, Vec<GroupOfTopic<'a>>>,
    shows_leaders: bool,
    rates: &'a dyn Fn(TopicId) -> (f64, f64),
}

impl<'a> Usage<'a> {
    fn new(
        lag: &'a LagSnapshot,
        sees: Sees<'_>,
        peers: &Peers,
        rates: &'a dyn Fn(TopicId) -> (f64, f64),
    ) -> Self {
        let mut groups = HashMap::<_, Vec<_>>::new();
        for group in lag.groups.iter().filter(|it| sees(ResourceKind::Group, &it.overview.id)) {
            for topic in &group.topics {
                let entry = (group.overview.members > 0, topic.whole(), &*group.overview.id);
                groups.entry(&*topic.name).or_default().push(entry);
            }
        }
        Self { groups, shows_leaders: peers.shows_leaders, rates }
    }

    fn list(&self, all: &[&Topic], sees: Sees<'_>, query: &Query) -> Answer {
        let fields = ["name", "partitions", "records", "bytes", "bytes_in_rate", "bytes_out_rate", "lag"];
        let sort = query.choice("sort", &fields)?;
        let number = |topic: &Topic| match sort {
            "partitions" => topic.partitions.len() as i64,
            "records" => records(topic),
            "bytes" => bytes(topic) as i64,
            "bytes_in_rate" => (self.rates)(topic.id).0.ceil() as i64,
            "bytes_out_rate" => (self.rates)(topic.id).1.ceil() as i64,
            "lag" => self.lag(topic).unwrap_or(-1),
            _ => 0,
        };
        let found = all
            .iter()
            .enumerate()
            .filter(|(_, it)| query.finds(&it.name) && sees(ResourceKind::Topic, &it.name));
        ranked_list(query, found.map(|(at, topic)| (number(topic), "", at)).collect(), &|at| {
            self.item(all[at])
        })
    }

    fn describe(&self, topic: &Topic, given: Option<&TopicSettings>, broker: &BrokerSettings) -> Reply {
        let mut item = self.item(topic);
        let described = given.into_iter().flat_map(|given| describe_topic(given, broker));
        item["settings"] = described.map(|it| settings::item(TOPIC, &it)).collect();
        Reply::json(&item)
    }

    fn item(&self, topic: &Topic) -> Value {
        // Running groups come first. An unknown lag ranks last.
        let mut groups = self.groups(topic).to_vec();
        groups.sort_unstable_by_key(|(is_running, lag, id)| (Reverse((*is_running, *lag)), *id));
        let shown = groups.iter().take(GROUPS_SHOWN).map(|(_, lag, id)| json!({ "id": id, "lag": lag }));
        let (bytes_in, bytes_out) = (self.rates)(topic.id);
        let mut item = json!({
            "name": &*topic.name,
            "id": topic.id.to_string(),
            "partitions": topic.partitions.len(),
            "records": records(topic),
            "bytes": bytes(topic),
            "bytes_in_rate": bytes_in,
            "bytes_out_rate": bytes_out,
            "compacted": topic.settings.compaction.is_some(),
            "lag": self.lag(topic),
            "groups": Value::from_iter(shown),
            "group_count": groups.len(),
        });
        for (field, name) in [("view", topic.given.view_name()), ("view_of", topic.given.viewed_name())] {
            if let Some(name) = name {
                item[field] = name.into();
            }
        }
        if self.shows_leaders {
            let led = partitions::led(topic).len();
            item["led"] = json!({ "partitions": led });
            for name in ["records", "bytes", "bytes_in_rate", "bytes_out_rate"] {
                let is_whole = led == topic.partitions.len();
                item["led"][name] = if is_whole { item[name].clone() } else { item[name].take() };
            }
        }
        item
    }

    fn groups(&self, topic: &Topic) -> &[GroupOfTopic<'a>] {
        self.groups.get(&*topic.name).map_or(&[], Vec::as_slice)
    }

    fn lag(&self, topic: &Topic) -> Option<i64> {
        self.groups(topic).iter().map(|(_, lag, _)| *lag).sum()
    }
}

/// This and [`bytes`] count the partitions that this broker leads.
fn records(topic: &Topic) -> i64 {
    (0..topic.partitions.len())
        .filter_map(|it| partitions::led_bounds(topic, it))
        .map(|it| it.high_watermark.0 - it.log_start.0)
        .sum()
}

fn bytes(topic: &Topic) -> u64 {
    topic.partitions.iter().map(|log| log.size()).sum()
}

fn list_partitions(topic: &Topic, peers: &Peers, query: &Query) -> Answer {
    let by_size = query.choice("sort", &["partition", "bytes"])? == "bytes";
    let ranks = (0..topic.partitions.len())
        .map(|at| (if by_size { topic.partitions[at].size() as i64 } else { 0 }, "", at));
    ranked_list(query, ranks.collect(), &|partition| {
        let (size, bounds) = (topic.partitions[partition].size(), partitions::led_bounds(topic, partition));
        let mut item = json!({
            "partition": partition,
            "start": bounds.map(|it| it.log_start.0),
            "end": bounds.map(|it| it.high_watermark.0),
            "stable": bounds.map(|it| it.last_stable.0),
            "bytes": bounds.map(|_| size),
        });
        if peers.shows_leaders {
            item["leader"] = peers.leader(Shard::of_log(topic.partitions[partition].id())).into();
        }
        item
    })
}

fn check_growth(present: usize, wanted: i32) -> Result<(), Error> {
    if i64::from(wanted) - present as i64 > NEW_PARTITIONS_MAX {
        return Err(Error::invalid(format!("a request can create at most {NEW_PARTITIONS_MAX} partitions")));
    }
    Ok(())
}

fn unknown(name: &str) -> Error {
    Error::not_found(format!("there is no topic {name:?}"))
}
