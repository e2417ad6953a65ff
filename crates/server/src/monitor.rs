//! Tells the monitor how the broker starts and stops. Without HTTP, the monitor gets a thread of its own.

use std::{
    io,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_engine::{Broker, groups::Groups};
use ottla_http::{HttpServer, StartDelay};
use ottla_monitor::{AlertConfig, Alerts, Monitor, StopCause};
use ottla_network::{ConnectionLimits, Passwords};
use tokio::{runtime::Builder, sync::mpsc, task::LocalSet};

/// How long a stop waits for the threads that write the file of alerts, or look up the receiver's name.
const THREADS_END_MAX: Duration = Duration::from_secs(1);

/// The thread that runs the monitor. Every broker has one.
pub(crate) enum MonitorHost {
    Http(HttpServer),
    /// For a broker whose configuration names no cluster. It cannot ask other brokers, even if a test gives it a cluster's storage.
    Own(mpsc::UnboundedSender<Phase>, JoinHandle<()>),
}

pub(crate) enum Phase {
    /// With the error, if the start cannot use its bucket.
    Starting(Option<String>),
    Ready(Arc<Broker>, Groups),
    Stopping(Option<StopCause>),
}

impl MonitorHost {
    pub(crate) fn without_http(config: AlertConfig) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().thread_name("monitor-worker").build()?;
        let (phases, changes) = mpsc::unbounded_channel();
        let thread = thread::Builder::new().name("monitor".into()).spawn(move || {
            ottla_budget::forbid_codecs_on_this_thread();
            LocalSet::new().block_on(&runtime, run(config, changes));
            runtime.shutdown_timeout(THREADS_END_MAX);
        })?;
        Ok(Self::Own(phases, thread))
    }

    pub(crate) fn starting(&self, delay: Option<StartDelay>) {
        match self {
            Self::Http(http) => http.starting(delay),
            Self::Own(phases, _) => _ = phases.send(Phase::Starting(delay.and_then(|it| it.fault))),
        }
    }

    pub(crate) fn ready(
        &self,
        broker: &Arc<Broker>,
        groups: &Groups,
        passwords: &Arc<Passwords>,
        limits: &ConnectionLimits,
    ) {
        match self {
            Self::Http(http) => http.ready(broker, groups, passwords, limits),
            Self::Own(phases, _) => _ = phases.send(Phase::Ready(broker.clone(), groups.clone())),
        }
    }

    /// A `fault` causes an alert.
    pub(crate) fn stopping(&self, fault: Option<StopCause>) {
        match self {
            Self::Http(http) => http.stopping(fault),
            Self::Own(phases, _) => _ = phases.send(Phase::Stopping(fault)),
        }
    }

    /// Waits until the thread has sent that alert, and released the groups.
    pub(crate) fn shutdown(self) {
        match self {
            Self::Http(http) => http.shutdown(),
            Self::Own(phases, thread) => {
                drop(phases);
                // A thread that panicked has already reported that.
                let _ = thread.join();
            }
        }
    }
}

async fn run(config: AlertConfig, mut phases: mpsc::UnboundedReceiver<Phase>) {
    let alerts = Alerts::start(config);
    let mut monitor = None;
    while let Some(phase) = phases.recv().await {
        match phase {
            Phase::Starting(fault) => alerts.note_start_fault(fault),
            Phase::Ready(broker, groups) => {
                monitor = Some(Monitor::start(broker, groups, alerts.clone(), None))
            }
            Phase::Stopping(fault) => match (monitor.take(), fault) {
                (Some(monitor), Some(cause)) => monitor.report_stop(cause).await,
                (None, Some(cause)) => alerts.report_refused_start(cause).await,
                (_, None) => {}
            },
        }
    }
}
