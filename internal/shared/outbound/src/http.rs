//! Gets small documents and posts data over HTTP, within limits of time and size.
//!
//! There are no redirects, and no proxies unless the caller asks for them. Each request has its own connection.

use std::{
    error::Error,
    iter,
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use http_body_util::{BodyExt, Full};
use hyper::{
    HeaderMap, Method, Request, Uri,
    body::{Bytes, Incoming},
    client::conn::http1,
    header::{self, HeaderValue},
};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::{ClientConfig, pki_types::CertificateDer};
use tokio::{
    runtime::Builder,
    sync::watch,
    task::AbortHandle,
    time::{Instant, timeout, timeout_at},
};
use tower_service::Service;

use crate::{
    proxy::Proxies,
    tls::{TrustError, tls_config, trusted},
    verify::CertificateFault,
};

/// How long a request that has ended waits for its thread that looks up names. Nothing can interrupt a lookup.
const LOOKUP_END_MAX: Duration = Duration::from_millis(100);

/// Proxies add many headers. The default of 100 is too few.
const HEADERS_MAX: usize = 1000;

type Cause = Box<dyn Error + Send + Sync>;
type Stream = <HttpsConnector<HttpConnector> as Service<Uri>>::Response;

/// The headers and the body of a POST request.
type Post = (HeaderMap, Bytes);

/// Closes a connection when it is dropped. Otherwise a server that does not read would keep it open.
struct Connection(AbortHandle);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A client. Its clones are cancelled together.
#[derive(Clone, Debug)]
pub struct HttpClient {
    tls: Arc<ClientConfig>,
    proxies: Option<Arc<Proxies>>,
    timeout: Duration,
    body_bytes_max: usize,
    is_cancelled: watch::Sender<bool>,
}

/// A response with any status.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The wait that the header `Retry-After` asks for.
    pub retry_after: Option<Duration>,
    pub body: Result<Vec<u8>, HttpError>,
}

/// The reason why there is no client for a URL. The text does not repeat the URL.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error(
        "this is no valid URL: begin with http:// or https://, and write a space, or / and # in a password, as %20, %2F and %23"
    )]
    Invalid,
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// The reason why a response or its body did not arrive. The text repeats neither the URL nor the response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("no response in {} seconds", .0.as_secs())]
    Timeout(Duration),
    #[error("the response has more than {0} bytes")]
    TooLarge(usize),
    /// No byte of the request was sent.
    #[error("{why}")]
    NotConnected { why: String, certificate: Option<CertificateFault> },
    #[error("{0}")]
    Failed(String),
}

/// Parses a URL that a client can call.
pub fn check_url(url: &str) -> Result<Uri, UrlError> {
    let uri = url.parse::<Uri>().ok().filter(has_valid_address);
    uri.filter(|it| matches!(it.scheme_str(), Some("http" | "https"))).ok_or(UrlError::Invalid)
}

impl HttpError {
    /// Why the client has refused the server's certificate, if it has.
    pub fn certificate_fault(&self) -> Option<CertificateFault> {
        match self {
            Self::NotConnected { certificate, .. } => *certificate,
            _ => None,
        }
    }
}

impl HttpClient {
    /// `timeout` covers a whole request, from the lookup of the name to the end of the body.
    pub fn new(roots: Vec<CertificateDer<'static>>, timeout: Duration, body_bytes_max: usize) -> Self {
        Self {
            tls: Arc::new(tls_config(roots)),
            proxies: None,
            timeout,
            body_bytes_max,
            is_cancelled: watch::Sender::new(false),
        }
    }

    /// Checks a URL, and trusts the authorities of the system if it needs any.
    pub fn for_url(url: &str, timeout: Duration, body_bytes_max: usize) -> Result<Self, UrlError> {
        let roots = if check_url(url)?.scheme_str() == Some("https") { trusted(None)? } else { Vec::new() };
        Ok(Self::new(roots, timeout, body_bytes_max))
    }

    /// Sends the requests for `https` through these proxies. If a proxy fails, the client connects directly.
    #[must_use]
    pub fn with_proxies(self, proxies: Proxies) -> Self {
        Self { proxies: Some(Arc::new(proxies)), ..self }
    }

