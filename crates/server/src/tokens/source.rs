//! Reads the keys of the identity provider from a file or an HTTPS address. No other address is contacted, except for a proxy.

use std::{
    env,
    ffi::OsString,
    fmt,
    fs::File,
    io::{self, Read},
    os::unix::ffi::OsStringExt,
    path::PathBuf,
    time::Duration,
};

use ottla_outbound::{CertificateDer, HttpClient, HttpError, Proxies, TrustError, Uri, trusted};
use ottla_security::token::Keys;
use percent_encoding::percent_decode_str;
use thiserror::Error;

/// The maximum size of a document in bytes.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// How long reading it from a server may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Where to read the document.
#[derive(Clone)]
pub enum Source {
    File(PathBuf),
    /// An address that begins with `https:`.
    Https(String, HttpClient),
}

/// Why a source cannot be used.
#[derive(Debug, Error)]
pub enum SourceError {
    #[error("it must be the address of a JWKS document: https://HOST/PATH, or file:///PATH for a local file")]
    Address,
    #[error(transparent)]
    NoRoots(#[from] TrustError),
    #[error("cannot read the file {0}: {1}")]
    File(String, io::Error),
    /// The server does not answer, or answers with something else.
    #[error("cannot read the document from the server: {0}")]
    Server(String),
    #[error("the document has more than {DOCUMENT_BYTES_MAX} bytes")]
    Size,
    #[error("the document cannot be used: {0}")]
    Content(&'static str),
}

impl Source {
    /// The source at this address. For HTTPS, it trusts the certificate authorities of the system.
    ///
    /// # Errors
    /// [`SourceError::Address`] and [`SourceError::NoRoots`].
    pub fn new(address: &str) -> Result<Self, SourceError> {
        let (scheme, rest) = address.split_once(':').ok_or(SourceError::Address)?;
        if scheme.eq_ignore_ascii_case("https") {
            if !address.parse().is_ok_and(|uri: Uri| uri.host().is_some_and(|host| !host.is_empty())) {
                return Err(SourceError::Address);
            }
            // A proxy whose address is not UTF-8 must not be skipped.
            let variables =
                env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
            return Ok(Self::https(address, trusted(None)?, &Vec::from_iter(variables)));
        }
        let path = rest.strip_prefix("//localhost").or_else(|| rest.strip_prefix("//")).unwrap_or(rest);
        if !scheme.eq_ignore_ascii_case("file") || !path.starts_with('/') {
            return Err(SourceError::Address);
        }
        Ok(Self::File(OsString::from_vec(percent_decode_str(path).collect()).into()))
    }

    fn https(address: &str, roots: Vec<CertificateDer<'static>>, variables: &[(String, String)]) -> Self {
        let client = HttpClient::new(roots, TIMEOUT, DOCUMENT_BYTES_MAX);
        Self::Https(address.into(), client.with_proxies(Proxies::new(variables, &[])))
    }

    /// Reads the keys. Waits for the disk or the server.
    pub fn read(&self) -> Result<Keys, SourceError> {
        let document = match self {
            Self::File(path) => {
                read_file(path).map_err(|error| SourceError::File(path.display().to_string(), error))?
            }
            Self::Https(address, client) => request(address, client)?,
        };
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err(SourceError::Size);
        }
        Keys::parse(&document).map_err(SourceError::Content)
    }
}

/// Reads one byte more than allowed at most.
fn read_file(path: &PathBuf) -> io::Result<Vec<u8>> {
    // A pipe would wait for a writer.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut document = Vec::new();
    File::open(path)?.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut document)?;
    Ok(document)
}

fn request(address: &str, client: &HttpClient) -> Result<Vec<u8>, SourceError> {
    let failed = |error| match error {
        HttpError::TooLarge(_) => SourceError::Size,
        error => SourceError::Server(error.to_string()),
    };
    let response = client.get(address, "*/*", None).map_err(failed)?;
    match response.status {
        ..300 => response.body.map_err(failed),
        300..400 => {
            Err(SourceError::Server("it redirects to another address, which must be set instead".into()))
        }
        status => Err(SourceError::Server(format!("http status: {status}"))),
    }
}

