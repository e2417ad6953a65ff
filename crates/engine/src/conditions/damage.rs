//! Describes a storage's known damage by topic, partition and offsets.

use ottla_lean::SortedMap;
use ottla_storage::Damage;

use super::Case;
use crate::Topics;

/// One case for each damaged place. The topics that the user may not see share one case, which is the last.
pub(super) fn cases(damage: Vec<Damage>, topics: &Topics, sees_topic: &dyn Fn(&str) -> bool) -> Vec<Case> {
    if damage.is_empty() {
        return Vec::new();
    }
    let mut owners =
        SortedMap::from_iter(damage.iter().filter_map(|it| Some((it.records.as_ref()?.0, None))));
    for topic in topics.all() {
        for (partition, log) in topic.partitions.iter().enumerate() {
            if let Some(owner) = owners.get_mut(&log.id()) {
                *owner = Some((&*topic.name, partition));
            }
        }
    }
    let (mut cases, mut hidden) = (Vec::new(), 0_usize);
    for Damage { file, records, what } in damage {
        match records.and_then(|(log, offsets)| Some(((*owners.get(&log)?)?, offsets))) {
            None => cases.push(Case { subject: file.clone(), detail: what, labels: vec![("file", file)] }),
            Some(((topic, _), _)) if !sees_topic(topic) => hidden += 1,
            Some(((topic, partition), offsets)) => {
                let offsets = format!("{}-{}", offsets.start.0, offsets.end.0.saturating_sub(1));
                cases.push(Case {
                    subject: format!("topic {topic}, partition {partition}"),
                    detail: format!("offsets {offsets} in {file}: {what}"),
                    labels: vec![
                        ("topic", topic.into()),
                        ("partition", partition.to_string()),
                        ("offsets", offsets),
                        ("file", file),
                    ],
                });
            }
        }
    }
    if hidden > 0 {
        cases.push(Case {
            subject: "topics that this user may not describe".into(),
            detail: format!("{hidden} damaged {}", if hidden == 1 { "place" } else { "places" }),
            labels: Vec::new(),
        });
    }
    cases
}
