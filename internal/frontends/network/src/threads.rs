//! The network threads.
//!
//! Each one has its own tokio runtime, which runs the tasks of its connections, and its own [`BrokerHandle`]. The
//! listeners and the upkeep of transactions run on the first thread.

use std::{
    fmt, io,
    pin::pin,
    rc::Rc,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_engine::{Broker, BrokerHandle};
use tokio::{
    runtime::Builder,
    sync::{Semaphore, mpsc, oneshot, watch},
    task::{JoinSet, LocalSet, spawn_local},
    time::timeout,
};

use crate::{
    accept::{Acceptor, Incoming, Listener},
    connection_limits::ConnectionLimits,
    frame_memory::FrameMemory,
    gate::Gate,
    passwords::Passwords,
    probation::Probations,
    spool::Spool,
    thread::{NetworkThread, Task},
    when_woken::when_woken,
};

/// When the server stops, how long pending requests may take to be answered.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

/// The maximum number of network threads. A storage supports no more appenders, and would not wake fetches on
/// further threads.
const THREADS_MAX: usize = 62;

/// The limits of the network.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConfig {
    /// The number of network threads. Values outside 1 to 62 are set to the nearest limit.
    pub threads: usize,
    /// How many file descriptors connections may use. Storage fails if it gets none.
    pub sockets_max: usize,
}

/// The threads on which a protocol runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Threads {
    /// Its connections are spread over all of them.
    All,
    /// All its connections are on the last one.
    One,
}

/// The tasks of one thread, which a shutdown waits for.
struct Tasks {
    protocols: Vec<Task>,
}

/// The network threads before their start. Protocols add their listeners here.
pub struct Network {
    broker: Arc<Broker>,
    limits: ConnectionLimits,
    frames: FrameMemory,
    spool: Spool,
    passwords: Arc<Passwords>,
    /// The tasks that a shutdown cancels first.
    listeners: Vec<Task>,
    threads: Vec<Tasks>,
}

/// The running network threads.
#[derive(Debug)]
pub struct Server {
    threads: Vec<JoinHandle<()>>,
    /// Dropping it closes the listeners. The first thread then sends `stop`.
    listening: oneshot::Sender<()>,
    stop: watch::Sender<bool>,
}

