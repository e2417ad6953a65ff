//! Requests to the registry, with advice for each failure.

use std::time::Duration;

use ottla_outbound::{HttpClient, HttpError, Response, RootCertStore, Uri, trusted_with_password};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{Error, Options};

const RESPONSE_BYTES_MAX: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT: &str = "application/vnd.schemaregistry.v1+json, application/json";

pub(crate) struct Http {
    /// Without the user, the password and a final slash.
    pub url: String,
    user_info: Option<Vec<u8>>,
    pub client: HttpClient,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
}

impl Http {
    pub fn new(url: &str, options: Options) -> Result<Self, Error> {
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
            true => trusted_with_password(options.ca_file.as_deref(), options.ca_password.as_deref())
                .map_err(|error| Error::registry(error.to_string()))?,
            false => RootCertStore::empty(),
        };
        Ok(Self { url, user_info, client: HttpClient::new(roots, TIMEOUT, RESPONSE_BYTES_MAX) })
    }

    /// Returns `None` if the registry does not know the schema, subject or version.
    /// Errors do not quote the response, because a server may repeat the credentials in it.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        let response = self.client.get(&format!("{}{path}", self.url), ACCEPT, self.user_info.as_deref());
        let Response { status, body } = response.map_err(|error| self.failed(&error))?;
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

    pub fn error(&self, predicate: &str) -> Error {
        Error::registry(format!("the schema registry at {} {predicate}", self.url))
    }

    fn failed(&self, error: &HttpError) -> Error {
        if let HttpError::TooLarge(most) = error {
            return Error::record(format!(
                "the record's schema has more than {most} bytes; read the record without decoding"
            ));
        }
        let why = error.to_string();
        let advice = if why.contains("certificate") {
            "check the host name, or give a CA file that vouches for the registry"
        } else {
            "check that it runs, its host and port, and whether it uses http or https"
        };
        self.error(&format!("cannot be reached: {why}; {advice}"))
    }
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
