//! An address that behaves like that of a process which is killed, stopped and started again.

use std::{
    io,
    net::{self, SocketAddr},
    pin::pin,
    time::Duration,
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{oneshot, watch},
    task::{JoinHandle, JoinSet},
    time::sleep,
};

use crate::{KafkaBroker, relay::relay};

/// The number of connections that wait until they are accepted.
const BACKLOG: u32 = 1024;
/// The pause after accepting has failed, most likely for lack of file descriptors.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// The server behind a port.
#[derive(Clone, Debug)]
pub struct Upstream {
    pub address: SocketAddr,
    /// `None` for another protocol, whose bytes are only copied.
    pub kafka: Option<KafkaBroker>,
}

/// An address for clients. Its functions need a runtime.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    socket: Option<Socket>,
    is_frozen: watch::Sender<bool>,
}

#[derive(Debug)]
enum Socket {
    /// It listens, but nobody accepts yet.
    New(net::TcpListener),
    /// Dropping the sender ends the task.
    Open(oneshot::Sender<()>, JoinHandle<()>),
    /// It does not listen. So connections are refused, but no other program gets the port.
    Reserved(TcpSocket),
}

impl Port {
    /// Takes over a bound socket. Its clients wait until the port [opens](Self::open).
    pub fn new(listener: net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        Ok(Self { address, socket: Some(Socket::New(listener)), is_frozen: watch::Sender::new(false) })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Relays new connections to a server. The port must be new or closed.
    ///
    /// # Errors
    /// If another program has taken the address.
    pub fn open(&mut self, upstream: Upstream) -> io::Result<()> {
        let listener = match self.socket.take() {
            Some(Socket::New(listener)) => TcpListener::from_std(listener)?,
            Some(Socket::Reserved(socket)) => socket.listen(BACKLOG)?,
            Some(Socket::Open(..)) | None => reserve(self.address)?.listen(BACKLOG)?,
        };
        self.set_frozen(false);
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(accept(listener, upstream, self.is_frozen.subscribe(), stopped));
        self.socket = Some(Socket::Open(stop, task));
        Ok(())
    }

    /// Closes all connections, and refuses new ones.
    pub async fn close(&mut self) {
        if let Some(Socket::Open(stop, task)) = self.socket.take_if(|it| matches!(it, Socket::Open(..))) {
            drop(stop);
            // A task that panicked has already reported that.
            let _ = task.await;
            // macOS drops the connections to a reserved port, instead of refusing them.
            if cfg!(target_os = "linux") {
                // `open` tries again, and reports the error.
                self.socket = reserve(self.address).ok().map(Socket::Reserved);
            }
        }
    }

    /// Stops or continues the relaying. Connections stay open, and new ones succeed.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.send_replace(is_frozen);
    }
}

/// Plays a load balancer: relays each connection to the address that `choose` has for it, or closes it.
pub fn balance<F: Future<Output = Option<SocketAddr>> + Send + 'static>(
    listener: net::TcpListener,
    choose: impl Fn() -> F + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    Ok(tokio::spawn(async move {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                sleep(FAILURE_PAUSE).await;
                continue;
            };
            let choice = choose();
            tokio::spawn(async move {
                if let Some(address) = choice.await {
                    serve(client, Upstream { address, kafka: None }).await;
                }
            });
        }
    }))
}

fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

async fn accept(
    listener: TcpListener,
    upstream: Upstream,
    is_frozen: watch::Receiver<bool>,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            _ = &mut stopped => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    connections.spawn(unless_frozen(is_frozen.clone(), serve(client, upstream.clone())));
                }
                Err(_) => sleep(FAILURE_PAUSE).await,
            },
        }
    }
    // A child process that the test is just starting has a copy of the socket, which would go on listening. Only Linux has this call.
    let _ = rustix::net::shutdown(&listener, rustix::net::Shutdown::Read);
    connections.shutdown().await;
}

/// Runs a task, but does not poll it while the port is frozen.
async fn unless_frozen(mut is_frozen: watch::Receiver<bool>, task: impl Future<Output = ()>) {
    let mut task = pin!(task);
    loop {
        let may_run = !*is_frozen.borrow_and_update();
        tokio::select! {
            biased;
            changed = is_frozen.changed() => if changed.is_err() { return },
            () = &mut task, if may_run => return,
        }
    }
}

async fn serve(mut client: TcpStream, upstream: Upstream) {
    let relaying = async {
        let mut server = TcpStream::connect(upstream.address).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        match &upstream.kafka {
            Some(broker) => relay(&mut client, &mut server, broker).await,
            None => copy_bidirectional(&mut client, &mut server).await.map(drop),
        }
    };
    if let Err(error) = relaying.await {
        tracing::debug!("a relayed connection ended: {error}");
    }
}
