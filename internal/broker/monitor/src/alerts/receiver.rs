//! Calls the URL of alerts or of the heartbeat, and explains a refusal. A URL is a secret, so no text may repeat a part of it.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use hyper::{HeaderMap, Uri};
use ottla_outbound::{HttpClient, HttpError, Response, UrlError};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::message::plain;

/// It must be shorter than the 15 s for which `ottla alert test` waits.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const REASON_CHARS_MAX: usize = 200;
/// A receiver may shorten a secret when it repeats it. This many bytes in a row still count as that secret.
const EXCERPT_BYTES: usize = 10;
/// A shorter secret occurs in many words by chance, so it counts only if it stands alone.
const EMBEDDED_BYTES_MIN: usize = 4;

pub(crate) struct Receiver {
    pub(crate) url: String,
    client: HttpClient,
}

/// Why a receiver has not taken a request.
pub(crate) struct Refusal {
    pub(crate) why: String,
    /// The wait that the receiver asks for.
    pub(crate) retry_after: Option<Duration>,
}

impl Receiver {
    pub(super) fn new(url: String) -> Result<Self, UrlError> {
        Ok(Self { client: HttpClient::for_url(&url, CALL_TIMEOUT, RESPONSE_BYTES_MAX)?, url })
    }

    /// Returns the body of the response.
    pub(crate) async fn get(&self) -> Result<Vec<u8>, Refusal> {
        self.accepted(self.client.fetch(&self.url).await)
    }

    pub(crate) async fn post(&self, headers: HeaderMap, body: Bytes) -> Result<(), Refusal> {
        self.accepted(self.client.post(&self.url, headers, body).await).map(drop)
    }

    fn accepted(&self, response: Result<Response, HttpError>) -> Result<Vec<u8>, Refusal> {
        let Response { status, retry_after, body } = response.map_err(|it| Refusal::new(it.to_string()))?;
        let body = body.unwrap_or_default();
        match status {
            200..300 => Ok(body),
            300..400 => Err(Refusal::new(format!("status {status}; the broker follows no redirect"))),
            _ => {
                let reason = reason(&body, &self.url);
                let colon = if reason.is_empty() { "" } else { ": " };
                Err(Refusal { why: format!("status {status}{colon}{reason}"), retry_after })
            }
        }
    }
}

impl Refusal {
    pub(crate) fn new(why: String) -> Self {
        Self { why, retry_after: None }
    }
}

/// The receiver's own words on one line, without those that repeat a part of the URL. Empty for a page of HTML.
fn reason(body: &[u8], url: &str) -> String {
    let text = match serde_json::from_slice::<Value>(body) {
        Ok(json) => {
            let message =
                ["/error/message", "/message", "/error"].iter().find_map(|it| json.pointer(it)?.as_str());
            message.map_or_else(|| json.to_string(), Into::into)
        }
        Err(_) if body.trim_ascii_start().starts_with(b"<") => return String::new(),
        Err(_) => String::from_utf8_lossy(body).into(),
    };
    let secrets = secrets(url);
    let is_safe = |word: &str| {
        word.len() <= REASON_CHARS_MAX
            && !spellings(word).iter().any(|it| repeats(&it.to_lowercase(), &secrets))
    };
    let words = text.split_whitespace().take(REASON_CHARS_MAX).map(|it| if is_safe(it) { it } else { "…" });
    plain(&Vec::from_iter(words).join(" "), REASON_CHARS_MAX)
}

/// The host, and the runs of letters and digits in the login, the path and the values of the query. They are in lower case.
fn secrets(url: &str) -> Vec<String> {
    let uri = url.parse::<Uri>().unwrap_or_default();
    let login = uri.authority().and_then(|it| it.as_str().rsplit_once('@')).map_or("", |it| it.0);
    let header = STANDARD.encode(Vec::from_iter(percent_decode_str(login)));
    let values = uri.query().unwrap_or_default().split('&').map(|pair| match pair.split_once('=') {
        Some((_, value)) if !value.trim_matches('=').is_empty() => value,
        _ => pair,
    });
    let mut secrets = Vec::from_iter(uri.host().map(str::to_lowercase));
    for part in [login, &header, uri.path()].into_iter().chain(values).flat_map(spellings) {
        secrets.extend(runs(&part).map(str::to_lowercase));
    }
    secrets
}

fn repeats(word: &str, secrets: &[String]) -> bool {
    secrets.iter().any(|secret| match secret.len().min(EXCERPT_BYTES) {
        ..EMBEDDED_BYTES_MIN => runs(word).any(|it| it == secret),
        len => word.as_bytes().windows(len).any(|part| secret.as_bytes().windows(len).any(|it| it == part)),
    })
}

fn spellings(text: &str) -> [String; 2] {
    [text.into(), percent_decode_str(text).decode_utf8_lossy().into()]
}

fn runs(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "https://ann:p%40ss@chat.example/hooks/T0/Zx81kQ7pLm42vB?token=s3cr%2Fet9";

    #[test]
    fn a_refusal_has_the_receivers_reason_on_one_short_line() {
        for (body, expected) in [
            ("invalid_token", "invalid_token"),
            (r#"{"error": {"code": 400, "message": "Unknown name\n\"flags\""}}"#, "Unknown name \"flags\""),
            (r#"{"message": "Unknown Webhook", "code": 10015}"#, "Unknown Webhook"),
            (r#"{"content": ["too long"]}"#, r#"{"content":["too long"]}"#),
            ("\n<html><body>Bad gateway", ""),
            ("a\u{1b}[2J", "a [2J"),
        ] {
            assert_eq!(reason(body.as_bytes(), URL), expected);
        }
        assert_eq!(reason("long ".repeat(9000).as_bytes(), URL).chars().count(), REASON_CHARS_MAX + 1);
    }

    #[test]
    fn a_reason_repeats_no_part_of_the_url() {
        let header = STANDARD.encode("ann:p@ss");
        let echoes =
            [URL, "/hooks/T0", "'zx81kq7plm42vb'", "Zx81kQ7pLm4...", "s3cr/et9", "%73%33cr", "p@ss", &header];
        for echo in echoes {
            assert_eq!(reason(format!("no {echo} here").as_bytes(), URL), "no … here", "{echo}");
        }
    }
}
