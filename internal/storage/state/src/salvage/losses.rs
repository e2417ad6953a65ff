//! The losses of a salvage, and their description for the operator.

use std::{collections::BTreeSet, fmt, path::PathBuf};

use ottla_records::LogId;

/// Each table, and what the loss of its rows means. The other tables have lines of their own.
const MEANINGS: [(&[&str], &str); 11] = [
    (
        &["arrivals"],
        "the times at which records arrived may be lost, so the built-in retention may keep them a week longer",
    ),
    (
        &["topic_settings"],
        "settings of topics may be lost or outdated, including schedules and schema validation",
    ),
    (&["settings"], "settings of the broker and of groups that clients have changed may be lost or outdated"),
    (&["meta"], "the retention settings that the broker remembers from earlier starts may be lost"),
    (&["groups", "group_members"], "the members of groups are forgotten, and will join again"),
    (&["transactions"], "transactional ids may be lost; restart their producers"),
    (&["transaction_partitions", "pending_offsets"], "parts of open transactions may be lost"),
    (&["quotas"], "quotas may be lost or outdated"),
    (
        &["shares"],
        "positions of queues (share groups) and schedules may be lost or outdated; a share group without one begins where \
         share.auto.offset.reset says, and a schedule passes its records on again",
    ),
    (&["lanes", "forwards"], "scheduled records and dead letters that were waiting may be lost"),
    (
        &["registry"],
        "schemas, their versions and their settings may be lost; register them again, which gives them new ids",
    ),
];

#[derive(Default)]
pub(super) struct Losses {
    /// The data directory.
    pub(super) dir: PathBuf,
    /// Whether any table may lack changes, including deletions.
    pub(super) is_outdated: bool,
    pub(super) has_bad_page: bool,
    /// Whether the topic list is intact, and has all logs.
    pub(super) has_whole_list: bool,
    /// The tables that may lack rows.
    pub(super) tables: Vec<String>,
    /// The first and last numbers of the groups that may have lost offsets. Empty if any group may have.
    pub(super) group_numbers: Vec<[i64; 2]>,
    /// The ids of these groups.
    pub(super) groups: Vec<String>,
    /// The generated names.
    pub(super) renamed_topics: Vec<String>,
    pub(super) incomplete_topics: Vec<String>,
    /// The new logs that take the place of lost partitions.
    pub(super) new_logs: BTreeSet<LogId>,
    /// Set if all topics get an empty `cleanup.policy`. Describes the replaced values.
    pub(super) earlier_policies: Option<Vec<String>>,
    pub(super) keeps_offsets: bool,
    pub(super) lacks_cluster_id: bool,
    pub(super) lacks_users: bool,
    pub(super) lacks_catalog: bool,
    /// Whether the schema is so damaged that a catalog could be gone without a trace.
    pub(super) may_hide_catalog: bool,
    pub(super) removed_users: Vec<String>,
    /// Whether there is no trace of users or ACLs.
    pub(super) seems_open: bool,
    pub(super) denies_all: bool,
}

impl Losses {
    pub(super) fn add_table(&mut self, table: &str) {
        if !self.tables.iter().any(|it| it == table) {
            self.tables.push(table.into());
        }
    }

    /// Whether one of these tables may differ from what the broker has acknowledged.
    pub(super) fn affects(&self, tables: &[&str]) -> bool {
        self.is_outdated || self.tables.iter().any(|it| tables.contains(&it.as_str()))
    }

    fn list(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line = |text: &str| writeln!(f, "state.db: {text}");
        if self.affects(&["topics", "partitions"]) && !self.has_whole_list {
            line("topics and partitions without records may be lost, and deleted topics may be back")?;
        }
        for name in &self.incomplete_topics {
            line(&format!(
                "the topic {} has lost partitions; their records are in topics named recovered-N",
                name.escape_debug()
            ))?;
        }
        for name in &self.renamed_topics {
            line(&format!("the name of a topic is lost; its records will be in the topic {name}"))?;
        }
        if self.lacks_cluster_id {
            line("the cluster id is lost, and the broker will choose a new one; restart all clients")?;
        }
        if self.affects(&["group_offsets"]) {
            let whose = if self.groups.is_empty() {
                "any group".into()
            } else {
                format!("the groups {:?}", self.groups)
            };
            line(&format!(
                "committed offsets of {whose} may be lost or outdated; a consumer without one begins where auto.offset.reset says"
            ))?;
        }
        for (_, meaning) in MEANINGS.iter().filter(|(tables, _)| self.affects(tables)) {
            line(meaning)?;
        }
        if self.lacks_catalog {
            line(
                "the list of files in the bucket may be incomplete, so records that are only there may be lost; to keep them, \
                 start with `--bucket URL --restore` in an empty directory instead",
            )?;
        }
        if !self.removed_users.is_empty() {
            line(&format!(
                "the users {:?} will be removed, because their passwords may have been changed or revoked",
                self.removed_users
            ))?;
        }
        if self.lacks_users {
            line("users may be lost")?;
        }
        if self.denies_all {
            line("permissions (ACLs) may be lost or outdated")?;
        }
        Ok(())
    }

    fn advise(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(policies) = &self.earlier_policies {
            f.write_str(
                "Each topic gets an empty cleanup.policy, so that no retention and no compaction removes its records. The disk \
                 fills up until you check the settings of each topic, and set its policy (delete or compact) again:\n    \
                 ottla topic alter TOPIC --set cleanup.policy=POLICY --set retention.ms=MILLISECONDS\n",
            )?;
            policies.iter().try_for_each(|policy| writeln!(f, "The topic {}", policy.escape_debug()))?;
        }
        if self.keeps_offsets {
            f.write_str("Committed offsets will not expire unless the configuration sets offsets.retention.minutes.\n")?;
        }
        if self.lacks_users {
            writeln!(
                f,
                "If clients log in with passwords, add the users again, a super user first:\n    \
                 ottla user add admin --data {:?}",
                self.dir
            )?;
        }
        if self.denies_all {
            f.write_str(
                "If the broker checks permissions, new ACLs deny everything to everybody except super.users. As a super user, \
                 compare `ottla acl list` with what it should be, correct it, and then remove these ACLs:\n    \
                 ottla acl remove --deny --user '*' --host '*' --operation all --topic '*' --group '*' --transactional-id '*' --cluster\n",
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_outdated, self.tables.is_empty()) {
            (true, _) => "state.db is missing, or may have lost its last changes. A new one will have the topics and every intact row.\n",
            (false, false) => "state.db is damaged. A new one will have the topics and every intact row.\n",
            (false, true) => "state.db is damaged, but all its rows are intact. It will be written again.\n",
        })?;
        self.list(f)?;
        self.advise(f)
    }
}
