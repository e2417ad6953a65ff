//! Finds the permissions that match no request. Kafka and earlier releases store them, so Kafka's request for them succeeds, and the
//! broker reports them.

use std::{fmt, net::IpAddr};

use crate::{
    MQTT_FILTER_PREFIX, MQTT_PREFIX, MQTT_WILDCARDS, Network, Pattern, is_certificate_subject, is_mqtt_name,
    subject,
};

/// The reason why a permission matches no request. Its text also says how to fix that.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Flaw {
    /// No client has the principal. This is the name of the user that it probably means.
    Principal(String),
    /// The broker spells the subject of a certificate in this way instead.
    Subject(String),
    /// The name of the user has a `*` that is no wildcard.
    UserStar,
    Host,
    /// The host is `0.0.0.0` or `::`.
    UnspecifiedHost,
    /// The name of a topic has a `*` that is no wildcard.
    Star,
    /// The name of a topic is a list of names.
    List,
    /// The name of a topic has a wildcard of MQTT, but is no filter.
    MqttWildcard,
    /// It is a Deny for a super user.
    SuperUser,
    MqttFilter(String),
    /// It allows a network, and comes from a broker that may have ignored networks.
    Unconfirmed,
}

impl Flaw {
    /// Checks the parts of a permission. `topic` is its resource, if that is a topic.
    pub fn find(principal: &str, host: &str, topic: Option<(Pattern, &str)>) -> Option<Self> {
        let has_star = topic.is_some_and(|(pattern, name)| {
            name.contains('*') && (pattern, name) != (Pattern::Literal, "*") && !is_mqtt_name(name)
        });
        let is_separator = |it: char| it == ',' || it == ';' || it.is_whitespace();
        let is_list = topic.is_some_and(|(_, name)| name.contains(is_separator) && !is_mqtt_name(name));
        let is_unspecified = host.parse().is_ok_and(|it: IpAddr| it.is_unspecified());
        let user = principal.strip_prefix("User:").filter(|it| *it != "*");
        Self::of_principal(principal)
            .or_else(|| Self::of_host(host))
            .or(is_list.then_some(Self::List))
            .or(user.filter(|it| looks_like_pattern(it)).map(|_| Self::UserStar))
            .or(is_unspecified.then_some(Self::UnspecifiedHost))
            .or(has_star.then_some(Self::Star))
            .or(topic.filter(|(_, name)| has_idle_wildcard(name)).map(|_| Self::MqttWildcard))
    }

    /// Whether Ottla's commands, HTTP and the console refuse a new permission with this flaw. Nobody notices a Deny without an effect.
    pub fn is_refused(&self, is_deny: bool) -> bool {
        is_deny || matches!(self, Self::Host | Self::List)
    }

    pub fn of_principal(principal: &str) -> Option<Self> {
        let name = match principal.split_once(':') {
            Some(("User", name)) if !name.is_empty() && name.trim() == name => {
                let subject = name.contains('=').then(|| subject::as_user_name(name))?;
                return subject.filter(|it| it != name).map(Self::Subject);
            }
            Some((kind, name)) if kind.trim().eq_ignore_ascii_case("user") => name.trim(),
            Some(_) => "",
            None => principal,
        };
        Some(Self::Principal(if name.is_empty() { "NAME" } else { name }.into()))
    }

    pub fn of_host(host: &str) -> Option<Self> {
        (host != "*" && host.parse::<IpAddr>().is_err() && Network::parse(host).is_none())
            .then_some(Self::Host)
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principal(name) | Self::Subject(name) => {
                write!(f, "no client has this principal; write User:{}", name.replace(char::is_control, " "))
            }
            Self::UserStar => f.write_str("* stands for all users only as a whole name; name each user"),
            Self::Host => f.write_str("the host must be an IP address, a network such as 10.0.0.0/8, or *"),
            Self::UnspecifiedHost => f.write_str("no client has this address; write * for all hosts"),
            Self::Star => f.write_str("* stands for all topics only as a whole name; use a prefix without it"),
            Self::List => f.write_str("no topic has commas or spaces in its name; add a permission for each topic"),
            Self::MqttWildcard => f.write_str("such a name has no wildcards; begin an MQTT filter with mqtt+:"),
            Self::SuperUser => f.write_str("no Deny applies to a super user; remove it from super.users"),
            Self::MqttFilter(why) => f.write_str(why),
            Self::Unconfirmed => f.write_str(
                "it allows a network, and comes from a broker that may have ignored it; add it again to grant it",
            ),
        }
    }
}

/// Whether the name of a client has a `*` that is probably meant as a wildcard. The subject of a certificate can have a real one.
pub(crate) fn looks_like_pattern(name: &str) -> bool {
    name.contains('*') && !is_certificate_subject(name)
}

/// Whether a name that is no filter has a wildcard as a whole level. Elsewhere, such a character may belong to a subject of the registry.
fn has_idle_wildcard(name: &str) -> bool {
    let levels = name.strip_prefix(MQTT_PREFIX).unwrap_or(name);
    !name.starts_with(MQTT_FILTER_PREFIX) && levels.split('/').any(|it| MQTT_WILDCARDS.contains(&it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_match_nothing_have_a_flaw() {
        let user = |name: &str| Some(Flaw::Principal(name.into()));
        for (principal, host, topic, expected) in [
            ("User:*", "*", "*", None),
            ("User:CN=*.example,O=a b", "fd00::/8", "mqtt:a*", None),
            ("User:system:account", "::1", "a", None),
            ("user:ann", "*", "a", user("ann")),
            ("User: ann", "*", "a", user("ann")),
            ("Group:admins", "*", "a", user("NAME")),
            ("User:CN=a, O=b", "*", "a", Some(Flaw::Subject("CN=a,O=b".into()))),
            ("User:shop-*", "*", "a", Some(Flaw::UserStar)),
            ("User:ann", "0.0.0.0", "a", Some(Flaw::UnspecifiedHost)),
            ("User:ann", "localhost", "a", Some(Flaw::Host)),
            ("User:ann", "10.0.0.*", "a", Some(Flaw::Host)),
            ("User:ann", "*", "a*", Some(Flaw::Star)),
            ("User:ann", "*", "orders, payroll", Some(Flaw::List)),
            ("User:ann", "*", "orders ", Some(Flaw::List)),
            ("User:ann", "*", "mqtt:hall 1,2", None),
            ("User:ann", "*", "locks/#", Some(Flaw::MqttWildcard)),
            ("User:ann", "*", "mqtt:+/code", Some(Flaw::MqttWildcard)),
            ("User:ann", "*", "mqtt+:locks/#", None),
            ("User:ann", "*", "common/money.proto", None),
        ] {
            assert_eq!(Flaw::find(principal, host, Some((Pattern::Literal, topic))), expected, "{principal}");
        }
        assert_eq!(Flaw::find("User:ann", "*", Some((Pattern::Prefixed, "*"))), Some(Flaw::Star));
    }
}
