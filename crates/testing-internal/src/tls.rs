//! An authority for certificates, and a client with TLS.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    sync::Arc,
};

use bytes::Bytes;
use ottla_protocol::{Encoder, Piece, Request, decode_response, encode_request};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};

/// An authority that signs certificates.
#[derive(Debug)]
pub struct Authority {
    key: KeyPair,
    params: CertificateParams,
    certificate: CertificateDer<'static>,
    pem: String,
}

impl Authority {
    /// Creates a key and a certificate for it.
    #[expect(clippy::new_without_default, reason = "each authority is another")]
    pub fn new() -> Self {
        let key = KeyPair::generate().expect("a valid certificate");
        let mut params = CertificateParams::new(Vec::new()).expect("a valid certificate");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("a valid certificate");
        let pem = certificate.pem();
        Self { key, params, certificate: certificate.der().clone(), pem }
    }

    /// A certificate for `localhost` and its key, in PEM. Its subject is `CN=NAME,O=Ottla\, Inc`.
    pub fn sign(&self, name: &str) -> String {
        let key = KeyPair::generate().expect("a valid certificate");
        let mut params = CertificateParams::new(vec!["localhost".into()]).expect("a valid certificate");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Ottla, Inc");
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = Issuer::from_params(&self.params, &self.key);
        let certificate = params.signed_by(&key, &issuer).expect("a valid certificate");
        certificate.pem() + &key.serialize_pem()
    }

    /// An authority's own certificate for `localhost` and its key, in PEM, as `openssl req -x509` makes them.
    pub fn self_signed(until_year: i32) -> String {
        let key = KeyPair::generate().expect("a valid certificate");
        let mut params = CertificateParams::new(vec!["localhost".into()]).expect("a valid certificate");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        params.self_signed(&key).expect("a valid certificate").pem() + &key.serialize_pem()
    }

    /// The certificate of the authority, in PEM.
    pub fn pem(&self) -> String {
        self.pem.clone()
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).expect("a valid certificate");
        Arc::new(roots)
    }

    /// The configuration of a server that accepts clients with and without a certificate.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.server_with(&self.sign("server"), false)
    }

    /// The configuration of a server with this certificate and key, in PEM.
    pub fn server_with(&self, identity: &str, requires_certificate: bool) -> Arc<ServerConfig> {
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots(), provider());
        let verifier = if requires_certificate { verifier } else { verifier.allow_unauthenticated() };
        let verifier = verifier.build().expect("a valid certificate");
        let (chain, key) = read(identity);
        Arc::new(
            ServerConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .expect("a valid certificate")
                .with_client_cert_verifier(verifier)
                .with_single_cert(chain, key)
                .expect("a valid certificate"),
        )
    }
}

fn read(pem: &str) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .expect("a valid certificate");
    (chain, PrivateKeyDer::from_pem_slice(pem.as_bytes()).expect("a valid certificate"))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// A connection with TLS. It sends one request at a time.
#[derive(Debug)]
pub struct TlsClient(StreamOwned<ClientConnection, TcpStream>);

impl TlsClient {
    /// Connects to `localhost`. `identity` is what [`Authority::sign`] returned for the client.
    pub fn connect(address: SocketAddr, authority: &Authority, identity: Option<&str>) -> Self {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has them");
        let config = config.with_root_certificates(authority.roots());
        let config = match identity {
            Some(identity) => {
                let (chain, key) = read(identity);
                config.with_client_auth_cert(chain, key).expect("a valid certificate")
            }
            None => config.with_no_client_auth(),
        };
        let connection =
            ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a valid certificate"))
                .expect("a valid certificate");
        Self(StreamOwned::new(connection, TcpStream::connect(address).expect("a valid certificate")))
    }

    /// The connection itself, for things that a normal Kafka client does not do.
    pub fn into_stream(self) -> StreamOwned<ClientConnection, TcpStream> {
        self.0
    }

    /// Sends a request and receives its answer.
    ///
    /// # Errors
    /// Those of TLS and of the connection.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        let mut out = Encoder::new();
        encode_request(&mut out, 1, None, version, request).expect("a valid certificate");
        let pieces = out.finish().map(|piece| match piece {
            Piece::Bytes(bytes) => bytes.to_vec(),
            Piece::External { .. } => unreachable!("there are no records"),
        });
        self.0.write_all(&pieces.collect::<Vec<_>>().concat())?;
        let mut len = [0; 4];
        self.0.read_exact(&mut len)?;
        let mut frame = vec![0; i32::from_be_bytes(len) as usize];
        self.0.read_exact(&mut frame)?;
        Ok(decode_response::<R::Response>(&Bytes::from(frame), version).expect("a valid certificate").1)
    }
}
