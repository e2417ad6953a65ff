//! The settings that begin with `alert.`.

use std::time::Duration;

use hyper::Uri;
use ottla_engine::settings::{BROKER, BrokerSettings, Setting};
use ottla_outbound::{HttpClient, HttpError, Response, UrlError};

use super::message::Format;

pub(crate) const URL: &str = "alert.url";
pub(crate) const HEARTBEAT_URL: &str = "alert.heartbeat.url";
/// It must be shorter than the 15 s for which `ottla alert test` waits.
const CALL_PATIENCE: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

pub struct AlertConfig {
    pub(crate) receiver: Option<Receiver>,
    pub(crate) heartbeat: Option<Receiver>,
    pub(crate) format: Format,
    /// The name of the server or the cluster.
    pub(crate) name: String,
    /// Each is a code, or a code with a colon and a subject.
    ignored: Vec<String>,
    /// The flags with which suggested commands reach the broker.
    pub(crate) command_flags: String,
    pub(crate) group_stuck_after: Duration,
}

/// A URL is a secret, so no text may repeat it.
pub(crate) struct Receiver {
    pub(crate) url: String,
    pub(crate) client: HttpClient,
}

/// Why a receiver has not taken a request, and the wait that it asks for.
pub(crate) type Refusal = (String, Option<Duration>);

impl AlertConfig {
    /// The error names the setting that is wrong.
    pub fn new(
        settings: &BrokerSettings,
        host: String,
        command_flags: String,
    ) -> Result<Self, (&'static str, UrlError)> {
        let text = |name| {
            let given = settings.given(name).cloned();
            Some(
                given.or_else(|| Setting::find(BROKER, name)?.default_value())?.to_string().trim().to_owned(),
            )
        };
        let receiver = |name| match text(name).filter(|it| !it.is_empty()) {
            Some(url) => match HttpClient::for_url(&url, CALL_PATIENCE, RESPONSE_BYTES_MAX) {
                Ok(client) => Ok(Some(Receiver { url, client })),
                Err(error) => Err((name, error)),
            },
            None => Ok(None),
        };
        let uri = text(URL).and_then(|it| it.parse::<Uri>().ok()).unwrap_or_default();
        Ok(Self {
            receiver: receiver(URL)?,
            heartbeat: receiver(HEARTBEAT_URL)?,
            format: Format::of(&text("alert.format").unwrap_or_default(), &uri),
            name: text("alert.name").filter(|it| !it.is_empty()).unwrap_or(host),
            ignored: text("alert.ignore").unwrap_or_default().split_terminator(',').map(Into::into).collect(),
            command_flags,
            group_stuck_after: Duration::from_millis(
                text("alert.group.stuck.ms").and_then(|it| it.parse().ok()).unwrap_or(u64::MAX),
            ),
        })
    }

    /// Whether the broker calls any URL.
    pub fn is_on(&self) -> bool {
        self.receiver.is_some() || self.heartbeat.is_some()
    }

    pub(crate) fn ignores(&self, code: &str, subject: &str) -> bool {
        self.ignored.iter().any(|it| it == code || it.split_once(':') == Some((code, subject)))
    }
}

/// Returns the body of a response that reports success.
pub(crate) fn accepted(response: Result<Response, HttpError>) -> Result<Vec<u8>, Refusal> {
    match response.map_err(|error| (error.to_string(), None))? {
        Response { status: 200..300, body, .. } => Ok(body.unwrap_or_default()),
        Response { status: status @ 300..400, .. } => {
            Err((format!("status {status}; the broker follows no redirect"), None))
        }
        Response { status, retry_after, .. } => Err((format!("status {status}"), retry_after)),
    }
}
