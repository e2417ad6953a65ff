//! The errors of the REST API. Clients test their codes.

use std::fmt::{self, Display};

use ottla_storage::StateStoreError;
use serde_json::json;

/// Messages quote the client's text, so they are cut after this many characters.
const MESSAGE_CHARS_MAX: usize = 8000;

/// Why a call failed.
#[derive(Clone, Debug)]
pub struct Error {
    /// An HTTP status, which two more digits may follow.
    code: u16,
    message: String,
}

#[derive(Clone, Copy)]
pub(crate) enum Code {
    BadRequest = 400,
    Denied = 40301,
    NoPath = 404,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    Incompatible = 409,
    TooLarge = 413,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    Store = 50001,
    Unavailable = 503,
}

impl Code {
    pub(crate) fn because(self, message: impl Display) -> Error {
        Error::new(self as u16, &message)
    }
}

impl Error {
    /// `code` may be a plain HTTP status.
    pub fn new(code: u16, message: &dyn Display) -> Self {
        Self { code, message: message.to_string().chars().take(MESSAGE_CHARS_MAX).collect() }
    }

    /// The HTTP status.
    pub fn status(&self) -> u16 {
        if self.code < 1000 { self.code } else { self.code / 100 }
    }

    /// Whether the same call can succeed later.
    pub fn is_temporary(&self) -> bool {
        self.status() >= 500
    }

    /// The body of the response.
    pub fn to_json(&self) -> String {
        json!({ "error_code": self.code, "message": self.message }).to_string()
    }

    // Some clients match the beginning of these three messages.
    pub(crate) fn no_subject(subject: &str) -> Self {
        Code::NoSubject.because(format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: i32) -> Self {
        Code::NoVersion.because(format!("Version {version} not found."))
    }

    pub(crate) fn no_schema(name: impl Display) -> Self {
        Code::NoSchema.because(format!("Schema {name} not found"))
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<StateStoreError> for Error {
    fn from(error: StateStoreError) -> Self {
        Code::Store.because(error)
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Code::Unavailable.because(format!("the registry could not finish its work: {error}"))
    }
}
