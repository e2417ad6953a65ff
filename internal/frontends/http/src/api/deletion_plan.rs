//! Observes topics and groups for the plan of a change that deletes records. The rules are in [`ottla_health::deletion`].

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use hyper::StatusCode;
use ottla_engine::{
    Broker, Requester, Topic, back_up_topics,
    lag::positions,
    rules::ResourceKind,
    settings::{BrokerSettings, Brokers, SettingChanges, Source, TopicSettings, describe_topic},
};
use ottla_health::{
    deletion::{Contents, GroupPosition, Loss, Partition, Plan, accepts_missing_restore_point},
    retention::{NextCheck, PAUSED, Retention, Shrinking, TopicChange, concerns_retention, losses},
};
use ottla_storage::{GroupKind, Log, Shard, gaps::gaps_of};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::yield_now;

use crate::{
    cluster::{
        calls::Detail,
        defaults::{self, Defaults},
        leaders::{self, Led},
        owners::Owners,
    },
    reply::{Error, Reply},
    request::{Request, parse_json},
};

/// The field `confirm` of a request.
#[derive(Deserialize)]
#[serde(untagged, expecting = "confirm must be true, or the text from a plan")]
pub(super) enum Confirm {
    /// `true` agrees to any plan.
    Any(bool),
    Shown(String),
    /// A request that says that it deletes, and has no such field. It agrees to any plan, unless the backup cannot copy the records.
    #[serde(skip)]
    Implied,
}

impl Default for Confirm {
    fn default() -> Self {
        Self::Any(false)
    }
}

impl Confirm {
    /// For a request whose method says that it deletes. It needs no body.
    pub(super) fn of_deletion(body: &[u8]) -> Result<Self, Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Body {
            confirm: Option<Confirm>,
        }
        let body: Option<Body> = if body.is_empty() { None } else { parse_json(body)? };
        Ok(body.and_then(|it| it.confirm).unwrap_or(Self::Implied))
    }

    pub(super) fn needs_plan(&self) -> bool {
        !matches!(self, Self::Any(true) | Self::Implied)
    }

    /// The client, for a deletion of topics or records. The engine refuses it if the backup lacks records, unless this accepts that.
    pub(super) fn requester(&self, request: &Request) -> Requester {
        request.requester().accepting_loss(match self {
            Self::Any(is_given) => *is_given,
            Self::Shown(text) => accepts_missing_restore_point(text),
            Self::Implied => false,
        })
    }

    /// The answer that asks again, unless this confirms the plan.
    pub(super) fn refusal(&self, mut plan: Plan) -> Option<Reply> {
        let (is_accepted, why) = match self {
            Self::Implied => return None,
            Self::Any(is_given) => {
                (*is_given || plan.is_empty(), "this deletes records, so it needs the field confirm")
            }
            Self::Shown(text) => (plan.accept(text), "the plan is no longer the one that you have confirmed"),
        };
        (!is_accepted).then(|| {
            let mut body = to_json(&plan);
            body["error"] = format!("nothing was changed: {why}").into();
            Reply::json(&body).with_status(StatusCode::CONFLICT)
        })
    }
}

pub(super) fn to_json(plan: &Plan) -> Value {
    json!({ "warnings": plan.paragraphs(), "confirm": plan.confirmation() })
}

/// For the deletion of all records of a topic, and of its view. `found` has the answers of the topic's leaders.
pub(super) async fn of_all_records(request: &Request, topic: &Topic, found: &[Option<Led>]) -> Plan {
    let broker = request.broker();
    let mut all = vec![contents(topic, found)];
    if let Some(view) = broker.topics().view_of(topic) {
        all.push(contents(view, &look_up(broker, &[view], &Detail::None).await));
    }
    let count = all.len();
    all.retain(|it| request.sees(ResourceKind::Topic, &it.topic));
    with_groups(request, all.iter().map(Loss::of_request).collect(), all.len() < count).await
}

/// For the deletion of topics that have no views, and that the user sees.
pub(super) async fn of_topics(request: &Request, topics: &[Arc<Topic>]) -> Plan {
    let mut losses = Vec::new();
    for topic in topics {
        let found = look_up(request.broker(), &[&**topic], &Detail::None).await;
        losses.push(Loss::of_request(&contents(topic, &found)));
    }
    with_groups(request, losses, false).await
}

