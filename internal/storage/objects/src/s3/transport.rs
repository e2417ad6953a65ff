//! HTTP for `object_store`. Unlike `ottla_outbound::HttpClient`, it keeps connections, and streams bodies.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_trait::async_trait;
use http::{
    StatusCode, Uri,
    header::{CONTENT_RANGE, RANGE},
};
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connect, HttpConnector as TcpConnector, proxy::Tunnel},
    },
    rt::{TokioExecutor, TokioTimer},
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use ottla_outbound::{Proxies, tls_config, trusted};
use rustls::ClientConfig;

/// S3 closes a connection after 20 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 32;
/// The limit for the read buffer of each connection.
const BUFFER_BYTES: usize = 128 << 10;
/// The variables with the URL of a container's own service for credentials. No proxy can reach it, or may see its secrets.
const LOCAL_SERVICES: [&str; 2] = ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "IDENTITY_ENDPOINT"];

type Pool<C> = Client<HttpsConnector<C>, HttpRequestBody>;

/// The connections to the bucket, and to the services that give credentials. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Transport(Arc<Routes>);

#[derive(Debug)]
struct Routes {
    tls: ClientConfig,
    direct: Pool<TcpConnector>,
    proxies: Proxies,
    local_services: Vec<Uri>,
    /// For `http`, and for `https`.
    tunnels: [Route; 2],
}

#[derive(Debug, Default)]
struct Route {
    pool: OnceLock<Pool<Tunnel<TcpConnector>>>,
    /// Whether the first answer came through the proxy. Version 0.2.0 ignored proxies, so a variable may name one that cannot reach
    /// the bucket.
    works: OnceLock<bool>,
}

impl Transport {
    pub(super) fn new(variables: &[(String, String)]) -> Self {
        // An endpoint with `http` needs no authorities.
        let tls = tls_config(trusted(None).unwrap_or_default());
        let proxies = Proxies::new(variables, &["AWS_PROXY_URL"]);
        let services = variables.iter().filter(|(name, _)| LOCAL_SERVICES.contains(&name.as_str()));
        let local_services = services.filter_map(|(_, url)| url.trim().parse().ok()).collect();
        Self(Arc::new(Routes {
            direct: pool(&tls, tcp()),
            tls,
            proxies,
            local_services,
            tunnels: Default::default(),
        }))
    }
}

impl Routes {
    /// The route through a proxy, if the variables ask for one.
    fn tunnel(&self, uri: &Uri) -> Option<(&Route, &Pool<Tunnel<TcpConnector>>)> {
        if self.local_services.iter().any(|it| it.authority() == uri.authority()) {
            return None;
        }
        let tunnel = self.proxies.tunnel(uri)?;
        let route = &self.tunnels[usize::from(uri.scheme_str() == Some("https"))];
        (route.works.get() != Some(&false))
            .then(|| (route, route.pool.get_or_init(|| pool(&self.tls, tunnel))))
    }
}

fn tcp() -> TcpConnector {
    let mut tcp = TcpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp
}

fn pool<C>(tls: &ClientConfig, connector: C) -> Pool<C>
where
    HttpsConnector<C>: Connect + Clone,
{
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls.clone())
        .https_or_http()
        .enable_http1()
        .wrap_connector(connector);
    let mut client = Client::builder(TokioExecutor::new());
    client
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_MAX)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
    client.http1_max_buf_size(BUFFER_BYTES).build(connector)
}

async fn send<C>(pool: &Client<C, HttpRequestBody>, request: HttpRequest) -> Result<HttpResponse, HttpError>
where
    C: Connect + Clone + Send + Sync + 'static,
{
    let has_range = request.headers().contains_key(RANGE);
    let mut response = pool.request(request).await.map_err(|error| {
        HttpError::new(
            if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request },
            error,
        )
    })?;
    // rclone sends a range with the status of a whole object.
    if has_range && response.status() == StatusCode::OK && response.headers().contains_key(CONTENT_RANGE) {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
    Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
}

/// A tunnel goes to port 443 unless the URL has another.
fn with_port(mut request: HttpRequest) -> HttpRequest {
    let uri = request.uri();
    if let (Some("http"), Some(host), None, Some(path)) =
        (uri.scheme_str(), uri.host(), uri.port(), uri.path_and_query())
        && let Ok(uri) = format!("http://{host}:80{path}").parse()
    {
        *request.uri_mut() = uri;
    }
    request
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Some((route, tunnel)) = self.0.tunnel(request.uri()) else {
            return send(&self.0.direct, request).await;
        };
        let copy = route.works.get().is_none().then(|| request.clone());
        match (send(tunnel, with_port(request)).await, copy) {
            (Err(error), Some(copy)) if error.kind() == HttpErrorKind::Connect => {
                let response = send(&self.0.direct, copy).await.map_err(|_| error)?;
                if route.works.set(false).is_ok() {
                    // No condition: the calls succeed.
                    tracing::warn!(
                        "the proxy does not connect to the bucket, so the broker connects directly; add the bucket to NO_PROXY"
                    );
                }
                Ok(response)
            }
            (result, _) => result.inspect(|_| _ = route.works.set(true)),
        }
    }
}
