//! Tries each bootstrap address and each advertised address on its own, and each IP address behind them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use ottla_client::{
    Admin, Error,
    admin::{BrokerDescription, ClusterDescription},
    link::{Links, look_up},
};
use tokio::{net::TcpStream, time::timeout};

use super::{TIMEOUT, milliseconds};
use crate::{context::Context, doctor::Identity, failure::Result, lookup};

/// How many addresses are tried at once. Each has a client with a thread.
pub const VISITS_MAX: usize = 32;

/// The outcomes of all addresses.
pub struct Network {
    /// The bootstrap addresses, each once.
    pub seeds: Vec<String>,
    /// The outcome of each bootstrap address, and of each address in [`Network::cluster`].
    pub visits: BTreeMap<String, Visit>,
    /// For each broker's id, the broker at each IP address of its advertised address at which the cluster has answered.
    pub identities: BTreeMap<i32, Vec<(SocketAddr, Identity)>>,
    /// The user's `security.protocol`, in capitals.
    pub protocol: String,
}

/// The outcome at each IP address of a name, or the reason why the name has none.
pub type Visit = Result<Vec<(SocketAddr, Contact)>, String>;

/// The outcome at one IP address.
pub enum Contact {
    /// TCP did not connect, for this reason.
    Closed(String),
    /// TCP connected, but TLS, SASL or the first requests failed.
    Failed(Error),
    /// A broker described its cluster.
    Answered(ClusterDescription),
}

impl Network {
    /// Tries the bootstrap addresses, and then those that the cluster advertises.
    pub async fn explore(context: &Context, time_limit: Duration) -> Result<Self> {
        let seeds: Vec<_> = lookup::distinct(&context.seeds).into_iter().map(String::from).collect();
        let protocol = context.property("security.protocol").unwrap_or("PLAINTEXT").trim().to_uppercase();
        let mut visitor =
            Visitor { context, time_limit, has_tls: protocol.ends_with("SSL"), single_broker: None };
        let mut network =
            Self { visits: visitor.all(&seeds).await?, seeds, identities: BTreeMap::new(), protocol };
        visitor.single_broker = network.single_broker();
        let advertised = network.cluster().into_iter().flat_map(|it| &it.brokers).map(|it| &it.address);
        let new: BTreeSet<_> = advertised.filter(|it| !network.visits.contains_key(*it)).collect();
        let visits = visitor.all(new).await?;
        network.visits.extend(visits);
        network.identities = visitor.identities(&network).await?;
        Ok(network)
    }

    /// Whether a connection to the address that a broker advertises has reached another broker of its cluster.
    pub fn is_misrouted(&self, id: i32) -> bool {
        self.identities.get(&id).into_iter().flatten().any(|(_, it)| *it == Identity::Other)
    }

    /// The answers from the IP addresses of a name.
    pub fn answers(&self, address: &str) -> Vec<&ClusterDescription> {
        let contacts = self.visits.get(address).into_iter().flatten().flatten();
        contacts
            .filter_map(|(_, it)| if let Contact::Answered(cluster) = it { Some(cluster) } else { None })
            .collect()
    }

    /// The cluster behind the bootstrap addresses, if there is exactly one.
    pub fn cluster(&self) -> Option<&ClusterDescription> {
        let mut answers = self.seeds.iter().flat_map(|seed| self.answers(seed));
        answers.next().filter(|first| answers.all(|it| it.cluster_id == first.cluster_id))
    }

    /// The id of the cluster's only broker, and the bootstrap addresses at which it answers. Only a client with these addresses notices
    /// if the advertised one leads to a second broker with the same ids.
    pub fn single_broker(&self) -> Option<(i32, String)> {
        let [broker] = &self.cluster()?.brokers[..] else { return None };
        let seeds = self.seeds.iter().filter(|it| !self.answers(it).is_empty());
        Some((broker.id, Vec::from_iter(seeds.map(String::as_str)).join(",")))
    }

