//! Finds the precautions that `ottla storage repair` takes when settings or ACLs may be lost. The operator must lift them.

use ottla_health::catalogue::{ACL_DENIES_ALL, TOPIC_DELETES_NOTHING};
use ottla_storage::conditions::{Case, Named};

use super::ConditionChecks;
use crate::{
    Topic, Topics,
    rules::{Acl, AclFilter, NameFilter, Operation, Pattern, Permission, ResourceKind},
};

/// A repair changes all topics. The table has no space for more, so further ones are not described.
const TOPICS_MAX: usize = 1000;

pub(super) fn measure(checks: &ConditionChecks) {
    let topics = checks.catalog.topics();
    let cases = topics.all().filter(|topic| deletes_nothing(topic, &topics)).take(TOPICS_MAX).map(|topic| {
        Case::new(&format!("topic {}", topic.name), &"its cleanup.policy is empty")
            .naming(Named::Topic(topic.name.to_string()))
            .with_argument(&topic.name)
    });
    checks.env.conditions.set(&TOPIC_DELETES_NOTHING, cases.collect());

    let filter =
        AclFilter { name: NameFilter::Is(Some(Pattern::Literal), Some("*".into())), ..AclFilter::default() };
    let acls = if checks.security.checks_permissions() { checks.security.acls(&filter) } else { Vec::new() };
    checks.set_case(&ACL_DENIES_ALL, acls.iter().find(|acl| denies_all(acl)).map(|acl| Case::of_broker(acl)));
}

fn deletes_nothing(topic: &Topic, topics: &Topics) -> bool {
    // The view of a compacted topic has an empty policy from the beginning.
    let viewed = topic.given.viewed_name().and_then(|name| topics.named(name));
    !topic.settings.deletes_old_records
        && topic.settings.compaction.is_none()
        && !topic.is_internal
        && topic.given.given("cleanup.policy").is_some()
        && viewed.is_none_or(|it| it.settings.deletes_old_records)
}

/// A working site may deny the cluster or all transactions on purpose.
fn denies_all(acl: &Acl) -> bool {
    matches!(acl.kind, ResourceKind::Topic | ResourceKind::Group)
        && (acl.permission, acl.operation) == (Permission::Deny, Operation::All)
        && (&*acl.principal, &*acl.host) == ("User:*", "*")
}
