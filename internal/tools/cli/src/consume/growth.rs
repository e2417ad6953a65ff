//! Finds the partitions that appear while a command without a group runs.

use std::thread;

use futures_lite::future::block_on;
use ottla_client::Admin;
use regex_lite::Regex;
use tokio::sync::mpsc;

use super::{CHECK_INTERVAL, Flags, range};
use crate::{
    failure::{Failure, Result},
    lookup::{self, Partition},
};

/// Repeats the lookup of the chosen partitions. It has its own thread, because a command that is behind never waits.
pub struct Growth {
    choice: Choice,
    /// All chosen partitions at each lookup.
    pub lookups: mpsc::Receiver<Vec<Partition>>,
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
        let (sender, lookups) = mpsc::channel(1);
        let repeated = choice.clone();
        thread::Builder::new()
            .name("growth".into())
            .spawn(move || repeated.repeat(&sender))
            .map_err(|error| Failure::other(format!("cannot start a thread: {error}")))?;
        Ok(Some(Self { choice, lookups }))
    }

    /// All chosen partitions now.
    pub async fn now(&self) -> Result<Vec<Partition>> {
        self.choice.partitions().await
    }
}

impl Choice {
    /// A failure finds nothing. The command reports an outage elsewhere.
    fn repeat(&self, lookups: &mpsc::Sender<Vec<Partition>>) {
        loop {
            thread::sleep(CHECK_INTERVAL);
            if lookups.blocking_send(block_on(self.partitions()).unwrap_or_default()).is_err() {
                return;
            }
        }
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
