//! `ottla cluster`: the brokers, and the APIs that they support.

use std::collections::{BTreeSet, HashMap};

use ottla_client::{Admin, admin::TopicDescription};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::Partition,
    table::{Table, row},
};

/// The subcommands of `ottla cluster`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the cluster's id, its brokers and its features
    Describe,
    /// List the APIs and versions that each broker supports
    ApiVersions {
        /// Only this broker
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
    },
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    match command {
        Command::Describe => describe(admin, context).await,
        Command::ApiVersions { broker } => api_versions(admin, broker, context).await,
    }
}

/// The id of the chosen broker, or all ids.
pub async fn brokers(admin: &Admin, chosen: Option<i32>) -> Result<Vec<i32>> {
    let all: Vec<_> = admin.describe_cluster().await?.brokers.iter().map(|it| it.id).collect();
    match chosen {
        None => Ok(all),
        Some(id) if all.contains(&id) => Ok(vec![id]),
        Some(id) => Err(Failure::new(Exit::NotFound, format!("the cluster has no running broker {id}"))
            .hint("`ottla cluster describe` lists the brokers.")),
    }
}

async fn describe(admin: &Admin, context: &Context) -> Result {
    let cluster = admin.describe_cluster().await?;
    let brokers = cluster.brokers.into_iter().map(|it| row![it.id, it.address, it.rack]);
    let brokers = Table::of(&["broker", "address", "rack"], brokers);
    let mut features = context.check(admin.describe_features().await).unwrap_or_default();
    features.sort_by(|one, other| one.name.cmp(&other.name));
    let features = Table::of(&["feature", "level"], features.into_iter().map(|it| row![it.name, it.level]));
    let row = row![cluster.cluster_id, cluster.controller, brokers, features];
    context.print(&Table::of(&["cluster", "controller", "brokers", "features"], [row]))
}

async fn api_versions(admin: &Admin, broker: Option<i32>, context: &Context) -> Result {
    let mut table = Table::new(&["broker", "key", "api", "min", "max"]);
    let described = match broker {
        Some(_) => admin.describe_api_versions(brokers(admin, broker).await?).await?,
        None => admin.list_api_versions().await?,
    };
    for (broker, apis) in described {
        let mut apis = context.check(apis).unwrap_or_default();
        apis.sort_by_key(|api| api.key);
        for api in apis {
            table.push(row![broker, api.key, api.name(), *api.versions.start(), *api.versions.end()]);
        }
    }
    context.print(&table)
}

/// The size of each partition's largest replica. Empty for users who may not describe the cluster.
pub async fn sizes(admin: &Admin, topics: &[TopicDescription]) -> HashMap<Partition, i64> {
    let leaders: BTreeSet<_> =
        topics.iter().flat_map(|it| &it.partitions).filter_map(|it| it.leader).collect();
    let brokers = admin.describe_log_dirs(leaders).await.unwrap_or_default();
    let mut sizes = HashMap::new();
    for replica in
        brokers.into_iter().flat_map(|(_, dirs)| dirs.unwrap_or_default()).flat_map(|it| it.replicas)
    {
        let size = sizes.entry((replica.topic, replica.partition)).or_default();
        *size = replica.size_bytes.max(*size);
    }
    sizes
}
