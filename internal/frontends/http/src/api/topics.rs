//! Lists, describes, creates, changes and deletes topics.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    sync::Arc,
};

use hyper::StatusCode;
use ottla_engine::{
    CreateError, Topic, TopicRequest, alter_topic, begin_deleting_topics,
    lag::Total,
    queues::delivery::ScheduleError,
    rules::{Operation, ResourceKind},
    settings::{TOPIC, describe_topic, letter_group, schedule_target},
};
use ottla_health::deletion::{Plan, cancellation};
use ottla_monitor::{Extent, Others, Survey};
use ottla_operator::ScheduleCall;
use ottla_storage::{Log, Shard};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    complete,
    deletion_plan::{self, Confirm},
    done, ranked,
    settings::{self, NewSettings},
    with_lag,
};
use crate::{
    cluster::{calls::Detail, leaders, owners::Owners},
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request, parse_json},
};

/// The most partitions that one request may create, as in Kafka.
const NEW_PARTITIONS_MAX: i64 = 10_000;
/// How many of its groups a topic names.
const GROUPS_SHOWN: usize = 5;

pub(crate) async fn list(request: Request) -> Answer {
    // The survey must cover each of these topics.
    let topics = request.broker().topics();
    let survey = request.services.monitor.survey().await;
    let all = Vec::from_iter(topics.all().map(|it| &**it));
    Ok(Reply::partial(&survey.missing(), Usage::new(&request, &survey).list(&all)?))
}

pub(crate) async fn get(request: Request) -> Answer {
    let topic = find(&request, Operation::Describe, &request.names[0])?;
    Ok(describe(&request, &topic, &request.services.monitor.survey().await))
}

pub(crate) async fn partitions(request: Request) -> Answer {
    let broker = request.broker();
    let topic = find(&request, Operation::Describe, &request.names[0])?;
    let by_size = request.query.choice("sort", &["partition", "bytes"])? == "bytes";
    let (found, missing) = leaders::ask(broker, &leaders::lookups(&topic), &Detail::None).await?;
    let extent = |at: usize| found[at].map(|it| it.extent);
    let owners = Owners::of(broker);
    let ranks = (0..found.len()).map(|at| (extent(at).filter(|_| by_size).map_or(-1, |it| it.bytes), "", at));
    let listing = ranked(&request.query, ranks.collect(), &|partition| {
        let extent = extent(partition);
        let mut item = json!({
            "partition": partition,
            "start": extent.map(|it| it.start),
            "end": extent.map(|it| it.end),
            "stable": extent.map(|it| it.stable),
            "bytes": extent.map(|it| it.bytes),
        });
        if owners.shows_leaders {
            item["leader"] = owners.leader(Shard::of_log(topic.partitions[partition].id())).into();
        }
        item
    });
    Ok(Reply::partial(&missing, listing?))
}

pub(crate) async fn create(request: Request) -> Answer {
    let TopicBody { name, partitions, settings, dry_run: None, confirm: None } =
        TopicBody::parse(&request.body)?
    else {
        return Err(Error::invalid("only the change of a topic has dry_run and confirm"));
    };
    let name = name.ok_or_else(|| Error::invalid("the topic needs a name"))?;
    check_create(&request, &name)?;
    check_growth(0, partitions.unwrap_or(0))?;
    let new = TopicRequest { name, partitions, replication_factor: None, settings: settings.texts()? };
    check_schedule(&request, &new.name, schedule_target(&new.settings))?;
    check_claim(&request, &new.name, letter_group(&new.settings))?;
    new.view_name().map_or(Ok(()), |view| check_create(&request, view))?;
    complete(Box::pin(async move {
        let user = request.broker().security().route_owner(request.caller.client());
        let begun = request.broker().controller().begin_creating_as(user, vec![new]).await;
        let topic = begun.outcomes().await.remove(0).map_err(|error| not_created(&request, error))?;
        request.audit("created a topic", &topic.name);
        Ok(describe(&request, &topic, &Survey::of_new(&topic)).with_status(StatusCode::CREATED))
    }))
    .await?
}

