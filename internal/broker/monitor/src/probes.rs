//! Whether the broker serves clients. Health checks and the heartbeat ask this.

use std::time::Duration;

use ottla_health::catalogue::NETWORK_THREAD_STUCK;
use ottla_storage::conditions::Case;
use tokio::{task::spawn_local, time::timeout};

use crate::{Monitor, Unavailable};

/// How long a healthy thread may take to answer.
const PING_TIMEOUT: Duration = Duration::from_secs(3);

impl Monitor {
    /// Checks that the network threads and the owner of the groups answer. The disk plays no part.
    pub async fn check_threads(&self) -> Result<(), Unavailable> {
        let (network, groups) = tokio::join!(self.check_network(), timeout(PING_TIMEOUT, self.groups.ping()));
        if network.is_ok() && groups == Ok(true) {
            Ok(())
        } else {
            Err(Unavailable(format!("a thread of the broker has not answered within {PING_TIMEOUT:?}")))
        }
    }

    /// Checks that the network threads answer, and raises a condition until they do. A busy thread answers in time, because the
    /// question does not queue behind its connections.
    pub async fn check_network(&self) -> Result<(), Unavailable> {
        let broker = self.broker.clone();
        let fault = match timeout(PING_TIMEOUT, broker.ping_threads()).await {
            Ok(true) => return Ok(()),
            Ok(false) => "has ended".into(),
            Err(_) => format!("has not answered within {PING_TIMEOUT:?}"),
        };
        let is_new = broker.conditions().cases(NETWORK_THREAD_STUCK.code).is_empty();
        broker.conditions().raise(&NETWORK_THREAD_STUCK, Case::of_broker(&format!("it {fault}")));
        if is_new {
            spawn_local(async move {
                if broker.ping_threads().await {
                    broker.conditions().clear(&NETWORK_THREAD_STUCK, "");
                }
            });
        }
        Err(Unavailable(format!("a network thread {fault}")))
    }

    /// Checks that a broker of a cluster is in touch with it, and that a single broker does not lack its lease.
    pub fn check_cluster(&self) -> Result<(), Unavailable> {
        if self.broker.env().lacks_lease() {
            Err(Unavailable("the broker cannot renew its lease in the bucket".into()))
        } else if self.broker.ownership().is_in_touch() {
            Ok(())
        } else {
            Err(Unavailable("the broker is out of touch with its cluster".into()))
        }
    }
}
