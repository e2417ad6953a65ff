//! Whole connections to a broker in this process: frames, pipelining, slow bytes, and handshakes that stop anywhere.
//!
//! The first byte of an input selects the listener, and the second the size of the writes. The client sends the rest and
//! closes its side. The broker must then close too. Its responses must be whole and in order, and without the password
//! it must answer only the requests of the handshake.

use std::{
    io::{ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    panic,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use ottla_engine::rules::NameRules;
use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_network::Tls;
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Authority, Setup, TestBroker};

/// A listener without authentication.
pub const OPEN: u8 = 0;
/// A listener with SASL.
pub const SASL: u8 = 1;
/// A listener with TLS and SASL. The bytes follow a correct TLS handshake.
pub const SASL_IN_TLS: u8 = 2;
/// The same listener. The bytes take the place of the TLS handshake.
pub const RAW_TLS: u8 = 3;

/// The first bytes of SaslHandshake 0, after which frames have no headers.
const OLD_HANDSHAKE: [u8; 4] = [0, 17, 0, 0];

static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// The brokers deny everything, so no input changes what a later one finds.
static BROKERS: LazyLock<(Authority, [TestBroker; 3])> = LazyLock::new(|| {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let is_of_broker = thread::current().name().is_some_and(|name| name.starts_with("network-"));
        HAS_PANICKED.fetch_or(is_of_broker, Ordering::SeqCst);
        report(panic);
    }));
    let authority = Authority::new();
    let brokers = [OPEN, SASL, SASL_IN_TLS].map(|listener| {
        let mechanisms = if listener == OPEN { Vec::new() } else { SaslMechanism::ALL.into() };
        let setup = Setup {
            settings: &["authorizer.class.name=kafka.security.authorizer.AclAuthorizer"],
            security: ListenerSecurity {
                mechanisms,
                session: Some(Duration::from_secs(60)),
                ..ListenerSecurity::default()
            },
            tls: (listener == SASL_IN_TLS)
                .then(|| Arc::new(Tls::new(authority.server(), NameRules::default()))),
            users: &[("alice", "secret")],
            threads: 1,
            ..Setup::default()
        };
        TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup)
    });
    (authority, brokers)
});

/// Runs one connection. Returns the number of responses.
pub fn check_connection(data: &[u8]) -> usize {
    let [listener, piece, sent @ ..] = data else { return 0 };
    let listener = listener % 4;
    let piece = if *piece == 0 { usize::MAX } else { usize::from(*piece) };
    let (authority, brokers) = &*BROKERS;
    let address = brokers[usize::from(listener.min(SASL_IN_TLS))].address();
    let received = if listener == SASL_IN_TLS {
        let stream = authority.stream(address, None);
        exchange(&stream.sock.try_clone().unwrap(), stream, sent, piece)
    } else {
        let socket = TcpStream::connect(address).unwrap();
        exchange(&socket, &socket, sent, piece)
    };
    assert!(!HAS_PANICKED.load(Ordering::SeqCst), "the broker panicked");
    let Some(received) = received.filter(|_| listener != RAW_TLS) else { return 0 };
    let (responses, rest) = frames(&received);
    assert!(rest.is_empty(), "half a response");
    let may_enter = listener == OPEN || sent.windows(6).any(|bytes| bytes == b"secret");
    let mut requests = frames(sent).0.into_iter();
    for response in &responses {
        // A produce request with acks=0 has no response.
        let request =
            requests.find(|request| request.get(4..8) == response.get(..4)).expect("responses are in order");
        assert!(may_enter || matches!(request, [0, 17 | 18 | 36, ..]), "a response without authentication");
        if listener != OPEN && request.starts_with(&OLD_HANDSHAKE) {
            break;
        }
    }
    responses.len()
}

/// Sends the bytes, and receives until the end. `None` if the connection was reset, which can cut a response.
fn exchange(socket: &TcpStream, mut stream: impl Read + Write, sent: &[u8], piece: usize) -> Option<Vec<u8>> {
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    // The broker can close the connection at any point.
    let _ = sent.chunks(piece).try_for_each(|piece| stream.write_all(piece).map(|()| thread::yield_now()));
    let _ = socket.shutdown(Shutdown::Write);
    let mut received = Vec::new();
    match stream.read_to_end(&mut received).map_err(|error| error.kind()) {
        Ok(_) | Err(ErrorKind::UnexpectedEof) => Some(received),
        Err(ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            panic!("the broker does not close the connection")
        }
        Err(_) => None,
    }
}

/// The whole frames in some bytes, and the rest.
fn frames(mut bytes: &[u8]) -> (Vec<&[u8]>, &[u8]) {
    let mut frames = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk()
        && let Some((frame, rest)) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)
    {
        frames.push(frame);
        bytes = rest;
    }
    (frames, bytes)
}
