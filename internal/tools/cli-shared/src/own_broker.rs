//! The broker in the same container. Commands use it if the user names no cluster.
//!
//! Only the binary can read a broker's configuration, so it supplies the function that finds the broker.

use std::{net::SocketAddr, sync::OnceLock};

use ottla_client::config::Dialer;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;

use crate::client_properties::Pair;

/// Finds the broker. It gets the client properties that the user gave, of which later ones win.
pub type Finder = fn(&[(&str, &str)]) -> Option<OwnBroker>;

static FINDER: OnceLock<Finder> = OnceLock::new();

/// The way to one listener of the broker.
pub struct OwnBroker {
    /// The bootstrap address.
    pub seed: String,
    /// The address of the listener from inside the container.
    pub address: SocketAddr,
    /// The address that it advertises. It may work only outside, as with a port that is published under another number.
    pub advertised: Option<(String, u16)>,
    /// The client properties for its protocol and a login.
    pub properties: Vec<Pair>,
    /// Its certificate, and then the authorities for the other brokers of its cluster.
    pub certificates: Vec<CertificateDer<'static>>,
}

/// Sets the function for all commands of this process.
pub fn find_with(finder: Finder) {
    FINDER.get_or_init(|| finder);
}

impl OwnBroker {
    pub(crate) fn find(given: &[(&str, &str)]) -> Option<Self> {
        FINDER.get()?(given)
    }

    /// Connects to the listener in place of its advertised address.
    pub(crate) fn dialer(&self) -> Option<Dialer> {
        let advertised = self.advertised.clone()?;
        let inside = (self.address.ip().to_string(), self.address.port());
        Some(Dialer::new(move |host, port| {
            let wanted = (host, port);
            let target = if wanted == advertised { inside.clone() } else { wanted };
            async move {
                let stream = TcpStream::connect(target).await?;
                stream.set_nodelay(true)?;
                Ok(stream)
            }
        }))
    }
}
