//! Settings from the environment: `OTTLA_SET_NUM_PARTITIONS` stands for `num.partitions`.

use std::ffi::{OsStr, OsString};

use ottla_lean::LeanSort;

use super::{ConfigError, Place, layer::Layer};

const PREFIX: &str = "OTTLA_SET_";
/// The short form of `OTTLA_SET_ADMIN_PASSWORD`.
const ADMIN_PASSWORD: &str = "OTTLA_ADMIN_PASSWORD";

/// The variable that stands for a setting.
pub fn name_for(setting: &str) -> String {
    format!("{PREFIX}{}", setting.replace('_', "__").replace('.', "_").to_ascii_uppercase())
}

/// Collects the variables with settings into a layer. All others are ignored.
pub fn of_variables(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Layer, ConfigError> {
    let is_ours =
        |name: &OsStr| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()) || name == ADMIN_PASSWORD;
    let mut ours: Vec<_> = variables.into_iter().filter(|(name, _)| is_ours(name)).collect();
    // The same error for the same variables, whatever their order.
    ours.lean_sort();
    let mut layer = Layer::default();
    for (name, value) in ours {
        let place = Place::Variable(name.to_string_lossy().into_owned());
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else {
            return Err(ConfigError::new(place, "the name or the value of this variable is not UTF-8"));
        };
        // Two underscores stand for one, as in Kafka's container image. Names of listeners can have them.
        let name = name
            .strip_prefix(PREFIX)
            .unwrap_or(ottla_engine::ADMIN_PASSWORD)
            .to_ascii_lowercase()
            .replace('_', ".")
            .replace("..", "_");
        match name.as_str() {
            "listen" => {
                for address in value.split(',') {
                    layer.give(&name, address.trim().into(), place.clone())?;
                }
            }
            _ => layer.give(&name, value.into(), place)?,
        }
    }
    Ok(layer)
}
