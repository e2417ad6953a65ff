//! Sends heartbeats from another thread while the storage's thread is busy, for example with merging or compaction.
//!
//! That thread takes none of the storage's locks. It reads no roster, because only the storage's thread could act on one.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use super::{heartbeats::LEASE, lease::Lease};
use crate::{
    meta::{Lost, Meta},
    tasks::inherit,
};

const PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// The storage's thread is busy if it does not answer a probe within this time.
const BUSY_AFTER: Duration = Duration::from_millis(100);
/// After this time the thread counts as stuck. The heartbeats stop, so that other brokers take over.
const BUSY_MAX: Duration = Duration::from_secs(10);

/// Starts the other thread's task, and answers its probes. That task ends after this future is dropped.
pub(super) async fn answer_probes(meta: &Arc<dyn Meta>, lease: &Arc<Lease>) -> Result<Infallible, Lost> {
    let (sender, mut probes) = mpsc::channel(1);
    meta.spawn_on_heartbeat_thread(Box::pin(inherit(probe(meta.clone(), lease.clone(), sender))));
    while let Some(probe) = probes.recv().await {
        let _ = probe.send(());
    }
    Err(Lost("the thread for heartbeats has ended".into()))
}

async fn probe(meta: Arc<dyn Meta>, lease: Arc<Lease>, probes: mpsc::Sender<oneshot::Sender<()>>) {
    while timeout(PROBE_INTERVAL, probes.closed()).await.is_err() {
        let (probe, mut answer) = oneshot::channel();
        let began = Instant::now();
        let _ = probes.try_send(probe);
        while timeout(BUSY_AFTER, &mut answer).await.is_err() {
            let now = Instant::now();
            // A failure closes the connections, which the storage's thread then reports.
            if now < began + BUSY_MAX && meta.keep_alive().await.is_ok() {
                lease.extend_to(now + LEASE);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}
