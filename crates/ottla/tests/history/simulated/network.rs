//! The network between clients and brokers. It delays bytes, and breaks connections.

use std::{io, net::SocketAddr, sync::Arc};

use ottla_client::config::Dialer;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split},
    net::TcpStream,
    sync::watch,
    time::sleep,
};

use crate::history::run::Dice;

/// The name under which all brokers advertise themselves. The port is the number of the broker, plus one.
pub const HOST: &str = "broker";

pub struct Network {
    /// The address of each broker, while clients can reach it.
    routes: Vec<watch::Sender<Option<SocketAddr>>>,
    dice: Dice,
    latency_ms_max: usize,
    /// A connection breaks at one of this many reads.
    breaks_one_in: usize,
    /// It stalls for up to a second at one of this many reads.
    stalls_one_in: usize,
}

pub fn port(broker: usize) -> u16 {
    broker as u16 + 1
}

impl Network {
    pub fn new(brokers: usize, dice: &Dice) -> Arc<Self> {
        Arc::new(Self {
            routes: (0..brokers).map(|_| watch::Sender::new(None)).collect(),
            dice: Dice::new(dice.seed()),
            latency_ms_max: dice.pick(&[0, 3, 20]),
            breaks_one_in: dice.pick(&[30, 100, 1000]),
            stalls_one_in: dice.pick(&[10, 30, 1000]),
        })
    }

    /// Breaks all connections to a broker. From now on, no byte of them arrives.
    pub fn route(&self, broker: usize, address: Option<SocketAddr>) {
        self.routes[broker].send_replace(address);
    }

    pub fn seeds(&self) -> Vec<String> {
        (0..self.routes.len()).map(|broker| format!("{HOST}:{}", port(broker))).collect()
    }

    pub fn dialer(self: &Arc<Self>) -> Dialer {
        let network = self.clone();
        Dialer::new(move |_, port| network.clone().connect(usize::from(port) - 1))
    }

    async fn connect(self: Arc<Self>, broker: usize) -> io::Result<DuplexStream> {
        let mut route = self.routes[broker].subscribe();
        let address = route.borrow_and_update().ok_or(io::ErrorKind::ConnectionRefused)?;
        let (from_broker, to_broker) = TcpStream::connect(address).await?.into_split();
        let (client, relay) = duplex(64 << 10);
        let (from_client, to_client) = split(relay);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = route.changed() => {}
                _ = self.forward(from_client, to_broker) => {}
                _ = self.forward(from_broker, to_client) => {}
            }
        });
        Ok(client)
    }

    async fn forward(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(64 << 10);
        while from.read_buf(&mut bytes).await? > 0 && !self.dice.one_in(self.breaks_one_in) {
            if self.latency_ms_max > 0 {
                sleep(self.dice.time(self.latency_ms_max)).await;
            }
            if self.dice.one_in(self.stalls_one_in) {
                sleep(self.dice.time(1000)).await;
            }
            to.write_all(&bytes).await?;
            bytes.clear();
        }
        Ok(())
    }
}
