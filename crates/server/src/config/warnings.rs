//! Finds values that have the right type, but cannot mean what their author wanted.
//!
//! They are warnings and not errors, because earlier releases started with them. The broker does not guess their meaning,
//! because a guess could grant access. No warning repeats a secret.

use std::net::IpAddr;

use ottla_engine::{
    rules::Flaw,
    settings::{BROKER, BrokerSettings, Brokers, Setting, SettingChange, SettingChanges, Value},
};
use ottla_text::urls::without_secrets;

use super::{Config, Place, http::REGISTRY_SECURITY, listeners::Protocol, unused_keystore, values};

/// The size of the header of a record batch.
const BATCH_HEADER_BYTES: i64 = 61;
/// The most warnings about one setting.
const WARNINGS_MAX: usize = 10;

impl Config {
    /// Warnings about values that cannot mean anything.
    pub(super) fn find_warnings(&self) -> Vec<String> {
        let of_broker = BROKER.iter().filter_map(|setting| {
            Some((setting.name, self.settings.given(setting.name)?.clone(), self.places.get(setting.name)?))
        });
        let of_listeners = self.overrides.values().flatten().filter_map(|(name, given)| {
            Some((*name, values::parse(Setting::find(BROKER, name)?, &given.value).ok()?, &given.place))
        });
        let of_topics = self.topics.iter().flat_map(|topic| {
            topic
                .places
                .iter()
                .filter_map(|(name, place)| Some((*name, topic.settings.given(name)?.clone(), place)))
        });
        let placed = |(name, value, place): (&'static str, Value, &Place)| {
            let faults = faults(name, &value).into_iter().take(WARNINGS_MAX);
            let faults = faults.map(|fault| without_secrets(&format!("{name}: {fault}")));
            faults.map(|fault| format!("{place}: {fault}")).collect::<Vec<_>>()
        };
        let all = of_broker.chain(of_listeners).chain(of_topics);
        // A reference has a warning of its own.
        let all =
            all.filter(|(_, _, place)| self.references.iter().all(|it| it.place != **place)).flat_map(placed);
        all.chain(self.provider_warnings())
            .chain(unused_keystore::warning(self))
            .chain(self.unused_registry_security())
            .chain(contradiction(&self.settings))
            .collect()
    }

    fn unused_registry_security(&self) -> Option<String> {
        let place =
            self.places.get(REGISTRY_SECURITY).filter(|_| self.settings.http.registry_listen == "off")?;
        Some(format!(
            "{place}: {REGISTRY_SECURITY} has no effect, because registry.listen is off. Set that to :8081"
        ))
    }
}

/// Finds a minimum above its maximum. The engine refuses such a change from a client, but accepts it at a start.
fn contradiction(settings: &BrokerSettings) -> Option<String> {
    let given = BROKER.iter().filter(|it| it.dynamic).filter_map(|it| {
        Some((it.name.to_owned(), SettingChange::Set(settings.given(it.name)?.to_string())))
    });
    let changed = BrokerSettings::default().changed(Brokers::This, &SettingChanges::Some(given.collect()));
    changed.err().map(|error| error.to_string())
}

fn faults(name: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Number(number) => {
            Vec::from_iter(of_number(name, *number).map(|why| format!("{number} {why}")))
        }
        Value::Text(_) | Value::List(_) => {
            let text = value.to_string();
            if let Some(why) = of_text(&text) {
                return vec![format!("{text:?} {why}")];
            }
            let elements = text.split(values::separator(name).unwrap_or(",")).map(str::trim);
            let elements = elements.filter(|it| !it.is_empty());
            elements.filter_map(|it| Some(format!("{it:?} {}", of_element(name, it)?))).collect()
        }
        Value::Boolean(_) | Value::Double(_) | Value::Secret(_) => Vec::new(),
    }
}

fn of_number(name: &str, number: i64) -> Option<&'static str> {
    Some(match (name, number) {
        ("message.max.bytes" | "max.message.bytes" | "socket.request.max.bytes", ..=BATCH_HEADER_BYTES) => {
            "bytes are too few for any record. Add a unit, as in 1MiB"
        }
        ("mqtt.max.session.expiry.ms", 1..1000) => {
            "is less than a second, and counts as 0. Add a unit, as in 7d"
        }
        _ => return None,
    })
}

