//! Reads the committed batches of one partition, as copies: without their producers' transactions, and without markers.

use std::{collections::VecDeque, ops::Range, time::Duration};

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    lookup::Partition,
};
use ottla_client::{Consumer, Kafka, consumer::StartAt};
use ottla_records::{Offset, RecordBatch};
use tokio::time::timeout;

use crate::{pack, read};

pub struct Batches {
    consumer: Consumer,
    partition: Partition,
    offsets: Range<i64>,
    position: i64,
    fetched: VecDeque<RecordBatch>,
    patience: Duration,
}

impl Batches {
    /// The partition must have these offsets.
    pub fn of(kafka: &Kafka, partition: Partition, offsets: Range<i64>, patience: Duration) -> Result<Self> {
        let mut consumer = kafka.consumer().fetch_max_wait(Duration::from_millis(50)).build()?;
        if !offsets.is_empty() {
            consumer.assign([(partition.0.clone(), partition.1, StartAt::Offset(offsets.start))]);
        }
        Ok(Self { consumer, partition, position: offsets.start, offsets, fetched: VecDeque::new(), patience })
    }

    /// The first batch is cut to the first offset. Waits for open transactions.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>> {
        while self.fetched.is_empty() && self.position < self.offsets.end {
            let Ok(stored) = timeout(self.patience, self.consumer.recv_stored()).await else {
                let text =
                    format!("{} cannot be read from offset {}", read::name(&self.partition), self.position);
                return Err(Failure::new(Exit::NeedsAttention, text)
                    .hint("A transaction may be open there. The same command continues."));
            };
            let stored = stored?;
            self.position = stored.next_offset;
            for batch in stored.batches.iter().filter(|it| !it.header().is_control()) {
                self.fetched
                    .extend(pack::from_offset(batch, Offset(self.offsets.start)).map_err(Failure::other)?);
            }
        }
        Ok(self.fetched.pop_front().filter(|it| it.header().base_offset.0 < self.offsets.end))
    }
}
