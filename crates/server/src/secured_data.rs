//! Marks data as secured when a broker requires authentication, and refuses a later start that would serve it to everyone.

use std::{net::SocketAddr, path};

use ottla_engine::{
    ADMIN, ADMIN_PASSWORD, Broker, StartError, diagnostics::suggested_commands::quoted, rules::ANONYMOUS,
    settings::BrokerSettings,
};
use ottla_health::catalogue::ANONYMOUS_ACCESS;
use ottla_storage::{AccessMark, AclRow, IfMarked, SecurityStore, StateStoreError, conditions::Case};
use ottla_text::home;

use crate::{
    Error,
    config::{Config, Place},
};

const SETTING: &str = "secured.data";

/// Whether a broker serves everyone. `authenticates` tells whether any listener does. An authorizer alone also keeps strangers out,
/// unless a setting lets them pass.
pub(crate) fn is_open(settings: &BrokerSettings, authenticates: bool) -> bool {
    !authenticates && (!settings.checks_permissions || lets_anonymous_pass(settings))
}

/// Reports the listeners without a login of a broker that has others with one.
pub(crate) fn report_open_listeners(broker: &Broker, open: &[SocketAddr]) {
    if lets_anonymous_pass(&broker.settings()) {
        let detail = "super.users or allow.everyone.if.no.acl.found lets ANONYMOUS pass";
        let cases = open.iter().map(|address| Case::new(&address.to_string(), &detail));
        broker.conditions().set(&ANONYMOUS_ACCESS, cases.collect());
    }
}

fn lets_anonymous_pass(settings: &BrokerSettings) -> bool {
    settings.allows_without_acl
        || settings.super_users.iter().any(|user| user.strip_prefix("User:") == Some(ANONYMOUS))
}

/// Checks that this start may serve the data, and updates the data's mark. Returns the mark.
pub(crate) async fn admit(
    config: &Config,
    store: &dyn SecurityStore,
    authenticates: bool,
) -> Result<Option<AccessMark>, Error> {
    let mut stored = store.access_mark().await.map_err(StartError::from)?;
    let mut implied = None;
    if stored.is_none() && !authenticates && has_unchecked_rules(&config.settings, store).await? {
        // Another broker of an open cluster may just have stored its mark and the first user.
        stored = store.access_mark().await.map_err(StartError::from)?;
        implied = Some(AccessMark::Secured { config: String::new() });
    }
    let mark = stored.clone().or(implied);
    approval(config, authenticates)(mark.as_ref()).map_err(Error::SecuredData)?;
    let wanted = match mark {
        _ if authenticates => AccessMark::Secured { config: config_file(config).unwrap_or_default() },
        _ if choice(config) == "forget" => AccessMark::Open,
        Some(mark) => mark,
        None => return Ok(None),
    };
    if stored.as_ref() != Some(&wanted) {
        match store.mark_access(wanted.clone(), IfMarked::Replace).await {
            Err(error @ StateStoreError::DiskFull) => {
                // No condition: the full disk has its own, and the next start tries again.
                tracing::warn!("the broker cannot store whether the data is secured: {error}");
            }
            marked => marked.map_err(StartError::from)?,
        }
    }
    Ok(Some(wanted))
}

/// Decides whether this start may serve data with a mark. The error is the text of [`Error::SecuredData`].
pub(crate) fn approval(
    config: &Config,
    authenticates: bool,
) -> impl Fn(Option<&AccessMark>) -> Result<(), String> + use<> {
    let refuses = is_open(&config.settings, authenticates) && !matches!(&*choice(config), "open" | "forget");
    let present = config_file(config);
    move |mark| match mark {
        Some(AccessMark::Secured { config: earlier }) if refuses => Err(advice(present.as_deref(), earlier)),
        _ => Ok(()),
    }
}

fn choice(config: &Config) -> String {
    config.settings.given(SETTING).map(ToString::to_string).unwrap_or_default()
}

/// Whether a start without authentication would ignore users or Allows. The broker then treats data without a mark as
/// secured, because older data can lack the mark.
async fn has_unchecked_rules(
    settings: &BrokerSettings,
    store: &dyn SecurityStore,
) -> Result<bool, StartError> {
    if settings.checks_permissions {
        return Ok(false);
    }
    let rows = store.load_security().await?;
    // An open broker can have `admin` for its console, and Denies from a repair.
    let has_console_user = settings.given(ADMIN_PASSWORD).is_some();
    Ok(rows.users.iter().any(|user| user.name != ADMIN || !has_console_user)
        || rows.acls.iter().any(AclRow::allows))
}

/// The absolute path of the file with the settings for security, if they come from a file.
fn config_file(config: &Config) -> Option<String> {
    ["listen", "mqtt.listen", "super.users"].into_iter().find_map(|name| match config.place(name)? {
        Place::File { path, .. } => Some(path::absolute(home::expand(path)).ok()?.display().to_string()),
        _ => None,
    })
}

/// Says how to start with authentication. `earlier` is the file that has secured the data, and `present` that of this start.
///
/// The data may be restored, while its original still runs with that file.
fn advice(present: Option<&str>, earlier: &str) -> String {
    let start = if earlier.is_empty() || earlier.contains(char::is_control) || present == Some(earlier) {
        "give it a secured listener, such as --listen SASL_SSL://HOST:PORT".into()
    } else {
        format!("start it with its configuration: `ottla serve --config {}`", quoted(earlier))
    };
    format!(
        "To test a backup, run `ottla storage drill URL` instead: with the original's configuration, a second broker would use \
         the original's address, bucket and alerts. If this broker is the original or replaces it, {start}"
    )
}