/// Finds the syntax of a shell or of TOML in a place that takes the text as it is, such as a properties file.
fn of_text(text: &str) -> Option<&'static str> {
    let is_between = |(first, last)| text.len() > 1 && text.starts_with(first) && text.ends_with(last);
    if [("\"", "\""), ("'", "'"), ("[\"", "\"]"), ("['", "']")].into_iter().any(is_between) {
        Some("has quotes that count as a part of the value. Remove them")
    } else if text.contains(" # ") {
        Some("has a comment that counts as a part of the value. Move it to a line of its own")
    } else if text.starts_with("${") && text.ends_with('}') {
        Some(
            "is not replaced with the value of a variable. Set the setting with a variable OTTLA_SET_NAME instead",
        )
    } else {
        None
    }
}

fn of_element(name: &str, element: &str) -> Option<String> {
    let has_several = element.contains([';', ' ']);
    let why = match name {
        "super.users" => return of_super_user(element),
        "alert.ignore" => return ottla_monitor::fault_of_ignored(element),
        "alert.name" if without_secrets(element) != element => {
            "has a URL, which every message shows. If it is the receiver's, give it to alert.url instead"
        }
        "http.hosts" if has_several || (element.contains(['/', ':', '*']) && !is_address(element)) => {
            "matches no request. Write names such as kafka.example.com, without a scheme, a port or *, and separate them with commas"
        }
        "mqtt.websocket.origins" if has_several || !is_origin(element) => {
            "matches no page. Write sites such as https://panel.example:8443, without a path or *, and separate them with commas"
        }
        "listener.security.protocol.map"
            if element
                .split_once(':')
                .is_none_or(|(_, it)| Protocol::of_listener(it.trim(), "").is_none()) =>
        {
            "gives no listener a protocol. Write NAME:PROTOCOL, with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
        }
        "ssl.enabled.protocols"
            if !["TLSv1.3", "TLSv1.2", "TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"].contains(&element) =>
        {
            "is no version of TLS. Write TLSv1.2 or TLSv1.3, and separate them with commas"
        }
        "ssl.cipher.suites"
            if !element.starts_with("TLS_") && !element.starts_with("SSL_")
                || has_several
                || element.contains(':') =>
        {
            "is no cipher suite. Write IANA names such as TLS_AES_128_GCM_SHA256, and separate them with commas"
        }
        _ => return None,
    };
    Some(why.into())
}

fn of_super_user(element: &str) -> Option<String> {
    let name = element.strip_prefix("User:");
    // The subject of a certificate has commas and spaces, as in `User:CN=a b,O=c`.
    let is_list =
        name.is_some_and(|it| it.contains("User:")) || (element.contains(',') && !element.contains('='));
    let advice = match Flaw::of_principal(element) {
        _ if is_list => "Separate users with semicolons, as in User:admin;User:shop".into(),
        _ if name == Some("*") => "Name each user, because * is no wildcard here".into(),
        Some(Flaw::Subject(right)) => {
            let escapes =
                if right.contains('\\') { ". In a properties file, write each backslash twice" } else { "" };
            return Some(
                format!("matches no certificate. Write User:{right}{escapes}").replace(char::is_control, " "),
            );
        }
        Some(Flaw::Principal(name)) => format!("Write User:{}", name.escape_debug()),
        _ => return None,
    };
    Some(format!("makes nobody a super user. {advice}"))
}

fn is_address(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Whether this is `*`, the origin of a page, or a host name alone.
fn is_origin(text: &str) -> bool {
    let text = text.trim_end_matches('/');
    match text.split_once("://") {
        Some((_, site)) => !site.contains(['/', '*']),
        None => {
            let host = text.strip_suffix(":80").unwrap_or(text);
            text == "*" || is_address(host) || !host.contains(['/', '*', ':'])
        }
    }
}
