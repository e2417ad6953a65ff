//! A bucket of S3 or a compatible server. `object_store` signs the requests and finds the credentials.
//! `clouds` has the stores of Google and Azure.

mod checksum;
mod clouds;
mod container_token;
pub(crate) mod errors;
mod listing;
mod logins;
mod prefix;
mod renewal;
mod transport;

use std::{
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method, Request};
use object_store::{
    BackoffConfig, ClientOptions, Error as StoreError, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
    UpdateVersion,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey},
    client::{HttpRequestBody, HttpService},
    path::Path,
    signer::{SignedUrlOptions, Signer},
};
use ottla_storage::{Creation, KeyPage, ObjectError, Objects, Revision, first_keys};
use thiserror::Error;

use self::{
    checksum::Checksum,
    clouds::CloudBucket,
    errors::{failed, is_conflict, is_taken_for_download, refuses_checksum, refuses_parameter},
    listing::{KeyOrder, Query},
    prefix::Prefix,
    renewal::Renewals,
    transport::Transport,
};

/// The object with which checksums are tried.
const CHECKSUM_KEY: &str = "test/checksum";
/// A store that has refused DeleteObjects may only have been busy, so it is asked again after this many deletions.
const BULK_AGAIN_AFTER: usize = 8;
/// The sets of variables that give credentials. Without a complete one, `object_store` asks for the machine's own role.
const CREDENTIALS: [&[&str]; 5] = [
    &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", container_token::VARIABLE],
];
const IN_HEADERS: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];
/// The reason why a store takes a listing for a download.
const BUCKET_IN_ENDPOINT: &str = "NoSuchKey: AWS_ENDPOINT_URL seems to contain the bucket's name. Remove it there. If a cluster has \
    used this endpoint, its objects are in s3://BUCKET/BUCKET/PREFIX, so also change the bucket's URL to that";

/// Where a bucket is, and how to log in.
#[derive(Clone, Default)]
pub struct S3Options {
    /// `s3://BUCKET` or `s3://BUCKET/PREFIX`. [`open_bucket`] also takes `gs://` and `az://`.
    pub url: String,
    /// The store's environment variables, such as `AWS_ENDPOINT_URL` and `AWS_ACCESS_KEY_ID`, and those for proxies.
    pub variables: Vec<(String, String)>,
    /// Whether to ask the metadata service of the machine if the variables have no credentials.
    pub uses_instance_role: bool,
}

/// The reasons why a bucket cannot be opened.
#[derive(Debug, Error)]
pub enum S3Error {
    /// The URL is wrong.
    #[error(
        "write it as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX, with only ASCII letters, digits and -._/ in the names. \
         The variable AWS_ENDPOINT_URL names a server other than Amazon's"
    )]
    Url,
    /// The URL may mean a folder, but is wrong.
    #[error("write a folder as file:///PATH, with three slashes, and a bucket as s3://BUCKET/PREFIX")]
    FolderUrl,
    /// There are no credentials.
    #[error(
        "the bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or on EC2 \
         bucket.instance.role=true (in a cluster, cluster.bucket.instance.role=true)"
    )]
    Credentials,
    /// The endpoint is wrong.
    #[error("AWS_ENDPOINT_URL must be a URL such as http://HOST:PORT or https://HOST")]
    Endpoint,
    /// Another variable is wrong.
    #[error("{0}")]
    Variable(String),
}

/// Prepares the client for the store that the URL names. This sends no request.
///
/// # Errors
/// If the URL or a variable is wrong, or if there are no credentials.
pub fn open_bucket(options: &S3Options) -> Result<Arc<dyn Objects>, S3Error> {
    Ok(match options.url.split_once("://") {
        Some(("gs", location)) => Arc::new(CloudBucket::google(options, location)?),
        Some(("az", location)) => Arc::new(CloudBucket::azure(options, location)?),
        _ => Arc::new(S3::new(options)?),
    })
}

/// A bucket with a prefix.
pub struct S3 {
    store: AmazonS3,
    /// The same store, for deletions with one request for each object.
    without_bulk: AmazonS3,
    /// Makes the same store with more headers. `object_store` signs only those that it knows from the start.
    builder: AmazonS3Builder,
    /// The checksum that the store checks. Without one, the signature has the SHA-256 of the payload.
    checksum: OnceLock<Option<Checksum>>,
    transport: Transport,
    renewals: Renewals,
    prefix: Prefix,
    order: KeyOrder,
    /// How many deletions in a row have needed a request for each object.
    single_deletions: AtomicUsize,
    lacks_conditions: AtomicBool,
    /// Whether the store has refused to delete an old version.
    keeps_versions: AtomicBool,
}

