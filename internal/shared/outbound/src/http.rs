//! Gets small documents and posts data over HTTP, within limits of time and size.
//!
//! There are no redirects, no retries, and no proxies unless the caller asks for them. Each request has its own connection.

use std::{
    error::Error,
    iter,
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{
    HeaderMap, Uri,
    header::{self, HeaderValue},
};
use ottla_tls::CertificateFault;
use reqwest::{Client, ClientBuilder, RequestBuilder, Url, redirect, retry};
use rustls::{ClientConfig, pki_types::CertificateDer};
use tokio::{
    runtime::Builder,
    sync::watch,
    time::{Instant, timeout_at},
};
use tower::util::MapResultLayer;

use crate::{
    proxy::Proxies,
    tls::{TrustError, tls_config, trusted},
};

/// How long a request that has ended waits for its thread that looks up names. Nothing can interrupt a lookup.
const LOOKUP_END_MAX: Duration = Duration::from_millis(100);

/// Proxies add many headers. The default of 100 is too few.
const HEADERS_MAX: usize = 1000;

type Cause = Box<dyn Error + Send + Sync>;

/// The headers and the body of a POST request.
type Post = (HeaderMap, Bytes);

/// Ends a probe as soon as its connection is open.
#[derive(Debug, thiserror::Error)]
#[error("connected")]
struct Connected;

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
    let uri = url.parse::<Uri>().ok().filter(|it| has_valid_address(it) && Url::parse(url).is_ok());
    uri.filter(|it| matches!(it.scheme_str(), Some("http" | "https"))).ok_or(UrlError::Invalid)
}

/// The builder for every HTTP client. The client follows no redirect, repeats no request, and ignores the process's variables for proxies.
/// With `proxies`, the caller must [check](Proxies::check) each URL.
pub fn client_builder(tls: ClientConfig, proxies: Option<Proxies>) -> ClientBuilder {
    let builder = Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(redirect::Policy::none())
        .retry(retry::never())
        .http1_max_headers(HEADERS_MAX)
        .no_proxy();
    match proxies {
        Some(proxies) => builder.proxy(proxies.into()),
        None => builder,
    }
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

    /// Sends the requests through these proxies.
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
        let url = self.reachable(url)?;
        let client = self.builder().connector_layer(MapResultLayer::new(hang_up)).build().map_err(failed)?;
        match client.get(url.clone()).send().await {
            Err(error) if !innermost(&error).is::<Connected>() => Err(self.unanswered(&url, error)),
            _ => Ok(()),
        }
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
        let url = self.reachable(url)?;
        let client = self.builder().build().map_err(failed)?;
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, accept.parse().map_err(failed)?);
        if let Some(login) = login {
            let value = format!("Basic {}", STANDARD.encode(login));
            headers.insert(header::AUTHORIZATION, value.parse().map_err(failed)?);
        }
        let request = match post {
            Some((own, body)) => {
                // Otherwise an empty body would have no length, which some servers refuse.
                headers.insert(header::CONTENT_LENGTH, body.len().into());
                headers.extend(own);
                client.post(url.clone()).body(body)
            }
            None => client.get(url.clone()),
        };
        let mut is_cancelled = self.is_cancelled.subscribe();
        tokio::select! {
            biased;
            _ = is_cancelled.wait_for(|it| *it) => Err(failed("the request was cancelled")),
            response = self.exchange(&url, request.headers(headers)) => response,
        }
    }

    /// Parses a URL, and refuses it if its proxy is invalid.
    fn reachable(&self, url: &str) -> Result<Url, HttpError> {
        let url = Url::parse(url).map_err(failed)?;
        match self.proxies.as_ref().map(|it| it.check(&url)) {
            Some(Err(why)) => Err(HttpError::NotConnected { why: why.to_string(), certificate: None }),
            _ => Ok(url),
        }
    }

    fn builder(&self) -> ClientBuilder {
        let builder = client_builder(ClientConfig::clone(&self.tls), self.proxies.as_deref().cloned())
            .user_agent(concat!("ottla/", env!("CARGO_PKG_VERSION")))
            .pool_max_idle_per_host(0)
            // Connecting times out before the request does, so that the caller learns that nothing was sent.
            .connect_timeout(self.timeout - self.timeout / 100);
        // Otherwise a server that does not read would keep the connection open after the request has ended.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(self.timeout);
        builder
    }

    async fn exchange(&self, url: &Url, request: RequestBuilder) -> Result<Response, HttpError> {
        let deadline = Instant::now() + self.timeout;
        let late = |_| HttpError::Timeout(self.timeout);
        let response = timeout_at(deadline, request.send()).await.map_err(late)?;
        let response = response.map_err(|error| self.unanswered(url, error))?;
        let status = response.status().as_u16();
        let retry_after = retry_after(response.headers());
        Ok(Response {
            status,
            retry_after,
            body: timeout_at(deadline, self.body(response)).await.map_err(late).flatten(),
        })
    }

    fn unanswered(&self, url: &Url, error: reqwest::Error) -> HttpError {
        if !error.is_connect() {
            return failed(error.without_url());
        }
        let certificate = CertificateFault::of(&error);
        let why = match certificate {
            // rustls prints this reason in its form for debugging.
            Some(CertificateFault::OldVersion) => {
                "the server's certificate has X.509 version 1, and HTTPS needs version 3 with a subjectAltName"
                    .into()
            }
            _ if error.is_timeout() => "the connection timed out".into(),
            _ => innermost(&error).to_string(),
        };
        let has_proxy = self.proxies.as_ref().is_some_and(|it| it.applies_to(url));
        let why = if has_proxy { Proxies::explain(&why) } else { why };
        HttpError::NotConnected { why, certificate }
    }

    async fn body(&self, mut response: reqwest::Response) -> Result<Vec<u8>, HttpError> {
        let is_chunked = |it: &HeaderValue| it.as_bytes().to_ascii_lowercase().ends_with(b"chunked");
        let ends_at_close = match response.headers().get_all(header::TRANSFER_ENCODING).iter().next_back() {
            Some(encoding) => !is_chunked(encoding),
            None => !response.headers().contains_key(header::CONTENT_LENGTH),
        };
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.transpose() {
            match chunk {
                Ok(chunk) => body.extend_from_slice(&chunk),
                // Many servers close the connection without ending TLS.
                Err(_) if ends_at_close => break,
                Err(error) => return Err(failed(error.without_url())),
            }
            if body.len() > self.body_bytes_max {
                return Err(HttpError::TooLarge(self.body_bytes_max));
            }
        }
        Ok(body)
    }
}

fn hang_up<C>(connection: Result<C, Cause>) -> Result<C, Cause> {
    connection.and(Err(Connected.into()))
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

fn failed(error: impl Into<Cause>) -> HttpError {
    let error: Cause = error.into();
    HttpError::Failed(innermost(&*error).to_string())
}

/// The other causes only name the step that failed, or the URL.
fn innermost<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error)
}
