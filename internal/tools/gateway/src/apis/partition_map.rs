//! Finds the partitions of one message in another. Brokers need not keep their order.

use std::collections::HashMap;

use ottla_protocol::Str;

use crate::{error::Result, translation::Allowance};

/// A value for each partition, within the allowance of a translation.
#[derive(Default)]
pub(super) struct PartitionMap<T>(HashMap<(Str, i32), T>);

impl<T: Copy> PartitionMap<T> {
    pub(super) fn insert(
        &mut self,
        allowance: &mut Allowance,
        topic: &Str,
        partition: i32,
        value: T,
    ) -> Result {
        // While a table grows, it needs up to four times the size of its entries.
        allowance.take(4 * size_of::<((Str, i32), T)>())?;
        self.0.insert((topic.clone(), partition), value);
        Ok(())
    }

    pub(super) fn get(&self, topic: &Str, partition: i32) -> Option<T> {
        self.0.get(&(topic.clone(), partition)).copied()
    }
}