impl S3 {
    /// Prepares the client. This sends no request.
    pub fn new(options: &S3Options) -> Result<Self, S3Error> {
        let location = options.url.strip_prefix("s3://").ok_or(S3Error::Url)?;
        let (bucket, prefix) = Prefix::split(location)?;
        let variables = || {
            // A secret that comes from a file often ends with a line break.
            let all =
                options.variables.iter().map(|(name, value)| (name, value.trim_end_matches(['\r', '\n'])));
            all.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        };
        let is_set = |wanted: &&str| variables().any(|(name, _)| name == wanted);
        if !options.uses_instance_role && !CREDENTIALS.iter().any(|names| names.iter().all(is_set)) {
            return Err(S3Error::Credentials);
        }
        let transport = Transport::new(&options.variables);
        let mut builder = AmazonS3Builder::new()
            .with_allow_http(true)
            .with_retry(retries())
            .with_http_connector(transport.clone());
        for (name, value) in variables() {
            if name.starts_with("AWS_ENDPOINT") && !is_url(value) {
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
        let builder = builder.with_bucket_name(bucket);
        let build =
            |builder: AmazonS3Builder| builder.build().map_err(|error| S3Error::Variable(error.to_string()));
        let renewals = Renewals::default();
        let login = match variables().find(|(name, _)| *name == container_token::VARIABLE) {
            Some((_, token)) => container_token::add(builder.clone(), token, transport.clone())?,
            None => builder.clone(),
        };
        let credentials = renewals.keep(build(login)?.credentials());
        let builder = builder.with_credentials(credentials);
        let store = build(builder.clone())?;
        // Each new client of S3 Express would ask for a session.
        let checksum = if is_set(&"AWS_S3_EXPRESS") { OnceLock::from(None) } else { OnceLock::new() };
        let without_bulk = build(builder.clone().with_disable_bulk_delete(true))?;
        let [lacks_conditions, keeps_versions] = Default::default();
        Ok(Self {
            store,
            without_bulk,
            builder,
            checksum,
            transport,
            renewals,
            prefix,
            order: KeyOrder::default(),
            single_deletions: AtomicUsize::new(0),
            lacks_conditions,
            keeps_versions,
        })
    }

    /// Uploads an object with the checksum that the store checks. `crc` is its CRC-32C, if that is known. A bucket with
    /// Object Lock refuses each upload without a checksum.
    async fn upload(
        &self,
        key: &str,
        pieces: Vec<Bytes>,
        crc: Option<u32>,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        let checksum = match self.checksum.get() {
            Some(checksum) => *checksum,
            None => self.find_checksum().await.map(|found| *self.checksum.get_or_init(|| found))?,
        };
        let headers = checksum.map(|checksum| checksum.header_with_crc(&pieces, crc));
        self.put_with(key, pieces, headers, mode).await
    }

    /// Uploads an object whose checksum is in these headers.
    async fn put_with(
        &self,
        key: &str,
        pieces: Vec<Bytes>,
        headers: Option<HeaderMap>,
        mode: PutMode,
    ) -> Result<(), StoreError> {
        let store = match headers {
            Some(headers) => {
                let options = ClientOptions::new().with_allow_http(true).with_default_headers(headers);
                &self.builder.clone().with_unsigned_payload(true).with_client_options(options).build()?
            }
            None => &self.store,
        };
        self.prefix.put(store, key, pieces, mode.into()).await
    }

    /// Finds the first checksum with which the store takes a test object, and refuses a damaged one.
    async fn find_checksum(&self) -> Result<Option<Checksum>, StoreError> {
        let right = vec![Bytes::from("test")];
        let wrong = vec![Bytes::from("tost")];
        for checksum in Checksum::ALL {
            let put = async |pieces: &Vec<Bytes>| match self
                .put_with(CHECKSUM_KEY, pieces.clone(), Some(checksum.header(&right)), PutMode::Overwrite)
                .await
            {
                Ok(()) => Ok(true),
                Err(error) if refuses_checksum(&error) => Ok(false),
                Err(error) => Err(error),
            };
            if !put(&wrong).await? && put(&right).await? {
                return Ok(Some(checksum));
            }
        }
        // The store may have refused the uploads for another reason.
        self.put_with(CHECKSUM_KEY, right, None, PutMode::Overwrite).await?;
        // No condition: uploads work, and reads verify them. The operator cannot change the store's abilities.
        tracing::warn!(
            "the bucket checks neither CRC-32C nor MD5, so it may store an upload that was damaged on its way"
        );
        Ok(None)
    }

    /// Returns whether DeleteObjects has worked. Stores that lack it refuse it with all sorts of errors.
    async fn delete_in_bulk(&self, keys: &[String]) -> bool {
        let Some(last) = keys.last() else { return true };
        let paths = stream::iter(Vec::from_iter(keys.iter().map(|key| Ok(self.prefix.path(key))))).boxed();
        // If the endpoint contains the bucket's name, the store looks for other keys, and confirms that they are gone.
        self.store.delete_stream(paths).try_all(async |_| true).await.is_ok()
            && matches!(
                self.store.head(&self.prefix.path(last)).await,
                Err(object_store::Error::NotFound { .. })
            )
    }

    /// Deletes a replaced version. A bucket with versioning would otherwise gather millions under one key.
    async fn delete_version(&self, path: &Path, version: &str) -> Option<()> {
        let options = SignedUrlOptions::new().with_query([("versionId", version)]);
        let url = self
            .store
            .signed_url_opts(Method::DELETE, path, Duration::from_secs(900), &options)
            .await
            .ok()?;
        let request = Request::delete(url.as_str()).body(HttpRequestBody::empty()).ok()?;
        let status = self.transport.call(request).await.ok()?.status();
        if status == http::StatusCode::FORBIDDEN && !self.keeps_versions.swap(true, Ordering::Relaxed) {
            // No condition: a lifecycle rule may delete them, and `ottla doctor --bucket` reports versioning.
            tracing::warn!(
                "the bucket keeps old versions of {path}, which changes every few seconds: allow s3:DeleteObjectVersion for it, unless it has Object Lock"
            );
        }
        Some(())
    }
}

impl std::fmt::Debug for S3 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "S3({}, {:?})", self.store, self.prefix)
    }
}

