//! The HTTP thread, which also runs the monitor. It starts before the broker and ends after it, so that probes get an answer all the time.

use std::{
    cell::RefCell,
    io,
    net::TcpListener,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_engine::{Broker, groups::Groups, headroom};
use ottla_monitor::{AlertConfig, Alerts, Monitor, StopCause};
use ottla_network::{ConnectionLimits, Passwords};
use ottla_storage::PeerService;
use tokio::{
    runtime::{Builder, Runtime},
    sync::mpsc,
    task::{LocalSet, spawn_local, yield_now},
    time::timeout,
};

use crate::{
    bootstrap::Bootstrap,
    cluster::calls::OtherBrokers,
    connection::{self, Answering, CertificateSource},
    guard::Access,
    login::TokenChecks,
    peer::{Port, Shortage},
    peer_service,
    service::Service,
    services::Services,
};

/// How long a stop waits for searches and changes on other threads. Only a storage that hangs makes them take longer.
const LAST_WORK_MAX: Duration = Duration::from_secs(3);
/// How long it then waits for those threads to end.
const THREADS_END_MAX: Duration = Duration::from_secs(1);

const STARTING: &str = "the broker is starting: it reads its data directory, or joins its cluster";

pub struct HttpConfig {
    pub access: Access,
    pub tokens: TokenChecks,
    pub bootstrap: Bootstrap,
    pub alerts: AlertConfig,
    /// `None` if the broker has no certificate.
    pub tls: Option<CertificateSource>,
    /// The most connections of each listener, without those of workers.
    pub connections_max: usize,
}

/// Why a start waits.
pub struct StartDelay {
    /// The answer to all requests. Anybody can read it.
    pub reason: &'static str,
    /// The error, if the start cannot use its bucket. One that lasts causes an alert.
    pub fault: Option<String>,
}

type LateListener = Pin<Box<dyn Future<Output = tokio::net::TcpListener> + Send>>;

enum Phase {
    AwaitingAddress(LateListener),
    Starting(Option<StartDelay>),
    Ready(Arc<Broker>, Groups, Arc<Passwords>, ConnectionLimits),
    /// With the reason, if the storage has asked for the stop.
    Stopping(Option<StopCause>),
}

/// A running server.
pub struct HttpServer {
    phases: mpsc::UnboundedSender<Phase>,
    thread: JoinHandle<()>,
}

impl HttpServer {
    /// Serves bound listeners. Until [`ready`](Self::ready), only `/healthz` succeeds.
    pub fn start(listeners: Vec<(Port, TcpListener)>, config: HttpConfig) -> io::Result<Self> {
        let runtime = new_runtime()?;
        let adopted = listeners.into_iter().map(|(port, listener)| Ok((port, adopt(&runtime, listener)?)));
        let listeners = adopted.collect::<io::Result<_>>()?;
        let (phases, changes) = mpsc::unbounded_channel();
        let thread = thread::Builder::new().name("http".into()).spawn(move || {
            ottla_budget::forbid_codecs_on_this_thread();
            let idle = LocalSet::new().block_on(&runtime, run(listeners, config, changes));
            // The connections are closed now. Work on other threads may still need the timers of this runtime.
            if let Some(idle) = idle {
                let _ = runtime.block_on(async { timeout(LAST_WORK_MAX, idle).await });
            }
            runtime.shutdown_timeout(THREADS_END_MAX);
        })?;
        Ok(Self { phases, thread })
    }

    /// Serves the main port as soon as this future has bound it.
    pub fn listen_later(&self, listener: LateListener) {
        let _ = self.phases.send(Phase::AwaitingAddress(listener));
    }

    /// Reports that the start waits, or goes on.
    pub fn starting(&self, delay: Option<StartDelay>) {
        let _ = self.phases.send(Phase::Starting(delay));
    }

    /// Reports that the broker serves clients. `passwords` and `limits` are those of its network.
    pub fn ready(
        &self,
        broker: &Arc<Broker>,
        groups: &Groups,
        passwords: &Arc<Passwords>,
        limits: &ConnectionLimits,
    ) {
        let _ =
            self.phases.send(Phase::Ready(broker.clone(), groups.clone(), passwords.clone(), limits.clone()));
    }

    /// Reports that the broker stops. Requests that have begun go on. A `fault` causes an alert.
    pub fn stopping(&self, fault: Option<StopCause>) {
        let _ = self.phases.send(Phase::Stopping(fault));
    }

    /// Closes all connections, and waits until the server has released the groups and ended its threads.
    pub fn shutdown(self) {
        drop(self.phases);
        // A thread that panicked has already reported that.
        let _ = self.thread.join();
    }
}

/// A runtime for an HTTP thread.
pub(crate) fn new_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().thread_name("http-worker").build()
}