fn check_schedule(request: &Request, topic: &str, target: Option<&str>) -> Result<(), Error> {
    let Some(target) = target else { return Ok(()) };
    request.check(Operation::Write, ResourceKind::Topic, target)?;
    request.check(Operation::Read, ResourceKind::Topic, topic)
}

fn check_claim(request: &Request, topic: &str, label: Option<&str>) -> Result<(), Error> {
    let group = request.broker().delivery().claimed_group(topic, label);
    group.map_or(Ok(()), |group| request.check(Operation::AlterConfigs, ResourceKind::Group, &group))
}

pub(crate) async fn change(request: Request) -> Answer {
    let TopicBody { name: None, partitions, settings, dry_run, confirm } = TopicBody::parse(&request.body)?
    else {
        return Err(Error::invalid("the name of a topic cannot change"));
    };
    complete(Box::pin(async move {
        let broker = request.broker();
        let name = &request.names[0];
        let names = settings.names();
        let is_dry_run = dry_run == Some(true);
        // An invalid number of partitions must leave the settings unchanged too.
        if let Some(count) = partitions {
            check_growth(find(&request, Operation::Alter, name)?.partitions.len(), count)?;
            broker.controller().add_partitions(name, count, true).await?;
        }
        if partitions.is_none() || !names.is_empty() {
            request.check(Operation::AlterConfigs, ResourceKind::Topic, name)?;
            check_schedule(&request, name, settings.changes()?.schedule_target())?;
            check_claim(&request, name, settings.changes()?.letter_group())?;
            let user = broker.security().route_owner(request.caller.client());
            let alter = async |is_dry_run| {
                let changes = settings.changes()?;
                alter_topic(
                    broker.controller(),
                    request.requester(),
                    user.clone(),
                    name,
                    changes,
                    is_dry_run,
                )
                .await?;
                Ok::<_, Error>(())
            };
            let confirm = confirm.unwrap_or_default();
            if is_dry_run || confirm.needs_plan() {
                alter(true).await?;
                let topic = find(&request, Operation::AlterConfigs, name)?;
                let plan = deletion_plan::of_topic(&request, &topic, &settings.changes()?).await?;
                if is_dry_run {
                    return Ok(Reply::json(&deletion_plan::to_json(&plan)));
                }
                if let Some(refusal) = confirm.refusal(plan) {
                    return Ok(refusal);
                }
            }
            alter(false).await?;
            request.audit("changed settings", &(format_args!("Topic({name:?})"), names));
        }
        if is_dry_run {
            return Ok(Reply::json(&deletion_plan::to_json(&Plan::default())));
        }
        if let Some(count) = partitions {
            broker.controller().add_partitions(name, count, false).await?;
            request.audit("added partitions to a topic", name);
        }
        done()
    }))
    .await?
}

/// The plan for deleting or emptying a topic.
pub(crate) async fn deletion(request: Request) -> Answer {
    let topic = find_deletable(&request)?;
    Ok(Reply::json(&deletion_plan::to_json(&plan_deletion(&request, &topic).await)))
}

pub(crate) async fn delete(request: Request) -> Answer {
    complete(Box::pin(async move {
        let topic = find_deletable(&request)?;
        let confirm = Confirm::of_deletion(&request.body)?;
        if confirm.needs_plan()
            && let Some(refusal) = confirm.refusal(plan_deletion(&request, &topic).await)
        {
            return Ok(refusal);
        }
        let begun =
            begin_deleting_topics(request.broker().controller(), confirm.requester(&request), vec![topic.id])
                .await;
        begun.outcomes().await.remove(0)?;
        request.audit("deleted a topic", &topic.name);
        done()
    }))
    .await?
}

fn find_deletable(request: &Request) -> Result<Arc<Topic>, Error> {
    let name = &request.names[0];
    if !request.allows(Operation::Delete, ResourceKind::Cluster, CLUSTER) {
        request.check(Operation::Describe, ResourceKind::Topic, name)?;
        request.check(Operation::Delete, ResourceKind::Topic, name)?;
    }
    request.broker().topics().named(name).cloned().ok_or_else(|| unknown(name))
}

