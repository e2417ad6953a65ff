//! The parameters of a search, and its cursor.

use std::{
    fmt::{Display, Write},
    str::FromStr,
};

use ottla_engine::{Topic, topics::read::Isolation};
use ottla_records::{TimestampMs, TopicId};
use ottla_schema::ProtobufChoice;
use ottla_search::{Case, Encoding, Key, Pattern, Scope, parse_time};

use crate::{partitions, reply::Error, request::Query};

const USUAL_LIMIT: usize = 50;

/// The options of a client's request.
pub(super) struct Options {
    pub(super) topic: TopicId,
    pub(super) partition: Option<usize>,
    /// Whether it looks for the last record of a key.
    pub(super) is_lookup: bool,
    pub(super) start: Start,
    /// Whether `start` is from a cursor.
    pub(super) continues: bool,
    /// The search leaves out the records before this time, and those after `latest`.
    pub(super) earliest: Option<TimestampMs>,
    pub(super) latest: Option<TimestampMs>,
    pub(super) newest_first: bool,
    pub(super) follows: bool,
    pub(super) isolation: Isolation,
    pub(super) format: Format,
    /// Whether a file may have a warning after its records. Older readers would take that line for a record.
    pub(super) has_warning_line: bool,
    pub(super) limit: usize,
    /// The sorted partitions whose leaders give no answer, and a sentence that says so.
    pub(super) left_out: Vec<usize>,
    pub(super) warning: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Search,
    LastValue,
    Analysis,
}

/// The lines of the answer.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    /// Records and progress. `full` says whether long data stays whole.
    Stream {
        full: bool,
    },
    /// A file of records alone.
    JsonLines,
    Csv,
}

/// Where a search starts.
pub(super) enum Start {
    End,
    /// At `earliest`. For the newest first, at the end, because any later record can have a time up to `latest`.
    Time,
    /// Before these offsets, one for each selected partition. A missing one is 0.
    Offsets(Vec<i64>),
}

impl Options {
    /// Also returns what the records must match. [`Key::usual_encoding`] explains `has_key_subject`.
    pub(super) fn parse(
        query: &Query,
        topic: &Topic,
        purpose: Purpose,
        has_key_subject: Option<bool>,
    ) -> Result<(Self, ottla_search::Query), Error> {
        // With a misspelt filter, every record would seem to match.
        query.allow_only(match purpose {
            Purpose::Search => &[
                "text",
                "grep",
                "in",
                "case",
                "filter",
                "key",
                "value",
                "header",
                "any",
                "key_as",
                "value_as",
                "protobuf_as",
                "partition",
                "offset",
                "time",
                "since",
                "until",
                "cursor",
                "order",
                "limit",
                "follow",
                "uncommitted",
                "full",
                "format",
                "warnings",
            ],
            Purpose::LastValue => {
                &["key", "key_as", "value_as", "protobuf_as", "partition", "uncommitted", "full"]
            }
            Purpose::Analysis => &["key_as", "protobuf_as", "partition", "time"],
        })?;
        let flag = |name| query.value::<bool>(name).map(Option::unwrap_or_default);
        let follows = flag("follow")?;
        let partition = query.value("partition")?;
        let partitions = partitions::select(topic, partition)?.len();
        let format = match query.choice("format", &["stream", "jsonl", "csv"])? {
            "jsonl" => Format::JsonLines,
            "csv" => Format::Csv,
            _ => Format::Stream { full: flag("full")? },
        };
        let takes_all = purpose == Purpose::Analysis || format.is_file();
        let orders = if takes_all { ["oldest", "newest"] } else { ["newest", "oldest"] };
        let wanted = if purpose == Purpose::LastValue {
            with_key(query, has_key_subject)?
        } else {
            conditions(query)?
        };
        let mut options = Self {
            topic: topic.id,
            partition,
            is_lookup: purpose == Purpose::LastValue,
            start: Start::End,
            continues: query.text("cursor").is_some(),
            earliest: time(query, "since")?,
            latest: time(query, "until")?,
            newest_first: query.choice("order", &orders)? == "newest" && !follows,
            follows,
            isolation: if flag("uncommitted")? { Isolation::Uncommitted } else { Isolation::Committed },
            format,
            has_warning_line: flag("warnings")?,
            limit: match purpose {
                Purpose::LastValue => 1,
                _ if follows => usize::MAX,
                _ => query.value("limit")?.unwrap_or(if takes_all { usize::MAX } else { USUAL_LIMIT }),
            },
            left_out: Vec::new(),
            warning: None,
        };
        // The record at the start belongs to the result in both orders.
        let newest_first = options.newest_first;
        let including = |start: i64| start.saturating_add(newest_first.into());
        let start_time = query.value("time")?.map(TimestampMs);
        if newest_first {
            options.latest = options.latest.into_iter().chain(start_time).min();
        } else {
            options.earliest = options.earliest.max(start_time);
        }
        let first_time = if newest_first { options.latest } else { options.earliest };
        options.start = match (query.text("cursor"), query.value("offset")?, first_time) {
            (Some(cursor), ..) => Start::Offsets(options.read_cursor(cursor).ok_or_else(|| {
                Error::invalid("the cursor does not belong to this topic, partition and order")
            })?),
            (_, Some(_), _) if start_time.is_some() => {
                return Err(Error::invalid("give an offset or a time, not both"));
            }
            (_, Some(_), _) if partitions > 1 => return Err(Error::invalid("an offset needs a partition")),
            (_, Some(offset), _) => Start::Offsets(vec![including(offset)]),
            (_, _, Some(_)) => Start::Time,
            _ if options.newest_first || follows => Start::End,
            _ => Start::Offsets(Vec::new()),
        };
        Ok((options, wanted))
    }