pub(crate) fn adopt(runtime: &Runtime, listener: TcpListener) -> io::Result<tokio::net::TcpListener> {
    let _inside = runtime.enter();
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

/// Serves until the shutdown. Returns [`Services::idle`] if the broker has started.
async fn run(
    listeners: Vec<(Port, tokio::net::TcpListener)>,
    config: HttpConfig,
    mut phases: mpsc::UnboundedReceiver<Phase>,
) -> Option<impl Future<Output = ()>> {
    let services = RefCell::new(Err(STARTING));
    let service = Rc::new(Service {
        access: config.access,
        tokens: config.tokens,
        bootstrap: config.bootstrap,
        services,
    });
    let shared = service.clone();
    let answering: Answering = Rc::new(move |request, peer| {
        let service = shared.clone();
        Box::pin(async move { service.answer(request, &peer).await })
    });
    let shared = service.clone();
    let shortage: Shortage = Rc::new(move || shared.services.borrow().as_ref().is_ok_and(|it| it.is_short()));
    let shared = service.clone();
    let host = move || shared.services.borrow().as_ref().ok().map(|it| headroom(it.broker().env()).clone());
    let accept = move |port, listener| {
        let most = config.connections_max;
        let tls = config.tls.clone();
        spawn_local(connection::accept(
            listener,
            port,
            most,
            tls,
            answering.clone(),
            shortage.clone(),
            host.clone(),
        ));
    };
    listeners.into_iter().for_each(|(port, listener)| accept(port, listener));
    let mut idle = None;
    let alerts = Alerts::start(config.alerts);
    while let Some(phase) = phases.recv().await {
        match phase {
            Phase::AwaitingAddress(listener) => {
                let accept = accept.clone();
                spawn_local(async move { accept(Port::Main, listener.await) });
            }
            Phase::Starting(delay) => {
                *service.services.borrow_mut() = Err(delay.as_ref().map_or(STARTING, |it| it.reason));
                alerts.note_start_fault(delay.and_then(|it| it.fault));
            }
            Phase::Ready(broker, groups, passwords, limits) => {
                let monitor =
                    Monitor::start(broker.clone(), groups.clone(), alerts.clone(), Some(&OtherBrokers));
                let calls = broker.ownership().peers().serve(PeerService::Http);
                let services = Services::open(broker, groups, passwords, limits, monitor);
                spawn_local(peer_service::serve(Rc::downgrade(&services), calls));
                idle = Some(services.idle());
                *service.services.borrow_mut() = Ok(services);
            }
            // Changes of topics that requests have begun run on this thread.
            Phase::Stopping(fault) => {
                if let Ok(services) = service.services.replace(Err("the broker is stopping")) {
                    services.workers.stop();
                    // The shutdown may be next, and closes the connections that have not answered.
                    yield_now().await;
                    if let Some(cause) = fault {
                        services.monitor.report_stop(cause).await;
                    }
                    services.broker().controller().finish_topic_changes().await;
                } else if let Some(cause) = fault {
                    alerts.report_refused_start(cause).await;
                }
            }
        }
    }
    idle
}
