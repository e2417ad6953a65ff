//! Replaces the addresses of brokers in responses with those of the gateway.

use std::sync::Arc;

use ottla_protocol::ApiKey;

use crate::{
    addresses::Addresses,
    connection::{Call, Connection},
    error::Result,
    shared::Shared,
};

/// The last version of Fetch without the addresses of leaders (KIP-951). Versions 16 to 18 only add tagged fields, of which
/// consumers send none. So the gateway asks in this version, and need not hold the responses to search them.
pub(super) const LAST_FETCH_WITHOUT: i16 = 15;

/// Passes the broker's response on, with the gateway's addresses if it has any.
pub(super) async fn pass_response(connection: &mut Connection, call: Call) -> Result {
    let rewrite = match (call.api_key, call.api_version) {
        (ApiKey::METADATA, _) => Addresses::in_metadata,
        (ApiKey::FIND_COORDINATOR, _) => Addresses::in_find_coordinator,
        (ApiKey::DESCRIBE_CLUSTER, _) => Addresses::in_describe_cluster,
        (ApiKey::PRODUCE, 10..) => Addresses::in_produce,
        _ => return connection.pass_response(&call).await,
    };
    let frame = connection.response(&call).await?;
    let addresses = connection.addresses.clone();
    let Shared { translator, cluster, notices, .. } = &*connection.shared;
    let rewritten = translator
        .run(frame.bytes().len(), Arc::new(move |allowance| rewrite(&addresses, allowance, &call, &frame)))
        .await?;
    if let Err(error) = cluster.save().await {
        notices.warn(None, &error);
    }
    connection.client.send(rewritten).await
}
