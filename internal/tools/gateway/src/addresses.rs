//! The gateway's addresses, and the fields of responses that get them.

use std::{net::IpAddr, sync::Arc};

use ottla_protocol::{
    RequestHeader, Str,
    messages::{
        describe_cluster::DescribeClusterResponse, find_coordinator::FindCoordinatorResponse,
        metadata::MetadataResponse, produce::ProduceResponse,
    },
};

use crate::{
    cluster::address,
    error::{Error, Result},
    memory::Frame,
    shared::Shared,
    translation::Allowance,
};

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

    pub(crate) fn in_metadata(
        &self,
        allowance: &mut Allowance,
        call: &RequestHeader,
        frame: &Frame,
    ) -> Result<Vec<u8>> {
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

    pub(crate) fn in_find_coordinator(
        &self,
        allowance: &mut Allowance,
        call: &RequestHeader,
        frame: &Frame,
    ) -> Result<Vec<u8>> {
        let mut response: FindCoordinatorResponse = allowance.response(frame, call.api_version)?;
        self.replace(response.node_id, &mut response.host, &mut response.port);
        for broker in &mut response.coordinators {
            self.replace(broker.node_id, &mut broker.host, &mut broker.port);
        }
        allowance.for_client(call, &response)
    }

    pub(crate) fn in_describe_cluster(
        &self,
        allowance: &mut Allowance,
        call: &RequestHeader,
        frame: &Frame,
    ) -> Result<Vec<u8>> {
        let mut response: DescribeClusterResponse = allowance.response(frame, call.api_version)?;
        for broker in &mut response.brokers {
            self.replace(broker.broker_id, &mut broker.host, &mut broker.port);
        }
        allowance.for_client(call, &response)
    }

    pub(crate) fn in_produce(
        &self,
        allowance: &mut Allowance,
        call: &RequestHeader,
        frame: &Frame,
    ) -> Result<Vec<u8>> {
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
