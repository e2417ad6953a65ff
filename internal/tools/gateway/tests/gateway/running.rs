//! A gateway on a thread of the test.

use std::{
    net::{SocketAddr, TcpListener},
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_gateway::{Config, Gateway, Links};
use ottla_testing::Cluster;
use ottla_testing_internal::TestClient;
use tokio::sync::oneshot;

/// A gateway with the smallest budget and three ports for brokers. It serves until it is dropped.
pub struct Running {
    pub addresses: Vec<SocketAddr>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Running {
    pub fn start(seed: SocketAddr, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config {
            listeners: (0..4).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect(),
            advertise: None,
            tls: None,
            takes_login_from: Box::new(|_| true),
            seeds: vec![seed.to_string()],
            links: links(&[]),
            state: None,
            memory_bytes: 32 << 20,
            patience: Duration::from_secs(60),
        };
        change(&mut config);
        let addresses = config.listeners.iter().map(|it| it.local_addr().unwrap()).collect();
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(|| {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                Gateway::new(config).unwrap().spawn();
                let _ = stopped.await;
            });
        });
        Self { addresses, thread: Some((stop, thread)) }
    }

    /// Connects to the bootstrap port, which is 0, or to one after it.
    pub fn client(&self, port: usize) -> TestClient {
        TestClient::connect(self.addresses[port])
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let (stop, thread) = self.thread.take().unwrap();
        drop(stop);
        thread.join().unwrap();
    }
}

/// A cluster whose topic `t` has three partitions, a gateway, and a client that reaches broker 1 through it.
pub fn start(nodes: u16) -> (Cluster, Running, TestClient) {
    let cluster = Cluster::builder().nodes(nodes).topic("t", 3).start();
    let gateway = Running::start(cluster.address(1), |_| {});
    let client = gateway.client(0);
    (cluster, gateway, client)
}

pub fn links(properties: &[(&str, &str)]) -> Links {
    Links::new(&ottla_client::config::Config::from_properties(properties.iter().copied()).unwrap()).unwrap()
}
