//! Tries each kind of request that brokers send to a bucket. The first start on a bucket and `ottla doctor` both use this.
//!
//! It writes only two test objects. Their names are random, so that several probes can run at a time.

use std::{
    hash::{BuildHasher, RandomState},
    pin::Pin,
    time::Duration,
};

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    key_pages::{MoreKeys, first_keys},
    objects::{Creation, ObjectError, Objects},
};

const FOLDER: &str = "test";
const UPLOAD_BYTES: usize = 64 << 10;
/// The time limits of the attempts of a request.
const PATIENCE: [Duration; 3] = [Duration::from_secs(5), Duration::from_secs(5), Duration::from_secs(10)];
const PAUSE: Duration = Duration::from_millis(100);

/// The result of [`probe_bucket`].
#[derive(Clone, Debug)]
pub struct StoreFacts {
    /// The time of a small upload.
    pub upload_time: Duration,
    /// Whether the store refuses to create an object twice.
    pub has_conditions: bool,
    /// Whether it keeps old versions of objects.
    pub keeps_versions: bool,
    /// The reason, if a listing does not show a new object.
    pub listing_error: Option<ObjectError>,
    /// The reason, if the test objects could not be deleted.
    pub deletion_error: Option<ObjectError>,
}

/// Creates, reads, overwrites, lists and deletes objects.
///
/// # Errors
/// If an upload or a download fails. No broker can use such a bucket.
pub async fn probe_bucket(objects: &dyn Objects) -> Result<StoreFacts, ObjectError> {
    let keys = [0, 1].map(|number| format!("{FOLDER}/probe-{:016x}", RandomState::new().hash_one(number)));
    let delete = || objects.delete(keys.to_vec());
    match write_and_read(objects, &keys).await {
        Ok(facts) => Ok(StoreFacts { deletion_error: call(&delete).await.err(), ..facts }),
        Err(error) => {
            let _ = timeout(PATIENCE[0], delete()).await;
            Err(error)
        }
    }
}

/// The timed upload has a key of its own, because some stores delay a second write to a key.
async fn write_and_read(objects: &dyn Objects, keys: &[String; 2]) -> Result<StoreFacts, ObjectError> {
    let [created, uploaded] = keys;
    let small = Bytes::from_static(b"test");
    let create = || objects.create(created, small.clone());
    let has_conditions =
        call(&create).await? != Creation::Unsupported && call(&create).await? == Creation::Exists;

    let bytes = Bytes::from_iter((0..UPLOAD_BYTES).map(|at| at as u8));
    let began = Instant::now();
    call(&|| objects.put(uploaded, vec![bytes.clone()])).await?;
    let upload_time = began.elapsed();
    // Brokers read ranges that begin inside an object and end after it.
    if call(&|| objects.get(uploaded, 1..2 * UPLOAD_BYTES as u64)).await? != bytes[1..] {
        return Err(ObjectError::Failed("a download differs from its upload".into()));
    }
    let keeps_versions = call(&|| objects.revision(uploaded)).await?.is_some_and(|it| it.version.is_some());
    call(&|| objects.put(uploaded, vec![small.clone()]))
        .await
        .map_err(|error| ObjectError::Failed(format!("an object cannot be overwritten: {error}").into()))?;

    let listing_error = find_in_listing(objects, uploaded).await.err();
    Ok(StoreFacts { upload_time, has_conditions, keeps_versions, listing_error, deletion_error: None })
}

async fn find_in_listing(objects: &dyn Objects, key: &String) -> Result<(), ObjectError> {
    let mut last = None;
    loop {
        let after = last.as_deref();
        let request = |token: Option<String>| async move {
            call(&|| objects.list_page(FOLDER, after, token.as_deref())).await
        };
        let mut page = first_keys(request).await?;
        if page.keys.contains(key) {
            return Ok(());
        }
        if page.more == MoreKeys::None {
            return Err(ObjectError::Failed("a listing lacks an object that was just stored".into()));
        }
        last = page.keys.pop();
    }
}

type Attempt<'a, T> = Pin<Box<dyn Future<Output = Result<T, ObjectError>> + Send + 'a>>;

async fn call<'a, T>(attempt: &(dyn Fn() -> Attempt<'a, T> + Sync)) -> Result<T, ObjectError> {
    let mut why = "".into();
    for patience in PATIENCE {
        why = match timeout(patience, attempt()).await {
            Ok(Err(ObjectError::Failed(why))) => why,
            Ok(result) => return result,
            Err(_) => format!("no answer within {patience:?}").into(),
        };
        sleep(PAUSE).await;
    }
    Err(ObjectError::Failed(why))
}
