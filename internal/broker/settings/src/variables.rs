//! The names of settings in the environment: `OTTLA_SET_NUM_PARTITIONS` stands for `num.partitions`.

pub const PREFIX: &str = "OTTLA_SET_";
/// The short form of `OTTLA_SET_ADMIN_PASSWORD`.
pub const ADMIN_PASSWORD: &str = "OTTLA_ADMIN_PASSWORD";

/// The variable that stands for a setting.
pub fn name_for(setting: &str) -> String {
    format!("{PREFIX}{}", setting.replace('_', "__").replace('.', "_").to_ascii_uppercase())
}
