//! Asks the cluster. A failed request is a fact like any other, and nothing here decides what is a fault.

pub mod certificates;
pub mod conditions;
pub mod mqtt;
pub mod network;
pub mod probe;
pub mod queues;
pub mod watch;

use std::{collections::BTreeSet, time::Duration};

use ottla_cli_shared::open_transactions::{self, OpenTransaction};
use ottla_client::{
    Admin, Error, ErrorKind,
    admin::{
        ApiDescription, ClusterDescription, ConfigDescription, ConfigResource, GroupListing,
        LogDirDescription, QuorumDescription, TopicDescription,
    },
};
use ottla_operator::OperatorCall;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::Flags;
use crate::{
    context::Context,
    failure::Result,
    group::lag::{self, GroupProgress},
    operator,
};
use certificates::Certificates;
use conditions::Conditions;
use network::Network;
use probe::Probe;
use queues::{Route, SCHEDULE_TARGET};
use watch::Watch;

const TIMEOUT: &str = "default.api.timeout.ms";
/// How long a small request may take, unless the user has set a time limit.
const TIME_LIMIT: Duration = Duration::from_secs(3);
/// How many topics to describe at once. This keeps responses below the client's size limit.
const TOPICS_MAX: usize = 1000;

/// Everything that the doctor has seen.
pub struct Facts {
    /// The bootstrap and advertised addresses.
    pub network: Network,
    /// The certificates at these addresses.
    pub certificates: Certificates,
    /// `None` if the addresses do not lead to exactly one cluster.
    pub cluster: Option<Cluster>,
}

/// The answers of the brokers.
pub struct Cluster {
    /// The brokers and the controller.
    pub description: ClusterDescription,
    /// Whether every broker answered at its advertised address.
    pub is_all_reached: bool,
    /// The APIs of each broker.
    pub versions: Partial<(i32, Vec<ApiDescription>)>,
    /// The controllers. `None` if they did not answer in time.
    pub quorum: Option<Result<QuorumDescription, Error>>,
    /// The settings of each broker.
    pub settings: Partial<(ConfigResource, ConfigDescription)>,
    /// The data directories of each broker.
    pub disks: Partial<(i32, Vec<LogDirDescription>)>,
    /// The faults that each Ottla broker knows about itself.
    pub conditions: Partial<(i32, Conditions)>,
    pub topics: Partial<TopicDescription>,
    /// The `min.insync.replicas` of each topic.
    pub in_sync_min: Partial<(String, usize)>,
    /// All consumer groups.
    pub groups: Partial<Group>,
    pub share_groups: Partial<Group>,
    /// The share groups that have a backlog and no members, but HTTP workers.
    pub http_queues: Vec<String>,
    /// The topics for dead letters and for scheduled records.
    pub routes: Partial<Route>,
    /// The MQTT routes of each broker, in words.
    pub mqtt_routes: Partial<(i32, String)>,
    /// The open transactions of each partition.
    pub transactions: Partial<OpenTransaction>,
    /// The time after they were found, in milliseconds since 1970.
    pub now_ms: i64,
    /// The outcome of `--probe`. `None` if nothing was sent.
    pub probe: Option<Result<Probe>>,
    /// The outcome of `--watch`.
    pub watch: Option<Watch>,
}

/// A consumer group or a share group.
pub struct Group {
    pub id: String,
    /// The number of its members.
    pub members: usize,
    /// Where it stands in the partitions that it reads.
    pub progress: GroupProgress,
}

/// The answers that arrived, and the reasons why others did not.
pub struct Partial<T> {
    /// The answers.
    pub known: Vec<T>,
    pub gaps: Vec<String>,
}

