//! Finds problems for the operator. Each comes with a command that fixes it or narrows it down. The limits are those of `ottla doctor`.

use std::collections::{BTreeSet, BinaryHeap, HashMap};

use ottla_engine::{rules::ResourceKind, settings::Durability};
use ottla_outbound::Expiry;
use ottla_storage::BucketMetrics;
use serde_json::{Value, json};

use super::{Visible, facts::Facts, history::History, memory, process};
use crate::{bootstrap::quoted, lag::LagSnapshot, reply::Reply};

const LAG_MAX: i64 = 10_000;
const TRANSACTION_SECONDS_MAX: f64 = 300.0;
/// How many groups get a finding.
const GROUPS_MAX: usize = 5;
/// How many clients do.
const CLIENTS_MAX: usize = 5;

/// The findings, the most severe first.
pub(super) fn report(
    facts: &Facts<'_>,
    history: &History,
    lag: Option<&LagSnapshot>,
    visible: Visible<'_>,
    command_flags: &str,
) -> Reply {
    let mut findings = Findings { items: Vec::new(), visible, command_flags };
    match &facts.gauges.storage.bucket {
        _ if facts.share.brokers.is_none() => findings.add(
            "error",
            "This broker is out of touch with its cluster",
            "It serves no partitions and no groups until it has caught up with the database again. Its log has the reason.",
            None,
        ),
        Some(bucket) => findings.bucket(bucket),
        None => findings.disk(facts),
    }
    findings.certificates(facts);
    findings.compaction(facts);
    findings.limits(facts, history);
    findings.transactions(facts);
    if let Some(lag) = lag {
        findings.groups(lag, if facts.share.moves { " on this broker's partitions" } else { "" });
    }
    findings.full_windows(facts);
    findings.notes(facts, history);
    findings.items.sort_by_key(|it| it["severity"] != "error");
    Reply::json(&json!({ "items": findings.items }))
}

struct Findings<'a> {
    items: Vec<Value>,
    visible: Visible<'a>,
    command_flags: &'a str,
}

