//! Faults of producers: transactions that hold back readers.

use std::{collections::BTreeSet, time::Duration};

use ottla_cli_shared::open_transactions::Owner;
use ottla_health::{
    catalogue::{TRANSACTION_HANGING, TRANSACTION_LONG},
    transaction::excessive_age,
};

use super::Commands;
use crate::doctor::{
    facts::Cluster,
    report::{Check, Fault, counted},
};

/// Checks the open transactions.
pub fn open(cluster: &Cluster, age_max: Duration, ottla: Commands<'_>) -> Check {
    let open = &cluster.transactions.known;
    let mut producers: BTreeSet<_> = open.iter().map(|it| it.producer.id).collect();
    let mut check = Check::new("producers", counted(producers.len(), "open transaction"));
    check.skip(&cluster.transactions.gaps);
    if open.iter().any(|it| matches!(it.owner, Owner::Hidden | Owner::Unknown)) {
        check.skip(&["transactions whose ids this user may not describe".into()]);
    }
    let excess = |since_ms| excessive_age(since_ms, cluster.now_ms, age_max);
    for it in open {
        let (topic, partition) = &it.partition;
        match &it.owner {
            Owner::Id(id, described) => {
                if let Some(age) = described.start_timestamp.and_then(excess)
                    && producers.remove(&it.producer.id)
                {
                    let age = age.as_secs();
                    let timeout = described.timeout.as_secs();
                    let partitions = counted(described.partitions.len(), "partition");
                    let detail = format!("open for {age} s of at most {timeout} s, in {partitions}");
                    check.find(
                        &Fault::of(&TRANSACTION_LONG),
                        id,
                        detail,
                        ottla.about("transaction describe", id, ""),
                    );
                }
            }
            Owner::Hidden | Owner::Unknown => {}
            Owner::Missing => {
                let detail = format!("partition {partition}, from offset {}", it.first_offset);
                check.find(
                    &Fault::of(&TRANSACTION_HANGING),
                    topic,
                    detail,
                    ottla.run("transaction list --hanging"),
                );
            }
        }
    }
    check
}
