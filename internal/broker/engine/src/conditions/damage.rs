//! Describes a storage's known damage by topic, partition and offsets.

use std::collections::BTreeMap;

use ottla_health::catalogue::STORAGE_DAMAGED;
use ottla_storage::{
    Damage,
    conditions::{Case, Named},
};

use super::ConditionChecks;
use crate::Topics;

pub(super) fn measure(checks: &ConditionChecks) {
    if let Some(report) = checks.env.storage.damage() {
        checks.env.conditions.set(&STORAGE_DAMAGED, cases(report.damage, &checks.catalog.topics()));
    }
}

/// One case for each damaged range of records, and for each other damaged file.
fn cases(damage: Vec<Damage>, topics: &Topics) -> Vec<Case> {
    if damage.is_empty() {
        return Vec::new();
    }
    let mut owners = BTreeMap::from_iter(damage.iter().filter_map(|it| Some((it.records.as_ref()?.0, None))));
    for topic in topics.all() {
        for (partition, log) in topic.partitions.iter().enumerate() {
            if let Some(owner) = owners.get_mut(&log.id()) {
                *owner = Some((&*topic.name, partition));
            }
        }
    }
    let case = |Damage { file, records, what }| {
        let owned = records.and_then(|(log, offsets)| Some(((*owners.get(&log)?)?, offsets)));
        let Some(((topic, partition), offsets)) = owned else {
            let mut case = Case::new(&file, &what);
            case.labels = vec![("file", file)];
            return case;
        };
        let offsets = format!("{}-{}", offsets.start.0, offsets.end.0.saturating_sub(1));
        let subject = format!("topic {topic}, partition {partition}, offsets {offsets}");
        let mut case =
            Case::new(&subject, &format_args!("in {file}: {what}")).naming(Named::Topic(topic.into()));
        case.labels = vec![
            ("topic", topic.into()),
            ("partition", partition.to_string()),
            ("offsets", offsets),
            ("file", file),
        ];
        case
    };
    damage.into_iter().map(case).collect()
}
