//! Faults of producers: transactions that hold back readers.

use std::time::Duration;

use ottla_lean::SortedSet;

use super::Commands;
use crate::{
    doctor::{
        facts::Cluster,
        report::{Check, Fault, Status, counted},
    },
    terminal::quoted,
};

const LONG: Fault = Fault {
    code: "transaction-long",
    severity: Status::Warning,
    what: "Transactions have been open for a long time.",
    why: "Consumers with read_committed get no later record of their partitions, from any producer.",
    fix: "Restart the producer, or wait for the timeout. To discard the records and fence the producer:",
};
const HANGING: Fault = Fault {
    code: "transaction-hanging",
    severity: Status::Problem,
    what: "Partitions have open transactions that no coordinator reports.",
    why: "They never time out. Consumers with read_committed stop there, and so does compaction.",
    fix: "Check that this user may describe all transactional ids. Then discard the records:",
};

/// Checks the open transactions.
pub fn open(cluster: &Cluster, age_max: Duration, ottla: Commands<'_>) -> Check {
    let open = &cluster.transactions.known;
    let mut producers: SortedSet<_> = open.iter().map(|it| it.producer.id).collect();
    let mut check = Check::new("producers", counted(producers.len(), "open transaction"));
    check.skip(&cluster.transactions.gaps);
    let age = |since: Option<i64>| {
        Some(Duration::from_millis(cluster.now_ms.saturating_sub(since?).try_into().ok()?))
    };
    for it in open {
        let (topic, partition) = &it.partition;
        match &it.owner {
            Some((id, described)) => {
                if let Some(age) = age(described.start_timestamp).filter(|age| *age > age_max)
                    && producers.remove(&it.producer.id)
                {
                    let (age, timeout) = (age.as_secs(), described.timeout.as_secs());
                    let partitions = counted(described.partitions.len(), "partition");
                    let detail = format!("open for {age} s of at most {timeout} s, in {partitions}");
                    check.find(&LONG, id, detail, ottla.about("transaction abort", id, ""));
                }
            }
            // A recent one probably has a transactional id that this user may not see.
            None if age(it.producer.last_timestamp).is_some_and(|age| age <= age_max) => {}
            None => {
                let detail = format!("partition {partition}, from offset {}", it.first_offset);
                let command = format!("transaction abort --topic={} --partition {partition}", quoted(topic));
                check.find(&HANGING, topic, detail, ottla.run(&command));
            }
        }
    }
    check
}
