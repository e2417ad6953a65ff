//! Permissions (ACLs), and the decisions that follow from them.
//!
//! The rules are Kafka's. A prohibition is stronger than any permission. Without a permission, an operation is denied,
//! unless no permission names the resource and [`Policy::allows_without_acl`] is set. Super users may do
//! everything. Kafka lacks [some names](may_grant) that Ottla protects further.
//!
//! A decision looks only at the permissions of the client's principal and of `User:*`. `index` finds them.

mod index;

use std::{
    cell::OnceCell,
    collections::{BTreeMap, HashSet},
    fmt,
    net::IpAddr,
};

use self::index::{ANY_USER, OfKind, OfName};
use crate::{
    Flaw, Network,
    resource::{
        ANY, CLUSTER, MQTT_FILTER_PREFIX, MQTT_PREFIX, Operation, Pattern, ResourceKind, has_mqtt_copies,
        may_grant,
    },
};

/// Whether an [`Acl`] permits or prohibits.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Permission {
    Deny,
    Allow,
}

impl Permission {
    pub const ALL: [Self; 2] = [Self::Deny, Self::Allow];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deny => "DENY",
            Self::Allow => "ALLOW",
        }
    }

    /// Kafka's number.
    pub fn code(self) -> i8 {
        self as i8 + 2
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|permission| permission.code() == code)
    }
}

/// A permission or a prohibition.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Acl {
    pub kind: ResourceKind,
    /// Whether `name` is a whole name or a prefix.
    pub pattern: Pattern,
    pub name: String,
    /// The user, as `User:NAME` or `User:*`.
    pub principal: String,
    /// The address or the network from which the user connects, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl Acl {
    /// The length of its texts together, in bytes.
    pub fn text_bytes(&self) -> usize {
        self.name.len() + self.principal.len() + self.host.len()
    }

    /// Checks a new permission.
    ///
    /// # Errors
    /// The part that is invalid, as the start of a sentence.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.name.is_empty() || (self.kind == ResourceKind::Cluster && self.name != CLUSTER) {
            Err("the name of the resource")
        } else if !self.principal.contains(':') || self.host.is_empty() {
            Err("the host or the principal (such as User:alice)")
        } else {
            Ok(())
        }
    }

    /// Whether it grants something to a network.
    pub fn allows_network(&self) -> bool {
        self.permission == Permission::Allow && Network::parse(&self.host).is_some()
    }

    /// Why it can match no request.
    pub fn flaw(&self) -> Option<Flaw> {
        let topic = (self.kind == ResourceKind::Topic).then_some((self.pattern, &*self.name));
        Flaw::find(&self.principal, &self.host, topic)
            .or_else(|| self.mqtt_filter().err().map(Flaw::MqttFilter))
    }

    /// Its MQTT filter, if its name has [`MQTT_FILTER_PREFIX`].
    ///
    /// # Errors
    /// If the filter is invalid. A prohibition with such a filter would have no effect.
    pub fn mqtt_filter(&self) -> Result<Option<&str>, String> {
        let filter = self.name.strip_prefix(MQTT_FILTER_PREFIX).filter(|_| self.kind == ResourceKind::Topic);
        let Some(filter) = filter else { return Ok(None) };
        let is_level = |level: &str| {
            matches!(level, "+" | "{user}" | "{client}") || !level.contains(['+', '#', '{', '}'])
        };
        let mut levels = filter.rsplit('/');
        let is_valid =
            levels.next().is_some_and(|last| last == "#" || is_level(last)) && levels.all(is_level);
        if self.pattern == Pattern::Prefixed {
            Err(format!("{:?} cannot be a prefix: end the filter with /# instead", self.name))
        } else if filter.is_empty() || !is_valid {
            Err(format!(
                "{filter:?} is not a filter: +, #, {{user}} and {{client}} must each be a whole level, and # must be the last one"
            ))
        } else {
            Ok(Some(filter))
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, pattern, name, principal, host, operation, permission } = self;
        let prefix = if *pattern == Pattern::Prefixed { " prefix" } else { "" };
        let [permission, operation, kind] = [permission.name(), operation.name(), kind.name()];
        write!(f, "{permission} {operation} on {kind}{prefix} {name:?} for {principal:?} from {host:?}")
    }
}

/// Which names of resources an [`AclFilter`] selects.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum NameFilter {
    #[default]
    Any,
    /// Permissions with this pattern, if one is given, and this name, if one is given.
    Is(Option<Pattern>, Option<String>),
    /// Those that count for the resource with this name.
    Matches(String),
}

