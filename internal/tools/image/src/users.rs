//! Finds the users that JAAS and the variables of an image name.
//!
//! As in Kafka, they are not stored: a changed or removed password counts from the next start.

use ottla_client::jaas::{self, JAAS, LoginModule, Section};
use ottla_engine::{ADMIN_PASSWORD, rules::check_password, settings::variables};
use ottla_server::config::ConfiguredUser;

use crate::{
    bitnami,
    container::Container,
    findings::Findings,
    redpanda,
    settings::{Settings, given},
    sources::Entry,
};

/// The variables that can name a JAAS file.
pub const JAVA_OPTIONS: [&str; 3] = ["EXTRA_ARGS", "KAFKA_OPTS", "JAVA_TOOL_OPTIONS"];
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// Returns the users, and removes their passwords from the settings.
pub fn take(
    container: &Container,
    entry: Entry<'_>,
    settings: &mut Settings,
    findings: &mut Findings,
) -> Vec<ConfiguredUser> {
    let listeners = settings.client_listeners().into_iter().filter(|(_, protocol)| protocol.sasl);
    let listeners = Vec::from_iter(listeners.map(|(name, _)| name));
    let mut users = Vec::new();
    if !listeners.is_empty() {
        let file = jaas_file(container);
        for listener in listeners.iter().filter(|listener| offers_plain(settings, listener)) {
            match plain_modules(container, file.as_deref(), settings, listener) {
                Ok(modules) => users.extend(plain_users(&modules, listener, findings)),
                Err(reason) => findings.refuse(reason),
            }
        }
        let has_admin = has_admin_password(container, settings);
        if let Entry::Redpanda(_) = entry {
            users.extend(redpanda::users(container, &listeners, has_admin, findings));
        } else if bitnami::is_expected(container) {
            let has_jaas = file.is_some() || settings.iter().any(|(name, _)| name.ends_with(JAAS));
            let has_others = has_admin || has_jaas || bitnami::mounted_file(container).is_some();
            users.extend(bitnami::users(container, settings, &listeners, has_others, findings));
        }
    }
    settings.remove_if(|name| name.ends_with(JAAS));
    users
}

pub fn has_admin_password(container: &Container, settings: &Settings) -> bool {
    given(container, settings, ADMIN_PASSWORD).or(container.variable(variables::ADMIN_PASSWORD)).is_some()
}

fn offers_plain(settings: &Settings, listener: &str) -> bool {
    settings
        .of_listener(listener, "sasl.enabled.mechanisms")
        .is_some_and(|list| list.to_uppercase().contains("PLAIN"))
}

fn jaas_file(container: &Container) -> Option<String> {
    let mut options = JAVA_OPTIONS.into_iter().filter_map(|it| container.variable(it));
    let named = options.find_map(jaas::file_in).map(|path| bitnami::locate(container, path));
    named.or_else(|| bitnami::find_file(container, "kafka_jaas.conf"))
}

/// The login modules for PLAIN on a listener. Only the first source counts, in Kafka's order.
fn plain_modules(
    container: &Container,
    file: Option<&str>,
    settings: &Settings,
    listener: &str,
) -> Result<Vec<LoginModule>, String> {
    let inline = |name: &str| {
        let parsed = jaas::modules(settings.get(name)?);
        Some(parsed.map_err(|error| format!("{}: {error}", settings.origin(name))))
    };
    // An underscore in the name of a variable becomes a dot.
    let spellings = [listener.to_owned(), listener.replace('_', ".")];
    if let Some(modules) = spellings.iter().find_map(|it| inline(&format!("listener.name.{it}.plain.{JAAS}")))
    {
        return modules;
    }
    let Some(path) = file else { return inline(JAAS).unwrap_or(Ok(Vec::new())) };
    let sections = jaas::sections(&container.read(path)?).map_err(|error| format!("{path}: {error}"))?;
    let section = |name: &str| sections.iter().find(|it| it.name == name);
    match section(&format!("{listener}.KafkaServer")).or(section("KafkaServer")) {
        Some(Section { modules, .. }) => Ok(modules.clone()),
        None => Err(format!("{path} has no section KafkaServer")),
    }
}

fn plain_users(modules: &[LoginModule], listener: &str, findings: &mut Findings) -> Vec<ConfiguredUser> {
    for module in modules.iter().filter(|it| !it.class.starts_with("org.apache.kafka.common.security.")) {
        findings.refuse(format!("Ottla cannot run the login module {:?}: use {PLAIN_MODULE}", module.class));
    }
    let mut users = Vec::new();
    for (option, password) in modules.iter().filter(|it| it.class == PLAIN_MODULE).flat_map(|it| &it.options)
    {
        let Some(name) = option.strip_prefix("user_") else { continue };
        // Anybody could guess such a reference, so it must not become the password.
        let is_reference = password.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
        let checked = if is_reference {
            Err("has ${...}, which Ottla does not replace")
        } else {
            check_password(password)
        };
        match checked {
            Ok(()) => users.push(ConfiguredUser::plain(listener, name, password)),
            Err(why) => findings.refuse(format!("the password of the JAAS user {name:?} {why}")),
        }
    }
    users
}
