//! Tells the errors of stores apart. `object_store` gives out the status and the code of most responses only as text, and only
//! this file reads that text.

use std::fmt::Display;

use object_store::Error as StoreError;
use ottla_storage::ObjectError;

/// The ways in which stores write quotation marks in the XML of an error.
const QUOTES: [&str; 4] = ["&#39;", "&#34;", "&apos;", "&quot;"];
const REDIRECTED: &str =
    "the store redirects to another address; AWS_REGION and AWS_ENDPOINT_URL must name the bucket's region";
const NO_SESSION: &str =
    "AccessDenied: S3 Express needs the permission s3express:CreateSession for the bucket";

/// The statuses with which a store, or a proxy before it, asks for a later attempt. Each provider has its own codes for them.
const BUSY_STATUSES: [&str; 4] =
    ["429 Too Many Requests", "502 Bad Gateway", "503 Service Unavailable", "504 Gateway Timeout"];
/// The codes that mean the same, whatever the status is.
const BUSY_CODES: [&str; 6] = [
    "SlowDown",
    "TooManyRequests",
    "RequestRateLimitExceeded",
    "ServiceUnavailable",
    "Service Unavailable",
    "InternalError",
];

/// Whether the store is overloaded, or has a fault of its own.
pub fn is_busy(error: &ObjectError) -> bool {
    mentions(error, &BUSY_STATUSES) || mentions(error, &BUSY_CODES)
}

pub(super) fn is_throttled(error: &StoreError) -> bool {
    mentions(error, &["429 Too Many Requests"])
}

/// Whether the object is missing, and not its bucket.
pub(super) fn is_missing(error: &StoreError) -> bool {
    matches!(error, StoreError::NotFound { source, .. } if !mentions(source, &["NoSuchBucket", "ContainerNotFound"]))
}

/// Whether the object ends before the requested range.
pub(super) fn is_beyond_end(error: &StoreError) -> bool {
    mentions(error, &["InvalidRange", "416 Range Not"])
}

/// Whether the store has sent the whole object instead of a range.
pub(super) fn is_whole_object(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Failed(why) if why.contains("non-partial response"))
}

/// Whether the store has taken a listing for the download of a missing object.
pub(super) fn is_taken_for_download(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Failed(why) if why.starts_with("NoSuchKey"))
}

/// Whether the checksum of an upload is wrong, or of a kind that the store does not know.
pub(super) fn refuses_checksum(error: &StoreError) -> bool {
    mentions(error, &["400 Bad Request", "501 Not Implemented"])
}

/// Whether a conditional write has met another write. The key may still be free.
pub(super) fn is_conflict(error: &StoreError) -> bool {
    mentions(error, &["409 Conflict"])
}

/// Whether the store may lack a feature of the request. Only the same request without that feature can confirm it.
pub(super) fn refuses_parameter(error: &StoreError) -> bool {
    matches!(error, StoreError::NotImplemented { .. })
        || mentions(error, &["NotImplemented", "Not Implemented", "InvalidArgument", "InvalidRequest"])
}

/// The error with its innermost cause, and without the XML of a response.
pub(super) fn failed(error: StoreError) -> ObjectError {
    if mentions(&error, &["redirect without LOCATION", "301 Moved Permanently", "307 Temporary Redirect"]) {
        return ObjectError::Failed(REDIRECTED.into());
    }
    if mentions(&error, &["CreateSession request"]) && mentions(&error, &["<Code>AccessDenied<"]) {
        return ObjectError::Failed(NO_SESSION.into());
    }
    let text = error.to_string();
    let between = |open: &str, close: &str| Some(text.split_once(open)?.1.split_once(close)?.0);
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source()).last();
    ObjectError::Failed(match between("<Code>", "</Code>").zip(between("<Message>", "</Message>")) {
        // Azure adds lines with the id and the time of the request.
        Some((code, message)) => {
            let line = message.lines().next().unwrap_or_default();
            // The status stays if only it tells that the store is busy.
            let status = BUSY_STATUSES.iter().find(|it| text.contains(*it) && !mentions(&code, &BUSY_CODES));
            let status = status.map(|it| format!(" ({it})")).unwrap_or_default();
            QUOTES
                .iter()
                .fold(format!("{code}: {line}{status}"), |text, entity| text.replace(entity, "'"))
                .into()
        }
        None => cause.map_or(text.clone(), ToString::to_string).into(),
    })
}

fn mentions(error: &dyn Display, phrases: &[&str]) -> bool {
    let text = error.to_string();
    phrases.iter().any(|it| text.contains(it))
}