    /// The cluster and the brokers that answer. `None` if none does, or if a request could reach another cluster.
    pub fn usable(&self) -> Option<(&ClusterDescription, Vec<&BrokerDescription>)> {
        let cluster = self.cluster()?;
        let mut reached: Vec<_> =
            cluster.brokers.iter().filter(|it| !self.answers(&it.address).is_empty()).collect();
        let is_one = reached
            .iter()
            .flat_map(|it| self.answers(&it.address))
            .all(|it| it.cluster_id == cluster.cluster_id);
        reached.retain(|it| !self.is_misrouted(it.id));
        (is_one && !reached.is_empty()).then_some((cluster, reached))
    }
}

/// Whether the client has refused a broker because the bootstrap addresses lead to another.
pub fn leads_elsewhere(error: &Error) -> bool {
    error.code_name() == Some("INCONSISTENT_CLUSTER_ID")
}

struct Visitor<'a> {
    context: &'a Context,
    time_limit: Duration,
    has_tls: bool,
    /// See [`Network::single_broker`].
    single_broker: Option<(i32, String)>,
}

impl Visitor<'_> {
    async fn all(&self, addresses: impl IntoIterator<Item = &String>) -> Result<BTreeMap<String, Visit>> {
        let visits = stream::iter(addresses).map(|it| async move { Ok((it.clone(), self.visit(it).await?)) });
        visits.buffer_unordered(VISITS_MAX).try_collect().await
    }

    /// See [`Network::identities`].
    async fn identities(&self, network: &Network) -> Result<BTreeMap<i32, Vec<(SocketAddr, Identity)>>> {
        let Some(ClusterDescription { cluster_id: Some(cluster_id), brokers, .. }) = network.cluster() else {
            return Ok(BTreeMap::new());
        };
        let links = &Links::new(&self.context.config(&[], &[])?)?;
        let identities = stream::iter(brokers).map(|broker| async move {
            let mut found = Vec::new();
            for (ip, contact) in network.visits[&broker.address].iter().flatten() {
                if matches!(contact, Contact::Answered(it) if it.cluster_id.as_ref() == Some(cluster_id)) {
                    let is_expected = || links.is_broker(&broker.address, *ip, cluster_id, broker.id);
                    found.push((*ip, Identity::ask(self.time_limit, is_expected).await));
                }
            }
            (broker.id, found)
        });
        Ok(identities.buffer_unordered(VISITS_MAX).collect().await)
    }

    async fn visit(&self, address: &str) -> Result<Visit> {
        let ips: BTreeSet<_> = match timeout(self.time_limit, look_up(address)).await {
            Ok(Ok(ips)) => ips.into_iter().collect(),
            Ok(Err(error)) => return Ok(Err(error.to_string())),
            Err(_) => return Ok(Err("the name server did not answer in time".into())),
        };
        let contacts = ips.into_iter().map(|ip| async move { Ok((ip, self.contact(address, ip).await?)) });
        try_join_all(contacts).await.map(Ok)
    }

    async fn contact(&self, address: &str, ip: SocketAddr) -> Result<Contact> {
        match timeout(self.time_limit, TcpStream::connect(ip)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Ok(Contact::Closed(error.to_string())),
            Err(_) => return Ok(Contact::Closed("the connection timed out".into())),
        }
        if let Some(refusal) = self.other_broker().await? {
            return Ok(Contact::Failed(refusal));
        }
        // A certificate is valid for the name, not for the IP address.
        let seed = if self.has_tls { address.to_owned() } else { ip.to_string() };
        Ok(self.admin(&seed)?.describe_cluster().await.map_or_else(Contact::Failed, Contact::Answered))
    }

    /// The client's refusal, if the address that a single broker advertises leads to another broker.
    async fn other_broker(&self) -> Result<Option<Error>> {
        let Some((id, seeds)) = &self.single_broker else { return Ok(None) };
        let answer = self.admin(seeds)?.describe_api_versions([*id]).await;
        Ok(answer.map_or_else(Some, |all| all.into_iter().find_map(|it| it.1.err())).filter(leads_elsewhere))
    }

    fn admin(&self, seeds: &str) -> Result<Admin> {
        let overrides = [("bootstrap.servers", seeds), (TIMEOUT, &milliseconds(self.time_limit))];
        Ok(self.context.client(&[], &overrides)?.admin())
    }
}