impl std::fmt::Debug for S3Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("S3Options").field("url", &self.url).finish_non_exhaustive()
    }
}

#[async_trait]
impl Objects for S3 {
    fn renewal_failure(&self) -> Option<String> {
        self.renewals.failure()
    }

    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        self.upload(key, pieces, None, PutMode::Overwrite).await.map_err(failed)
    }

    async fn put_with_crc(&self, key: &str, pieces: Vec<Bytes>, crc: u32) -> Result<(), ObjectError> {
        self.upload(key, pieces, Some(crc), PutMode::Overwrite).await.map_err(failed)
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.prefix.get(&self.store, key, range).await
    }

    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError> {
        self.prefix.revision(&self.store, key).await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<Creation, ObjectError> {
        match self.upload(key, vec![bytes], None, PutMode::Create).await {
            Ok(()) => Ok(Creation::Stored),
            Err(error) if is_conflict(&error) => Err(failed(error)),
            Err(StoreError::Precondition { .. } | StoreError::AlreadyExists { .. }) => Ok(Creation::Exists),
            Err(error) if refuses_parameter(&error) => {
                self.test(CHECKSUM_KEY).await.map(|()| Creation::Unsupported)
            }
            Err(error) => Err(failed(error)),
        }
    }

    async fn replace(&self, key: &str, bytes: Bytes, seen: Option<&Revision>) -> Result<bool, ObjectError> {
        let mode = match seen.map(|it| it.tag.clone()) {
            _ if self.lacks_conditions.load(Ordering::Relaxed) => PutMode::Overwrite,
            None => PutMode::Create,
            Some(None) => PutMode::Overwrite,
            Some(e_tag) => PutMode::Update(UpdateVersion { e_tag, version: None }),
        };
        match self.upload(key, vec![bytes.clone()], None, mode).await {
            Ok(()) => {}
            // Some stores never match a tag that they have given out.
            Err(StoreError::Precondition { .. })
                if self.revision(key).await?.map(|it| it.tag) == seen.map(|it| it.tag.clone()) =>
            {
                self.put(key, vec![bytes]).await?
            }
            Err(StoreError::Precondition { .. } | StoreError::AlreadyExists { .. }) => return Ok(false),
            Err(error) if refuses_parameter(&error) => {
                self.put(key, vec![bytes]).await?;
                self.lacks_conditions.store(true, Ordering::Relaxed);
            }
            Err(error) => return Err(failed(error)),
        }
        if let Some(version) =
            seen.and_then(|it| it.version.as_ref()).filter(|_| !self.keeps_versions.load(Ordering::Relaxed))
        {
            self.delete_version(&self.prefix.path(key), version).await;
        }
        Ok(true)
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        if self.single_deletions.load(Ordering::Relaxed).is_multiple_of(BULK_AGAIN_AFTER)
            && self.delete_in_bulk(&keys).await
        {
            self.single_deletions.store(0, Ordering::Relaxed);
            return Ok(());
        }
        self.prefix.delete(&self.without_bulk, &keys).await?;
        if self.single_deletions.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::info!(
                "the bucket has not deleted several objects at once, so each gets a request of its own"
            );
        }
        Ok(())
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        let request =
            |token: Option<String>| async move { self.list_page(prefix, after, token.as_deref()).await };
        Ok(first_keys(request).await?.keys)
    }

    async fn list_page(
        &self,
        prefix: &str,
        after: Option<&str>,
        token: Option<&str>,
    ) -> Result<KeyPage, ObjectError> {
        let query = Query { store: &self.store, root: &self.prefix, prefix, after };
        self.order.page(&query, token).await.map_err(failed).map_err(|error| {
            if is_taken_for_download(&error) { ObjectError::Failed(BUCKET_IN_ENDPOINT.into()) } else { error }
        })
    }
}

/// The callers make further attempts.
fn retries() -> RetryConfig {
    let backoff = BackoffConfig { init_backoff: Duration::from_millis(25), ..BackoffConfig::default() };
    RetryConfig { max_retries: 1, backoff, ..RetryConfig::default() }
}

fn is_url(text: &str) -> bool {
    text.parse::<http::Uri>().is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
}
