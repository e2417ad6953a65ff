//! A client's connection with its own connection to a broker, and the steps that all APIs share.

use std::{net::IpAddr, sync::Arc};

use ottla_protocol::{
    RequestHeader, decode_response,
    messages::metadata::{MetadataRequest, MetadataResponse},
};

use crate::{
    addresses::Addresses,
    error::{Error, Result},
    fetch_history::FetchHistory,
    memory::{Frame, hurry},
    peer::{Head, Peer},
    shared::Shared,
    translation::Translation,
};

/// The version of the gateway's own Metadata requests.
const METADATA_VERSION: i16 = 4;

/// The header of the client's current request.
pub(crate) type Call = Arc<RequestHeader>;

/// A client with its broker.
pub(crate) struct Connection {
    pub(crate) shared: Arc<Shared>,
    pub(crate) client: Peer,
    pub(crate) client_address: IpAddr,
    pub(crate) broker: Peer,
    pub(crate) broker_address: String,
    pub(crate) addresses: Addresses,
    pub(crate) fetches: FetchHistory,
    /// Whether the client has begun a login of its own.
    pub(crate) has_login: bool,
    /// Whether the client has sent a version that Kafka 4 refuses.
    pub(crate) is_old: bool,
    /// Whether the client has only asked for versions, or logged in. Such a connection gives way to others if it is idle.
    pub(crate) is_new: bool,
    /// Whether the broker is known to serve this connection, and to belong to the cluster.
    pub(crate) is_admitted: bool,
    pub(crate) port: usize,
}

impl Connection {
    /// Whether the broker is the one that the client expects at this port.
    pub(crate) fn has_right_broker(&self) -> bool {
        self.port == 0 || self.shared.cluster.ports.lock().address(self.port) == Some(&self.broker_address)
    }

    /// Fails if the broker still expects a login. So strangers get no memory of the pools, and start no conversions.
    /// Also fails if a remembered address has led to another cluster.
    pub(crate) async fn check_admitted(&mut self, call: &Call) -> Result {
        if !self.is_admitted {
            let header = call.clone();
            let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
            self.ask(0, Arc::new(move |allowance| allowance.for_broker(&header, METADATA_VERSION, &request)))
                .await?;
            // The client may have left already, after a request with acks=0.
            let head = self.broker.head().await?;
            let frame = self.broker.response(head, &self.shared.memory.responses).await?;
            let (_, response) = decode_response::<MetadataResponse>(&frame.content(), METADATA_VERSION)?;
            // In the middle of a login, Kafka answers without brokers, and then closes the connection.
            if response.brokers.is_empty() {
                return Err(Error::BrokerClosed);
            }
            let id = response.cluster_id.as_deref();
            self.shared.cluster.identify(&self.broker_address, self.broker.reached_by(), id)?;
            self.is_admitted = true;
        }
        Ok(())
    }

    /// Reads the rest of the client's request.
    pub(crate) async fn request(&mut self, call: &Call, head: Head) -> Result<Frame> {
        if !head.is_whole() {
            self.check_admitted(call).await?;
        }
        self.client.request(head, &self.shared.memory).await
    }

    /// Reads the broker's response.
    pub(crate) async fn response(&mut self, call: &Call) -> Result<Frame> {
        let head = self.response_head(call).await?;
        self.broker.response(head, &self.shared.memory.responses).await
    }

    /// Copies a frame of the client to the broker.
    pub(crate) async fn pass_request(&mut self, head: Head) -> Result {
        self.client.pass(head, &mut self.broker, &self.shared.memory.connections).await
    }

    /// Copies the broker's response to the client.
    pub(crate) async fn pass_response(&mut self, call: &Call) -> Result {
        let head = self.response_head(call).await?;
        self.broker.pass(head, &mut self.client, &self.shared.memory.connections).await
    }

    /// Translates `size` bytes, and sends the result to the broker.
    pub(crate) async fn ask(&mut self, size: usize, translation: Translation) -> Result {
        self.broker.send(self.shared.translator.run(size, translation).await?).await
    }

    /// Translates `size` bytes, and sends the result to the client.
    pub(crate) async fn answer(&mut self, size: usize, translation: Translation) -> Result {
        self.client.send(self.shared.translator.run(size, translation).await?).await
    }

    /// Reads the start of the client's next frame.
    pub(crate) async fn next_head(&mut self) -> Result<Head> {
        tokio::select! {
            biased;
            // A broker sends nothing unasked, so it has closed the connection.
            _ = self.broker.ready() => return Err(Error::Ended),
            ready = hurry(self.is_new.then_some(&self.shared.memory.connections), self.client.ready()) => ready?,
        }
        hurry(Some(&self.shared.memory.connections), self.client.head()).await
    }

    async fn response_head(&mut self, call: &Call) -> Result<Head> {
        let head = tokio::select! {
            biased;
            head = self.broker.head() => head?,
            () = self.client.gone() => return Err(Error::Ended),
        };
        if !head.content().starts_with(&call.correlation_id.to_be_bytes()) {
            return Err(Error::Protocol("the broker's response belongs to another request"));
        }
        Ok(head)
    }
}
