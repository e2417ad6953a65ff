//! Requests to the registry. No other address is contacted: there are no redirects and no proxies.

use std::{path::Path, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use percent_encoding::percent_decode_str;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::{Deserialize, de::DeserializeOwned};
use ureq::{
    Agent,
    http::Uri,
    tls::{Certificate, RootCerts, TlsConfig, TlsProvider},
};

use crate::{Error, Options};

const RESPONSE_BYTES_MAX: u64 = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Http {
    /// Without the user, the password and a final slash.
    pub url: String,
    authorization: Option<String>,
    agent: Agent,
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
        let roots = if url.starts_with("https:") { roots(options.ca_file.as_deref())? } else { Vec::new() };
        let tls = TlsConfig::builder()
            .provider(TlsProvider::Rustls)
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .root_certs(RootCerts::Specific(Arc::new(roots)))
            .build();
        let agent = Agent::config_builder()
            .tls_config(tls)
            .accept("application/vnd.schemaregistry.v1+json, application/json")
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .max_idle_connections(0)
            .timeout_global(Some(TIMEOUT))
            .build()
            .new_agent();
        Ok(Self { url, authorization: user_info.map(|it| format!("Basic {}", STANDARD.encode(it))), agent })
    }

    /// Returns `None` if the registry does not know the schema, subject or version.
    /// Errors do not quote the response, because a server may repeat the credentials in it.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        let mut request = self.agent.get(format!("{}{path}", self.url));
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let mut response = request.call().map_err(|error| self.failed(&error))?;
        let status = response.status().as_u16();
        let mut body = || {
            let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX);
            body.read_to_vec().map_err(|error| self.failed(&error))
        };
        let advice = match status {
            200 => match serde_json::from_slice(&body()?) {
                Ok(value) => return Ok(Some(value)),
                Err(_) => "the response is not a schema, so check the URL",
            },
            // A wrong path gives 404 too, but without one of these codes.
            404 => match serde_json::from_slice(&body()?) {
                Ok(Refusal { error_code: 40401..=40499 }) => return Ok(None),
                _ => "check the port and the path of the URL",
            },
            300..=399 => "use the URL that it redirects to",
            401 if self.authorization.is_none() => "give a user and a password",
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

    fn failed(&self, error: &ureq::Error) -> Error {
        let why = match error {
            ureq::Error::BodyExceedsLimit(_) => {
                return Error::record(format!(
                    "the record's schema has more than {RESPONSE_BYTES_MAX} bytes; read the record without decoding"
                ));
            }
            ureq::Error::Timeout(_) => format!("no response in {} seconds", TIMEOUT.as_secs()),
            ureq::Error::Io(error) => error.to_string(),
            error => error.to_string(),
        };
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

fn roots(file: Option<&Path>) -> Result<Vec<Certificate<'static>>, Error> {
    let roots = match file {
        Some(file) => CertificateDer::pem_file_iter(file).and_then(Iterator::collect).map_err(|error| {
            Error::registry(format!("cannot read the CA file {}: {error}; name a PEM file", file.display()))
        })?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if roots.is_empty() {
        return Err(Error::registry(match file {
            Some(file) => format!("the CA file {} has no certificate; name a PEM file", file.display()),
            None => "the system trusts no certificate authority; install ca-certificates, or give a CA file"
                .into(),
        }));
    }
    Ok(roots.iter().map(|it| Certificate::from_der(it).to_owned()).collect())
}