/// Selects permissions. `None` selects all.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct AclFilter {
    pub kind: Option<ResourceKind>,
    pub name: NameFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether it selects this permission.
    pub fn selects(&self, acl: &Acl) -> bool {
        self.selects_resource(acl.kind, acl.pattern, &acl.name)
            && self.selects_rule(&acl.principal, &Rule::of(acl))
    }

    fn selects_resource(&self, kind: ResourceKind, pattern: Pattern, name: &str) -> bool {
        let is_named = match &self.name {
            NameFilter::Any => true,
            NameFilter::Is(wanted_pattern, wanted) => {
                wanted_pattern.is_none_or(|it| it == pattern) && wanted.as_ref().is_none_or(|it| it == name)
            }
            NameFilter::Matches(wanted) => match pattern {
                Pattern::Literal => name == ANY || name == wanted,
                Pattern::Prefixed => wanted.starts_with(name),
            },
        };
        is_named && self.kind.is_none_or(|it| it == kind)
    }

    fn selects_rule(&self, principal: &str, rule: &Rule) -> bool {
        self.principal.as_ref().is_none_or(|it| it == principal)
            && self.host.as_ref().is_none_or(|it| **it == *rule.host)
            && self.operation.is_none_or(|it| it == rule.operation)
            && self.permission.is_none_or(|it| it == rule.permission)
    }
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The user, as `User:NAME`.
    pub principal: &'a str,
    /// The address that the client connects from, in its canonical form: `::1`, or `10.0.0.1`.
    pub host: &'a str,
}

/// The settings that decide together with the permissions.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Policy {
    /// Users who may do everything, as `User:NAME` (`super.users`).
    pub super_users: HashSet<String>,
    /// Whether an operation on a resource that no permission names is allowed
    /// (`allow.everyone.if.no.acl.found`).
    pub allows_without_acl: bool,
}

/// Why a client may or may not do something.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reason {
    /// Allowed, because the client is a super user.
    SuperUser,
    /// This permission allows it, or this prohibition denies it.
    Acl(Acl),
    /// Allowed, because no permission names the resource, and [`Policy::allows_without_acl`] is set.
    Unnamed,
    /// Denied, because no permission allows it.
    NoAcl,
}

impl Reason {
    pub fn allows(&self) -> bool {
        match self {
            Self::SuperUser | Self::Unnamed => true,
            Self::Acl(acl) => acl.permission == Permission::Allow,
            Self::NoAcl => false,
        }
    }
}

/// The name of an MQTT topic without its prefix. A Deny covers the topic under that name too, but an Allow does not.
fn plain_mqtt_name(kind: ResourceKind, name: &str) -> Option<&str> {
    name.strip_prefix(MQTT_PREFIX).filter(|_| kind == ResourceKind::Topic)
}

/// A permission without its resource and its principal.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Rule {
    /// The host as it was given.
    host: Box<str>,
    addresses: Addresses,
    operation: Operation,
    permission: Permission,
}

/// The addresses that a rule covers.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Addresses {
    All,
    /// In the form of [`Client::host`].
    One(Box<str>),
    Network(Network),
    None,
}

/// The client of one decision. The first rule for a network parses its address.
struct Requester<'a> {
    client: Client<'a>,
    address: OnceCell<Option<IpAddr>>,
}

impl<'a> Requester<'a> {
    fn new(client: Client<'a>) -> Self {
        Self { client, address: OnceCell::new() }
    }

    fn is_among(&self, addresses: &Addresses) -> bool {
        match addresses {
            Addresses::All => true,
            Addresses::One(address) => &**address == self.client.host,
            Addresses::Network(network) => self
                .address
                .get_or_init(|| self.client.host.parse().ok())
                .is_some_and(|it| network.contains(it)),
            Addresses::None => false,
        }
    }

    /// Whether one of these rules gives the client this answer.
    fn gets(&self, answer: Permission, operation: Operation, rules: &OfName<Rule>) -> bool {
        rules.about(self.client.principal).any(|rule| rule.decides(self, operation) == Some(answer))
    }
}

impl Rule {
    fn of(acl: &Acl) -> Self {
        let addresses = match acl.host.parse::<IpAddr>() {
            Ok(ip) => Addresses::One(ip.to_canonical().to_string().into()),
            Err(_) if acl.host == ANY => Addresses::All,
            Err(_) => Network::parse(&acl.host).map_or(Addresses::None, Addresses::Network),
        };
        Self {
            host: acl.host.as_str().into(),
            addresses,
            operation: acl.operation,
            permission: acl.permission,
        }
    }