/// Gathers all facts. Fails only if a setting is wrong.
pub async fn gather(flags: &Flags, context: &Context) -> Result<Facts> {
    context.client(&[], &[])?;
    let time_limit = context.property(TIMEOUT).map_or(TIME_LIMIT, |_| context.timeout());
    let network = Network::explore(context, time_limit).await?;
    let certificates = Certificates::read(&network, time_limit).await;
    let Some((description, reached)) = network.usable() else {
        return Ok(Facts { network, certificates, cluster: None });
    };

    // A large cluster needs time, but the client would spend all of it on a dead broker, or on one whose address leads to another.
    let is_all_reached =
        BTreeSet::from_iter(reached.iter().map(|it| &it.address)).len() == description.brokers.len();
    let (call, connect) =
        if is_all_reached { (context.timeout(), time_limit) } else { (time_limit, time_limit / 4) };
    let call = milliseconds(call);
    let connect = milliseconds(connect);
    let seeds = match network.single_broker() {
        Some((_, seeds)) => seeds,
        None => reached.iter().map(|it| &*it.address).collect::<Vec<_>>().join(","),
    };
    let seeds = ("bootstrap.servers", &*seeds);
    let overrides = [seeds, (TIMEOUT, &call), ("allow.auto.create.topics", "false")];
    let admin = context.client(&[("socket.connection.setup.timeout.ms", &connect)], &overrides)?.admin();

    let ids = || description.brokers.iter().map(|it| it.id);
    let reached = Vec::from_iter(reached.iter().map(|it| it.id));
    // The conditions come first, because a broker whose disk hangs may not get past the other requests.
    let outcomes = conditions::ask(&admin, ids().collect(), &reached).await;
    // The quorum has its own client: an unanswered request blocks all later ones on its connection.
    let of_quorum = context.client(&[("socket.connection.setup.timeout.ms", &connect)], &overrides)?.admin();
    let (versions, quorum, settings, disks, (mut topics, in_sync_min, schedules), (mut groups, share_groups)) = tokio::join!(
        admin.describe_api_versions(ids()),
        timeout(time_limit, of_quorum.describe_quorum()),
        admin.describe_configs(ids().map(ConfigResource::Broker)),
        admin.describe_log_dirs(ids()),
        topics(&admin),
        async {
            let (ids, share_ids) = group_ids(&admin).await;
            tokio::join!(groups(&admin, ids), groups(&admin, Partial { known: share_ids, gaps: Vec::new() }))
        },
    );
    // Brokers hide forbidden objects without an error, so a restricted user's empty list proves nothing.
    if matches!(&quorum, Ok(Err(error)) if error.kind() == ErrorKind::Auth) {
        topics.gaps.extend(topics.known.is_empty().then(|| "topics that this user may not describe".into()));
        groups.gaps.extend(groups.known.is_empty().then(|| "groups that this user may not describe".into()));
    }
    let settings = Partial::of(settings);
    let disks = Partial::of(disks);
    if hides_topics(&admin, &topics.known, &disks.known).await {
        topics.gaps.push("topics that this user may not describe".into());
        groups.gaps.push("the lag in topics that this user may not describe".into());
    }
    let conditions = Partial::of_outcomes(outcomes, &settings.known);
    let mut cluster = Cluster {
        description: description.clone(),
        is_all_reached,
        versions: Partial::of(versions),
        quorum: quorum.ok(),
        http_queues: queues::with_http_workers(&admin, &share_groups.known, &conditions.known).await,
        mqtt_routes: mqtt::routes(&admin, &settings.known).await,
        conditions,
        settings,
        disks,
        transactions: transactions(&admin, &topics, &reached).await,
        now_ms: jiff::Timestamp::now().as_millisecond(),
        routes: queues::routes(&admin, &share_groups.known, schedules).await,
        topics,
        in_sync_min,
        groups,
        share_groups,
        probe: None,
        watch: None,
    };
    if let Some(name) = &flags.probe
        && let Some(topic) = context.check(crate::lookup::topic(&admin, name).await)
    {
        cluster.probe = Some(probe::send(context, seeds, &topic.name, time_limit.saturating_mul(2)).await);
    }
    if let Some(duration) = flags.watch {
        cluster.watch = Some(Watch::run(&admin, duration).await?);
    }
    Ok(Facts { network, certificates, cluster: Some(cluster) })
}

/// A numeric setting.
pub fn number(settings: &ConfigDescription, name: &str) -> Option<usize> {
    settings.get(name)?.value.as_ref()?.parse().ok()
}

/// A setting that is not empty.
pub fn text<'a>(settings: &'a ConfigDescription, name: &str) -> Option<&'a str> {
    settings.get(name)?.value.as_deref().filter(|it| !it.is_empty())
}

impl Group {
    /// The lag in all partitions in which it is known.
    pub fn lag(&self) -> i64 {
        self.progress.values().filter_map(|it| it.lag()).fold(0, i64::saturating_add)
    }
}

impl<T> Partial<T> {
    fn unknown(gaps: Vec<String>) -> Self {
        Self { known: Vec::new(), gaps }
    }
}

impl<T: DeserializeOwned> Partial<(i32, T)> {
    /// Sends one of Ottla's own calls to each broker. `noun` names the answer in messages.
    async fn of_brokers(admin: &Admin, mut ids: Vec<i32>, call: OperatorCall, noun: &str) -> Self {
        ids.sort();
        let mut all = Self::unknown(Vec::new());
        let answers =
            futures_util::future::join_all(ids.iter().map(|id| operator::call(admin, *id, &call))).await;
        for (id, answer) in ids.into_iter().zip(answers) {
            match answer {
                Ok(answer) => all.known.push((id, answer)),
                Err(failure) => all.gaps.push(format!("the {noun} of broker {id}: {}", failure.message)),
            }
        }
        all
    }
}

/// The result of an admin call about several objects.
type Answers<K, V> = Result<Vec<(K, Result<V, Error>)>, Error>;

impl<K, V> Partial<(K, V)> {
    fn of(answers: Answers<K, V>) -> Self {
        let mut all = Self::unknown(Vec::from_iter(answers.as_ref().err().map(Error::to_string)));
        for (key, answer) in answers.unwrap_or_default() {
            match answer {
                Ok(value) => all.known.push((key, value)),
                // The object was deleted after it was listed.
                Err(error)
                    if matches!(
                        error.code_name(),
                        Some("GROUP_ID_NOT_FOUND" | "UNKNOWN_TOPIC_OR_PARTITION")
                    ) => {}
                Err(error) => all.gaps.push(error.to_string()),
            }
        }
        all
    }
}