async fn plan_deletion(request: &Request, topic: &Topic) -> Plan {
    let found = deletion_plan::look_up(request.broker(), &[topic], &Detail::None).await;
    let mut plan = deletion_plan::of_all_records(request, topic, &found).await;
    let call = ScheduleCall { topic: topic.name.to_string(), limit: Some(1), ..ScheduleCall::default() };
    let waiting = match request.broker().delivery().answer_schedule_call(&call).await {
        Ok(page) => page["waiting"].as_u64().filter(|_| page["incomplete"].is_null()),
        Err(ScheduleError::NoSchedule(_)) => Some(0),
        Err(_) => topic.settings.schedule_target.is_none().then_some(0),
    };
    plan.effects.extend(cancellation(&topic.name, waiting));
    plan
}

/// A topic on which the user has this permission.
pub(crate) fn find(request: &Request, operation: Operation, name: &str) -> Result<Arc<Topic>, Error> {
    // The check must not be older than the topic, whose settings can demand further permissions.
    let topic = request.broker().topics().named(name).cloned();
    request.check(operation, ResourceKind::Topic, name)?;
    topic.ok_or_else(|| unknown(name))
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

fn describe(request: &Request, topic: &Topic, survey: &Survey) -> Reply {
    let given =
        request.allows(Operation::DescribeConfigs, ResourceKind::Topic, &topic.name).then_some(&topic.given);
    let mut item = Usage::new(request, survey).item(topic);
    let broker = request.broker().settings();
    let described = given.into_iter().flat_map(|given| describe_topic(given, &broker));
    item["settings"] = described.map(|it| settings::item(TOPIC, &it)).collect();
    Reply::partial(&survey.missing(), item)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicBody {
    name: Option<String>,
    partitions: Option<i32>,
    #[serde(default)]
    settings: NewSettings,
    dry_run: Option<bool>,
    confirm: Option<Confirm>,
}

impl TopicBody {
    fn parse(body: &[u8]) -> Result<Self, Error> {
        parse_json(body)
    }
}

/// Whether a group has members, its lag in the topic, and its id.
type GroupOfTopic<'a> = (bool, Total, &'a str);

/// How clients use the topics.
struct Usage<'a> {
    /// The groups that the user sees, by topic.
    groups: HashMap<&'a str, Vec<GroupOfTopic<'a>>>,
    /// The topics of the other groups.
    with_hidden_groups: HashSet<&'a str>,
    lacks_groups: bool,
    request: &'a Request,
    others: &'a Others,
}

/// Sums over the partitions of a topic. `None` if a part is unknown.
#[derive(Default)]
struct Sums {
    records: Option<i64>,
    bytes: Option<i64>,
    bytes_in_rate: Option<f64>,
    bytes_out_rate: Option<f64>,
}

impl Sums {
    fn of(extents: &[(Extent, &dyn Log)], (bytes_in, bytes_out): (f64, f64)) -> Self {
        Self {
            records: Some(extents.iter().map(|(it, log)| it.records(*log)).fold(0, i64::saturating_add)),
            bytes: Some(extents.iter().map(|(it, _)| it.bytes).fold(0, i64::saturating_add)),
            bytes_in_rate: Some(bytes_in),
            bytes_out_rate: Some(bytes_out),
        }
    }

    fn write(&self, item: &mut Value) {
        (item["records"], item["bytes"]) = (self.records.into(), self.bytes.into());
        (item["bytes_in_rate"], item["bytes_out_rate"]) =
            (self.bytes_in_rate.into(), self.bytes_out_rate.into());
    }
}

impl<'a> Usage<'a> {
    fn new(request: &'a Request, Survey { others, lag }: &'a Survey) -> Self {
        let mut groups = HashMap::<_, Vec<_>>::new();
        let mut with_hidden_groups = HashSet::new();
        for group in &lag.groups {
            if !request.sees(ResourceKind::Group, &group.overview.id) {
                with_hidden_groups.extend(group.topics.iter().map(|it| &*it.name));
                continue;
            }
            for topic in &group.topics {
                let entry = (group.overview.members > 0, topic.total, &*group.overview.id);
                groups.entry(&*topic.name).or_default().push(entry);
            }
        }
        Self { groups, with_hidden_groups, lacks_groups: lag.gap().is_some(), request, others }
    }

