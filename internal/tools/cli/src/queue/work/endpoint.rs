//! Posts each job to a URL. No message repeats the URL or a header, because they can contain secrets.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use bytes::Bytes;
use ottla_outbound::{
    HttpClient, HttpError, Response, UrlError,
    header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING},
};
use tokio::time::{sleep, timeout};

use super::{
    flags::Flags,
    job::{Fault, Job, OUTPUT_BYTES_MAX, Outcome},
};
use crate::failure::{Failure, Result};

/// The worker reads this much of the body, so that the server can finish its response.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The pause between two attempts to connect grows with the length of the outage.
const CONNECT_INTERVAL_MIN: Duration = Duration::from_millis(500);
const CONNECT_INTERVAL_MAX: Duration = Duration::from_secs(10);
const PROBE_PATIENCE: Duration = Duration::from_secs(30);
/// The longest time for which an overloaded server can keep the worker from taking jobs.
const REST_MAX: Duration = Duration::from_secs(300);

pub struct Endpoint {
    client: HttpClient,
    url: String,
    headers: HeaderMap,
    time_limit: Duration,
    keeps_output: bool,
    /// Since when attempts to connect fail, and the last reason. Only a probe clears it.
    obstacle: RefCell<Option<(Instant, String)>>,
    /// Until when the server wants no requests.
    rests_until: Cell<Option<Instant>>,
    is_stopping: Cell<bool>,
}

impl Endpoint {
    pub fn new(url: &str, flags: &Flags) -> Result<Self> {
        let client =
            HttpClient::for_url(url, flags.job_timeout, RESPONSE_BYTES_MAX).map_err(|error| match error {
                UrlError::Invalid => Failure::usage("--url needs a URL such as http://localhost:3000/jobs"),
                UrlError::Trust(error) => Failure::other(error),
            })?;
        let mut headers = HeaderMap::new();
        for text in &flags.header {
            let parsed = text.split_once(':').and_then(|(name, value)| header(name, value.trim()));
            let (name, value) = parsed.ok_or_else(|| Failure::usage("--header needs 'NAME: VALUE'"))?;
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                return Err(Failure::usage(format!("--header cannot set {name}")));
            }
            headers.append(name, value);
        }
        Ok(Self {
            client,
            url: url.into(),
            headers,
            time_limit: flags.job_timeout,
            keeps_output: flags.error_output,
            obstacle: RefCell::default(),
            rests_until: Cell::default(),
            is_stopping: Cell::new(false),
        })
    }

    /// The reason why no job can be posted now, if there is one.
    pub fn obstacle(&self) -> Option<String> {
        self.obstacle.borrow().as_ref().map(|(_, why)| format!("cannot connect to the URL: {why}"))
    }

    /// Whether the server has asked for a pause that still lasts.
    pub fn rests(&self) -> bool {
        self.rests_until.get().is_some_and(|until| Instant::now() < until)
    }

    /// Tries to connect, without a job.
    pub async fn probe(&self) {
        let probed = timeout(PROBE_PATIENCE, self.client.probe(&self.url)).await;
        match probed.unwrap_or(Err(HttpError::Timeout(PROBE_PATIENCE))) {
            Ok(()) => drop(self.obstacle.take()),
            Err(error) => self.note_obstacle(error.to_string()),
        }
    }

    /// Finds the end of each obstacle. Never returns.
    pub async fn watch(&self) {
        loop {
            let outage = self.obstacle.borrow().as_ref().map_or(Duration::ZERO, |(since, _)| since.elapsed());
            sleep((outage / 10).clamp(CONNECT_INTERVAL_MIN, CONNECT_INTERVAL_MAX)).await;
            if self.obstacle().is_some() {
                self.probe().await;
            }
        }
    }

    fn note_obstacle(&self, why: String) {
        let since = self.obstacle.take().map_or_else(Instant::now, |(since, _)| since);
        self.obstacle.replace(Some((since, why)));
    }

    /// Gives back the jobs that wait for a connection.
    pub fn stop_waiting(&self) {
        self.is_stopping.set(true);
    }

    /// The job waits here for a connection, because Apache Kafka counts each release as a delivery.
    pub async fn run(&self, job: &Job) -> Outcome {
        let mut headers = self.headers.clone();
        for (name, value) in job.facts() {
            headers.extend(header(&format!("ottla-job-{}", name.replace('_', "-")), &value));
        }
        let own_type =
            job.content_type().and_then(|it| HeaderValue::from_bytes(it).ok()).filter(|it| !it.is_empty());
        headers
            .entry(CONTENT_TYPE)
            .or_insert(own_type.unwrap_or(HeaderValue::from_static("application/octet-stream")));
        let body = Bytes::copy_from_slice(job.value());
        let since = Instant::now();
        let response = loop {
            let response = self.client.post(&self.url, headers.clone(), body.clone()).await;
            let Err(HttpError::NotConnected { why, .. }) = &response else { break response };
            self.note_obstacle(why.clone());
            let gives_up = || self.is_stopping.get() || since.elapsed() >= self.time_limit;
            while self.obstacle().is_some() && !gives_up() {
                sleep(CONNECT_INTERVAL_MIN / 5).await;
            }
            if gives_up() {
                break response;
            }
        };
        match response {
            Ok(Response { status: 200..300, .. }) => Outcome::Done,
            Ok(response) => Outcome::Failed(self.fault(response)),
            Err(HttpError::Timeout(_)) => Outcome::failed("no response within --job-timeout".into()),
            Err(HttpError::NotConnected { why, .. }) => Outcome::NotSent(why),
            Err(error) => Outcome::failed(error.to_string()),
        }
    }

    fn fault(&self, Response { status, retry_after, body }: Response) -> Fault {
        // These statuses are about the server, so the next jobs would fail too.
        if let (429 | 503, Some(wait)) = (status, retry_after) {
            self.rests_until.update(|until| until.max(Some(Instant::now() + wait.min(REST_MAX))));
        }
        let body = body.ok().filter(|_| self.keeps_output).unwrap_or_default();
        let output = body[body.len().saturating_sub(OUTPUT_BYTES_MAX)..].into();
        Fault { code: Some(status), reason: format!("status {status}"), output, delay: retry_after }
    }
}

fn header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    Some((name.parse().ok()?, value.parse().ok()?))
}
