//! An ordered topic. Its records go to the partitions in turn, and its view must have them in the order of their numbers.

use anyhow::{Result, ensure};
use ottla_client::consumer::StartAt;

use crate::{
    load::Load,
    sequence::{Sequence, number},
    workload::Workload,
};

pub const VIEW: &str = "ordered-view";
pub const PARTITIONS: u64 = 4;

/// A record counts as read when both the view and its partition have shown it.
pub async fn follow(load: &Load, workload: &Workload) -> Result<()> {
    let mut consumer = load.client()?.consumer().build()?;
    let sources = (0..PARTITIONS as i32).map(|partition| (workload.topic, partition, StartAt::Earliest));
    consumer.assign(sources.chain([(VIEW, 0, StartAt::Earliest)]));
    let mut view = Sequence::default();
    let mut expected = Vec::from_iter(0..PARTITIONS);
    loop {
        let record = consumer.recv().await?;
        let number = number(record.value(), workload.size)?;
        let partition = record.partition() as usize;
        if &**record.topic() == VIEW {
            view.read(number, 0)?;
        } else {
            let next = &mut expected[partition];
            ensure!(number == *next, "partition {partition} has record {number} instead of {next}");
            *next += PARTITIONS;
        }
        workload.read.set(expected.iter().copied().fold(view.next, u64::min));
    }
}
