//! Joins the findings of all brokers.

use std::collections::BTreeMap;

use ottla_engine::lag::GroupLag;
use ottla_storage::GroupKind;
use serde_json::{Value, json};

use super::item::{BrokerFindings, Item, KIND_ITEMS_MAX, Level, Link};
use crate::answers::Missing;

/// Adds the reports of other brokers to this one's, and a finding for each broker without a report.
pub(super) fn findings(
    own: &BrokerFindings,
    others: &[(i32, BrokerFindings)],
    missing: &Missing,
    groups: &[GroupLag],
) -> Value {
    let silent = Vec::from_iter(missing.brokers().map(|(id, why)| {
        let detail =
            format!("The reason: {why}. Its findings are missing, and the figures that need it are unknown.");
        Item {
            broker: Some(id),
            ..Item::new("missing_broker", Level::Warning, "Figures are missing", &detail)
        }
    }));
    let reports = || [own].into_iter().chain(others.iter().map(|(_, report)| report));
    let mut items = Vec::from_iter(silent.iter().chain(reports().flat_map(|it| &it.items)));
    items.sort_by_key(|it| it.severity);

    // The first finding of each kind, and their number.
    let mut kinds = BTreeMap::new();
    items.retain(|&item| {
        let (_, count) = kinds.entry(&*item.kind).or_insert((item, 0));
        *count += 1;
        *count <= KIND_ITEMS_MAX
    });
    let fold = |(kind, (first, listed)): (&str, (&Item, usize))| {
        let folds = || reports().filter_map(|it| it.folds.get(kind));
        let count = folds().map(|it| it.more).fold(listed, usize::saturating_add);
        let title = match folds().find_map(|it| it.words) {
            Some(words) => format!("{count} {words}"),
            None => format!("{} (and {} more like it)", first.title, count - 1),
        };
        let more = count - listed.min(KIND_ITEMS_MAX);
        (count > 1).then(|| (kind.to_owned(), json!({ "title": title, "more": more })))
    };
    let folds = Value::from_iter(kinds.into_iter().filter_map(fold));
    let items = Vec::from_iter(items.into_iter().map(|it| with_queue(it.clone(), groups)));
    json!({ "items": items, "folds": folds, "disk": own.disk, "backup": own.backup })
}

/// Corrects the link of a finding about a share group. Only the broker that was asked has the list of all groups.
fn with_queue(mut item: Item, groups: &[GroupLag]) -> Item {
    let mut queues = groups.iter().map(|it| &it.overview).filter(|it| it.kind == GroupKind::Share);
    if let Some(Link::Group(id)) = &item.about
        && queues.any(|it| *it.id == **id)
    {
        item.about = Some(Link::Queue(id.clone()));
    }
    item
}

#[cfg(test)]
mod tests {
    use serde_json::{from_str, from_value};

    use super::*;

    #[test]
    fn the_findings_of_a_broker_of_0_6_0_are_joined_as_in_that_version() {
        let part =
            from_str(include_str!("../../../../frontends/http/src/released/answer-findings-0.6.0.json"))
                .unwrap();
        let all: Value =
            from_str(include_str!("../../../../frontends/http/src/released/cluster-findings-0.6.0.json"))
                .unwrap();
        let own = from_value(json!({ "items": [all["items"][0]] })).unwrap();
        assert_eq!(findings(&own, &[(2, part)], &Missing::default(), &[]), all);
    }

    #[test]
    fn a_hundred_brokers_list_five_findings_of_a_kind() {
        let report = |severity| {
            let item = json!({ "kind": "k", "severity": severity, "title": "It fails" });
            from_value::<BrokerFindings>(json!({ "items": [item] })).unwrap()
        };
        let others =
            Vec::from_iter((1..100).map(|id| (id, report(if id == 99 { "error" } else { "warning" }))));
        let all = findings(&report("warning"), &others, &Missing::default(), &[]);
        assert_eq!(
            (all["items"].as_array().unwrap().len(), &all["items"][0]["severity"]),
            (5, &json!("error"))
        );
        assert_eq!(all["folds"], json!({ "k": { "title": "It fails (and 99 more like it)", "more": 95 } }));
    }
}
