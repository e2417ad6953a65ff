//! A TCP proxy that simulates network faults.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use crate::{
    cutter::{Cut, Cutter},
    port::TcpPort,
    runtime_thread::RuntimeThread,
};

/// The size of a read.
const READ_BYTES: usize = 16 * 1024;
/// How many reads per direction may be delayed at the same time. Further data waits in the sender's operating
/// system.
const WAITING_MAX: usize = 256;
/// How many writes per second a rate limit is divided into, for an even flow.
const STEPS_PER_SECOND: u32 = 50;
/// Delays of the timer up to this time are compensated, so that the actual rate matches the limit.
const LATE_MAX: Duration = Duration::from_millis(5);

/// The direction of data through the proxy.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// A TCP proxy on a port of 127.0.0.1. At first, it forwards everything. You can change its behaviour at any
/// time. Dropping it resets its connections.
///
/// To use it for a node, advertise its address to clients:
///
/// ```
/// use std::time::Duration;
/// use ottla_testing::{Cluster, Direction, Proxy};
///
/// let cluster = Cluster::builder().nodes(3).start();
/// let proxy = Proxy::to(cluster.address(2));
/// cluster.advertise(2, proxy.address());
/// proxy.delay(Direction::ToClient, Duration::from_millis(200));
/// ```
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<SharedProxy>,
    port: Arc<tokio::sync::Mutex<TcpPort>>,
    /// Always false: the port is never paused.
    paused: watch::Sender<bool>,
    thread: RuntimeThread,
}

/// The traffic of a [`Proxy`] since its start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ProxyCounts {
    /// The number of accepted connections.
    pub connections_opened: u64,
    /// The number of currently open connections.
    pub connections_open: u64,
    /// The number of bytes sent to the server.
    pub bytes_to_server: u64,
    /// The number of bytes sent to clients.
    pub bytes_to_client: u64,
}

#[derive(Debug)]
struct SharedProxy {
    server: Mutex<SocketAddr>,
    swallow: watch::Sender<bool>,
    to_server: Flow,
    to_client: Flow,
    cutter: Cutter,
    connections_opened: AtomicU64,
    connections_open: AtomicU64,
}

/// The behaviour of one direction.
#[derive(Debug)]
struct Flow {
    mode: Mutex<Mode>,
    /// How often connections were half-closed.
    half_closes: watch::Sender<u64>,
    bytes: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Mode {
    delay: Duration,
    bytes_per_second: Option<u64>,
    write_bytes_max: Option<usize>,
    corrupt_at: Option<u64>,
}

impl Proxy {
    /// Starts a proxy that forwards connections to this address.
    pub fn to(server: SocketAddr) -> Self {
        let thread = RuntimeThread::start("proxy");
        let flow =
            || Flow { mode: Mutex::default(), half_closes: watch::Sender::new(0), bytes: AtomicU64::new(0) };
        let shared = Arc::new(SharedProxy {
            server: Mutex::new(server),
            swallow: watch::Sender::new(false),
            to_server: flow(),
            to_client: flow(),
            cutter: Cutter::new(),
            connections_opened: AtomicU64::new(0),
            connections_open: AtomicU64::new(0),
        });
        let port = thread.run(async { TcpPort::new() });
        let address = port.address();
        let port = Arc::new(tokio::sync::Mutex::new(port));
        let proxy = Self { address, shared, port, paused: watch::Sender::new(false), thread };
        proxy.accept();
        proxy
    }

    /// The address on which the proxy listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Forwards new connections to another address, such as that of a restarted server. Existing connections
    /// stay.
    pub fn set_server(&self, server: SocketAddr) {
        *self.shared.server.lock() = server;
    }

    /// Resets all current connections, on both sides.
    pub fn cut(&self) {
        let cutter = self.shared.cutter.clone();
        self.thread.run(async move { cutter.cut().await });
    }

    /// Refuses new connections. Existing ones stay.
    pub fn refuse(&self) {
        let port = self.port.clone();
        self.thread.run(async move { port.lock().await.close().await });
    }

    /// Accepts connections again after [`Proxy::refuse`].
    pub fn accept(&self) {
        let port = self.port.clone();
        let shared = self.shared.clone();
        let paused = self.paused.subscribe();
        self.thread.run(async move {
            port.lock().await.open(paused, move |stream| {
                let cut = shared.cutter.subscribe();
                serve(shared.clone(), stream, cut)
            });
        });
    }