impl fmt::Debug for Source {
    /// An address can contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Https(..) => f.debug_struct("Https").finish_non_exhaustive(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::{TcpListener, TcpStream},
        sync::Arc,
        thread,
    };

    use ottla_security::token::Issuer;
    use rustls::{
        ServerConfig, ServerConnection, StreamOwned,
        pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
    };

    use super::*;

    #[test]
    fn addresses_are_checked() {
        for (address, path) in
            [("file:/a/b", "/a/b"), ("file:///a/b%20c", "/a/b c"), ("FILE://localhost/a", "/a")]
        {
            let Ok(Source::File(actual)) = Source::new(address) else { panic!("{address}") };
            assert_eq!(actual, PathBuf::from(path));
        }
        for address in ["", "/a", "http://host/keys", "file:a", "file://host/a", "ftp://host/a", "https://"] {
            assert!(matches!(Source::new(address), Err(SourceError::Address)), "{address}");
        }
    }

    #[test]
    fn unusable_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| Source::File(dir.path().join(name)).read().map(drop).unwrap_err().to_string();
        assert!(read("none").contains("none: No such file"));
        assert!(read("").contains("it is not a regular file"));
        std::fs::write(dir.path().join("large"), vec![b' '; (1 << 20) + 1]).unwrap();
        assert_eq!(read("large"), "the document has more than 1048576 bytes");
        std::fs::write(dir.path().join("empty"), "{\"keys\": []}").unwrap();
        assert_eq!(read("empty"), "the document cannot be used: it has no public key for signatures");
    }

    /// Answers one request on the loopback interface, with a certificate of its own. Returns what a client reads.
    fn answer(
        head: &str,
        body: Vec<u8>,
        is_trusted: bool,
        variables: &[(String, String)],
    ) -> Result<Keys, SourceError> {
        // No proxy carries a request for localhost.
        let host = if variables.is_empty() { "localhost" } else { "provider.test" };
        let certificate = rcgen::generate_simple_self_signed([host.into()]).unwrap();
        let other = rcgen::generate_simple_self_signed([host.into()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(certificate.signing_key.serialize_der()));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.cert.der().clone()], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let head = head.to_owned();
        let server = thread::spawn(move || {
            let tls = ServerConnection::new(Arc::new(config)).unwrap();
            let mut stream = BufReader::new(StreamOwned::new(tls, listener.accept().unwrap().0));
            let mut line = String::new();
            // A client that does not trust the certificate ends here.
            while stream.read_line(&mut line).is_ok_and(|read| read > 2) {
                line.clear();
            }
            let stream = stream.get_mut();
            let _ = write!(stream, "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n", body.len());
            let _ = stream.write_all(&body).and_then(|()| stream.flush());
        });
        let trusted = if is_trusted { certificate.cert } else { other.cert };
        let roots = vec![trusted.der().clone()];
        let keys = Source::https(&format!("https://{host}:{port}/keys"), roots, variables).read();
        server.join().unwrap();
        keys
    }

    #[test]
    fn a_proxy_carries_the_request() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let variables =
            [("https_proxy".into(), format!("http://me:secret@{}", listener.local_addr().unwrap()))];
        let (sender, heads) = std::sync::mpsc::channel();
        thread::spawn(move || {
            let mut client = listener.accept().unwrap().0;
            let lines = BufReader::new(&client).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
            sender.send(head.clone()).unwrap();
            write!(client, "HTTP/1.1 200 -\r\n\r\n").unwrap();
            let server =
                TcpStream::connect(head.split(' ').nth(1).unwrap().replace("provider.test", "127.0.0.1"))
                    .unwrap();
            thread::scope(|scope| {
                scope.spawn(|| io::copy(&mut &client, &mut &server));
                let _ = io::copy(&mut &server, &mut &client);
            });
        });
        // The server takes only one connection.
        let document = Issuer::new("k1").document().into_bytes();
        assert!(answer("200 OK", document, true, &variables).unwrap().has_id("k1"));
        let head = heads.try_recv().unwrap();
        assert!(head.starts_with("CONNECT provider.test:") && head.contains("Basic bWU6c2VjcmV0"), "{head}");
    }

    #[test]
    fn a_server_is_asked() {
        let document = Issuer::new("k1").document().into_bytes();
        assert!(answer("200 OK", document.clone(), true, &[]).unwrap().has_id("k1"));
        let refused = |head: &str, body: Vec<u8>, is_trusted| {
            answer(head, body, is_trusted, &[]).map(drop).unwrap_err().to_string()
        };
        let untrusted = refused("200 OK", document.clone(), false);
        assert!(untrusted.contains("certificate"), "{untrusted}");
        let moved = refused("302 Found\r\nLocation: https://localhost:1/", document, true);
        assert!(moved.contains("redirects to another address"), "{moved}");
        assert!(refused("404 Not Found", Vec::new(), true).contains("404"));
        assert_eq!(
            refused("200 OK", vec![b' '; (1 << 20) + 1], true),
            "the document has more than 1048576 bytes"
        );
    }
}
