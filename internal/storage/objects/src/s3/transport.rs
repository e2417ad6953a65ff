//! HTTP for `object_store`. Unlike `ottla_outbound::HttpClient`, it keeps connections, and streams bodies.

use std::{error::Error, io, iter, time::Duration};

use async_trait::async_trait;
use http::{
    StatusCode,
    header::{CONTENT_RANGE, RANGE},
};
use http_body_util::BodyExt;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use ottla_outbound::{CertificateFault, Proxies, client_builder, tls_config, trusted};
use reqwest::{Body, Client, Request};

/// S3 closes a connection after 20 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 32;
/// The variables with the URL of a container's own service for credentials. No proxy can reach it, or may see its secrets.
const LOCAL_SERVICES: [&str; 2] = ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "IDENTITY_ENDPOINT"];

/// The connections to the bucket, and to the services that give credentials. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client,
    proxies: Proxies,
    /// Why no authority is trusted. An endpoint with `http` needs none.
    trust_fault: Option<String>,
}

impl Transport {
    pub(super) fn new(variables: &[(String, String)]) -> Self {
        let authorities = trusted(None);
        let trust_fault = authorities.as_ref().err().map(ToString::to_string);
        let tls = tls_config(authorities.unwrap_or_default());
        let services = variables.iter().filter(|(name, _)| LOCAL_SERVICES.contains(&name.as_str()));
        let proxies = Proxies::new(variables, &["AWS_PROXY_URL"]).except(services.map(|(_, url)| url.trim()));
        let client = client_builder(tls, Some(proxies.clone()))
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build()
            .expect("no setting of the builder can be invalid");
        Self { client, proxies, trust_fault }
    }

    fn unanswered(&self, error: reqwest::Error) -> HttpError {
        if !error.is_connect() {
            return HttpError::new(HttpErrorKind::Request, error.without_url());
        }
        if let Some(fault) = &self.trust_fault
            && CertificateFault::of(&error).is_some()
        {
            return HttpError::new(HttpErrorKind::Connect, io::Error::other(fault.clone()));
        }
        if !error.url().is_some_and(|url| self.proxies.applies_to(url)) {
            return HttpError::new(HttpErrorKind::Connect, error.without_url());
        }
        // The user sees only the innermost cause, so that must name the proxy.
        let cause = iter::successors(error.source(), |&it| it.source()).last();
        let cause = cause.map(ToString::to_string).unwrap_or_default();
        HttpError::new(HttpErrorKind::Connect, io::Error::other(Proxies::explain(&cause)))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has_range = request.headers().contains_key(RANGE);
        let request = Request::try_from(request.map(Body::wrap)).map_err(|error| self.unanswered(error))?;
        self.proxies.check(request.url()).map_err(|why| HttpError::new(HttpErrorKind::Connect, why))?;
        let response = self.client.execute(request).await.map_err(|error| self.unanswered(error))?;
        let mut response = http::Response::<Body>::from(response);
        // rclone sends a range with the status of a whole object.
        if has_range && response.status() == StatusCode::OK && response.headers().contains_key(CONTENT_RANGE)
        {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        let interrupted =
            |error: reqwest::Error| HttpError::new(HttpErrorKind::Interrupted, error.without_url());
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
