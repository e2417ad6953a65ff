//! Reads the text that a repair shows to the operator. Only a line of this text excuses a difference.

use ottla_records::{Offset, ProducerId};

/// The words that announce the loss of each kind of row. Nothing excuses the other kinds.
const ROW_LOSSES: &[(&str, &str)] = &[
    ("topic settings", "state.db: settings of topics"),
    ("settings", "state.db: settings of the broker"),
    ("configuration", "state.db: the retention settings"),
    ("configuration", "Committed offsets will not expire"),
    ("user", "state.db: users may be lost"),
    ("ACL", "state.db: permissions"),
    ("quota", "state.db: quotas"),
    ("schema", "state.db: schemas"),
    ("group", "state.db: the members of groups"),
    ("member", "state.db: the members of groups"),
    ("offset", "state.db: committed offsets of any group"),
    ("transaction", "state.db: transactional ids"),
    ("pending offset", "state.db: transactional ids"),
    ("pending offset", "The open transaction of open will be aborted"),
    ("share", "state.db: positions of queues"),
    ("waiting records", "state.db: scheduled records"),
    ("cleanup policy", "Each topic gets an empty cleanup.policy"),
];

/// The default excuses nothing.
#[derive(Default)]
pub struct Report(pub String);

impl Report {
    pub fn lists_offset(&self, partition: &str, offset: Offset) -> bool {
        self.about(partition).filter(|line| line.starts_with("offset")).any(|line| {
            let ends = Vec::from_iter(line.split(' ').take(4).filter_map(|word| word.parse::<i64>().ok()));
            (ends[0]..=ends[ends.len() - 1]).contains(&offset.0)
        })
    }

    /// Whether the last records of any partition may be lost without a trace.
    pub fn lacks_ends(&self) -> bool {
        self.0.contains("A part of the write-ahead log is missing")
    }

    pub fn revives_records(&self) -> bool {
        self.0.contains("that clients deleted may be readable again")
    }

    pub fn doubts_outcome(&self, partition: &str, producer: ProducerId) -> bool {
        self.about(partition).any(|line| line.contains(&format!("transaction of producer {producer} ")))
    }

    pub fn lists_row(&self, kind: &str, name: &str) -> bool {
        let is_named = match kind {
            "transaction" => self.0.contains(&format!("The open transaction of {name} will be aborted")),
            "offset" => {
                let group = format!("{:?}", name.split(' ').next().unwrap());
                self.about("state.db")
                    .any(|line| line.starts_with("committed offsets") && line.contains(&group))
            }
            // The retention of offsets begins again when a group loses its members.
            "commit time" => self.lists_row("offset", name) || self.lists_row("member", name),
            _ => false,
        };
        is_named || ROW_LOSSES.iter().any(|(lost, words)| *lost == kind && self.0.contains(words))
    }

    fn about<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.lines().filter_map(move |line| line.strip_prefix(subject)?.strip_prefix(": "))
    }
}
