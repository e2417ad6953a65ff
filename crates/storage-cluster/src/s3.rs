//! A bucket of S3 or a compatible server. `object_store` signs the requests and finds the credentials.

use std::{ops::Range, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector as TcpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use object_store::{
    BackoffConfig, ClientOptions, GetOptions, ObjectStore, ObjectStoreExt, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
    path::Path,
};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs};
use thiserror::Error;

use crate::objects::{ObjectError, Objects};

/// The most keys that S3 lists or deletes in one request.
const PAGE: usize = 1000;
/// S3 closes a connection after 20 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 32;
/// The limit for the read buffer of each connection.
const BUFFER_BYTES: usize = 128 << 10;
/// The sets of variables that give credentials. Without a complete one, `object_store` asks for the machine's own role.
const CREDENTIALS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];
const IN_HEADERS: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];

/// Where a bucket is, and how to log in.
#[derive(Clone, Default)]
pub struct S3Options {
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// AWS's environment variables, such as `AWS_ENDPOINT_URL` and `AWS_ACCESS_KEY_ID`. Others are ignored.
    pub variables: Vec<(String, String)>,
    /// Whether to ask the metadata service of an EC2 machine if the variables have no credentials.
    pub uses_instance_role: bool,
}

/// The reasons why a bucket cannot be opened.
#[derive(Debug, Error)]
pub enum S3Error {
    /// The URL is wrong.
    #[error(
        "write it as s3://BUCKET/PREFIX. The variable AWS_ENDPOINT_URL names a server other than Amazon's"
    )]
    Url,
    /// There are no credentials.
    #[error(
        "the bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or on EC2 \
         cluster.bucket.instance.role=true"
    )]
    Credentials,
    /// The endpoint is wrong.
    #[error("AWS_ENDPOINT_URL must be a URL such as http://HOST:PORT or https://HOST")]
    Endpoint,
    /// Another variable is wrong.
    #[error("{0}")]
    Variable(String),
}

/// A bucket with a prefix.
#[derive(Debug)]
pub struct S3 {
    store: AmazonS3,
    prefix: Path,
}

impl S3 {
    /// Prepares the client. This sends no request.
    ///
    /// # Errors
    /// See [`S3Error`].
    pub fn new(options: &S3Options) -> Result<Self, S3Error> {
        let place = options.url.strip_prefix("s3://").ok_or(S3Error::Url)?;
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let is_plain =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._/".contains(&byte));
        let prefix =
            Path::parse(prefix).ok().filter(|_| !bucket.is_empty() && is_plain(place)).ok_or(S3Error::Url)?;
        let variables =
            || options.variables.iter().filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty());
        let is_set = |wanted: &&str| variables().any(|(name, _)| name == wanted);
        if !options.uses_instance_role && !CREDENTIALS.iter().any(|names| names.iter().all(is_set)) {
            return Err(S3Error::Credentials);
        }
        let backoff = BackoffConfig { init_backoff: Duration::from_millis(25), ..BackoffConfig::default() };
        let mut builder = AmazonS3Builder::new()
            // Each run has a CRC, so a hash of the payload would add only cost.
            .with_unsigned_payload(true)
            .with_allow_http(true)
            // Callers repeat longer.
            .with_retry(RetryConfig { max_retries: 1, backoff, ..RetryConfig::default() })
            .with_http_connector(Http::new()?);
        for (name, value) in variables() {
            let is_url = || {
                value.parse::<http::Uri>().is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
            };
            if name.starts_with("AWS_ENDPOINT") && !is_url() {
                return Err(S3Error::Endpoint);
            }
            // `object_store` panics if it cannot put one of these into a header.
            if IN_HEADERS.contains(&name.as_str()) && !value.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(S3Error::Variable(format!(
                    "{name} has a space, a line break or another invalid character"
                )));
            }
            if let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() {
                builder = builder.with_config(key, value);
            }
        }
        let store =
            builder.with_bucket_name(bucket).build().map_err(|error| S3Error::Variable(error.to_string()))?;
        Ok(Self { store, prefix })
    }

    fn path(&self, key: &str) -> Path {
        self.prefix.parts().chain(Path::from(key).parts()).collect()
    }
}

impl std::fmt::Debug for S3Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Options").field("url", &self.url).finish_non_exhaustive()
    }
}

#[async_trait]
impl Objects for S3 {
    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        self.store.put(&self.path(key), pieces.into_iter().collect()).await.map(drop).map_err(failed)
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let len = (range.end - range.start) as usize;
        // HTTP has no empty range.
        if len == 0 {
            return Ok(Bytes::new());
        }
        let result =
            match self.store.get_opts(&self.path(key), GetOptions::new().with_range(Some(range))).await {
                Err(object_store::Error::NotFound { source, .. })
                    if !source.to_string().contains("NoSuchBucket") =>
                {
                    return Err(ObjectError::Missing(key.into()));
                }
                // The object ends before the range.
                Err(error) if error.to_string().contains("InvalidRange") => return Ok(Bytes::new()),
                result => result.map_err(failed)?,
            };
        let (mut bytes, mut pieces) = (Vec::with_capacity(len), result.into_stream());
        while let Some(piece) = pieces.try_next().await.map_err(failed)? {
            if bytes.len() + piece.len() > len {
                return Err(ObjectError::Failed("the server has sent more than was asked for".into()));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        let paths = Vec::from_iter(keys.iter().map(|key| Ok(self.path(key))));
        let mut results = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        let directory = self.path(prefix);
        let found = match after {
            Some(after) => self.store.list_with_offset(Some(&directory), &self.path(after)),
            None => self.store.list(Some(&directory)),
        };
        let key = |path: Path| {
            format!("{prefix}{}", &path.as_ref()[directory.as_ref().len().min(path.as_ref().len())..])
        };
        found.take(PAGE).map_ok(|object| key(object.location)).try_collect().await.map_err(failed)
    }
}

/// The error with its innermost cause, and without the XML of a response.
fn failed(error: object_store::Error) -> ObjectError {
    let text = error.to_string();
    let between = |open: &str, close: &str| Some(text.split_once(open)?.1.split_once(close)?.0);
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source()).last();
    ObjectError::Failed(match between("<Code>", "</Code>").zip(between("<Message>", "</Message>")) {
        Some((code, message)) => format!("{code}: {message}").into(),
        None => cause.map_or(text.clone(), ToString::to_string).into(),
    })
}

/// HTTP for `object_store`, from the libraries that the binary has anyway.
#[derive(Clone, Debug)]
struct Http(Client<HttpsConnector<TcpConnector>, HttpRequestBody>);

impl Http {
    fn new() -> Result<Self, S3Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| S3Error::Variable(error.to_string()))?;
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let tls = tls.with_root_certificates(roots).with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let mut client = Client::builder(TokioExecutor::new());
        client
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        Ok(Self(client.http1_max_buf_size(BUFFER_BYTES).build(connector)))
    }
}

impl HttpConnector for Http {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.request(request).await.map_err(|error| {
            HttpError::new(
                if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Request },
                error,
            )
        })?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
