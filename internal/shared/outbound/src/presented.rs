//! Reads the certificates that a server presents, for a report about them.
//!
//! Invariant: the handshake never completes, so nothing is sent to a server that has not been verified.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use ottla_tls::certificate::algorithms;
use rustls::{
    CertificateError, ClientConnection, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::tls::tls_builder;

const REFUSED: Error = Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);

/// Begins a handshake, and returns the server's certificates unverified. The caller limits the time.
pub async fn presented_certificates(
    mut stream: TcpStream,
    host: &str,
) -> io::Result<Vec<CertificateDer<'static>>> {
    let recorder = Arc::new(Recorder::default());
    let config = tls_builder().dangerous().with_custom_certificate_verifier(recorder.clone());
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut tls =
        ClientConnection::new(Arc::new(config.with_no_client_auth()), name).map_err(io::Error::other)?;
    let mut buffer = vec![0; 4096];
    loop {
        let mut request = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut request)?;
        }
        stream.write_all(&request).await?;
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut received = &buffer[..count];
        while !received.is_empty() {
            if tls.read_tls(&mut received)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            // The connection closes without the alert, which the server would log as a refusal.
            if let Err(error) = tls.process_new_packets() {
                return recorder.0.get().cloned().ok_or_else(|| io::Error::other(error));
            }
        }
    }
}

/// Keeps the certificates, and refuses them.
#[derive(Debug, Default)]
struct Recorder(OnceLock<Vec<CertificateDer<'static>>>);

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.get_or_init(|| {
            [certificate].into_iter().chain(chain).map(|it| it.clone().into_owned()).collect()
        });
        Err(REFUSED)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(REFUSED)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(REFUSED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
