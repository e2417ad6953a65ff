//! The parameters of a search, and its cursor.

use std::fmt::Write;

use ottla_engine::{Topic, read::Isolation};
use ottla_records::{TimestampMs, TopicId};

use super::filter::Filter;
use crate::{api::partitions, reply::Error, request::Query};

const USUAL_LIMIT: usize = 50;

/// The options of a client's request.
pub(super) struct Options {
    pub(super) topic: TopicId,
    pub(super) partition: Option<usize>,
    pub(super) start: Start,
    pub(super) newest_first: bool,
    pub(super) follows: bool,
    pub(super) isolation: Isolation,
    /// Whether long data stays whole.
    pub(super) full: bool,
    pub(super) limit: usize,
    pub(super) filter: Filter,
    /// Says which partitions are left out, because other brokers lead them.
    pub(super) warning: Option<String>,
}

/// Where a search starts.
pub(super) enum Start {
    End,
    /// Before the first record with this time or a later one.
    Time(TimestampMs),
    /// Before these offsets, one for each selected partition. A missing one is 0.
    Offsets(Vec<i64>),
}

impl Options {
    pub(super) fn parse(query: &Query, topic: &Topic) -> Result<Self, Error> {
        // With a misspelt filter, every record would seem to match.
        query.allow_only(&[
            "key",
            "value",
            "header",
            "any",
            "partition",
            "offset",
            "time",
            "cursor",
            "order",
            "limit",
            "follow",
            "uncommitted",
            "full",
        ])?;
        let flag = |name| query.value::<bool>(name).map(Option::unwrap_or_default);
        let (follows, partition) = (flag("follow")?, query.value("partition")?);
        let partitions = partitions::select(topic, partition)?.len();
        let mut options = Self {
            topic: topic.id,
            partition,
            start: Start::End,
            newest_first: query.choice("order", &["newest", "oldest"])? == "newest" && !follows,
            follows,
            isolation: if flag("uncommitted")? { Isolation::Uncommitted } else { Isolation::Committed },
            full: flag("full")?,
            limit: if follows { usize::MAX } else { query.value("limit")?.unwrap_or(USUAL_LIMIT) },
            filter: Filter::parse(query),
            warning: None,
        };
        // The record at the start belongs to the result in both orders.
        let including = |start: i64| start.saturating_add(options.newest_first.into());
        options.start = match (query.text("cursor"), query.value("offset")?, query.value("time")?) {
            (Some(cursor), ..) => Start::Offsets(options.read_cursor(cursor).ok_or_else(|| {
                Error::invalid("the cursor does not belong to this topic, partition and order")
            })?),
            (_, Some(_), Some(_)) => return Err(Error::invalid("give an offset or a time, not both")),
            (_, Some(_), _) if partitions > 1 => return Err(Error::invalid("an offset needs a partition")),
            (_, Some(offset), _) => Start::Offsets(vec![including(offset)]),
            (_, _, Some(time)) => Start::Time(TimestampMs(including(time))),
            _ if options.newest_first || follows => Start::End,
            _ => Start::Offsets(Vec::new()),
        };
        Ok(options)
    }

    /// The cursor for [`Start::Offsets`]. Each offset is relative to the previous one, which keeps URLs short.
    pub(super) fn cursor(&self, offsets: &[i64]) -> String {
        let order = if self.newest_first { 'n' } else { 'o' };
        let mut cursor =
            format!("{}{}{order}", self.topic, self.partition.map(|it| it.to_string()).unwrap_or_default());
        for (offset, previous) in offsets.iter().zip([&0].into_iter().chain(offsets)) {
            let _ = write!(cursor, ".{}", offset - previous);
        }
        cursor
    }

    fn read_cursor(&self, cursor: &str) -> Option<Vec<i64>> {
        let mut offset = 0_i64;
        let differences = cursor.strip_prefix(&self.cursor(&[]))?.strip_prefix('.')?.split('.');
        differences.map(|it| offset.checked_add(it.parse().ok()?).inspect(|next| offset = *next)).collect()
    }
}
