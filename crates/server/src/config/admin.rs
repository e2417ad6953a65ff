//! The settings that follow from a password for the user `admin`.

use ottla_engine::{
    ADMIN, ADMIN_PASSWORD,
    rules::check_password,
    settings::{BrokerSettings, SettingError},
};

use super::{Config, ConfigError};

/// Checks the password, if there is one, and makes the user a super user.
///
/// # Errors
/// [`ConfigError`] if clients could not send the password.
pub fn configure(config: &mut Config) -> Result<(), ConfigError> {
    let Some(password) = config.settings.given(ADMIN_PASSWORD).map(ToString::to_string) else {
        return Ok(());
    };
    check_password(&password)
        .map_err(|why| config.fault("", ADMIN_PASSWORD, format!("the password {why}")))?;
    add_super_user(&mut config.settings).map_err(|error| config.fault("", "super.users", error))
}

fn add_super_user(settings: &mut BrokerSettings) -> Result<(), SettingError> {
    let mut users = settings.super_users.clone();
    let admin = format!("User:{ADMIN}");
    if !users.contains(&admin) {
        users.push(admin);
    }
    settings.apply("super.users", &users.join(";"))
}
