//! A blocking Kafka client for tests. It has one connection and sends only what the test asks for.

use std::{
    fmt::Debug,
    io::{self, ErrorKind, Read, Write},
    marker::PhantomData,
    net::{SocketAddr, TcpStream},
};

use bytes::Bytes;
use ottla_protocol::{Encoder, Piece, Request, Str, decode_correlation_id, decode_response, encode_request};

use crate::PATIENCE;

const CLIENT_ID: &str = "test";

/// A connection to a broker.
///
/// Its functions panic if anything fails. Those whose names start with `try_` return the errors of the connection.
#[derive(Debug)]
pub struct TestClient {
    socket: TcpStream,
    /// TLS over a second descriptor of the socket.
    pub(crate) tls: Option<Box<dyn Stream>>,
    next_correlation_id: i32,
    client_id: &'static str,
    /// The broker that must seal its records before each read.
    #[cfg(feature = "broker")]
    pub(crate) sealing: std::sync::Weak<ottla_engine::Broker>,
}

pub(crate) trait Stream: Read + Write + Debug + Send + Sync {}

impl<T: Read + Write + Debug + Send + Sync> Stream for T {}

/// A sent request whose answer has not been received yet.
#[derive(Debug)]
#[must_use = "the answer must be received, or the next call gets it instead"]
pub struct Sent<R> {
    correlation_id: i32,
    version: i16,
    request: PhantomData<R>,
}

impl TestClient {
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).unwrap_or_else(|error| panic!("{address}: {error}"))
    }

    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.set_write_timeout(Some(PATIENCE))?;
        Ok(Self {
            socket,
            tls: None,
            next_correlation_id: 1,
            client_id: CLIENT_ID,
            #[cfg(feature = "broker")]
            sealing: std::sync::Weak::new(),
        })
    }

    /// Sets the client id of its requests.
    #[must_use]
    pub fn named(self, client_id: &'static str) -> Self {
        Self { client_id, ..self }
    }

    /// The socket, for things that a normal Kafka client does not do.
    pub fn stream(&self) -> &TcpStream {
        &self.socket
    }

    /// The client's own address, which the broker logs as the peer.
    pub fn local_address(&self) -> SocketAddr {
        self.socket.local_addr().expect("a connected socket has an address")
    }

    /// Sends a request and receives its answer.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let sent = self.send(version, request);
        self.receive(sent)
    }

    pub fn try_call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        let sent = self.try_send(version, request)?;
        self.try_receive(sent)
    }

    /// Sends a request without waiting for the answer, so that several can be pending.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Sent<R> {
        match self.try_send(version, request) {
            Ok(sent) => sent,
            Err(error) => fail(R::NAME, &error),
        }
    }

    pub fn try_send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<Sent<R>> {
        #[cfg(feature = "broker")]
        crate::sealing::await_before(R::API_KEY, &self.sealing);
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id += 1;
        let frame = named_frame(self.client_id, correlation_id, version, request);
        self.transport().write_all(&frame)?;
        Ok(Sent { correlation_id, version, request: PhantomData })
    }

    /// Receives the answer to a request. Answers come in the order of the requests.
    pub fn receive<R: Request>(&mut self, sent: Sent<R>) -> R::Response {
        match self.try_receive(sent) {
            Ok(response) => response,
            Err(error) => fail(R::NAME, &error),
        }
    }

    pub fn try_receive<R: Request>(&mut self, sent: Sent<R>) -> io::Result<R::Response> {
        let frame = self.receive_answer(sent.correlation_id)?;
        match decode_response::<R::Response>(&frame, sent.version) {
            Ok((_, response)) => Ok(response),
            Err(error) => panic!("{} version {}: {error}", R::NAME, sent.version),
        }
    }

    /// Sends a frame, preceded by its length.
    pub fn send_frame(&mut self, frame: &[u8]) {
        let len = i32::try_from(frame.len()).expect("a frame fits its length");
        self.write(&[&len.to_be_bytes()[..], frame].concat());
    }

    /// Sends raw bytes.
    pub fn write(&mut self, bytes: &[u8]) {
        self.transport().write_all(bytes).expect("the broker reads");
    }

    /// Receives a frame, without its length. `None` if the broker has closed the connection.
    pub fn receive_frame(&mut self) -> Option<Bytes> {
        self.try_receive_frame().expect("the broker answers or closes the connection")
    }

    /// Whether data has arrived that has not been received yet.
    pub fn has_answer(&self) -> bool {
        self.socket.set_nonblocking(true).expect("a socket need not block");
        let peeked = self.socket.peek(&mut [0]);
        self.socket.set_nonblocking(false).expect("a socket may block");
        peeked.is_ok_and(|bytes| bytes > 0)
    }

    /// Waits until the broker closes the connection, and panics if it answers instead.
    pub fn expect_close(&mut self) {
        if let Some(frame) = self.receive_frame() {
            panic!("an answer of {} bytes instead of a close", frame.len());
        }
    }

    fn receive_answer(&mut self, correlation_id: i32) -> io::Result<Bytes> {
        let frame = self.try_receive_frame()?;
        let frame =
            frame.ok_or_else(|| io::Error::new(ErrorKind::UnexpectedEof, "closed instead of an answer"))?;
        let answered = decode_correlation_id(&frame).expect("an answer has a correlation id");
        assert_eq!(answered, correlation_id, "the answer to another request");
        Ok(frame)
    }

    fn try_receive_frame(&mut self) -> io::Result<Option<Bytes>> {
        let mut len = [0; 4];
        if let Err(error) = self.transport().read_exact(&mut len) {
            return match error.kind() {
                // If a broker closes a connection with unread bytes, the connection is reset.
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Ok(None),
                _ => Err(error),
            };
        }
        let mut frame = vec![0; usize::try_from(i32::from_be_bytes(len)).expect("a frame has a length")];
        self.transport().read_exact(&mut frame)?;
        Ok(Some(frame.into()))
    }

    fn transport(&mut self) -> &mut dyn Stream {
        match &mut self.tls {
            Some(tls) => tls,
            None => &mut self.socket,
        }
    }
}

fn fail(request: &str, error: &io::Error) -> ! {
    panic!("{request}: {error}")
}

/// The frame of a request, preceded by its length.
pub fn request_frame<R: Request>(correlation_id: i32, version: i16, request: &R) -> Vec<u8> {
    named_frame(CLIENT_ID, correlation_id, version, request)
}

fn named_frame<R: Request>(client_id: &str, correlation_id: i32, version: i16, request: &R) -> Vec<u8> {
    let mut out = Encoder::new();
    encode_request(&mut out, correlation_id, Some(&Str::from(client_id)), version, request)
        .unwrap_or_else(|error| panic!("{} version {version}: {error}", R::NAME));
    flatten(out)
}

fn flatten(mut out: Encoder) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(out.len());
    for piece in out.finish() {
        match piece {
            Piece::Bytes(piece) => bytes.extend_from_slice(&piece),
            Piece::External { .. } => panic!("a request contains its records"),
        }
    }
    bytes
}
