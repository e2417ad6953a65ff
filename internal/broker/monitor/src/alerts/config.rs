//! The settings that begin with `alert.`.

use hyper::Uri;
use ottla_engine::settings::{BROKER, BrokerSettings, Setting};
use ottla_outbound::{UrlError, check_url};
use ottla_storage::conditions::Fingerprint;
use ottla_text::urls::without_secrets;

use super::{
    ignored::{self, fault_of_ignored},
    message::Format,
    receiver::Receiver,
};

pub(crate) const URL: &str = "alert.url";
pub(crate) const HEARTBEAT_URL: &str = "alert.heartbeat.url";
const IGNORE: &str = "alert.ignore";

pub struct AlertConfig {
    pub(crate) receiver: Option<Receiver>,
    pub(crate) heartbeat: Option<Receiver>,
    pub(crate) format: Format,
    /// The name of the server or the cluster.
    pub(crate) name: String,
    ignored: Vec<String>,
    /// The flags with which suggested commands reach the broker.
    pub(crate) command_flags: String,
}

/// Checks the syntax of both URLs. The error names the setting that is wrong.
pub fn check_alert_urls(settings: &BrokerSettings) -> Result<(), (&'static str, UrlError)> {
    [URL, HEARTBEAT_URL].into_iter().try_for_each(|name| {
        text(settings, name).map_or(Ok(()), |url| check_url(&url).map(drop).map_err(|error| (name, error)))
    })
}

impl AlertConfig {
    /// The error names the setting that is wrong.
    pub fn new(
        settings: &BrokerSettings,
        host: String,
        command_flags: String,
    ) -> Result<Self, (&'static str, UrlError)> {
        let text = |name| text(settings, name);
        let receiver = |name| text(name).map(Receiver::new).transpose().map_err(|error| (name, error));
        let uri = text(URL).and_then(|it| it.parse::<Uri>().ok()).unwrap_or_default();
        let ignored = text(IGNORE).unwrap_or_default();
        Ok(Self {
            receiver: receiver(URL)?,
            heartbeat: receiver(HEARTBEAT_URL)?,
            format: Format::of(&text("alert.format").unwrap_or_default(), &uri),
            name: text("alert.name").unwrap_or(host),
            ignored: ignored.split(',').map(str::trim).filter(|it| !it.is_empty()).map(Into::into).collect(),
            command_flags,
        })
    }

    /// Whether the broker calls any URL.
    pub(crate) fn is_on(&self) -> bool {
        self.receiver.is_some() || self.heartbeat.is_some()
    }

    pub(crate) fn ignores(&self, code: &str, subject: &str) -> bool {
        self.ignored.iter().any(|it| ignored::matches(it, code, subject))
    }

    pub(crate) fn ignores_fingerprint(&self, code: &str, case: Fingerprint) -> bool {
        self.ignored.iter().any(|it| ignored::matches_fingerprint(it, code, case))
    }

    /// One for each entry of `alert.ignore` that has no effect.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warning =
            |it: &String| Some(without_secrets(&format!("{IGNORE}: {it:?} {}", fault_of_ignored(it)?)));
        self.ignored.iter().filter_map(warning).collect()
    }
}

/// `None` if the value is empty.
fn text(settings: &BrokerSettings, name: &str) -> Option<String> {
    let value = settings.given(name).cloned().or_else(|| Setting::find(BROKER, name)?.default_value())?;
    Some(value.to_string().trim().to_owned()).filter(|it| !it.is_empty())
}
