//! The broker as a whole: whether it is alive, and what it is.

use std::time::Duration;

use ottla_engine::rules::ResourceKind;
use ottla_storage::conditions::Case;
use serde_json::json;
use tokio::{task::spawn_local, time::timeout};

use crate::{
    causes::NETWORK_THREAD_STUCK,
    reply::{Answer, Error, Reply},
    request::Request,
    services::Services,
};

/// How long a healthy thread may take to answer.
const PATIENCE: Duration = Duration::from_secs(3);

/// Checks that the network threads and the owner of the groups answer. The disk plays no part.
pub(crate) async fn check_threads(services: &Services) -> Result<(), Error> {
    let (network, groups) = tokio::join!(check_network(services), timeout(PATIENCE, services.groups.ping()));
    if network.is_ok() && groups == Ok(true) {
        Ok(())
    } else {
        Err(Error::unavailable(format!("a thread of the broker has not answered within {PATIENCE:?}")))
    }
}

/// Checks that the network threads answer, and raises a condition until they do. A busy thread answers in time, because the
/// question does not queue behind its connections.
pub(crate) async fn check_network(services: &Services) -> Result<(), Error> {
    let broker = services.broker().clone();
    let fault = match timeout(PATIENCE, broker.ping_threads()).await {
        Ok(true) => return Ok(()),
        Ok(false) => "has ended".into(),
        Err(_) => format!("has not answered within {PATIENCE:?}"),
    };
    let is_new = broker.conditions().cases(NETWORK_THREAD_STUCK.code).is_empty();
    broker.conditions().raise(&NETWORK_THREAD_STUCK, Case::of_broker(&format!("it {fault}")));
    if is_new {
        spawn_local(async move {
            if broker.ping_threads().await {
                broker.conditions().clear(&NETWORK_THREAD_STUCK, "");
            }
        });
    }
    Err(Error::unavailable(format!("a network thread {fault}")))
}

/// Checks that a broker of a cluster is in touch with it, and that a single broker does not lack its lease.
pub(crate) fn check_cluster(services: &Services) -> Result<(), Error> {
    if services.broker().env().lacks_lease() {
        Err(Error::unavailable("the broker cannot renew its lease in the bucket"))
    } else if services.broker().ownership().is_in_touch() {
        Ok(())
    } else {
        Err(Error::unavailable("the broker is out of touch with its cluster"))
    }
}

pub(crate) async fn broker(request: Request) -> Answer {
    let broker = request.broker();
    let settings = request.broker().settings();
    let topics = request.broker().topics();
    let visible = Vec::from_iter(topics.all().filter(|it| request.sees(ResourceKind::Topic, &it.name)));
    let mut item = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "cluster_id": broker.cluster_id(),
        "node_id": settings.node_id,
        "command_flags": request.command_flags,
        "user": request.caller.user,
        "session": request.caller.has_session,
        "mqtt": broker.operator().serves_mqtt(),
        "checks_permissions": broker.security().checks_permissions(),
        "topics": visible.len(),
        "partitions": visible.iter().map(|it| it.partitions.len()).sum::<usize>(),
        "durability": settings.durability.to_string(),
        "schema_registry": settings.given("schema.registry.url").is_some(),
    });
    if broker.capabilities().moves_shards {
        item["brokers"] =
            broker.ownership().is_in_touch().then_some(broker.ownership().view().nodes.len()).into();
        item["node_ids"] = broker.ownership().view().nodes.iter().map(|node| node.id).collect();
        item["durability"] = "cluster".into();
    }
    Ok(Reply::json(&item))
}
