//! An authority for certificates, and connections with TLS.

use std::{
    net::{SocketAddr, TcpStream},
    sync::Arc,
};

use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};

use crate::TestClient;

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
        self.sign_until(name, &[4096])
    }

    /// The same, with a certificate of that key for each of these years of expiry.
    pub fn sign_until(&self, name: &str, years: &[i32]) -> String {
        let key = KeyPair::generate().expect("a valid certificate");
        let mut params = CertificateParams::new(vec!["localhost".into()]).expect("a valid certificate");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Ottla, Inc");
        params.distinguished_name.push(DnType::CommonName, name);
        let issuer = Issuer::from_params(&self.params, &self.key);
        let certificates = years.iter().map(|year| {
            params.not_after = rcgen::date_time_ymd(*year, 1, 1);
            params.signed_by(&key, &issuer).expect("a valid certificate").pem()
        });
        String::from_iter(certificates) + &key.serialize_pem()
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

    /// A Kafka client that trusts this authority. `identity` is a result of [`sign`](Self::sign).
    pub fn client(&self, address: SocketAddr, identity: Option<&str>) -> TestClient {
        let mut client = TestClient::connect(address);
        let socket = client.stream().try_clone().expect("a free descriptor");
        client.tls = Some(Box::new(StreamOwned::new(self.connection(identity), socket)));
        client
    }

    /// Like [`client`](Self::client), for other protocols and for raw bytes.
    pub fn stream(
        &self,
        address: SocketAddr,
        identity: Option<&str>,
    ) -> StreamOwned<ClientConnection, TcpStream> {
        StreamOwned::new(self.connection(identity), TcpStream::connect(address).expect("a listener"))
    }

    fn connection(&self, identity: Option<&str>) -> ClientConnection {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider has them");
        let config = config.with_root_certificates(self.roots());
        let config = match identity {
            Some(identity) => {
                let (chain, key) = read(identity);
                config.with_client_auth_cert(chain, key).expect("a valid certificate")
            }
            None => config.with_no_client_auth(),
        };

        ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a valid certificate"))
            .expect("a valid certificate")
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