    /// Sends a GET request. It runs on the caller's runtime.
    pub async fn fetch(&self, url: &str) -> Result<Response, HttpError> {
        self.call(url, "*/*", None, None).await
    }

    /// Sends a GET request, and blocks. `login` is `USER:PASSWORD` for basic authentication, and takes precedence over a user in the URL.
    pub fn get(&self, url: &str, accept: &str, login: Option<&[u8]>) -> Result<Response, HttpError> {
        let run = || {
            let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
            let response = runtime.block_on(self.call(url, accept, login, None));
            runtime.shutdown_timeout(LOOKUP_END_MAX);
            response
        };
        // The caller's thread may have a runtime already, and then cannot run another one.
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("http-request".into()).spawn_scoped(scope, run);
            thread.map_err(failed)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Sends an encoded form with basic authentication, and asks for JSON. It runs on the caller's runtime.
    pub async fn post_form(&self, url: &str, login: &[u8], form: &str) -> Result<Response, HttpError> {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        self.call(url, "application/json", Some(login), Some((headers, form.to_owned().into()))).await
    }

    /// Posts bytes. The headers replace the client's own. It runs on the caller's runtime.
    pub async fn post(&self, url: &str, headers: HeaderMap, body: Bytes) -> Result<Response, HttpError> {
        self.call(url, "*/*", None, Some((headers, body))).await
    }

    /// Opens a connection, and closes it without a request. The caller must limit the time.
    pub async fn probe(&self, url: &str) -> Result<(), HttpError> {
        self.connect(url.parse::<Uri>().map_err(failed)?).await.map(drop)
    }

    /// Makes all running and later requests fail at once.
    pub fn cancel(&self) {
        self.is_cancelled.send_replace(true);
    }

    async fn call(
        &self,
        url: &str,
        accept: &str,
        login: Option<&[u8]>,
        post: Option<Post>,
    ) -> Result<Response, HttpError> {
        let uri = url.parse::<Uri>().map_err(failed)?;
        let request = request(&uri, accept, login, post).map_err(failed)?;
        let mut is_cancelled = self.is_cancelled.subscribe();
        tokio::select! {
            biased;
            _ = is_cancelled.wait_for(|it| *it) => Err(failed("the request was cancelled")),
            response = self.exchange(uri, request) => response,
        }
    }

    async fn exchange(&self, uri: Uri, request: Request<Full<Bytes>>) -> Result<Response, HttpError> {
        let deadline = Instant::now() + self.timeout;
        let late = |_| HttpError::Timeout(self.timeout);
        let stream = timeout_at(deadline, self.connect(uri)).await.map_err(late)??;
        let (response, _connection) =
            timeout_at(deadline, Self::send(stream, request)).await.map_err(late)?.map_err(failed)?;
        let status = response.status().as_u16();
        let retry_after = retry_after(response.headers());
        Ok(Response {
            status,
            retry_after,
            body: timeout_at(deadline, self.body(response)).await.map_err(late).flatten(),
        })
    }

    async fn connect(&self, uri: Uri) -> Result<Stream, HttpError> {
        let proxies = self.proxies.as_ref().filter(|_| uri.scheme_str() == Some("https"));
        let Some(tunnel) = proxies.and_then(|it| it.tunnel(&uri)) else {
            return self.connect_directly(uri).await;
        };
        let tunneling = HttpsConnector::from((tunnel, self.tls.clone())).call(uri.clone());
        let why = match timeout(self.timeout / 2, tunneling).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => not_connected(error).to_string(),
            Err(_) => "no response".into(),
        };
        // Version 0.6.0 ignored proxies, so a variable may name one that cannot reach this server.
        self.connect_directly(uri).await.map_err(|error| HttpError::NotConnected {
            why: format!("through the proxy: {why}; without it: {error}"),
            certificate: error.certificate_fault(),
        })
    }

