//! Refuses the protections that Ottla cannot give, and decides what a missing authorizer means.

use ottla_server::config::ConfiguredUser;

use crate::{
    container::Container,
    findings::Findings,
    settings::{Settings, given},
    stored::Stored,
    users,
};

const AUTHORIZER: &str = "authorizer.class.name";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The settings with a Java class that decides who may do what.
pub const PLUGINS: [&str; 6] = [
    "sasl.server.callback.handler.class",
    "principal.builder.class",
    "ssl.engine.factory.class",
    "security.providers",
    "create.topic.policy.class.name",
    "alter.config.policy.class.name",
];

/// Refuses the plugins that are not Kafka's own.
pub fn check_plugins(settings: &mut Settings, findings: &mut Findings) {
    // This is the authorizer's name before Kafka 2.4.
    if settings.get(AUTHORIZER) == Some("kafka.security.auth.SimpleAclAuthorizer") {
        settings.set(AUTHORIZER, "kafka.security.authorizer.AclAuthorizer", settings.origin(AUTHORIZER));
    }
    for (name, given) in
        settings.iter().filter(|(name, _)| PLUGINS.iter().any(|plugin| name.ends_with(plugin)))
    {
        let class = given.value.trim();
        let listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split('.').next());
        // Ottla behaves like Kafka's own classes.
        if !class.is_empty()
            && !class.starts_with("org.apache.kafka.")
            && !listener.is_some_and(|it| settings.is_controller(it))
        {
            findings.refuse(format!(
                "{}: Ottla cannot run the Java class {class:?}, so its checks are missing",
                given.origin
            ));
        }
    }
}

/// Without an authorizer, Kafka allows every client everything, whereas Ottla denies what no ACL allows. The image follows
/// Kafka, unless the setup or its data may rely on Ottla's rule. Returns whether it follows Kafka.
pub fn allow_without_authorizer(
    container: &Container,
    settings: &mut Settings,
    users: &[ConfiguredUser],
    stored: Option<&Stored>,
    findings: &mut Findings,
) -> bool {
    if !authenticates(settings)
        || has_authorizer(container, settings)
        || given(container, settings, ALLOW_EVERYONE).is_some()
    {
        return false;
    }
    // A super user that the setup does not define has its login from elsewhere, and may manage ACLs.
    let is_configured =
        |principal: &str| users.iter().any(|user| principal.strip_prefix("User:") == Some(&user.name));
    let super_users = given(container, settings, "super.users").unwrap_or_default();
    let has_own_admin = users::has_admin_password(container, settings)
        || super_users.split(';').map(str::trim).any(|it| !it.is_empty() && !is_configured(it));
    let follows_kafka =
        stored.is_some_and(|it| it.follows_kafka() || (!has_own_admin && !it.may_have_rules()));
    if follows_kafka {
        settings.set_default(ALLOW_EVERYONE, "true");
        findings.warn(format!("there is no {AUTHORIZER}, so every client may use whatever has no ACL"));
    } else {
        findings.warn(format!(
            "there is no {AUTHORIZER}, but the broker checks ACLs, because it has a super user or earlier data. \
             To allow every client everything, as Kafka would, set KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND=true"
        ));
    }
    follows_kafka
}

pub fn has_authorizer(container: &Container, settings: &Settings) -> bool {
    given(container, settings, AUTHORIZER).is_some()
}

fn authenticates(settings: &Settings) -> bool {
    settings.client_listeners().iter().any(|(name, protocol)| {
        let client_auth = settings.of_listener(name, "ssl.client.auth").unwrap_or_default();
        protocol.sasl || (protocol.tls && client_auth.eq_ignore_ascii_case("required"))
    })
}
