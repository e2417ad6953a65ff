//! A blocking Kafka client for tests. It has one connection and sends only what the test asks for.

use std::{
    io::{ErrorKind, Read, Write},
    marker::PhantomData,
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use bytes::Bytes;
use ottla_protocol::{Encoder, Piece, Request, Str, decode_correlation_id, decode_response, encode_request};

/// How long to wait for an answer. No normal answer takes nearly as long, so only a hang reaches this
/// timeout.
const PATIENCE: Duration = Duration::from_secs(60);

/// A connection to a broker.
///
/// It is only for tests, so its functions panic if anything fails.
#[derive(Debug)]
pub struct TestClient {
    stream: TcpStream,
    next_correlation_id: i32,
}

/// A sent request whose answer has not been received yet.
#[derive(Debug)]
#[must_use = "the answer must be received, or the next call gets it instead"]
pub struct Sent<R> {
    correlation_id: i32,
    version: i16,
    request: PhantomData<R>,
}

impl TestClient {
    /// Connects to a broker.
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap_or_else(|error| panic!("{address}: {error}"));
        stream.set_nodelay(true).expect("a socket takes nodelay");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket takes a timeout");
        stream.set_write_timeout(Some(PATIENCE)).expect("a socket takes a timeout");
        Self { stream, next_correlation_id: 1 }
    }

    /// The connection itself, for things that a normal Kafka client does not do.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// The client's own address, which the broker logs as the peer.
    pub fn local_address(&self) -> SocketAddr {
        self.stream.local_addr().expect("a connected socket has an address")
    }

    /// Sends a request and receives its answer.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let sent = self.send(version, request);
        self.receive(sent)
    }

    /// Sends a request without waiting for the answer, so that several can be pending.
    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> Sent<R> {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id += 1;
        self.write(&request_frame(correlation_id, version, request));
        Sent { correlation_id, version, request: PhantomData }
    }

    /// Receives the answer to a request. Answers come in the order of the requests.
    pub fn receive<R: Request>(&mut self, sent: Sent<R>) -> R::Response {
        let frame = self.receive_frame().unwrap_or_else(|| panic!("closed instead of a {}", R::NAME));
        let correlation_id = decode_correlation_id(&frame).expect("an answer has a correlation id");
        assert_eq!(correlation_id, sent.correlation_id, "the answer to another request");
        let (_, response) = decode_response::<R::Response>(&frame, sent.version)
            .unwrap_or_else(|error| panic!("{} version {}: {error}", R::NAME, sent.version));
        response
    }

    /// Sends a frame, preceded by its length.
    pub fn send_frame(&mut self, frame: &[u8]) {
        let len = i32::try_from(frame.len()).expect("a frame fits its length");
        self.write(&[&len.to_be_bytes()[..], frame].concat());
    }

    /// Sends raw bytes.
    pub fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the broker reads");
    }

    /// Receives a frame, without its length. `None` if the broker has closed the connection.
    pub fn receive_frame(&mut self) -> Option<Bytes> {
        let mut len = [0; 4];
        if !self.read(&mut len) {
            return None;
        }
        let len = usize::try_from(i32::from_be_bytes(len)).expect("a frame has a length");
        let mut frame = Vec::new();
        let read = (&self.stream).take(len as u64).read_to_end(&mut frame).expect("the broker answers");
        assert_eq!(read, len, "a frame was cut off");
        Some(frame.into())
    }

    /// Whether data has arrived that has not been received yet.
    pub fn has_answer(&self) -> bool {
        self.stream.set_nonblocking(true).expect("a socket need not block");
        let peeked = self.stream.peek(&mut [0]);
        self.stream.set_nonblocking(false).expect("a socket may block");
        peeked.is_ok_and(|bytes| bytes > 0)
    }

    /// Waits until the broker closes the connection, and panics if it answers instead.
    pub fn expect_close(&mut self) {
        if let Some(frame) = self.receive_frame() {
            panic!("an answer of {} bytes instead of a close", frame.len());
        }
    }

    /// Reads the length of a frame. Returns false if the connection is closed.
    fn read(&mut self, into: &mut [u8; 4]) -> bool {
        match self.stream.read_exact(into) {
            Ok(()) => true,
            // If a broker closes a connection with unread bytes, the connection is reset.
            Err(error) => match error.kind() {
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => false,
                _ => panic!("the broker neither answers nor closes the connection: {error}"),
            },
        }
    }
}

/// The frame of a request, preceded by its length.
pub fn request_frame<R: Request>(correlation_id: i32, version: i16, request: &R) -> Vec<u8> {
    let mut out = Encoder::new();
    encode_request(&mut out, correlation_id, Some(&Str::from("test")), version, request)
        .unwrap_or_else(|error| panic!("{} version {version}: {error}", R::NAME));
    let mut bytes = Vec::with_capacity(out.len());
    for piece in out.finish() {
        match piece {
            Piece::Bytes(piece) => bytes.extend_from_slice(&piece),
            Piece::External { .. } => panic!("a request contains its records"),
        }
    }
    bytes
}
