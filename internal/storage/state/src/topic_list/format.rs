//! The lines of the topic list. Each has its own CRC and only adds knowledge, so their order and repetitions do not matter.

use std::collections::BTreeMap;

use ottla_records::{LogId, TopicId};
use ottla_storage::{ORDER_VIEW, TopicRow, TopicState};

const VERSION: &str = "1";
/// Schema ids are rounded up to a multiple of this, so that few schemas need a line.
const SCHEMA_ID_STEP: u32 = 1000;

/// The content of a topic list, or an addition to it.
#[derive(Debug, Default)]
pub struct TopicList {
    pub topics: BTreeMap<TopicId, ListedTopic>,
    pub facts: Facts,
    /// The id of the next new log when the file was created. `None` if a line may be lost.
    pub complete_below: Option<LogId>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ListedTopic {
    pub(crate) name: Option<String>,
    /// The name of its view, if it is ordered.
    pub(crate) view: Option<String>,
    /// Each log with the index of its partition.
    pub logs: BTreeMap<LogId, u32>,
    pub is_deleted: bool,
}

/// Everything in the list besides topics.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Facts {
    pub cluster_id: Option<String>,
    pub has_users: bool,
    pub has_acls: bool,
    /// No schema has a higher id.
    pub schema_id_max: u32,
}

impl Facts {
    pub fn of_schema(id: i32) -> Self {
        Self { schema_id_max: id.max(0).cast_unsigned().next_multiple_of(SCHEMA_ID_STEP), ..Self::default() }
    }

    /// The facts of both.
    pub fn and(&self, other: &Self) -> Self {
        Self {
            cluster_id: other.cluster_id.as_ref().or(self.cluster_id.as_ref()).cloned(),
            has_users: self.has_users || other.has_users,
            has_acls: self.has_acls || other.has_acls,
            schema_id_max: self.schema_id_max.max(other.schema_id_max),
        }
    }
}

impl TopicList {
    /// Reads the intact lines.
    pub fn parse(bytes: &[u8]) -> Self {
        let mut list = Self::default();
        let mut is_intact = true;
        for line in lines(bytes) {
            is_intact &= list.add_line(line).is_some();
        }
        Self { complete_below: list.complete_below.filter(|_| is_intact), ..list }
    }

    pub fn of_rows(rows: &[TopicRow]) -> Self {
        let mut list = Self::default();
        for row in rows {
            *list.topic(row.id) = ListedTopic {
                name: Some(row.name.clone()),
                view: row.settings.get(ORDER_VIEW).cloned(),
                logs: row.logs.iter().copied().zip(0..).collect(),
                is_deleted: row.state == TopicState::Deleting,
            };
        }
        list
    }

    /// Adds the topic if it is missing.
    pub fn topic(&mut self, id: TopicId) -> &mut ListedTopic {
        self.topics.entry(id).or_default()
    }

    /// The lowest id that a new log can have.
    pub(crate) fn next_log(&self) -> LogId {
        let logs = self.topics.values().filter_map(|topic| topic.logs.last_key_value());
        logs.map(|(log, _)| LogId(log.0.saturating_add(1)))
            .fold(self.complete_below.unwrap_or(LogId(0)), LogId::max)
    }

    pub fn count_logs(&self) -> usize {
        self.topics.values().map(|topic| topic.logs.len()).sum()
    }

    pub fn live_topics(&self) -> impl Iterator<Item = (&TopicId, &ListedTopic)> {
        self.topics.iter().filter(|(_, topic)| !topic.is_deleted)
    }

    pub fn encode(&self) -> String {
        let mut text = String::new();
        let mut add = |line: String| text += &format!("{:08x} {line}\n", crc32c::crc32c(line.as_bytes()));
        for (id, topic) in &self.topics {
            let id = format!("{:032x}", u128::from_be_bytes(id.0));
            if topic.is_deleted {
                add(format!("deleted {id}"));
            }
            if let Some(name) = &topic.name {
                add(format!("topic {id} {name}"));
            }
            if let Some(view) = &topic.view {
                add(format!("view {id} {view}"));
            }
            if !topic.logs.is_empty() {
                let logs: String = topic.logs.iter().map(|(log, index)| format!(" {index}={log}")).collect();
                add(format!("logs {id}{logs}"));
            }
        }
        let Facts { cluster_id, has_users, has_acls, schema_id_max } = &self.facts;
        let others = [
            cluster_id.as_ref().map(|id| format!("cluster {id}")),
            has_users.then(|| "has users".into()),
            has_acls.then(|| "has acls".into()),
            (*schema_id_max > 0).then(|| format!("schemas {schema_id_max}")),
            self.complete_below.map(|next| format!("complete {VERSION} {next}")),
        ];
        others.into_iter().flatten().for_each(add);
        text
    }

    /// `None` if the line is damaged.
    fn add_line(&mut self, line: &[u8]) -> Option<()> {
        let (crc, line) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
        if u32::from_str_radix(crc, 16) != Ok(crc32c::crc32c(line.as_bytes())) {
            return None;
        }
        let (kind, fields) = line.split_once(' ')?;
        let (first, rest) = fields.split_once(' ').unwrap_or((fields, ""));
        let id = u128::from_str_radix(first, 16).ok().map(|id| TopicId(id.to_be_bytes()));
        match (kind, first) {
            ("topic", _) => self.topic(id?).name = Some(rest.into()),
            ("view", _) => self.topic(id?).view = Some(rest.into()),
            ("deleted", _) => self.topic(id?).is_deleted = true,
            ("logs", _) => {
                let logs = &mut self.topic(id?).logs;
                for pair in rest.split(' ') {
                    let (index, log) = pair.split_once('=')?;
                    logs.insert(LogId(log.parse().ok()?), index.parse().ok()?);
                }
            }
            ("cluster", _) => self.facts.cluster_id = Some(fields.into()),
            ("has", "users") => self.facts.has_users = true,
            ("has", "acls") => self.facts.has_acls = true,
            ("schemas", _) => self.facts.schema_id_max = self.facts.schema_id_max.max(first.parse().ok()?),
            ("complete", VERSION) => self.complete_below = Some(LogId(rest.parse().ok()?)),
            _ => return None,
        }
        Some(())
    }
}

/// [`TopicList::next_log`] according to the last line that has a log id. A start thus need not wait for the other lines.
pub(crate) fn last_next_log(bytes: &[u8]) -> LogId {
    lines(bytes)
        .rev()
        .map(|line| TopicList::parse(line).next_log())
        .find(|next| next.0 > 0)
        .unwrap_or(LogId(0))
}

/// The cluster id, without parsing the other lines.
pub(crate) fn cluster_id(bytes: &[u8]) -> Option<String> {
    let is_cluster = |line: &&[u8]| line.get(8..).is_some_and(|content| content.starts_with(b" cluster "));
    lines(bytes).rev().filter(is_cluster).find_map(|line| TopicList::parse(line).facts.cluster_id)
}

fn lines(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}