    /// Whether it allows or denies the operation to its principal. `None` if it does not apply.
    fn decides(&self, requester: &Requester<'_>, operation: Operation) -> Option<Permission> {
        let concerns = match self.permission {
            Permission::Allow => self.operation.includes(operation),
            Permission::Deny => self.operation == Operation::All || self.operation == operation,
        };
        (concerns && requester.is_among(&self.addresses)).then_some(self.permission)
    }
}

/// All permissions.
#[derive(Clone, Debug, Default)]
pub struct Acls {
    /// The permissions for each kind, in the order of [`ResourceKind::ALL`].
    kinds: [OfKind<Rule>; ResourceKind::ALL.len()],
    /// Those that match no request.
    flaws: BTreeMap<Acl, Flaw>,
    count: usize,
    text_bytes: usize,
}

impl Acls {
    pub fn len(&self) -> usize {
        self.count
    }

    /// The length of the texts of all permissions, in bytes.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The permissions that match no request, with the reasons.
    pub fn flaws(&self) -> &BTreeMap<Acl, Flaw> {
        &self.flaws
    }

    /// See [`Flaw::Unconfirmed`].
    pub fn is_unconfirmed(&self, acl: &Acl) -> bool {
        self.flaws.get(acl) == Some(&Flaw::Unconfirmed)
    }

    /// Adds or confirms a permission. Returns whether that is a change.
    pub fn insert(&mut self, acl: Acl) -> bool {
        if self.is_unconfirmed(&acl) {
            self.remove(&acl);
        }
        self.add(acl.flaw(), acl)
    }

    /// Adds a new permission that grants nothing until [`insert`](Self::insert) confirms it. It still names its resource.
    pub fn insert_unconfirmed(&mut self, acl: Acl) {
        self.add(Some(Flaw::Unconfirmed), acl);
    }

    fn rule(&self, acl: &Acl) -> Rule {
        let rule = Rule::of(acl);
        if self.is_unconfirmed(acl) { Rule { addresses: Addresses::None, ..rule } } else { rule }
    }

    fn add(&mut self, flaw: Option<Flaw>, acl: Acl) -> bool {
        if let Some(flaw) = flaw {
            self.flaws.insert(acl.clone(), flaw);
        }
        let rule = self.rule(&acl);
        let is_new = self.kinds[acl.kind as usize].insert(acl.pattern, &acl.name, &acl.principal, rule);
        self.count += usize::from(is_new);
        self.text_bytes += usize::from(is_new) * acl.text_bytes();
        is_new
    }