/// For valid changes of a topic's settings.
pub(super) async fn of_topic(
    request: &Request,
    topic: &Topic,
    changes: &SettingChanges,
) -> Result<Plan, Error> {
    if !touches_retention(changes) {
        return Ok(Plan::default());
    }
    let topics = request.broker().topics();
    let mut given = topic.given.changed(changes).map_err(Error::invalid)?;
    if let Some(ordered) = topic.given.viewed_name().and_then(|name| topics.named(name)) {
        let partitions = ordered.partitions.len() as u32;
        let broker = request.broker().settings();
        given = given.or_retention_of(&ordered.given.of_view(&ordered.name, partitions, &broker));
    }
    let all = defaults::of_all(request.broker()).await;
    let limits = |it: &Defaults| (retention(&topic.given, &it.old), retention(&given, &it.new));
    let own = on_brokers(&all, &|it| {
        let (old, new) = limits(it);
        old.shrinking_to(&new)
    });
    let of_view = topics.view_of(topic).and_then(|view| {
        let change = on_brokers(&all, &|it| {
            let (old, new) = limits(it);
            old.shrinking_of_view(&new, &retention(&view.given, &it.old), topic.partitions.len())
        });
        Some((&**view, change?))
    });
    Ok(of_changes(request, own.map(|it| (topic, it)).into_iter().chain(of_view).collect()).await)
}

/// For valid changes of the brokers' settings, which are the defaults of all topics.
pub(super) async fn of_broker(request: &Request, steps: &[(Brokers, SettingChanges)]) -> Result<Plan, Error> {
    if !steps.iter().any(|(_, changes)| touches_retention(changes)) {
        return Ok(Plan::default());
    }
    let mut all = match steps.iter().any(|(whose, _)| *whose == Brokers::All) {
        true => defaults::of_all(request.broker()).await,
        false => vec![defaults::of_this(request.broker())],
    };
    for Defaults { new, .. } in &mut all {
        for (whose, changes) in steps {
            *new = new.changed(*whose, changes).map_err(Error::invalid)?;
        }
    }
    let topics = request.broker().topics();
    let mut changes = Vec::new();
    for topic in topics.all() {
        let change = on_brokers(&all, &|it| {
            retention(&topic.given, &it.old).shrinking_to(&retention(&topic.given, &it.new))
        });
        changes.extend(change.map(|it| (&**topic, it)));
        yield_now().await;
    }
    Ok(of_changes(request, changes).await)
}

/// The answers for all partitions of these topics. A failure leaves them unknown, because the change may be its cure.
pub(super) async fn look_up(broker: &Broker, topics: &[&Topic], detail: &Detail) -> Vec<Option<Led>> {
    let lookups = Vec::from_iter(topics.iter().flat_map(|it| leaders::lookups(it)));
    leaders::ask(broker, &lookups, detail).await.map_or_else(|_| vec![None; lookups.len()], |it| it.0)
}

fn touches_retention(changes: &SettingChanges) -> bool {
    match changes {
        SettingChanges::Some(some) => some.iter().any(|(name, _)| concerns_retention(name)),
        SettingChanges::All(_) => true,
    }
}

/// Joins the changes of one topic on all brokers.
fn on_brokers(all: &[Defaults], change: &dyn Fn(&Defaults) -> Option<Shrinking>) -> Option<Shrinking> {
    let each = all.iter().filter_map(|it| match &it.brokers {
        Some(brokers) => Some(change(it)?.on(brokers.iter().copied())),
        None => change(it),
    });
    each.reduce(Shrinking::join)
}

fn retention(topic: &TopicSettings, broker: &BrokerSettings) -> Retention {
    let values = Vec::from_iter(describe_topic(topic, broker));
    let find = |name: &str| values.iter().find(|it| it.name == name);
    let value = |name: &str| match name {
        PAUSED => Some(topic.resolve(broker).is_retention_paused.to_string()),
        _ => find(name)?.value.clone(),
    };
    Retention::of(&value, find("retention.ms").is_some_and(|it| it.source == Source::DefaultConfig))
}