    async fn connect_directly(&self, uri: Uri) -> Result<Stream, HttpError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        // The connector divides this time among the addresses of the host.
        tcp.set_connect_timeout(Some(self.timeout));
        let stream = HttpsConnector::from((tcp, self.tls.clone())).call(uri).await;
        stream.map_err(not_connected)
    }

    async fn send(
        stream: Stream,
        request: Request<Full<Bytes>>,
    ) -> Result<(hyper::Response<Incoming>, Connection), Cause> {
        let (mut sender, connection) =
            http1::Builder::new().max_headers(HEADERS_MAX).handshake(stream).await?;
        let connection = Connection(tokio::spawn(connection).abort_handle());
        Ok((sender.send_request(request).await?, connection))
    }

    async fn body(&self, mut response: hyper::Response<Incoming>) -> Result<Vec<u8>, HttpError> {
        let is_chunked = |it: &HeaderValue| it.as_bytes().to_ascii_lowercase().ends_with(b"chunked");
        let ends_at_close = match response.headers().get_all(header::TRANSFER_ENCODING).iter().next_back() {
            Some(encoding) => !is_chunked(encoding),
            None => !response.headers().contains_key(header::CONTENT_LENGTH),
        };
        let mut body = Vec::new();
        while let Some(frame) = response.frame().await {
            match frame {
                Ok(frame) => body.extend_from_slice(&frame.into_data().unwrap_or_default()),
                // Many servers close the connection without ending TLS.
                Err(_) if ends_at_close => break,
                Err(error) => return Err(failed(error)),
            }
            if body.len() > self.body_bytes_max {
                return Err(HttpError::TooLarge(self.body_bytes_max));
            }
        }
        Ok(body)
    }
}

fn request(
    uri: &Uri,
    accept: &str,
    login: Option<&[u8]>,
    post: Option<Post>,
) -> Result<Request<Full<Bytes>>, Cause> {
    let (authority, path) = uri.authority().zip(uri.path_and_query()).ok_or("the URL has no host")?;
    let (user, host) = authority
        .as_str()
        .rsplit_once('@')
        .map_or((None, authority.as_str()), |(user, host)| (Some(user), host));
    let default_port = if uri.scheme_str() == Some("https") { ":443" } else { ":80" };
    let mut request = Request::get(path.to_string())
        .header(header::HOST, host.strip_suffix(default_port).unwrap_or(host))
        .header(header::USER_AGENT, concat!("ottla/", env!("CARGO_PKG_VERSION")))
        .header(header::ACCEPT, accept);
    let user = user.map(|user| if user.contains(':') { user.into() } else { format!("{user}:") });
    let user = user.map(|user: String| Vec::from_iter(percent_encoding::percent_decode_str(&user)));
    if let Some(login) = login.or(user.as_deref()) {
        request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(login)));
    }
    let Some((headers, body)) = post else { return Ok(request.body(Full::default())?) };
    let mut request =
        request.method(Method::POST).header(header::CONTENT_LENGTH, body.len()).body(Full::new(body))?;
    request.headers_mut().extend(headers);
    Ok(request)
}

/// The parser takes a wrong port for none, which would send the requests to the default port.
fn has_valid_address(uri: &Uri) -> bool {
    uri.authority().is_some_and(|it| {
        let address = it.as_str().rsplit('@').next();
        !it.host().is_empty() && (it.port().is_some() || address == Some(it.host()))
    })
}

/// The header has seconds or a date. A date counts from the server's own, if the response has that.
#[allow(clippy::disallowed_methods, reason = "another server's dates are in real time")]
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = text(header::RETRY_AFTER)?.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| {
        date(header::RETRY_AFTER)?.duration_since(date(header::DATE).unwrap_or_else(SystemTime::now)).ok()
    })
}

/// Keeps the innermost cause. The others only name the step that failed.
fn failed(error: impl Into<Cause>) -> HttpError {
    let error: Cause = error.into();
    let causes = iter::successors(Some(&*error as &(dyn Error + 'static)), |&error| error.source());
    HttpError::Failed(causes.last().map(ToString::to_string).unwrap_or_default())
}

fn not_connected(error: Cause) -> HttpError {
    let certificate = CertificateFault::of(&*error);
    let why = match certificate {
        // rustls prints this reason in its form for debugging.
        Some(CertificateFault::OldVersion) => {
            "the server's certificate has X.509 version 1, and HTTPS needs version 3 with a subjectAltName"
                .into()
        }
        _ => failed(error).to_string(),
    };
    HttpError::NotConnected { why, certificate }
}
