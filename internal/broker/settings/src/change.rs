//! Changes that clients make to settings while the broker runs.

use std::collections::BTreeMap;

use crate::{
    LETTER_GROUP, SCHEDULE_TARGET,
    error::{Scope, SettingError},
    table::{
        Setting,
        foreign::{is_of_binary, is_protection},
    },
    value::{Kind, Value},
};

/// How many bytes a stored entry counts in addition to its texts.
pub const ENTRY_BYTES: usize = 256;

/// The maximum length of a value that clients set, in bytes.
const VALUE_BYTES_MAX: usize = 20_000;

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SettingChange {
    /// Gives it this value.
    Set(String),
    /// Resets it to the default.
    Reset,
    /// Adds elements to a list, separated by commas. Elements that it has already stay as they are.
    Append(String),
    /// Removes elements from a list, separated by commas.
    Subtract(String),
}

/// The changes of one request.
#[derive(Clone, Debug)]
pub enum SettingChanges {
    /// Changes these settings, and no others.
    Some(Vec<(String, SettingChange)>),
    /// Sets these, and resets all others.
    All(Vec<(String, Option<String>)>),
}

impl SettingChanges {
    /// The topic to which these settings make the broker write for the client. That needs the client's permission.
    pub fn schedule_target(&self) -> Option<&str> {
        self.text(SCHEDULE_TARGET)
    }

    /// The same for the group of a default dead-letter topic.
    pub fn letter_group(&self) -> Option<&str> {
        self.text(LETTER_GROUP)
    }

    fn text(&self, setting: &str) -> Option<&str> {
        match self {
            Self::All(settings) => text_of(settings, setting),
            Self::Some(changes) => changes.iter().rev().find_map(|(name, change)| match change {
                SettingChange::Set(text) if name == setting => Some(text.trim()).filter(|it| !it.is_empty()),
                _ => None,
            }),
        }
    }

    /// The settings that get a value here, and have no effect.
    pub fn without_effect(&self, scope: Scope) -> impl Iterator<Item = &'static Setting> {
        let names: Vec<_> = match self {
            Self::All(settings) => settings.iter().map(|(name, _)| name).collect(),
            Self::Some(changes) => changes
                .iter()
                .filter(|(_, change)| *change != SettingChange::Reset)
                .map(|(name, _)| name)
                .collect(),
        };
        names.into_iter().filter_map(move |name| scope.find(name)).filter(|setting| !setting.acts)
    }
}

/// The same for the settings of a new topic.
pub fn schedule_target(settings: &[(String, Option<String>)]) -> Option<&str> {
    text_of(settings, SCHEDULE_TARGET)
}

/// [`SettingChanges::letter_group`] for the settings of a new topic.
pub fn letter_group(settings: &[(String, Option<String>)]) -> Option<&str> {
    text_of(settings, LETTER_GROUP)
}

fn text_of<'a>(settings: &'a [(String, Option<String>)], setting: &str) -> Option<&'a str> {
    settings
        .iter()
        .rfind(|(name, _)| name == setting)?
        .1
        .as_deref()
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

/// Checked settings by name.
pub(crate) type Given = BTreeMap<&'static str, Value>;

/// Checks settings with Kafka's names. If a setting is given twice, the later value counts.
pub(crate) fn check<N: AsRef<str>, V: AsRef<str>>(
    scope: Scope,
    settings: impl IntoIterator<Item = (N, Option<V>)>,
) -> Result<Given, SettingError> {
    let mut given = BTreeMap::new();
    for (name, text) in settings {
        let name = name.as_ref();
        let setting = scope.find(name).ok_or_else(|| SettingError::unknown(scope, name))?;
        let text = text.ok_or(SettingError::Null { name: setting.name })?;
        given.insert(setting.name, setting.parse(text.as_ref())?);
    }
    Ok(given)
}