    /// Removes a permission. Returns whether it existed.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let rule = self.rule(acl);
        self.flaws.remove(acl);
        let existed = self.kinds[acl.kind as usize].remove(acl.pattern, &acl.name, &acl.principal, &rule);
        self.count -= usize::from(existed);
        self.text_bytes -= usize::from(existed) * acl.text_bytes();
        existed
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.kinds[acl.kind as usize].contains(acl.pattern, &acl.name, &acl.principal, &self.rule(acl))
    }

    /// The permissions that a filter selects, sorted. If the filter has a name, only the permissions with this name
    /// are looked at.
    pub fn list(&self, filter: &AclFilter) -> Vec<Acl> {
        let mut found = Vec::new();
        for (kind, of_kind) in ResourceKind::ALL.into_iter().zip(&self.kinds) {
            if filter.kind.is_some_and(|wanted| wanted != kind) {
                continue;
            }
            for pattern in Pattern::ALL {
                let all = of_kind.rules(pattern);
                let mut add = |name: &str, rules: &OfName<Rule>| {
                    let acl = |(principal, rule): (&str, &Rule)| Acl {
                        kind,
                        pattern,
                        name: name.into(),
                        principal: principal.into(),
                        host: rule.host.to_string(),
                        operation: rule.operation,
                        permission: rule.permission,
                    };
                    if filter.selects_resource(kind, pattern, name) {
                        found.extend(
                            rules.all().filter(|(who, rule)| filter.selects_rule(who, rule)).map(acl),
                        );
                    }
                };
                match &filter.name {
                    NameFilter::Is(_, Some(name)) => {
                        all.get(name.as_str()).into_iter().for_each(|it| add(name, it))
                    }
                    _ => all.iter().for_each(|(name, rules)| add(name, rules)),
                }
            }
        }
        found.sort();
        found
    }

    /// The names of topics in permissions that begin with [`MQTT_FILTER_PREFIX`].
    pub fn mqtt_filter_names(&self) -> Vec<String> {
        let names = self.kinds[ResourceKind::Topic as usize].rules(Pattern::Literal).keys();
        names.filter(|name| name.starts_with(MQTT_FILTER_PREFIX)).map(|name| name.to_string()).collect()
    }

    /// Whether a client may do something with a resource.
    pub fn allows(
        &self,
        policy: &Policy,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> bool {
        self.allows_by_any_name(policy, client, operation, kind, &[name])
    }

    /// The reason for the decision of [`allows`](Self::allows). This looks at all permissions for the kind.
    pub fn explain(
        &self,
        policy: &Policy,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Reason {
        if policy.super_users.contains(client.principal) {
            return Reason::SuperUser;
        }
        let (decision, otherwise) = match self.allows(policy, client, operation, kind, name) {
            true => (Permission::Allow, Reason::Unnamed),
            false => (Permission::Deny, Reason::NoAcl),
        };
        let filter =
            AclFilter { kind: Some(kind), name: NameFilter::Matches(name.into()), ..AclFilter::default() };
        let decides = |acl: &Acl| {
            [client.principal, ANY_USER].contains(&&*acl.principal)
                && self.rule(acl).decides(&Requester::new(client), operation) == Some(decision)
                && (decision == Permission::Deny || may_grant(kind, &acl.name, name))
        };
        let plain = plain_mqtt_name(kind, name).filter(|_| decision == Permission::Deny);
        let of_plain = plain.into_iter().flat_map(|plain| {
            self.list(&AclFilter { name: NameFilter::Matches(plain.into()), ..filter.clone() })
        });
        self.list(&filter).into_iter().chain(of_plain).find(decides).map_or(otherwise, Reason::Acl)
    }

    /// Decides for a resource that has several names. The permissions for all of them count together.
    pub fn allows_by_any_name(
        &self,
        policy: &Policy,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        names: &[impl AsRef<str>],
    ) -> bool {
        // Few clients are super users, so this is checked second.
        self.permits(policy, client, operation, kind, names) || policy.super_users.contains(client.principal)
    }

    /// The decision for users other than super users.
    fn permits(
        &self,
        policy: &Policy,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        names: &[impl AsRef<str>],
    ) -> bool {
        let requester = Requester::new(client);
        let mut is_allowed = false;
        let mut is_named = false;
        let of_kind = &self.kinds[kind as usize];
        let is_denied_any = || {
            of_kind
                .of_principal(client.principal)
                .any(|(_, _, rules)| requester.gets(Permission::Deny, operation, rules))
        };
        for name in names.iter().map(AsRef::as_ref) {
            if let Some(plain) = plain_mqtt_name(kind, name)
                && of_kind.of_name(plain).any(|(_, rules)| requester.gets(Permission::Deny, operation, rules))
            {
                return false;
            }
            // Such a topic shows the messages of others, so their permissions count too, unless an Allow names it.
            let shows_others =
                (kind, operation) == (ResourceKind::Topic, Operation::Read) && has_mqtt_copies(name);
            is_named |= shows_others && !of_kind.is_empty();
            for (own_name, rules) in of_kind.of_name(name) {
                is_named = true;
                for rule in rules.about(client.principal) {
                    match rule.decides(&requester, operation) {
                        Some(Permission::Deny) => return false,
                        Some(Permission::Allow) if shows_others && own_name == ANY && is_denied_any() => {}
                        Some(Permission::Allow) => is_allowed |= may_grant(kind, own_name, name),
                        None => {}
                    }
                }
            }
        }
        is_allowed || (!is_named && policy.allows_without_acl)
    }

    /// Whether a client may do something with at least one resource of a kind, which need not exist.
    pub fn allows_any(
        &self,
        policy: &Policy,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
    ) -> bool {
        if policy.allows_without_acl || policy.super_users.contains(client.principal) {
            return true;
        }
        let of_kind = &self.kinds[kind as usize];
        let requester = Requester::new(client);
        let denies = |rules: &OfName<Rule>| requester.gets(Permission::Deny, operation, rules);
        if of_kind.rules(Pattern::Literal).get(ANY).is_some_and(denies) {
            return false;
        }
        of_kind.of_principal(client.principal).any(|(pattern, name, rules)| {
            // A permission is of no use if a prohibition covers all its names.
            let is_covered = || {
                of_kind.of_prefixes(name).any(|(_, it)| denies(it))
                    || (pattern == Pattern::Literal && denies(rules))
            };
            requester.gets(Permission::Allow, operation, rules) && (name == ANY || !is_covered())
        })
    }
}

#[cfg(test)]
mod tests;
