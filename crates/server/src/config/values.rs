//! The forms that a value may have in the configuration but not on the wire: units, `~` in a path, and arrays.

use ottla_engine::settings::{BROKER, BrokerSettings, Kind, Setting, SettingError, TOPIC, Value};
use ottla_text::{home, units};

use super::listeners::of_listener;

/// Like [`BrokerSettings::apply`], but the value may have a unit, and a path may start with `~`.
///
/// # Errors
/// [`SettingError`] if the setting does not exist or the value is invalid.
pub fn apply(settings: &mut BrokerSettings, name: &str, value: &str) -> Result<(), SettingError> {
    let setting = Setting::find(BROKER, name).ok_or_else(|| BrokerSettings::unknown(name))?;
    settings.apply(name, &plain(setting, value)?)
}

/// Like [`Setting::parse`], with the same forms.
pub fn parse(setting: &Setting, value: &str) -> Result<Value, SettingError> {
    setting.parse(&plain(setting, value)?)
}

/// The value in Kafka's syntax. An error has the value as it was given.
fn plain(setting: &Setting, value: &str) -> Result<String, SettingError> {
    let invalid = |demand| SettingError::Invalid { name: setting.name, value: value.into(), demand };
    let number = units::plain(setting.name, value).map_err(invalid)?;
    if number != value {
        setting.kind.parse(&number).and_then(|it| setting.valid.check(&it)).map_err(invalid)?;
    }
    Ok(home::expand_setting(setting.name, number.into_owned()))
}

/// The text between the elements of a list. `None` if the key of the file takes a single value.
pub fn separator(key: &str) -> Option<&'static str> {
    let name = of_listener(key).map_or(key, |(_, own)| own);
    match name {
        "super.users" => Some(";"),
        // The type of these settings is STRING, although they are lists.
        "listener.security.protocol.map"
        | "max.connections.per.ip.overrides"
        | "mqtt.listen"
        | "mqtt.websocket.origins"
        | "ssl.principal.mapping.rules" => Some(","),
        "data" | "memory" | "partitions" => None,
        // This includes `advertise`, and unknown names, which get their own error later.
        _ => {
            let setting = Setting::find(BROKER, name).or_else(|| Setting::find(TOPIC, name));
            setting.is_none_or(|it| it.kind == Kind::List).then_some(",")
        }
    }
}