    fn list(&self, all: &[&Topic]) -> Result<Value, Error> {
        let query = &self.request.query;
        let fields = ["name", "partitions", "records", "bytes", "bytes_in_rate", "bytes_out_rate", "lag"];
        let sort = query.choice("sort", &fields)?;
        let number = |topic: &Topic| match sort {
            "partitions" => Some(topic.partitions.len() as i64),
            "records" => self.sums(topic).records,
            "bytes" => self.sums(topic).bytes,
            "bytes_in_rate" => self.sums(topic).bytes_in_rate.map(|it| it.ceil() as i64),
            "bytes_out_rate" => self.sums(topic).bytes_out_rate.map(|it| it.ceil() as i64),
            "lag" => self.total(topic).lag(),
            _ => None,
        };
        let found = all
            .iter()
            .enumerate()
            .filter(|(_, it)| query.finds(&it.name) && self.request.sees(ResourceKind::Topic, &it.name));
        ranked(query, found.map(|(at, topic)| (number(topic).unwrap_or(-1), "", at)).collect(), &|at| {
            self.item(all[at])
        })
    }

    fn sums(&self, topic: &Topic) -> Sums {
        let broker = self.request.broker();
        let extents = topic.partitions.iter().map(|log| Some((self.others.extent(broker, log)?, &**log)));
        let Some(extents) = extents.collect::<Option<Vec<_>>>() else { return Sums::default() };
        let own = self.request.services.monitor.rates.of_topic(topic.id);
        let others = self.others.rates(topic);
        let sums = Sums::of(&extents, (own.0 + others.0, own.1 + others.1));
        // Any broker may serve the consumers of a partition.
        let is_whole = self.others.missing.brokers().next().is_none();
        Sums { bytes_out_rate: sums.bytes_out_rate.filter(|_| is_whole), ..sums }
    }

    fn item(&self, topic: &Topic) -> Value {
        // Running groups come first. An unknown lag ranks last.
        let mut groups = self.groups(topic).to_vec();
        groups.sort_by_key(|(is_running, total, id)| (Reverse((*is_running, total.lag())), *id));
        let shown =
            groups.iter().take(GROUPS_SHOWN).map(|(_, total, id)| with_lag(total, json!({ "id": id })));
        let mut item = json!({
            "name": &*topic.name,
            "id": topic.id.to_string(),
            "partitions": topic.partitions.len(),
            "compacted": topic.settings.compaction.is_some(),
            "groups": Value::from_iter(shown),
            "group_count": groups.len(),
        });
        for (field, name) in [("view", topic.given.view_name()), ("view_of", topic.given.viewed_name())] {
            if let Some(name) = name {
                item[field] = name.into();
            }
        }
        if self.request.allows(Operation::DescribeConfigs, ResourceKind::Topic, &topic.name) {
            item["retention"] = json!({
                "ms": topic.settings.retention_age.map(|it| it.as_millis() as u64),
                "bytes": topic.settings.retention_bytes,
                "paused": topic.settings.is_retention_paused,
            });
        }
        self.sums(topic).write(&mut item);
        let broker = self.request.broker();
        if broker.capabilities().moves_shards {
            let led = topic.partitions.iter().filter_map(|log| Some((Extent::of(broker, log)?, &**log)));
            let led = Vec::from_iter(led);
            item["led"] = json!({ "partitions": led.len() });
            Sums::of(&led, self.request.services.monitor.rates.of_topic(topic.id)).write(&mut item["led"]);
        }
        with_lag(&self.total(topic), item)
    }

    fn groups(&self, topic: &Topic) -> &[GroupOfTopic<'a>] {
        self.groups.get(&*topic.name).map_or(&[], Vec::as_slice)
    }

    fn total(&self, topic: &Topic) -> Total {
        let has_gap = self.lacks_groups || self.with_hidden_groups.contains(&*topic.name);
        let totals = self.groups(topic).iter().map(|(_, total, _)| *total);
        totals.fold(if has_gap { Total::GAP } else { Total::default() }, Total::plus)
    }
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