    /// Drops all data from both sides from now on. New connections are accepted, but the server does not see
    /// them. When this is turned off, all connections are reset, because some of their data is missing.
    pub fn swallow(&self, swallow: bool) {
        let before = self.shared.swallow.send_replace(swallow);
        if before && !swallow {
            self.cut();
        }
    }

    /// Delays all data in one direction.
    pub fn delay(&self, direction: Direction, delay: Duration) {
        self.shared.flow(direction).mode.lock().delay = delay;
    }

    /// Limits the bytes per second and connection in one direction. `None` removes the limit.
    ///
    /// # Panics
    /// If the limit is 0: use [`Proxy::swallow`] instead.
    #[track_caller]
    pub fn limit(&self, direction: Direction, bytes_per_second: Option<u64>) {
        assert_ne!(bytes_per_second, Some(0), "a limit of 0 forwards nothing: use `swallow`");
        self.shared.flow(direction).mode.lock().bytes_per_second = bytes_per_second;
    }

    /// Limits the size of each write in one direction, in bytes. `None` removes the limit.
    ///
    /// # Panics
    /// If the limit is 0: use [`Proxy::swallow`] instead.
    #[track_caller]
    pub fn chop(&self, direction: Direction, write_bytes_max: Option<usize>) {
        assert_ne!(write_bytes_max, Some(0), "writes of 0 bytes forward nothing: use `swallow`");
        self.shared.flow(direction).mode.lock().write_bytes_max = write_bytes_max;
    }

    /// Inverts one byte of each connection in one direction, at this offset from the start of the connection.
    /// Connections that are past this offset are not affected. `None` turns it off.
    pub fn corrupt(&self, direction: Direction, offset: Option<u64>) {
        self.shared.flow(direction).mode.lock().corrupt_at = offset;
    }

    /// Half-closes all current connections in one direction, as if the sender had closed its side. The other
    /// direction continues.
    pub fn half_close(&self, direction: Direction) {
        self.shared.flow(direction).half_closes.send_modify(|times| *times += 1);
    }

    /// The traffic since the start.
    pub fn counts(&self) -> ProxyCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ProxyCounts {
            connections_opened: load(&self.shared.connections_opened),
            connections_open: load(&self.shared.connections_open),
            bytes_to_server: load(&self.shared.to_server.bytes),
            bytes_to_client: load(&self.shared.to_client.bytes),
        }
    }
}

impl SharedProxy {
    fn flow(&self, direction: Direction) -> &Flow {
        match direction {
            Direction::ToServer => &self.to_server,
            Direction::ToClient => &self.to_client,
        }
    }
}

/// Counts a connection until it is dropped.
struct Open(Arc<SharedProxy>);

