//! Finds the partitions that appear while a command without a group runs.

use futures_util::{FutureExt, future::LocalBoxFuture};
use ottla_client::Admin;
use regex_lite::Regex;

use super::{CHECK_INTERVAL, Flags, range};
use crate::{
    failure::Result,
    lookup::{self, Partition},
};

/// Repeats the lookup of the chosen partitions.
pub struct Growth {
    choice: Choice,
    /// The pause and the lookup after it. They go on across the calls of [`next`](Self::next).
    lookup: LocalBoxFuture<'static, Vec<Partition>>,
}

#[derive(Clone)]
struct Choice {
    admin: Admin,
    topics: Vec<String>,
    pattern: Option<Regex>,
    numbers: Vec<i32>,
}

impl Growth {
    /// Returns `None` if the command needs no lookups. A group finds new partitions itself, and their records lie beyond `--until`.
    pub fn of(flags: &Flags, admin: Admin) -> Result<Option<Self>> {
        let is_fixed = flags.include.is_none() && !flags.partition.is_empty();
        if is_fixed || flags.group.is_some() || flags.until.is_some() {
            return Ok(None);
        }
        let pattern = flags.include.as_deref().map(range::whole_name).transpose()?;
        let choice =
            Choice { admin, topics: flags.topics.clone(), pattern, numbers: flags.partition.clone() };
        Ok(Some(Self { lookup: choice.clone().after_pause().boxed_local(), choice }))
    }

    /// All chosen partitions at the next lookup. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Vec<Partition> {
        let partitions = (&mut self.lookup).await;
        self.lookup = self.choice.clone().after_pause().boxed_local();
        partitions
    }

    /// All chosen partitions now.
    pub async fn now(&self) -> Result<Vec<Partition>> {
        self.choice.partitions().await
    }
}

impl Choice {
    /// A failure finds nothing. The command reports an outage elsewhere.
    async fn after_pause(self) -> Vec<Partition> {
        tokio::time::sleep(CHECK_INTERVAL).await;
        self.partitions().await.unwrap_or_default()
    }

    async fn partitions(&self) -> Result<Vec<Partition>> {
        let names = match &self.pattern {
            Some(pattern) => range::matching(&self.admin, pattern).await?,
            None => self.topics.clone(),
        };
        let mut partitions = Vec::new();
        for topic in
            self.admin.describe_topics(lookup::distinct(&names)).await?.into_iter().flat_map(|it| it.1)
        {
            partitions.extend(lookup::partitions(&topic, &[])?);
        }
        partitions.retain(|(_, number)| self.numbers.is_empty() || self.numbers.contains(number));
        Ok(partitions)
    }
}
