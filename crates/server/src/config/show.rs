//! `ottla serve --show-config`: the effective configuration, as a configuration file. A comment after each value
//! says where the value was given.

use std::{
    fmt::Write as _,
    io::{self, Write},
};

use ottla_engine::settings::{BROKER, Setting, TOPIC, Value};
use ottla_text::urls::without_secrets;

use super::{Config, Place, memory::BUDGET, topics::DeclaredTopic, values};

/// The column in which comments begin, unless a line is longer.
const COMMENT_COLUMN: usize = 60;

/// Writes the configuration. Each setting has one line.
///
/// # Errors
/// If `out` fails.
pub fn show(config: &Config, out: &mut impl Write) -> io::Result<()> {
    let Config { data, listen, advertise, .. } = config;
    let mut line = |text: &str, name: &str| match name {
        BUDGET => writeln!(out, "{text:<COMMENT_COLUMN$} # {}", config.budget_origin()),
        _ => show_line(out, text, config.places.get(name)),
    };
    line(&format!("data = {}", string(&data.to_string_lossy())), "data")?;
    let listen: Vec<String> = listen.iter().map(|address| string(address)).collect();
    line(&format!("listen = [{}]", listen.join(", ")), "listen")?;
    let addresses: Vec<String> = advertise.iter().map(ToString::to_string).collect();
    match &addresses[..] {
        [] => line("# advertise is not set", "advertise")?,
        _ => line(&format!("advertise = {}", string(&addresses.join(","))), "advertise")?,
    }
    let mut settings: Vec<&Setting> = BROKER.iter().filter(|setting| !setting.internal).collect();
    settings.sort_by_key(|setting| setting.name);
    for setting in settings {
        let value = config.settings.given(setting.name).cloned().or_else(|| setting.default_value());
        line(&assignment(&key(setting.name), value.as_ref()), setting.name)?;
    }
    for (listener, own) in &config.overrides {
        for (name, given) in own {
            let Some(setting) = Setting::find(BROKER, name) else { continue };
            let path = format!("listener.name.{}.{}", key(listener), key(name));
            let value = values::parse(setting, &given.value).ok();
            show_line(out, &assignment(&path, value.as_ref()), Some(&given.place))?;
        }
    }
    for topic in &config.topics {
        show_topic(topic, config, out)?;
    }
    for route in &config.mqtt.declared {
        show_line(out, "[[mqtt.route]]", Some(&route.place))?;
        route.values.iter().try_for_each(|(key, value)| writeln!(out, "{key} = {}", string(value)))?;
    }
    for warning in config.warnings().iter().chain(&config.budget_fault()) {
        writeln!(out, "# warning: {warning}")?;
    }
    for note in config.notes() {
        writeln!(out, "# note: {note}")?;
    }
    Ok(())
}

fn show_topic(topic: &DeclaredTopic, config: &Config, out: &mut impl Write) -> io::Result<()> {
    let name = key(&topic.name);
    let (count, place) = match &topic.partitions {
        Some(given) => (given.value, Some(&given.place)),
        None => (config.settings.num_partitions, config.places.get("num.partitions")),
    };
    show_line(out, &format!("topics.{name}.partitions = {count}"), place)?;
    for (setting, place) in &topic.places {
        let Some(setting) = Setting::find(TOPIC, setting) else { continue };
        let path = format!("topics.{name}.{}", key(setting.name));
        show_line(out, &assignment(&path, topic.settings.given(setting.name)), Some(place))?;
    }
    Ok(())
}

fn show_line(out: &mut impl Write, text: &str, place: Option<&Place>) -> io::Result<()> {
    match place {
        Some(place) => writeln!(out, "{text:<COMMENT_COLUMN$} # {place}"),
        None => writeln!(out, "{text:<COMMENT_COLUMN$} # default"),
    }
}

/// The line for a setting. It is a comment if there is no value to copy.
fn assignment(key: &str, value: Option<&Value>) -> String {
    match value {
        None => format!("# {key} is not set"),
        Some(value) if is_secret(key, value) => format!("# {key} is set, but hidden"),
        Some(value) => format!("{key} = {}", toml(value)),
    }
}

/// A value in TOML, even if it is a secret.
pub(super) fn toml(value: &Value) -> String {
    match value {
        Value::Boolean(_) | Value::Number(_) | Value::Double(_) => value.to_string(),
        _ => string(&value.to_string()),
    }
}

/// A typo can put the URL of alerts into one of their other settings. A stray backslash joins its whole line to any setting.
fn is_secret(key: &str, value: &Value) -> bool {
    let text = value.to_string();
    let is_about_alerts = key.starts_with("\"alert.") || (text.contains("alert.") && text.contains(".url"));
    matches!(value, Value::Secret(_)) || (is_about_alerts && without_secrets(&text) != text)
}

/// A key, with quotes if TOML needs them.
pub(super) fn key(name: &str) -> String {
    let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !name.is_empty() && name.bytes().all(is_bare) { name.into() } else { string(name) }
}

/// A string in quotes.
pub(super) fn string(text: &str) -> String {
    let mut quoted = String::from("\"");
    for char in text.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            _ if char.is_control() => {
                let _ = write!(quoted, "\\u{:04X}", u32::from(char));
            }
            _ => quoted.push(char),
        }
    }
    quoted.push('"');
    quoted
}
