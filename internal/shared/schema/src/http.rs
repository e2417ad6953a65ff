//! Requests to the registry, with advice for each failure.

use std::{
    fmt,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use ottla_outbound::{HttpClient, HttpError, Response, Uri, trusted_certificates};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};

use crate::Error;

const RESPONSE_BYTES_MAX: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT: &str = "application/vnd.schemaregistry.v1+json, application/json";
/// Some registries send the names of all subjects at once.
const IMPORT_RESPONSE_BYTES_MAX: usize = 256 << 20;
/// An import sends many requests. It pauses for these seconds while a registry says that they are too many.
const IMPORT_PAUSES: [u64; 6] = [1, 2, 4, 8, 16, 32];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Reads from a registry's REST API. Its calls block.
pub struct Http {
    /// Without the user, the password and a final slash.
    pub(crate) url: String,
    user_info: Option<Vec<u8>>,
    pub(crate) client: HttpClient,
    pauses: &'static [u64],
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
}

impl Http {
    /// It does not connect yet.
    pub fn new(url: &str, options: Options) -> Result<Self, Error> {
        Self::with_limit(url, options, RESPONSE_BYTES_MAX)
    }

    /// A client that takes long lists, and obeys the registry's rate limit.
    pub fn for_import(url: &str, options: Options) -> Result<Self, Error> {
        Ok(Self { pauses: &IMPORT_PAUSES, ..Self::with_limit(url, options, IMPORT_RESPONSE_BYTES_MAX)? })
    }

    fn with_limit(url: &str, options: Options, bytes_max: usize) -> Result<Self, Error> {
        let (url, user_info) = split_url(url).ok_or_else(|| {
            Error::registry(
                "the schema registry's URL is invalid; write http://HOST:PORT or https://HOST:PORT",
            )
        })?;
        let user_info = options.user_info.map(String::into_bytes).or(user_info);
        if user_info.as_ref().is_some_and(|it| !it.contains(&b':')) {
            return Err(Error::registry("the schema registry's user has no password; write USER:PASSWORD"));
        }
        let roots = match url.starts_with("https:") {
            true => trusted_certificates(options.ca_file.as_deref(), options.ca_password.as_deref())
                .map_err(|error| Error::registry(error.to_string()))?,
            false => Vec::new(),
        };
        Ok(Self { url, user_info, client: HttpClient::new(roots, TIMEOUT, bytes_max), pauses: &[] })
    }

    /// Returns `None` if the registry does not know the schema, subject or version.
    /// Errors do not quote the response, because a server may repeat the credentials in it.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        self.read(self.send(path)?)
    }

    /// Also returns `None` if the registry lacks this part of the API.
    pub fn get_if_supported<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        let response = self.send(path)?;
        if matches!(response.status, 404 | 405 | 501) { Ok(None) } else { self.read(response) }
    }

    #[allow(clippy::disallowed_methods, reason = "another server's rate limit counts real time")]
    fn send(&self, path: &str) -> Result<Response, Error> {
        let mut pauses = self.pauses.iter();
        loop {
            match (
                self.client.get(&format!("{}{path}", self.url), ACCEPT, self.user_info.as_deref()),
                pauses.next(),
            ) {
                (Ok(Response { status: 429, .. }), Some(seconds)) => {
                    thread::sleep(Duration::from_secs(*seconds))
                }
                (response, _) => return response.map_err(|error| self.failed(&error)),
            }
        }
    }

    fn read<T: DeserializeOwned>(&self, Response { status, body, .. }: Response) -> Result<Option<T>, Error> {
        let body = body.map_err(|error| self.failed(&error));
        let advice = match status {
            200 => match serde_json::from_slice(&body?) {
                Ok(value) => return Ok(Some(value)),
                Err(_) => "the response is not a schema, so check the URL",
            },
            // A wrong path gives 404 too, but without one of these codes.
            404 => match serde_json::from_slice(&body?) {
                Ok(Refusal { error_code: 40401..=40499 }) => return Ok(None),
                _ => "check the port and the path of the URL",
            },
            300..=399 => "use the URL that it redirects to",
            401 if self.user_info.is_none() => "give a user and a password",
            401 => "check the user and the password",
            403 => "check that the user may read schemas",
            429 | 500.. => "try again later, or look at the registry's log",
            _ => "check the URL",
        };
        Err(self.error(&format!("answers with HTTP status {status}; {advice}")))
    }

    pub(crate) fn error(&self, predicate: &str) -> Error {
        Error::registry(format!("the schema registry at {} {predicate}", self.url))
    }

    fn failed(&self, error: &HttpError) -> Error {
        if let HttpError::TooLarge(most) = error {
            return Error::record(format!(
                "the record's schema has more than {most} bytes; read the record without decoding"
            ));
        }
        let advice = if error.certificate_fault().is_some() {
            "check the host name, or give a CA file that vouches for the registry"
        } else {
            "check that it runs, its host and port, and whether it uses http or https"
        };
        self.error(&format!("cannot be reached: {error}; {advice}"))
    }
}

/// Escapes a name for a path or a parameter.
pub fn path_segment(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Splits off the user and the password. They end at the last `@`, since people paste passwords with `/` or `@`.
fn split_url(url: &str) -> Option<(String, Option<Vec<u8>>)> {
    let (scheme, rest) = url.trim().split_once("://")?;
    let scheme = ["http", "https"].into_iter().find(|it| it.eq_ignore_ascii_case(scheme))?;
    if rest.contains("://") {
        return None;
    }
    let (user_info, rest) = rest.rsplit_once('@').map_or((None, rest), |(user, rest)| (Some(user), rest));
    let url = format!("{scheme}://{}", rest.trim_end_matches('/'));
    let uri: Uri = url.parse().ok()?;
    let authority = uri.authority()?;
    let is_port_valid = authority.port().is_some() || authority.as_str() == authority.host();
    (is_port_valid && !authority.host().is_empty() && !rest.contains(['?', '#', ',']))
        .then(|| (url, user_info.map(|it| percent_decode_str(it).collect())))
}

/// How to connect to a registry.
#[derive(Clone, Default)]
pub struct Options {
    /// `user:password` for basic authentication. It takes precedence over a user in the URL.
    pub user_info: Option<String>,
    /// A file with the certificate authorities to trust instead of the system's: PEM, JKS or PKCS #12.
    pub ca_file: Option<PathBuf>,
    /// The password of that file.
    pub ca_password: Option<String>,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("ca_file", &self.ca_file).finish_non_exhaustive()
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "sockets wait in real time; the cache takes the time as an argument"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}
