//! Posts each job to a URL. No message repeats the URL or a header, because they can contain secrets.

use std::time::Duration;

use bytes::Bytes;
use ottla_outbound::{
    HttpClient, HttpError, RootCertStore, Uri,
    header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING},
    trusted,
};

use super::job::{Job, Outcome};
use crate::failure::{Failure, Result};

/// Only the status counts. The worker still reads this much of the body, so that the server can finish its response.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub struct Endpoint {
    client: HttpClient,
    url: String,
    headers: HeaderMap,
}

impl Endpoint {
    pub fn new(url: &str, given_headers: &[String], time_limit: Duration) -> Result<Self> {
        let uri = url.parse::<Uri>().ok().filter(has_valid_address);
        let roots = match uri.as_ref().and_then(Uri::scheme_str) {
            Some("http") => RootCertStore::empty(),
            Some("https") => trusted(None).map_err(Failure::other)?,
            _ => return Err(Failure::usage("--url needs a URL such as http://localhost:3000/jobs")),
        };
        let mut headers = HeaderMap::new();
        for text in given_headers {
            let parsed = text.split_once(':').and_then(|(name, value)| header(name, value.trim()));
            let (name, value) = parsed.ok_or_else(|| Failure::usage("--header needs 'NAME: VALUE'"))?;
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                return Err(Failure::usage(format!("--header cannot set {name}")));
            }
            headers.append(name, value);
        }
        if !headers.contains_key(CONTENT_TYPE) {
            headers.append(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        }
        Ok(Self { client: HttpClient::new(roots, time_limit, RESPONSE_BYTES_MAX), url: url.into(), headers })
    }

    pub async fn run(&self, job: &Job) -> Outcome {
        let mut headers = self.headers.clone();
        for (name, value) in job.facts() {
            if let Some((name, value)) = value.and_then(|it| header(&format!("ottla-job-{name}"), &it)) {
                headers.append(name, value);
            }
        }
        let response = self.client.post(&self.url, headers, Bytes::copy_from_slice(job.value())).await;
        match response.map(|it| it.status) {
            Ok(200..300) => Outcome::Done,
            Ok(status) => Outcome::Failed { code: Some(status), reason: format!("status {status}") },
            Err(HttpError::Timeout(_)) => Outcome::failed("no response within --job-timeout".into()),
            Err(error) => Outcome::failed(error.to_string()),
        }
    }
}

/// The parser takes a wrong port for none, which would send the jobs to the default port.
fn has_valid_address(uri: &Uri) -> bool {
    uri.authority().is_some_and(|it| {
        let address = it.as_str().rsplit('@').next();
        !it.host().is_empty() && (it.port().is_some() || address == Some(it.host()))
    })
}

fn header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    Some((name.parse().ok()?, value.parse().ok()?))
}
