//! The address of a broker, and connecting to it.

use std::{fmt, io, net::SocketAddr, str::FromStr, time::Duration};

use tokio::{
    net::{TcpStream, lookup_host},
    time::{Instant, timeout},
};

use crate::error::{Error, ErrorKind};

/// A host and a port.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(crate) fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// Connects to the first address of the host name that accepts a connection. All addresses are tried
    /// (KIP-602). Each gets an equal share of the remaining time.
    ///
    /// # Errors
    /// `Retriable`: the name cannot be resolved, or no address accepted a connection in time.
    pub(crate) async fn connect(&self, within: Duration) -> Result<TcpStream, Error> {
        let failed = |source: io::Error| {
            Error::because(ErrorKind::Retriable, format!("cannot connect to {self}"), source)
        };
        let connecting = async {
            let until = Instant::now() + within;
            let behind: Vec<SocketAddr> = lookup_host((&*self.host, self.port)).await?.collect();
            let stream = first_of(&behind, until, async |address| TcpStream::connect(address).await).await?;
            // Each request is written as a whole, so delaying small packets has no benefit.
            stream.set_nodelay(true)?;
            Ok(stream)
        };
        match timeout(within, connecting).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(failed(error)),
            Err(_) => Err(failed(io::ErrorKind::TimedOut.into())),
        }
    }
}

/// Connects to the first address that accepts. Each address gets an equal share of the time that is left.
async fn first_of<T>(
    addresses: &[SocketAddr],
    until: Instant,
    connect: impl AsyncFn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    let mut last = io::Error::from(io::ErrorKind::NotFound);
    for (tried, address) in addresses.iter().enumerate() {
        let left = until.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        match timeout(share, connect(*address)).await {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl FromStr for Address {
    type Err = Error;

    /// Parses `host:port`, `[::1]:port`, or `PLAINTEXT://host:port` as in Java.
    fn from_str(text: &str) -> Result<Self, Error> {
        let wrong = || {
            let what =
                format!("{text:?} is not a valid broker address; give host:port, such as kafka-1:9092");
            Error::new(ErrorKind::Config, what)
        };
        let bare = text.trim();
        let bare = bare.strip_prefix("PLAINTEXT://").unwrap_or(bare);
        let (host, port) = bare.rsplit_once(':').ok_or_else(wrong)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(wrong)?;
        let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = match in_brackets {
            Some(host) => host,
            None if host.contains(':') => return Err(wrong()),
            None => host,
        };
        if host.is_empty() || host.contains(['/', ' ', '[', ']']) {
            return Err(wrong());
        }
        Ok(Self::new(host, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_address_is_tried_in_time() {
        let addresses: Vec<SocketAddr> = (1..=4).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let until = Instant::now() + Duration::from_secs(10);
        let connected = first_of(&addresses, until, async |address: SocketAddr| {
            if address.port() < 4 {
                std::future::pending::<()>().await;
            }
            Ok(address.port())
        });
        assert_eq!(connected.await.unwrap(), 4);
        assert!(Instant::now() < until);
    }

    #[test]
    fn addresses_are_parsed_in_all_usual_forms() {
        for (text, shown) in [
            ("kafka-1:9092", "kafka-1:9092"),
            (" 10.0.0.1:1 ", "10.0.0.1:1"),
            ("[::1]:9092", "[::1]:9092"),
            ("PLAINTEXT://broker:29092", "broker:29092"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), shown);
        }
        for wrong in [
            "",
            "kafka",
            "kafka:",
            ":9092",
            "kafka:0",
            "kafka:65536",
            "::1:9092",
            "SSL://kafka:9093",
            "a b:1",
        ] {
            let error = wrong.parse::<Address>().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(error.to_string().contains(&format!("{wrong:?}")), "{error}");
        }
    }
}