impl Findings<'_> {
    fn add(&mut self, severity: &str, title: &str, detail: &str, command: Option<String>) {
        self.items
            .push(json!({ "severity": severity, "title": title, "detail": detail, "command": command }));
    }

    /// The words of a command that connects to the broker, with the broker's address.
    fn here(&self, words: &str) -> String {
        format!("{words} {}", self.command_flags)
    }

    fn disk(&mut self, facts: &Facts<'_>) {
        let storage = &facts.gauges.storage;
        let topics =
            facts.topics.iter().filter(|it| it.size > 0 && (self.visible)(ResourceKind::Topic, &it.name));
        let command = topics
            .max_by_key(|it| it.size)
            .map(|it| self.here(&format!("ottla config set --topic={} retention.ms=MILLISECONDS", it.name)));
        let advice = "Enlarge the disk, or shorten the retention of the largest topic, which deletes its older records.";
        if storage.is_disk_full {
            self.add("error", "The disk is full", &format!("Producers get errors. {advice}"), command);
        } else if let Some(disk) = facts.disk.as_ref().filter(|it| it.free_bytes < it.total_bytes / 10) {
            let detail =
                format!("{} of {} MiB are free. {advice}", disk.free_bytes >> 20, disk.total_bytes >> 20);
            self.add("warning", "The disk is almost full", &detail, command);
        }
    }

    fn bucket(&mut self, bucket: &BucketMetrics) {
        let command = Some(self.here("ottla doctor --cluster URL --bucket URL"));
        if bucket.is_failing {
            let detail = "Large batches are refused, and older records cannot be read. Small batches go on. The broker's log has the error.";
            self.add("error", "The bucket fails", detail, command);
        } else if bucket.runs > bucket.runs_max / 10 * 9 {
            let detail = "Producers wait when its index is full. Look for a slow bucket, or restart the broker with a larger budget.";
            self.add("warning", "Merging does not keep up", detail, command);
        }
    }

    fn certificates(&mut self, facts: &Facts<'_>) {
        let now = facts.now.0 / 1000;
        for certificate in facts.gauges.counters.listener_certificates() {
            let expiry = Expiry(certificate.expiry_seconds);
            let (severity, state, effect) = match expiry.has_passed(now) {
                true => ("error", "has expired", "Clients refuse to connect."),
                false if expiry.is_near(now) => {
                    ("warning", "expires soon", "Clients will then refuse to connect.")
                }
                false => continue,
            };
            let detail = format!(
                "{} {}. {effect} Replace the file of ssl.keystore.location; the broker needs no restart.",
                certificate.subject,
                expiry.describe(now)
            );
            self.add(
                severity,
                &format!("The certificate of listener {} {state}", certificate.listener),
                &detail,
                None,
            );
        }
    }

    fn full_windows(&mut self, facts: &Facts<'_>) {
        let limited = facts.gauges.connections.iter().filter(|it| it.usage.window.is_limit());
        let clients =
            BTreeSet::from_iter(limited.map(|it| {
                (it.names.lock().client_id.as_deref().unwrap_or_default().to_owned(), it.peer.ip())
            }));
        for (client, ip) in clients.into_iter().take(CLIENTS_MAX) {
            self.add(
                "note",
                &format!("Producer {client:?} at {ip} is limited by its own settings"),
                "It sends five requests with small batches, and then waits for an answer. For more throughput, give it batch.size=1048576 and linger.ms=100.",
                None,
            );
        }
    }

    fn compaction(&mut self, facts: &Facts<'_>) {
        let storage = &facts.gauges.storage;
        let Some(failure) = &storage.compaction_failure else { return };
        let (advice, command) = match storage.bucket {
            Some(_) => (
                "Look for damage in the bucket.",
                Some("ottla cluster check --records --cluster URL --bucket URL".into()),
            ),
            None => (
                "To look for damage, stop the broker first.",
                facts.disk.as_ref().and_then(|disk| about("storage check", disk.path.to_str()?)),
            ),
        };
        let detail = format!(
            "Partitions that keep growing: {}. The latest error: {failure}. {advice}",
            storage.compaction_failing
        );
        self.add("warning", "Compaction fails", &detail, command);
    }

    fn limits(&mut self, facts: &Facts<'_>, history: &History) {
        let more_memory =
            || Some(format!("ottla serve --memory {}MiB", 2 * (facts.settings.memory_budget >> 20)));
        if memory::uses(facts)
            .iter()
            .any(|it| it.name == "groups" && it.limit.is_some_and(|limit| it.bytes > limit / 10 * 9))
        {
            self.add(
                "warning",
                "Groups have almost used up their memory",
                "At the limit, new members cannot join. Restart the broker with a larger budget.",
                more_memory(),
            );
        }
        if let count @ 1.. = history.recent("forgotten_producers") {
            let detail = format!(
                "The broker forgot {count} in the last ten minutes, so their retries can be written twice. Reuse producers, or restart the broker with a larger budget."
            );
            self.add("warning", "There are too many idempotent producers", &detail, more_memory());
        }
        if let count @ 1.. = history.recent("long_memory_waits") {
            let detail = format!(
                "Waits of more than 5 s in the last ten minutes: {count}. The broker's log names who held the memory. Fix slow clients or slow storage, or restart the broker with a larger budget."
            );
            self.add("warning", "Clients wait for memory", &detail, more_memory());
        }
        if let count @ 1.. = history.recent("refused_connections") {
            let detail = format!(
                "The broker refused {count} in the last ten minutes. Its log names the limit: max.connections, max.connections.per.ip, a quota, or the limit of open files."
            );
            let command =
                format!("ottla config set --broker {} max.connections=NUMBER", facts.settings.node_id);
            self.add("warning", "Connections are refused", &detail, Some(self.here(&command)));
        }
        if let Some((open, most)) = process::open_files().zip(process::files_max())
            && open > most / 10 * 9
        {
            let detail = format!(
                "{open} of {most} are open. Raise the hard limit (ulimit -Hn, or LimitNOFILE), and restart the broker."
            );
            self.add("warning", "The broker is running out of files", &detail, None);
        }
    }

    fn transactions(&mut self, facts: &Facts<'_>) {
        let seconds = facts.transaction_seconds();
        if let Some((_, id)) = &facts.transactions.oldest
            && seconds > TRANSACTION_SECONDS_MAX
            && (self.visible)(ResourceKind::TransactionalId, id)
        {
            let title = format!("Transaction {id:?} has been open for {} minutes", seconds as u64 / 60);
            self.add(
                "warning",
                &title,
                "Consumers of committed records wait for it. An abort discards its records.",
                about(&self.here("transaction abort"), id),
            );
        }
    }

    fn groups(&mut self, lag: &LagSnapshot, scope: &str) {
        if lag.is_incomplete {
            let detail = format!(
                "Lists and metrics cover only the first {} groups. Delete unused groups, or restart the broker with a larger budget.",
                lag.groups.len()
            );
            self.add(
                "warning",
                "There are too many groups to show",
                &detail,
                Some(self.here("ottla group list")),
            );
        }
        let mut sums = HashMap::<&str, i64>::new();
        for (group, _, more) in lag.pairs().filter(|(_, topic, _)| (self.visible)(ResourceKind::Topic, topic))
        {
            let sum = sums.entry(group).or_default();
            *sum = sum.saturating_add(more);
        }
        let behind = sums
            .into_iter()
            .filter(|(group, sum)| *sum > LAG_MAX && (self.visible)(ResourceKind::Group, group));
        let mut behind = BinaryHeap::from_iter(behind.map(|(group, sum)| (sum, group)));
        for (sum, group) in (0..GROUPS_MAX).map_while(|_| behind.pop()) {
            let (detail, words) = match lag.has_members(group) {
                true => ("If the lag keeps growing, add consumers or make them faster.", "group describe"),
                false => (
                    "It has no members. Start its consumers, or delete it with its offsets if nobody needs it.",
                    "group delete",
                ),
            };
            self.add(
                "warning",
                &format!("Group {group:?} is {sum} records behind{scope}"),
                detail,
                about(&self.here(words), group),
            );
        }
    }

    fn notes(&mut self, facts: &Facts<'_>, history: &History) {
        if let count @ 1.. = history.recent("failed_logins") {
            let detail = format!("{count} failed in the last ten minutes. The broker's log has addresses.");
            self.add("note", "Logins fail", &detail, Some(self.here("ottla user list")));
        }
        if facts.settings.durability == Durability::Os && facts.gauges.storage.bucket.is_none() {
            self.add(
                "note",
                "A power failure can lose acknowledged records",
                "The broker answers producers before their records are on the disk.",
                Some("ottla serve --set durability=fsync".into()),
            );
        }
    }
}

/// A command for a POSIX shell. Clients choose names, so there is none if a name is not safe to paste into a terminal.
fn about(words: &str, name: &str) -> Option<String> {
    let word = quoted(name);
    let dashes = if name.starts_with('-') { "-- " } else { "" };
    // In fish, a backslash can end the quotes.
    (!name.contains(|it: char| it.is_control() || it == '\\'))
        .then(|| format!("ottla {words} {dashes}{word}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_word() {
        assert_eq!(about("x", "a.b").unwrap(), "ottla x a.b");
        assert_eq!(about("x", "-it's $a").unwrap(), r"ottla x -- '-it'\''s $a'");
        assert_eq!(about("x", "a\nb"), None);
    }
}