/// Checks stored settings. Those that are no longer valid are left out and returned with the reason.
pub(crate) fn check_stored(scope: Scope, stored: &BTreeMap<String, String>) -> (Given, Vec<SettingError>) {
    let mut given = Given::new();
    let mut refused = Vec::new();
    for setting in stored {
        match check(scope, [(setting.0, Some(setting.1))]) {
            Ok(valid) => given.extend(valid),
            Err(error) => refused.push(error),
        }
    }
    (given, refused)
}

/// Settings as text that [`check`] accepts. For the store.
pub(crate) fn to_stored(given: &Given) -> BTreeMap<String, String> {
    given.iter().map(|(name, value)| ((*name).into(), value.to_string())).collect()
}

/// Approximately how many bytes a value holds.
pub(crate) fn held_bytes(value: &Value) -> usize {
    const VALUE_BYTES: usize = 48;
    match value {
        Value::List(elements) => elements.iter().map(|element| VALUE_BYTES + element.len()).sum(),
        Value::Text(text) => VALUE_BYTES + text.len(),
        _ => VALUE_BYTES,
    }
}

impl SettingChanges {
    /// Applies the changes to the given settings.
    ///
    /// # Errors
    /// [`SettingError`] for the first setting that is unknown or has an invalid value.
    pub(crate) fn apply(&self, scope: Scope, given: &Given) -> Result<Given, SettingError> {
        match self {
            Self::All(settings) => {
                for (name, text) in settings {
                    check_length(find_live(scope, name)?.name, text.as_deref().unwrap_or_default())?;
                }
                check(scope, settings.iter().map(|(name, value)| (name.as_str(), value.as_deref())))
            }
            Self::Some(changes) => {
                let mut given = given.clone();
                for (name, change) in changes {
                    let setting = match find_live(scope, name) {
                        // As in Kafka, nothing happens. Tools reset what they may have set.
                        Err(_) if *change == SettingChange::Reset => continue,
                        found => found?,
                    };
                    match change.value(setting, given.get(setting.name))? {
                        Some(text) => {
                            check_length(setting.name, &text)?;
                            given.insert(setting.name, setting.parse(&text)?);
                        }
                        None => drop(given.remove(setting.name)),
                    }
                }
                Ok(given)
            }
        }
    }
}

/// Checks that clients can also read the value. Their oldest versions read no text above 32767 bytes.
pub(crate) fn check_length(name: &'static str, text: &str) -> Result<(), SettingError> {
    if text.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    let demand = format!("must have at most {VALUE_BYTES_MAX} bytes");
    Err(SettingError::Invalid { name, value: text.chars().take(100).collect(), demand })
}

/// Finds a setting that clients can change while the broker runs.
fn find_live(scope: Scope, name: &str) -> Result<&'static Setting, SettingError> {
    match scope.find(name) {
        Some(setting) if setting.dynamic => Ok(setting),
        Some(setting) => Err(SettingError::needs_restart(setting.name)),
        None if scope == Scope::Broker && is_of_binary(name) => Err(SettingError::needs_restart(name)),
        None if scope == Scope::Broker && is_protection(name) => {
            Err(SettingError::MissingProtection { name: name.into() })
        }
        None => Err(SettingError::unknown(scope, name)),
    }
}

impl SettingChange {
    /// The new value as text. `None` if the setting gets its default.
    fn value(&self, setting: &Setting, present: Option<&Value>) -> Result<Option<String>, SettingError> {
        let (elements, adds) = match self {
            Self::Set(text) => return Ok(Some(text.clone())),
            Self::Reset => return Ok(None),
            Self::Append(elements) => (elements, true),
            Self::Subtract(elements) => (elements, false),
        };
        if setting.kind != Kind::List {
            return Err(SettingError::NotAList { name: setting.name });
        }
        let mut list = match present.cloned().or_else(|| setting.default_value()) {
            Some(Value::List(list)) => list,
            _ => Vec::new(),
        };
        for element in elements.split(',').map(str::trim).filter(|element| !element.is_empty()) {
            match adds {
                true if list.iter().any(|present| present == element) => {}
                true => list.push(element.to_owned()),
                false => list.retain(|present| present != element),
            }
        }
        Ok(Some(list.join(",")))
    }
}