    /// Whether the search ends only after all records, or never.
    pub(super) fn is_long(&self) -> bool {
        self.limit == usize::MAX
    }

    pub(super) fn includes(&self, time: TimestampMs) -> bool {
        self.earliest.is_none_or(|it| it <= time) && self.latest.is_none_or(|it| time <= it)
    }

    /// The partitions to search.
    pub(super) fn partitions(&self, topic: &Topic) -> Result<Vec<usize>, Error> {
        Ok(partitions::select(topic, self.partition)?.collect())
    }

    /// The cursor for [`Start::Offsets`] and `latest`. Each offset is relative to the previous one, which keeps URLs short.
    pub(super) fn cursor(&self, offsets: &[i64]) -> String {
        let mut cursor = self.cursor_head();
        for (offset, previous) in offsets.iter().zip([&0].into_iter().chain(offsets)) {
            let _ = write!(cursor, ".{}", offset - previous);
        }
        if let Some(time) = self.latest {
            let _ = write!(cursor, "t{}", time.0);
        }
        cursor
    }

    fn cursor_head(&self) -> String {
        let order = if self.newest_first { 'n' } else { 'o' };
        format!("{}{}{order}", self.topic, self.partition.map(|it| it.to_string()).unwrap_or_default())
    }

    fn read_cursor(&mut self, cursor: &str) -> Option<Vec<i64>> {
        let mut offset = 0_i64;
        let mut differences = cursor.strip_prefix(&self.cursor_head())?.strip_prefix('.')?;
        if let Some((before, time)) = differences.split_once('t') {
            (differences, self.latest) = (before, Some(TimestampMs(time.parse().ok()?)));
        }
        differences
            .split('.')
            .map(|it| offset.checked_add(it.parse().ok()?).inspect(|next| offset = *next))
            .collect()
    }
}

impl Format {
    pub(super) fn is_file(self) -> bool {
        !matches!(self, Self::Stream { .. })
    }
}

/// The types of keys and of values.
pub(super) fn encodings(query: &Query) -> Result<[Option<Encoding>; 2], Error> {
    Ok([parsed(query, "key_as")?, parsed(query, "value_as")?])
}

pub(super) fn protobuf_choice(query: &Query) -> Result<ProtobufChoice, Error> {
    parsed(query, "protobuf_as").map(Option::unwrap_or_default)
}

fn with_key(query: &Query, has_key_subject: Option<bool>) -> Result<ottla_search::Query, Error> {
    let text = query.text("key").ok_or_else(|| Error::invalid("the parameter key is missing"))?;
    let encoding = parsed(query, "key_as")?.unwrap_or_else(|| Key::usual_encoding(text, has_key_subject));
    let key = Key::parse(text, encoding).map_err(Error::invalid)?;
    Ok(ottla_search::Query { key: Some(key), ..Default::default() })
}

fn conditions(query: &Query) -> Result<ottla_search::Query, Error> {
    let scope = parsed(query, "in")?.unwrap_or_default();
    let case = parsed(query, "case")?.unwrap_or_default();
    let exact =
        [("key", Scope::Key), ("header", Scope::Header), ("value", Scope::Value), ("any", Scope::Any)];
    let exact = exact.map(|(name, scope)| {
        (
            scope,
            query.text(name).map(|it| Pattern::text(it, Case::Sensitive).map(Pattern::without_highlights)),
        )
    });
    let smart = [
        (scope, query.text("text").map(|it| Pattern::text(it, case))),
        (scope, query.text("grep").map(|it| Pattern::regex(it, case))),
    ];
    let given =
        exact.into_iter().chain(smart).filter_map(|(scope, pattern)| Some(pattern?.map(|it| (scope, it))));
    let patterns = given.collect::<Result<_, _>>().map_err(Error::invalid)?;
    let filter = query.text("filter").map(str::parse).transpose().map_err(Error::invalid)?;
    Ok(ottla_search::Query { key: None, patterns, filter })
}

fn time(query: &Query, name: &str) -> Result<Option<TimestampMs>, Error> {
    query.text(name).map(|text| parse_time(text).map(TimestampMs)).transpose().map_err(|it| wrong(name, it))
}

fn parsed<T: FromStr<Err = String>>(query: &Query, name: &str) -> Result<Option<T>, Error> {
    query.text(name).map(str::parse).transpose().map_err(|it| wrong(name, it))
}

fn wrong(name: &str, cause: impl Display) -> Error {
    Error::invalid(format!("the parameter {name} is wrong; {cause}"))
}
