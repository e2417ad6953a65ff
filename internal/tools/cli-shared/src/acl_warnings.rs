//! Warns of permissions (ACLs) that may not do what their author expects.

use ottla_client::admin::{Acl, AclPattern, AclResourceType};
use ottla_security::{Flaw, Network, Pattern};

/// The protocol does not tell whether a broker applies the permissions for a network.
pub const OLD_BROKERS: &str = "older brokers, such as Kafka before 4.4, ignore permissions for networks";

/// The principal of the ACLs in which `ottla mirror` notes what it has copied. They are its state, and no permissions.
pub const MIRROR_NOTES: &str = "User:ottla-mirror-notes";

pub fn is_for_network(acl: &Acl) -> bool {
    Network::parse(&acl.host).is_some()
}

/// Names a permission without its operation, so that similar ones share a warning.
pub fn describe(acl: &Acl) -> String {
    format!("the permission for {:?} on {:?} from {:?}", acl.principal, acl.name, acl.host)
}

/// Why a permission matches no request in Ottla, or in Kafka's own authorizer.
pub fn flaw(acl: &Acl) -> Option<Flaw> {
    let pattern = if acl.pattern == AclPattern::Prefixed { Pattern::Prefixed } else { Pattern::Literal };
    let topic = (acl.resource_type == AclResourceType::Topic).then_some((pattern, &*acl.name));
    Flaw::find(&acl.principal, &acl.host, topic)
}

/// The warning about a permission with a [`flaw`].
pub fn never_matches(acl: &Acl) -> Option<String> {
    Some(format!("{} matches no request: {}", describe(acl), flaw(acl)?))
}
