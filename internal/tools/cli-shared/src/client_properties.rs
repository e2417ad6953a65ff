//! The client properties that the user has given.

use std::collections::BTreeMap;

/// A setting with its value.
pub type Pair = (String, String);

/// Parses `NAME=VALUE`.
pub fn pair(text: &str) -> Result<Pair, &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((setting_name(name.trim()).map_err(|_| "write NAME=VALUE")?, value.into()))
}

/// Parses the name of a setting. It refuses a name with a URL, because later messages would repeat its secret.
pub fn setting_name(text: &str) -> Result<String, &'static str> {
    if text.contains('/') { Err("write only the name of a setting") } else { Ok(text.into()) }
}

#[derive(Clone, Debug)]
pub(crate) struct ClientProperties {
    /// One for each source. Later sources win.
    pub(crate) layers: Vec<BTreeMap<String, String>>,
}

impl ClientProperties {
    /// The value that the user gave a property under this name.
    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.layers.iter().rev().find_map(|layer| layer.get(name)).map(String::as_str)
    }

    /// The same for a setting with several names. An empty value counts as missing.
    pub(crate) fn any_property(&self, names: &[&str]) -> Option<&str> {
        let mut values =
            self.layers.iter().rev().flat_map(|layer| names.iter().filter_map(|name| layer.get(*name)));
        values.find(|it| !it.is_empty()).map(String::as_str)
    }
}
