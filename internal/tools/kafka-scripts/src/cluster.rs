//! The scripts with which health checks ask about the cluster.

use ottla_cli_shared::context::Context;

use crate::{
    args::Args,
    error::Result,
    output::{or_dash, say},
    script::Script,
};

pub const API_VERSIONS: Script = Script {
    name: "kafka-broker-api-versions",
    class: "BrokerApiVersionsCommand",
    flags: "",
    error_prefix: None,
    run: |_, context| Box::pin(api_versions(context)),
};
pub const CLUSTER: Script = Script {
    name: "kafka-cluster",
    class: "ClusterTool",
    flags: "cluster-id --config= -c=",
    error_prefix: None,
    run: |args, context| Box::pin(cluster_id(args, context)),
};
pub const QUORUM: Script = Script {
    name: "kafka-metadata-quorum",
    class: "MetadataQuorumCommand",
    flags: "describe --status",
    error_prefix: None,
    run: |args, context| Box::pin(quorum_status(args, context)),
};

async fn api_versions(context: &Context) -> Result {
    let admin = context.admin().await?;
    for broker in admin.describe_cluster().await?.brokers {
        let mut apis = admin.describe_api_versions([broker.id]).await?.remove(0).1?;
        apis.sort_by_key(|it| it.key);
        say!(
            "{} (id: {} rack: {}) -> (",
            broker.address,
            broker.id,
            broker.rack.as_deref().unwrap_or("null")
        )?;
        for (index, api) in apis.iter().enumerate() {
            let (min, max) = api.versions.clone().into_inner();
            let versions = if min == max { min.to_string() } else { format!("{min} to {max}") };
            let comma = if index + 1 < apis.len() { "," } else { "" };
            say!("\t{}({}): {versions} [usable: {max}]{comma}", api.name().unwrap_or("UNKNOWN"), api.key)?;
        }
        say!(")")?;
    }
    Ok(())
}

async fn cluster_id(args: &Args, context: &Context) -> Result {
    args.required("cluster-id")?;
    say!("Cluster ID: {}", or_dash(context.admin().await?.describe_cluster().await?.cluster_id))
}

/// The only node is the leader and the only voter. There is no metadata log, so its epoch and high watermark are left out.
async fn quorum_status(args: &Args, context: &Context) -> Result {
    args.required("describe").and(args.required("status"))?;
    let cluster = context.admin().await?.describe_cluster().await?;
    let leader = or_dash(cluster.controller);
    say!("ClusterId:              {}", or_dash(cluster.cluster_id))?;
    say!("LeaderId:               {leader}")?;
    say!("MaxFollowerLag:         0")?;
    say!("MaxFollowerLagTimeMs:   0")?;
    say!("CurrentVoters:          [{{\"id\": {leader}}}]")?;
    say!("CurrentObservers:       []")
}