async fn of_changes(request: &Request, changes: Vec<(&Topic, Shrinking)>) -> Plan {
    let broker = request.broker();
    let now = broker.clock().wall().0;
    let interval = Some(broker.settings().retention_check_interval);
    let mut has_hidden_topics = false;
    let mut by_time = BTreeMap::<_, Vec<_>>::new();
    for (topic, change) in changes {
        if request.sees(ResourceKind::Topic, &topic.name) {
            by_time.entry(change.kept_since(now, interval)).or_default().push((topic, change));
        } else {
            has_hidden_topics = true;
        }
    }
    let owners = Owners::of(broker);
    let mut observed = Vec::new();
    for (time, changes) in by_time {
        let topics = Vec::from_iter(changes.iter().map(|it| it.0));
        let mut found = look_up(broker, &topics, &Detail::None).await;
        // A search for a time may take long, so a leader that hangs must be found first.
        if let Some(time) = time {
            found = match found.iter().all(Option::is_some) {
                true => look_up(broker, &topics, &Detail::OffsetAt(time)).await,
                false => vec![None; found.len()],
            };
        }
        let mut rest = &found[..];
        for (topic, limits) in changes {
            let partitions;
            (partitions, rest) = rest.split_at(topic.partitions.len());
            let leaders = topic.partitions.iter().map(|log| owners.leader(Shard::of_log(log.id()))).collect();
            observed.push(TopicChange { limits, contents: contents(topic, partitions), leaders });
        }
    }
    let starts_after = async |change: &TopicChange, check: NextCheck| {
        let name = Arc::<str>::from(&*change.contents.topic);
        let lookups = check.by_size.into_iter().enumerate().map(|(at, offset)| (name.clone(), at, offset));
        let detail = Detail::StartAfterCheck(check.kept_since);
        let (found, _) = leaders::ask(broker, &Vec::from_iter(lookups), &detail).await.ok()?;
        found.into_iter().map(|led| led?.found).collect::<Option<Vec<_>>>()
    };
    with_groups(request, losses(observed, now, interval, starts_after).await, has_hidden_topics).await
}

fn contents(topic: &Topic, found: &[Option<Led>]) -> Contents {
    let partition = |Led { extent, found, .. }, log: &dyn Log| Partition {
        offsets: extent.start..extent.end,
        gaps: gaps_of(log),
        bytes: extent.bytes.try_into().ok(),
        kept_from: found,
    };
    let partitions =
        found.iter().zip(&topic.partitions).map(|(led, log)| Some(partition((*led)?, &**log))).collect();
    Contents { topic: topic.name.to_string(), id: topic.id.to_string(), partitions }
}

async fn with_groups(request: &Request, losses: Vec<Loss>, has_hidden_topics: bool) -> Plan {
    let mut plan = Plan::new(losses);
    plan.has_hidden_topics = has_hidden_topics;
    let names = Vec::from_iter(plan.topics());
    plan.lacks_restore_point = !back_up_topics(request.broker().controller(), &names).await;
    if !plan.counts_records() {
        return plan;
    }
    request.services.monitor.lag.outdate();
    request.services.monitor.surveys.outdate();
    let lag = request.services.monitor.survey().await.lag;
    plan.lacks_groups = lag.gap().is_some();
    for group in &lag.groups {
        let id = &group.overview.id;
        let topics = Vec::from_iter(group.topics.iter().map(|it| &*it.name).filter(|it| plan.concerns(it)));
        if topics.is_empty() {
            continue;
        }
        let found = positions(request.broker(), id, group.overview.kind == GroupKind::Share).await;
        let Some(found) = found.ok().filter(|_| request.sees(ResourceKind::Group, id)) else {
            plan.lacks_groups = true;
            continue;
        };
        let places = HashMap::<_, _>::from_iter(found.iter().map(|it| {
            let place = GroupPosition { offset: Some(it.offset.0), backlog: it.backlog.and(it.lag()) };
            ((&*it.topic, it.partition), place)
        }));
        for topic in topics {
            plan.add_reader(id, topic, &|partition| {
                places.get(&(topic, partition)).copied().unwrap_or_default()
            });
        }
    }
    plan
}
