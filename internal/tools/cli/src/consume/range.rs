//! Finds the partitions to read, and the offsets at which each starts and stops.

use std::collections::BTreeMap;

use ottla_client::{Admin, Kafka};
use regex_lite::Regex;

use super::Flags;
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::{self, Partition},
    position::Position,
    terminal,
};

/// The offsets of one partition when the command starts.
pub struct Range {
    /// The start of the log.
    pub first: i64,
    /// The offset of `--from`, within the log.
    pub from: i64,
    /// Where a member starts if its group has no commit here.
    pub start: i64,
    /// The offset of `--until`, at most the end of the log. Without the flag, the largest offset.
    pub until: i64,
}

/// Looks up the range of each chosen partition.
pub async fn find(kafka: &Kafka, flags: &Flags, context: &Context) -> Result<BTreeMap<Partition, Range>> {
    let admin = &kafka.admin();
    let names = match &flags.include {
        Some(pattern) => match matching(admin, &whole_name(pattern)?).await? {
            names if names.is_empty() => {
                let failure = Failure::new(Exit::NotFound, format!("no topic matches {pattern}"));
                return Err(failure.hint("The whole name must match, as in 'orders.*'."));
            }
            names => names,
        },
        None => flags.topics.clone(),
    };
    if context.property("allow.auto.create.topics") == Some("true") {
        // If the brokers create nothing, the lookup below reports the topic.
        tokio::time::timeout(context.timeout(), lookup::auto_create(kafka, &names))
            .await
            .unwrap_or(Ok(()))?;
    }
    let mut partitions = Vec::new();
    for topic in lookup::topics(admin, &names).await? {
        partitions.extend(lookup::partitions(&topic, &flags.partition)?);
    }
    let firsts = Position::Beginning.offsets(admin, &partitions).await?;
    let within_log = async |position: Position| -> Result<Vec<i64>> {
        let Position::Offset(offset) = position else { return position.offsets(admin, &partitions).await };
        let ends = Position::End.offsets(admin, &partitions).await?;
        Ok(ends.into_iter().zip(&firsts).map(|(end, first)| offset.max(*first).min(end)).collect())
    };
    let froms = match flags.from {
        Some(position) => within_log(position).await?,
        None => firsts.clone(),
    };
    let untils = match flags.until {
        Some(position) => within_log(position).await?,
        None => vec![i64::MAX; partitions.len()],
    };
    if let Some(Position::Offset(offset)) = flags.from {
        for ((topic, number), from) in partitions.iter().zip(&froms).filter(|(_, from)| **from != offset) {
            terminal::note(&format!(
                "Partition {number} of {topic} has no offset {offset}. Starting at {from}."
            ));
        }
    }
    let ranges = firsts.into_iter().zip(froms).zip(untils).map(|((first, from), until)| Range {
        first,
        from,
        start: from,
        until,
    });
    Ok(partitions.into_iter().zip(ranges).collect())
}

/// Compiles the pattern of `--include`.
pub fn whole_name(pattern: &str) -> Result<Regex> {
    Regex::new(&format!("^(?:{pattern})$")).map_err(|error| Failure::usage(format!("--include: {error}")))
}

pub async fn matching(admin: &Admin, regex: &Regex) -> Result<Vec<String>> {
    let topics = admin.list_topics().await?.into_iter();
    Ok(topics.filter(|it| !it.is_internal && regex.is_match(&it.name)).map(|it| it.name).collect())
}
