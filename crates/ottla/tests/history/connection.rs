//! A blocking connection to a broker that may die at any moment.

use std::{
    any::Any,
    io::{self, ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use ottla_protocol::{ErrorCode, Request, decode_response};
use ottla_storage::{Clock, SystemClock};
use ottla_testing_internal::request_frame;

/// Only a broker that hangs takes this long.
const PATIENCE: Duration = Duration::from_secs(30);

/// Sees every request and every response, and may change it.
pub type Layer<'a> = &'a (dyn Fn(&mut dyn Any) + Sync);

/// The broker under test.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub address: SocketAddr,
    /// In a cluster, all brokers. A connection tries them in turn until one is responsible for its request.
    pub cluster: &'a [SocketAddr],
    pub layer: Layer<'a>,
    /// How long to wait for the end of a transaction.
    pub patience: Duration,
}

impl<'a> Target<'a> {
    pub fn new(address: SocketAddr) -> Self {
        Self { address, cluster: &[], layer: &|_| {}, patience: PATIENCE }
    }

    /// The broker must be alive: after its death, another program may have the port.
    pub fn connect(self) -> Connection<'a> {
        self.try_connect().unwrap()
    }

    pub fn try_connect(self) -> Outcome<Connection<'a>> {
        let stream = open(self.address)?;
        let side = open(self.address)?;
        Ok(Connection { target: self, stream, side, side_is_pending: false, delivery: Delivery::Once })
    }
}

fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Why a request did not succeed.
#[derive(Debug)]
pub enum Failure {
    /// The outcome is unknown.
    Disconnected,
    Refused(ErrorCode),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        assert!(
            !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
            "the broker does not answer"
        );
        Self::Disconnected
    }
}

pub type Outcome<T = ()> = Result<T, Failure>;

/// How a request reaches the broker.
#[derive(Clone, Copy, Debug)]
pub enum Delivery {
    Once,
    /// The first response is lost, and the client tries again.
    Repeated,
    /// The first attempt is on another connection, so the retry and later requests can overtake it.
    Racing,
}

pub struct Connection<'a> {
    target: Target<'a>,
    stream: TcpStream,
    /// Carries the first attempts of racing requests.
    side: TcpStream,
    side_is_pending: bool,
    pub delivery: Delivery,
}

impl Connection<'_> {
    /// Sends a request, and repeats it while the broker says that it is busy. `read` takes the error code and the
    /// result from the response.
    pub fn call<R: Request<Response: 'static> + 'static, T>(
        &mut self,
        version: i16,
        mut request: R,
        read: impl Fn(R::Response) -> (ErrorCode, T),
    ) -> Outcome<T> {
        const ELSEWHERE: [ErrorCode; 3] = [
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ];
        (self.target.layer)(&mut request);
        let frame = request_frame(0, version, &request);
        let clock = SystemClock::new();
        loop {
            match self.exchange::<R, T>(version, &frame, &read) {
                outcome if self.target.cluster.is_empty() => return outcome,
                Err(Failure::Refused(code)) if ELSEWHERE.contains(&code) => {}
                Err(Failure::Disconnected) => {}
                outcome => return outcome,
            }
            assert!(clock.monotonic() < PATIENCE, "no broker is responsible");
            thread::park_timeout(clock.monotonic() / 8);
            self.try_next_broker();
        }
    }

    fn try_next_broker(&mut self) {
        let Target { address, cluster, .. } = &mut self.target;
        *address = cluster[(cluster.iter().position(|it| it == address).unwrap() + 1) % cluster.len()];
        if let (Ok(stream), Ok(side)) = (open(*address), open(*address)) {
            self.stream = stream;
            self.side = side;
            self.side_is_pending = false;
        }
    }

    fn exchange<R: Request<Response: 'static>, T>(
        &mut self,
        version: i16,
        frame: &[u8],
        read: impl Fn(R::Response) -> (ErrorCode, T),
    ) -> Outcome<T> {
        const BUSY: [ErrorCode; 2] =
            [ErrorCode::CONCURRENT_TRANSACTIONS, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];
        self.send_lost_attempt(frame)?;
        let mut outcome = Err(Failure::Disconnected);
        self.wait_until(|this| {
            this.stream.write_all(frame)?;
            let (_, mut response) =
                decode_response::<R::Response>(&receive(&this.stream)?.into(), version).unwrap();
            (this.target.layer)(&mut response);
            let (code, result) = read(response);
            outcome = if code == ErrorCode::NONE { Ok(result) } else { Err(Failure::Refused(code)) };
            Ok(!BUSY.contains(&code))
        })?;
        outcome
    }

    /// Returns whether the condition became true in time.
    pub fn wait_until(&mut self, mut condition: impl FnMut(&mut Self) -> Outcome<bool>) -> Outcome<bool> {
        let clock = SystemClock::new();
        while !condition(self)? {
            if clock.monotonic() > self.target.patience {
                return Ok(false);
            }
            thread::park_timeout(Duration::from_millis(1) + clock.monotonic() / 8);
        }
        Ok(true)
    }

    fn send_lost_attempt(&mut self, frame: &[u8]) -> io::Result<()> {
        match self.delivery {
            Delivery::Once => Ok(()),
            Delivery::Repeated => {
                self.stream.write_all(frame)?;
                receive(&self.stream).map(drop)
            }
            Delivery::Racing => {
                if std::mem::replace(&mut self.side_is_pending, true) {
                    receive(&self.side)?;
                }
                self.side.write_all(frame)
            }
        }
    }
}

fn receive(mut stream: &TcpStream) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    stream.read_exact(&mut len)?;
    let len = u32::from_be_bytes(len) as usize;
    assert!(len < 16 << 20, "no request asks for {len} bytes");
    let mut frame = vec![0; len];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}
