//! TLS for the generator, and the certificate of the brokers.
//!
//! The generator offers only TLS 1.3 and one cipher suite, so both brokers must use the same. It uses the
//! unbuffered API of rustls, because the buffered one reads only 4 KiB at a time.
//!
//! Invariant: a [`Session`] keeps no complete record after a read, because epoll would not report it.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpStream},
    sync::Arc,
    time::Duration,
};

use ottla_bench_harness::failure::{Doing, Result};
use rustls::{
    ClientConfig, RootCertStore,
    client::UnbufferedClientConnection,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, pem::PemObject},
    unbuffered::{ConnectionState, UnbufferedStatus},
};

/// The maximum number of bytes that one read takes from the socket.
pub const READ_MAX: usize = 256 << 10;
/// The maximum number of bytes of plaintext in a record.
const RECORD_MAX: usize = 16 << 10;
/// The bytes that TLS 1.3 adds to a record: header, content type and tag.
const RECORD_OVERHEAD: usize = 5 + 1 + 16;
/// Enough bytes for any handshake message of the client, including a key update.
const HANDSHAKE_MAX: usize = 4 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// A new key and its self-signed certificate for the loopback address, in PEM.
pub fn keystore() -> Result<String> {
    let certified = rcgen::generate_simple_self_signed([Ipv4Addr::LOCALHOST.to_string()])
        .doing("create a certificate")?;
    Ok(certified.signing_key.serialize_pem() + &certified.cert.pem())
}

/// The settings of a client that trusts only the certificate in a [`keystore`].
pub fn trusting(keystore: &str) -> Result<Arc<ClientConfig>> {
    let certificate =
        CertificateDer::from_pem_slice(keystore.as_bytes()).doing("read the broker's certificate")?;
    let mut roots = RootCertStore::empty();
    roots.add(certificate).doing("trust the broker's certificate")?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .doing("configure TLS")?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

/// The algorithms of ring, with only one cipher suite.
pub fn provider() -> Arc<CryptoProvider> {
    let cipher_suites = vec![ring::cipher_suite::TLS13_AES_256_GCM_SHA384];
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but handshakes are not measured")]
    let provider = CryptoProvider { cipher_suites, ..ring::default_provider() };
    Arc::new(provider)
}

/// The TLS state of one connection. The caller owns the socket.
pub struct Session {
    connection: UnbufferedClientConnection,
    /// The first `received` bytes came from the socket and are not decrypted yet.
    incoming: Vec<u8>,
    received: usize,
    /// The request that is being encrypted. Its parts are joined so that they share records.
    request: Vec<u8>,
    outgoing: Outgoing,
}

impl Session {
    /// Completes the handshake on a blocking socket.
    pub fn open(config: &Arc<ClientConfig>, mut socket: &TcpStream) -> io::Result<Session> {
        socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        let name = socket.peer_addr()?.ip().into();
        let mut session = Session {
            connection: UnbufferedClientConnection::new(Arc::clone(config), name)
                .map_err(io::Error::other)?,
            incoming: vec![0; READ_MAX],
            received: 0,
            request: Vec::new(),
            outgoing: Outgoing::default(),
        };
        loop {
            session.advance(&mut [])?;
            session.flush(socket)?;
            if !session.connection.is_handshaking() {
                return Ok(session);
            }
            match socket.read(&mut session.incoming[session.received..]) {
                Ok(0) => {
                    return Err(io::Error::other("the broker closed the connection in the TLS handshake"));
                }
                Ok(read) => session.received += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(io::Error::other(format!("wait for the TLS handshake: {error}"))),
            }
        }
    }

    /// Reads from the socket once, and decrypts all complete records into `plaintext`, which must have
    /// [`READ_MAX`] bytes. The result has the same meaning as that of a read from a non-blocking socket.
    pub fn read(&mut self, mut socket: &TcpStream, plaintext: &mut [u8]) -> io::Result<usize> {
        match socket.read(&mut self.incoming[self.received..])? {
            0 => return Ok(0),
            read => self.received += read,
        }
        match self.advance(plaintext)? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            decrypted => Ok(decrypted),
        }
    }

    /// Encrypts a request for the next [`Session::flush`]. Each request starts a new record.
    pub fn encrypt(&mut self, head: &[u8], tail: &[u8]) -> io::Result<()> {
        self.request.extend_from_slice(head);
        self.request.extend_from_slice(tail);
        self.advance(&mut []).map(drop)
    }

    /// Writes all pending records together, until the socket accepts no more.
    pub fn flush(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        let Outgoing { bytes, start, end } = &mut self.outgoing;
        while start < end {
            match socket.write(&bytes[*start..*end]) {
                Ok(sent) => *start += sent,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether records are left to write.
    pub fn wants_write(&self) -> bool {
        self.outgoing.start < self.outgoing.end
    }

    /// Handles all complete incoming records, and then encrypts the request, if there is one. Returns the
    /// number of bytes that it has put into `plaintext`.
    fn advance(&mut self, plaintext: &mut [u8]) -> io::Result<usize> {
        let mut handled = 0;
        let mut decrypted = 0;
        loop {
            let UnbufferedStatus { discard, state } =
                self.connection.process_tls_records(&mut self.incoming[handled..self.received]);
            handled += discard;
            match state.map_err(io::Error::other)? {
                ConnectionState::ReadTraffic(mut traffic) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record.map_err(io::Error::other)?;
                        plaintext
                            .get_mut(decrypted..decrypted + record.payload.len())
                            .ok_or_else(|| io::Error::other("the broker sent data before the first request"))?
                            .copy_from_slice(record.payload);
                        decrypted += record.payload.len();
                        handled += record.discard;
                    }
                }
                ConnectionState::EncodeTlsData(mut message) => {
                    let space = self.outgoing.space(HANDSHAKE_MAX);
                    self.outgoing.end += message.encode(space).map_err(io::Error::other)?;
                }
                ConnectionState::TransmitTlsData(messages) => messages.done(),
                ConnectionState::WriteTraffic(mut traffic) if !self.request.is_empty() => {
                    let overhead = self.request.len().div_ceil(RECORD_MAX) * RECORD_OVERHEAD;
                    let space = self.outgoing.space(self.request.len() + overhead + HANDSHAKE_MAX);
                    self.outgoing.end += traffic.encrypt(&self.request, space).map_err(io::Error::other)?;
                    self.request.clear();
                }
                ConnectionState::WriteTraffic(_) | ConnectionState::BlockedHandshake => break,
                _ => return Err(io::Error::other("the broker closed a connection")),
            }
        }
        self.incoming.copy_within(handled..self.received, 0);
        self.received -= handled;
        Ok(decrypted)
    }
}

/// Encrypted records. The bytes from `start` to `end` are not written to the socket yet.
#[derive(Default)]
struct Outgoing {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl Outgoing {
    /// At least `length` free bytes after the pending records.
    fn space(&mut self, length: usize) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        self.bytes.resize(self.bytes.len().max(self.end + length), 0);
        &mut self.bytes[self.end..]
    }
}