impl Network {
    /// Prepares the threads of a broker.
    pub fn new(broker: &Arc<Broker>, config: NetworkConfig) -> Self {
        let idle = |_| Tasks { protocols: Vec::new() };
        Self {
            spool: Spool::new(broker.env().temporary_dirs()),
            broker: broker.clone(),
            passwords: Passwords::new(broker.clone()),
            limits: ConnectionLimits::new(broker.clone(), config.sockets_max),
            frames: FrameMemory::new(broker.settings().memory),
            listeners: Vec::new(),
            threads: (0..config.threads.clamp(1, THREADS_MAX)).map(idle).collect(),
        }
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The memory for the bytes that arrive.
    pub fn frames(&self) -> &FrameMemory {
        &self.frames
    }

    /// The file for frames that arrive slowly.
    pub fn spool(&self) -> &Spool {
        &self.spool
    }

    /// The password checks, for a protocol that has its own thread.
    pub fn passwords(&self) -> &Arc<Passwords> {
        &self.passwords
    }

    /// The limits of connections, for such a protocol.
    pub fn limits(&self) -> &ConnectionLimits {
        &self.limits
    }

    /// Adds a protocol. `serve` runs once on each of its threads. It must return soon after the last connection.
    pub fn add<A: Send + Sync + 'static, F: Future<Output = ()> + 'static>(
        &mut self,
        listeners: Vec<Listener<A>>,
        threads: Threads,
        serve: impl FnOnce(NetworkThread, Incoming<A>) -> F + Clone + Send + 'static,
    ) -> io::Result<()> {
        self.add_behind(None, listeners, threads, serve)
    }

    /// Like [`add`](Self::add). With a gate, the listeners take connections only while it is open.
    pub fn add_behind<A: Send + Sync + 'static, F: Future<Output = ()> + 'static>(
        &mut self,
        gate: Option<&Gate>,
        listeners: Vec<Listener<A>>,
        threads: Threads,
        serve: impl FnOnce(NetworkThread, Incoming<A>) -> F + Clone + Send + 'static,
    ) -> io::Result<()> {
        let first = if threads == Threads::One { self.threads.len() - 1 } else { 0 };
        let mut senders = Vec::new();
        for tasks in &mut self.threads[first..] {
            let (sender, handed) = mpsc::unbounded_channel();
            let serve = serve.clone();
            senders.push(sender);
            tasks.protocols.push(Box::new(move |thread| {
                let incoming = Incoming { handed, stopping: thread.stopping.clone() };
                Box::pin(serve(thread, incoming))
            }));
        }
        let waiting = Arc::new(Semaphore::new(self.broker.settings().memory.waiting_connections));
        let broker = self.broker.clone();
        let limits = self.limits.clone();
        let acceptor = Arc::new(Acceptor { broker, threads: senders, limits, waiting });
        for listener in listeners {
            self.listeners.push(acceptor.clone().task(listener, gate)?);
        }
        Ok(())
    }

    /// Starts the threads.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(self) -> io::Result<Server> {
        let (stop, stopping) = watch::channel(false);
        let (listening, closing) = oneshot::channel();
        let mut listeners = Some((self.listeners, closing, stop.clone()));
        let probations = Probations::new(self.broker.settings().memory.unauthenticated);
        let passwords = self.passwords;
        let mut threads = Vec::new();
        for (number, tasks) in self.threads.into_iter().enumerate() {
            let broker = self.broker.clone();
            let frames = self.frames.clone();
            let stopping = stopping.clone();
            let spool = self.spool.clone();
            let probations = probations.clone();
            let passwords = passwords.clone();
            // Without one of its threads, the broker would lose a part of the connections.
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let listeners = listeners.take();
            let run = move || {
                ottla_budget::forbid_codecs_on_this_thread();
                LocalSet::new().block_on(&runtime, async {
                    broker.metrics().network_threads.add_current();
                    if number == 0 {
                        spawn_local(broker.transactions().clone().keep_transactions());
                        spawn_local(broker.clone().follow_cluster());
                    }
                    let (handle, advances) = BrokerHandle::open(broker);
                    spawn_local(advances.run());
                    if let Some(task) = handle.appender().wake_task() {
                        spawn_local(task);
                    }
                    let handle = Rc::new(handle);
                    if number == 0 {
                        spawn_local(handle.clone().keep_queues());
                    }
                    let thread = NetworkThread { handle, frames, spool, probations, passwords, stopping };
                    if let Some((listeners, closing, stop)) = listeners {
                        spawn_local(listen(listeners, thread.clone(), closing, stop));
                    }
                    // The set polls this future whenever any of its tasks wakes.
                    when_woken(pin!(tasks.run(thread))).await;
                });
            };
            threads.push(thread::Builder::new().name(format!("network-{number}")).spawn(run)?);
        }
        Ok(Server { threads, listening, stop })
    }
}

impl Server {
    /// Stops accepting and reading, answers pending requests, and ends the threads. This blocks until they have ended.
    /// So do not call it on a network thread, or on the thread that runs the owner of the groups.
    pub fn shutdown(self) {
        drop(self.listening);
        for thread in self.threads {
            // A thread that panicked has already reported the panic.
            let _ = thread.join();
            // The first thread may have failed before it could tell the others.
            let _ = self.stop.send(true);
        }
    }
}

impl Tasks {
    async fn run(self, mut thread: NetworkThread) {
        let mut protocols = JoinSet::new();
        for task in self.protocols {
            protocols.spawn_local(task(thread.clone()));
        }
        tokio::select! {
            biased;
            _ = thread.stopping.wait_for(|stop| *stop) => {}
            // A protocol has failed. The end of its thread makes the broker's health check fail.
            _ = protocols.join_next() => {}
        }
        let last = async {
            while protocols.join_next().await.is_some() {}
            // Topic changes that requests started run on this thread, even if their connection is closed.
            thread.handle.broker().controller().finish_topic_changes().await;
        };
        let _ = timeout(LAST_ANSWERS, last).await;
    }
}

/// Runs the listeners until `closing` completes. Connections stop only afterwards, because their clients connect again at once.
/// Some of them would take a connection that closes without an answer for a sign of an old broker, or of TLS.
async fn listen(
    listeners: Vec<Task>,
    thread: NetworkThread,
    closing: oneshot::Receiver<()>,
    stop: watch::Sender<bool>,
) {
    let mut running = JoinSet::new();
    for task in listeners {
        running.spawn_local(task(thread.clone()));
    }
    let _ = closing.await;
    running.shutdown().await;
    let _ = stop.send(true);
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("threads", &self.threads.len()).finish_non_exhaustive()
    }
}
