//! Replaces the addresses of brokers in responses with those of the gateway.

use std::{net::IpAddr, sync::Arc};

use ottla_protocol::{
    ApiKey, Str,
    messages::{
        describe_cluster::DescribeClusterResponse, find_coordinator::FindCoordinatorResponse,
        metadata::MetadataResponse, produce::ProduceResponse,
    },
};

use crate::{
    cluster::address,
    connection::{Call, Connection},
    error::{Error, Result},
    memory::Frame,
    shared::Shared,
    translation::Allowance,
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
    let (frame, addresses) = (connection.response(&call).await?, connection.addresses.clone());
    let Shared { translator, cluster, notices, .. } = &*connection.shared;
    let rewritten = translator
        .run(frame.bytes().len(), Arc::new(move |allowance| rewrite(&addresses, allowance, &call, &frame)))
        .await?;
    if let Err(error) = cluster.save().await {
        notices.warn(None, &error);
    }
    connection.client.send(rewritten).await
}

/// The gateway's addresses as one client reaches them.
#[derive(Clone)]
pub(crate) struct Addresses {
    shared: Arc<Shared>,
    host: Str,
}

impl Addresses {
    /// For a client that has connected to `local`.
    pub(crate) fn new(shared: Arc<Shared>, local: IpAddr) -> Self {
        let host = shared
            .advertise
            .as_ref()
            .map_or_else(|| local.to_canonical().to_string(), |(host, _)| host.clone());
        Self { shared, host: host.into() }
    }

    fn in_metadata(&self, allowance: &mut Allowance, call: &Call, frame: &Frame) -> Result<Vec<u8>> {
        let mut response: MetadataResponse = allowance.response(frame, call.api_version)?;
        let brokers = &mut response.brokers;
        self.shared.cluster.ports.lock().set_present(&|id| brokers.iter().any(|it| it.node_id == id));
        // In the order of the ids, so that a gateway which has lost its file usually assigns the same ports again.
        let mut last = -1;
        while let Some(broker) = brokers.iter_mut().filter(|it| it.node_id > last).min_by_key(|it| it.node_id)
        {
            last = broker.node_id;
            self.replace(broker.node_id, &mut broker.host, &mut broker.port);
        }
        allowance.for_client(call, &response)
    }

    fn in_find_coordinator(&self, allowance: &mut Allowance, call: &Call, frame: &Frame) -> Result<Vec<u8>> {
        let mut response: FindCoordinatorResponse = allowance.response(frame, call.api_version)?;
        self.replace(response.node_id, &mut response.host, &mut response.port);
        for broker in &mut response.coordinators {
            self.replace(broker.node_id, &mut broker.host, &mut broker.port);
        }
        allowance.for_client(call, &response)
    }

    fn in_describe_cluster(&self, allowance: &mut Allowance, call: &Call, frame: &Frame) -> Result<Vec<u8>> {
        let mut response: DescribeClusterResponse = allowance.response(frame, call.api_version)?;
        for broker in &mut response.brokers {
            self.replace(broker.broker_id, &mut broker.host, &mut broker.port);
        }
        allowance.for_client(call, &response)
    }

    fn in_produce(&self, allowance: &mut Allowance, call: &Call, frame: &Frame) -> Result<Vec<u8>> {
        let mut response: ProduceResponse = allowance.response(frame, call.api_version)?;
        for broker in &mut response.node_endpoints {
            self.replace(broker.node_id, &mut broker.host, &mut broker.port);
        }
        allowance.for_client(call, &response)
    }

    fn replace(&self, id: i32, host: &mut Str, port: &mut i32) {
        // Responses with an error name no broker.
        if id < 0 || host.is_empty() {
            return;
        }
        let Shared { cluster, notices, advertise, addresses, .. } = &*self.shared;
        let assigned = cluster.ports.lock().assign(id, address(host, *port));
        // Old clients fail altogether if a leader is not listed. With the bootstrap port, only its partitions fail.
        let index = assigned.unwrap_or_else(|| {
            notices.warn(None, &Error::NoPort(id));
            0
        });
        *host = self.host.clone();
        *port = advertise
            .as_ref()
            .map_or(addresses[index].port().into(), |(_, first)| i32::from(*first) + index as i32);
    }
}
