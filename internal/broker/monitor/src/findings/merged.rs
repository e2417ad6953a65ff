//! Joins the findings of all brokers.

use std::collections::BTreeMap;

use ottla_engine::lag::GroupLag;
use ottla_storage::GroupKind;
use serde_json::{Value, json};

use super::findings::KIND_ITEMS_MAX;
use crate::missing::Missing;

/// Adds the reports of other brokers to this one's, and a finding for each broker without a report.
pub(super) fn findings(
    own: &Value,
    others: &[(i32, Value)],
    missing: &Missing,
    groups: &[GroupLag],
) -> Value {
    let silent = missing.brokers().map(|(id, why)| {
        let detail = format!("The reason: {why}. Its findings are missing, and the figures that need it are unknown.");
        let title = "Figures are missing";
        json!({ "kind": "missing_broker", "severity": "warning", "title": title, "detail": detail, "command": null, "broker": id })
    });
    let silent = json!({ "items": Value::from_iter(silent) });
    let reports = || [&silent, own].into_iter().chain(others.iter().map(|(_, report)| report));
    let mut items = Vec::from_iter(reports().filter_map(|it| it["items"].as_array()).flatten());
    items.sort_by_key(|it| (it["severity"] != "error", it["severity"] == "note"));

    // The first finding of each kind, and their number.
    let mut kinds = BTreeMap::new();
    items.retain(|&item| {
        let (_, count) = kinds.entry(item["kind"].as_str().unwrap_or_default()).or_insert((item, 0));
        *count += 1;
        *count <= KIND_ITEMS_MAX as u64
    });
    let fold = |(kind, (first, listed)): (&str, (&Value, u64))| {
        let folds = || reports().map(|it| &it["folds"][kind]);
        let count = folds().filter_map(|it| it["more"].as_u64()).fold(listed, u64::saturating_add);
        // The title of a fold begins with its number.
        let title = match folds().find_map(|it| it["title"].as_str()?.split_once(' ')) {
            Some((_, words)) => format!("{count} {words}"),
            None => format!("{} (and {} more like it)", first["title"].as_str()?, count - 1),
        };
        let more = count - listed.min(KIND_ITEMS_MAX as u64);
        (count > 1).then(|| (kind.to_owned(), json!({ "title": title, "more": more })))
    };
    let folds = Value::from_iter(kinds.into_iter().filter_map(fold));
    let items = Value::from_iter(items.into_iter().map(|it| with_queue(it.clone(), groups)));
    json!({ "items": items, "folds": folds, "disk": own["disk"], "backup": own["backup"] })
}

/// Corrects the link of a finding about a share group. Only the broker that was asked has the list of all groups.
fn with_queue(mut item: Value, groups: &[GroupLag]) -> Value {
    let about = &item["about"];
    let mut queues = groups.iter().map(|it| &it.overview).filter(|it| it.kind == GroupKind::Share);
    if about["kind"] == "group" && queues.any(|it| about["name"] == *it.id) {
        item["about"]["kind"] = "queue".into();
    }
    item
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_findings_of_a_broker_of_0_6_0_are_joined_as_in_that_version() {
        let parse = |text| serde_json::from_str::<Value>(text).unwrap();
        let part = parse(include_str!("../released/answer-findings-0.6.0.json"));
        let all = parse(include_str!("../released/cluster-findings-0.6.0.json"));
        let own = json!({ "items": [all["items"][0]] });
        assert_eq!(findings(&own, &[(2, part)], &Missing::default(), &[]), all);
    }

    #[test]
    fn a_hundred_brokers_list_five_findings_of_a_kind() {
        let report =
            |severity| json!({ "items": [{ "kind": "k", "severity": severity, "title": "It fails" }] });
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