/// Returns the topics, their `min.insync.replicas`, and the targets of those that schedule records.
async fn topics(
    admin: &Admin,
) -> (Partial<TopicDescription>, Partial<(String, usize)>, Vec<(String, String)>) {
    let listed = admin.list_topics().await;
    let mut topics = Partial::unknown(Vec::from_iter(listed.as_ref().err().map(Error::to_string)));
    let listed = listed.unwrap_or_default();
    let parts = listed.chunks(TOPICS_MAX).map(|part| admin.describe_topics(part.iter().map(|it| &it.name)));
    let settings = admin.describe_configs(listed.iter().map(|it| ConfigResource::topic(&it.name)));
    let (parts, settings) = tokio::join!(futures_util::future::join_all(parts), settings);
    for part in parts.into_iter().map(Partial::of) {
        topics.known.extend(part.known.into_iter().map(|(_, topic)| topic));
        topics.gaps.extend(part.gaps);
    }
    let Partial { known, gaps } = Partial::of(settings);
    let schedules = Vec::from_iter(known.iter().filter_map(|(resource, settings)| match resource {
        ConfigResource::Topic(name) => Some((name.clone(), text(settings, SCHEDULE_TARGET)?.to_owned())),
        _ => None,
    }));
    let minimum = |(resource, settings)| match resource {
        ConfigResource::Topic(name) => Some((name, number(&settings, "min.insync.replicas")?)),
        _ => None,
    };
    (topics, Partial { known: known.into_iter().filter_map(minimum).collect(), gaps }, schedules)
}

/// Lists of topics and of offsets leave out forbidden topics without an error, but the disks name them.
async fn hides_topics(
    admin: &Admin,
    known: &[TopicDescription],
    disks: &[(i32, Vec<LogDirDescription>)],
) -> bool {
    let replicas = disks.iter().flat_map(|(_, dirs)| dirs).flat_map(|it| &it.replicas);
    let mut others = BTreeSet::from_iter(replicas.map(|it| &*it.topic).filter(|it| !it.starts_with("__")));
    for topic in known {
        others.remove(&*topic.name);
    }
    // A topic may also be missing because it is new. A broker logs each denial, so one topic stands for all.
    let Some(name) = others.into_iter().next() else { return false };
    let mut described = admin.describe_topics([name]).await.into_iter().flatten();
    described.any(|(_, it)| it.is_err_and(|error| error.kind() == ErrorKind::Auth))
}

/// Asks only the leaders that were reached.
async fn transactions(
    admin: &Admin,
    topics: &Partial<TopicDescription>,
    reached: &[i32],
) -> Partial<OpenTransaction> {
    let mut partitions = Vec::new();
    let mut is_complete = topics.gaps.is_empty();
    for topic in &topics.known {
        for it in &topic.partitions {
            let is_reached = it.leader.is_some_and(|leader| reached.contains(&leader));
            partitions.extend(is_reached.then(|| (topic.name.as_str().into(), it.partition)));
            is_complete &= is_reached;
        }
    }
    let gaps = Vec::from_iter(
        (!is_complete).then(|| "partitions that are hidden or have no reachable leader".into()),
    );
    match open_transactions::find(admin, &partitions).await {
        Ok(known) => Partial { known, gaps },
        Err(failure) => Partial::unknown(vec![failure.message]),
    }
}

/// The groups that commit offsets, and the share groups.
async fn group_ids(admin: &Admin) -> (Partial<GroupListing>, Vec<GroupListing>) {
    let list = match admin.list_groups().await {
        Ok(list) => list,
        Err(error) => return (Partial::unknown(vec![error.to_string()]), Vec::new()),
    };
    let gaps = list.failures.iter().map(|(id, error)| format!("the groups of broker {id}: {error}"));
    let mut ids = Partial::unknown(gaps.collect());
    let mut share_ids = Vec::new();
    for group in list.groups {
        match group.group_type.as_deref() {
            None | Some("classic" | "consumer" | "streams") => ids.known.push(group),
            Some("share") => share_ids.push(group),
            Some(other) => ids.gaps.push(format!("group {} has the unsupported type {other}", group.id)),
        }
    }
    (ids, share_ids)
}

async fn groups(admin: &Admin, listed: Partial<GroupListing>) -> Partial<Group> {
    let mut groups = Partial::unknown(listed.gaps);
    if listed.known.is_empty() {
        return groups;
    }
    let all = lag::of_listed(admin, &listed.known).await.map_err(|failure| groups.gaps.push(failure.message));
    let ids = listed.known.into_iter().map(|it| it.id);
    let Partial { known, gaps } = Partial::of(Ok(ids.zip(all.unwrap_or_default()).collect()));
    groups.known.extend(known.into_iter().map(|(id, it)| Group {
        id,
        members: it.members,
        progress: it.progress,
    }));
    groups.gaps.extend(gaps);
    groups
}

fn milliseconds(duration: Duration) -> String {
    duration.as_millis().max(1).to_string()
}