impl Open {
    fn new(shared: &Arc<SharedProxy>) -> Self {
        shared.connections_opened.fetch_add(1, Ordering::Relaxed);
        shared.connections_open.fetch_add(1, Ordering::Relaxed);
        Self(shared.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.connections_open.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn serve(shared: Arc<SharedProxy>, client: TcpStream, mut cut: Cut) {
    let open = Open::new(&shared);
    // The connection is reset unless both sides end normally.
    let mut client = Side::new(client);
    tokio::select! {
        biased;
        () = cut.wait() => {}
        () = join(&shared, &mut client) => {}
    }
    // Close the connection before reporting that it has ended.
    drop(client);
    drop(open);
    drop(cut);
}

/// One side of a connection. Dropping it resets the connection unless both sides have ended normally.
struct Side {
    stream: TcpStream,
    orderly: bool,
}

impl Side {
    fn new(stream: TcpStream) -> Self {
        // This only fails if the peer has disconnected.
        let _ = stream.set_nodelay(true);
        Self { stream, orderly: false }
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        if !self.orderly {
            // This only fails if the peer has disconnected.
            let _ = self.stream.set_zero_linger();
        }
    }
}

/// Connects a client to the server until both have ended, or one has failed.
async fn join(shared: &SharedProxy, client: &mut Side) {
    if *shared.swallow.borrow() {
        return swallow(client).await;
    }
    let server = *shared.server.lock();
    let Ok(server) = TcpStream::connect(server).await else { return };
    let mut server = Side::new(server);
    let (from_client, to_client) = client.stream.split();
    let (from_server, to_server) = server.stream.split();
    let forth = pump(shared, &shared.to_server, from_client, to_server);
    let back = pump(shared, &shared.to_client, from_server, to_client);
    let orderly = tokio::try_join!(forth, back).is_ok();
    client.orderly = orderly;
    server.orderly = orderly;
}

async fn swallow(client: &mut Side) {
    let mut buffer = vec![0; READ_BYTES];
    while client.stream.read(&mut buffer).await.is_ok_and(|bytes| bytes > 0) {}
    client.orderly = true;
}

/// Forwards data from one side to the other until the sender has ended.
async fn pump(shared: &SharedProxy, flow: &Flow, from: ReadHalf<'_>, to: WriteHalf<'_>) -> io::Result<()> {
    let half_closes = flow.half_closes.subscribe();
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    tokio::try_join!(receive(shared, flow, from, sender), send(flow, half_closes, receiver, to))?;
    Ok(())
}

async fn receive(
    shared: &SharedProxy,
    flow: &Flow,
    mut from: ReadHalf<'_>,
    waiting: mpsc::Sender<(Instant, Vec<u8>)>,
) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let bytes = from.read(&mut buffer).await?;
        if bytes == 0 {
            return Ok(());
        }
        let due = Instant::now() + flow.mode.lock().delay;
        if !*shared.swallow.borrow() && waiting.send((due, buffer[..bytes].to_vec())).await.is_err() {
            return Ok(());
        }
    }
}

async fn send(
    flow: &Flow,
    mut half_closes: watch::Receiver<u64>,
    mut waiting: mpsc::Receiver<(Instant, Vec<u8>)>,
    mut to: WriteHalf<'_>,
) -> io::Result<()> {
    let pass = async {
        let mut offset = 0;
        let mut paced = Instant::now();
        while let Some((due, bytes)) = waiting.recv().await {
            sleep_until(due).await;
            write(flow, &mut to, bytes, &mut offset, &mut paced).await?;
        }
        Ok::<_, io::Error>(())
    };
    let passed = tokio::select! {
        passed = pass => passed.map(|()| true),
        // The sender of this channel lives as long as the flow.
        _ = half_closes.changed() => Ok(false),
    };
    let all = passed?;
    to.shutdown().await?;
    if !all {
        while waiting.recv().await.is_some() {}
    }
    Ok(())
}

/// Writes bytes according to the current behaviour. `offset` is the position of the first byte in the stream.
/// `paced` is the earliest time for the next write if there is a rate limit.
async fn write(
    flow: &Flow,
    to: &mut WriteHalf<'_>,
    mut bytes: Vec<u8>,
    offset: &mut u64,
    paced: &mut Instant,
) -> io::Result<()> {
    let mut written = 0;
    while written < bytes.len() {
        let mode = *flow.mode.lock();
        let at = mode.corrupt_at.and_then(|at| usize::try_from(at.checked_sub(*offset)?).ok());
        let mut len = (bytes.len() - written).min(mode.write_bytes_max.unwrap_or(usize::MAX));
        if let Some(rate) = mode.bytes_per_second {
            len = len.min(usize::try_from(rate / u64::from(STEPS_PER_SECOND)).unwrap_or(usize::MAX).max(1));
        }
        let piece = &mut bytes[written..written + len];
        if let Some(byte) = at.and_then(|at| piece.get_mut(at)) {
            *byte = !*byte;
        }
        // Count first, so that the receiver sees correct numbers when it has the data.
        flow.bytes.fetch_add(len as u64, Ordering::Relaxed);
        to.write_all(piece).await?;
        written += len;
        *offset += len as u64;
        match mode.bytes_per_second {
            Some(rate) => {
                let now = Instant::now();
                let earliest = now.checked_sub(LATE_MAX).unwrap_or(now);
                *paced = (*paced).max(earliest) + Duration::from_secs_f64(len as f64 / rate as f64);
                sleep_until(*paced).await;
            }
            // Let the other side read, so that small writes arrive as small reads.
            None if mode.write_bytes_max.is_some() => tokio::task::yield_now().await,
            None => {}
        }
    }
    Ok(())
}
