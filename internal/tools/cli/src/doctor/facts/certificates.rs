//! Reads when the certificate at each address expires. It needs no trust, so it also works after the expiry.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream};
use ottla_outbound::{Expiry, UnixTime, presented_certificates};
use tokio::{net::TcpStream, time::timeout};

use super::network::{Contact, Network, VISITS_MAX};

/// The certificates of the bootstrap and advertised addresses.
pub struct Certificates {
    /// The earliest expiry in the chain of each address, with the subject of that certificate. Empty without TLS.
    pub presented: BTreeMap<String, (Expiry, String)>,
    /// The time, in seconds since 1970.
    pub now: i64,
}

impl Certificates {
    /// Begins a handshake with each open address. Other checks report the addresses at which that fails.
    pub async fn read(network: &Network, time_limit: Duration) -> Self {
        let visits = network.visits.iter().filter(|_| network.protocol.ends_with("SSL"));
        let reads = stream::iter(visits).map(|(address, visit)| async move {
            let (ip, _) = visit.iter().flatten().find(|(_, it)| !matches!(it, Contact::Closed(_)))?;
            let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']);
            let read = async { presented_certificates(TcpStream::connect(ip).await?, host).await };
            Some((
                address.clone(),
                Expiry::of(&timeout(time_limit, read).await.ok()?.ok()?, UnixTime::now())?,
            ))
        });
        let presented: Vec<_> = reads.buffer_unordered(VISITS_MAX).collect().await;
        Self { presented: presented.into_iter().flatten().collect(), now: jiff::Timestamp::now().as_second() }
    }
}
