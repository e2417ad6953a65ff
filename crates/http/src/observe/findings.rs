//! Finds problems for the operator. Each comes with a command that fixes it or narrows it down. The limits are those of `ottla doctor`.

use std::collections::BinaryHeap;

use ottla_engine::{
    MQTT_REFUSED_TOPIC,
    conditions::{Case, Cause, Condition, Severity},
    queues::Obstacle,
    rules::ResourceKind,
    settings::{DEAD_LETTERS_ENABLE, Durability, SCHEDULE_TARGET},
    shell,
};
use ottla_lean::{LeanSort, SortedSet};
use ottla_outbound::Expiry;
use ottla_storage::BucketMetrics;
use serde_json::{Map, Value, json};

use super::{Visible, disk, facts::Facts, history::History, memory, process};
use crate::{
    api::{dead_letters::MARK_PREFIX, waiting::Waiting},
    lag::LagSnapshot,
};

const LAG_MAX: i64 = 10_000;
const TRANSACTION_SECONDS_MAX: f64 = 300.0;
/// How long the refusal of an MQTT message stays a finding.
const REFUSED_MESSAGE_SECONDS: u64 = 600;
/// How many findings of one kind are listed. The report counts the rest.
pub(super) const KIND_ITEMS_MAX: usize = 5;

/// The kinds that belong to no single broker.
const SHARED_KINDS: [&str; 4] = ["live_lag", "stopped_lag", "held_records", "waiting_limit"];

/// The findings of this broker, with the lag of running groups first. Only one broker must get `lag` and `waiting`.
pub(super) fn report(
    facts: &Facts<'_>,
    history: &History,
    lag: Option<&LagSnapshot>,
    waiting: &[Waiting],
    visible: Visible<'_>,
    command_flags: &str,
) -> Value {
    let mut findings = Findings { items: Vec::new(), folds: Map::new(), visible, command_flags };
    if let Some(lag) = lag {
        findings.lagging(lag, true);
    }
    let conditions = facts.broker.health(&|topic| visible(ResourceKind::Topic, topic));
    conditions.iter().for_each(|it| findings.condition(it));
    match &facts.gauges.storage.bucket {
        _ if facts.share.brokers.is_none() => findings.add("out_of_touch", 
            "error",
            "This broker is out of touch with its cluster",
            "It serves no partitions and no groups until it has caught up with the database again. Its log has the reason.",
            None,
        ),
        Some(bucket) => findings.bucket(bucket, facts.settings.cluster.bucket.is_some()),
        None if conditions.iter().any(|it| it.explains_full_disk) => {}
        None => findings.disk(facts),
    }
    findings.certificates(facts);
    findings.compaction(facts);
    findings.limits(facts, history);
    findings.transactions(facts);
    findings.refused_messages(facts);
    findings.stalled_groups(facts);
    findings.held_records(waiting);
    findings.oversized_records(facts);
    findings.waiting_limit(facts, waiting);
    if let Some(lag) = lag {
        findings.group_limit(lag);
        findings.lagging(lag, false);
    }
    findings.full_windows(facts);
    findings.notes(facts, history);
    for item in findings.items.iter_mut().filter(|_| facts.share.moves) {
        if !SHARED_KINDS.iter().any(|kind| item["kind"] == *kind) {
            item["broker"] = facts.settings.node_id.into();
        }
    }
    json!({ "items": findings.items, "folds": findings.folds, "disk": disk::report(facts, history) })
}

struct Findings<'a> {
    items: Vec<Value>,
    /// A summary of each kind that has several findings.
    folds: Map<String, Value>,
    visible: Visible<'a>,
    command_flags: &'a str,
}

impl Findings<'_> {
    fn add(&mut self, kind: &str, severity: &str, title: &str, detail: &str, command: Option<String>) {
        self.items
            .push(json!({ "kind": kind, "severity": severity, "title": title, "detail": detail, "command": command }));
    }

    /// Notes how many findings a kind has. `words` follow that number in the title.
    fn fold(&mut self, kind: &str, count: usize, words: &str) {
        if count > 1 {
            let more = count.saturating_sub(KIND_ITEMS_MAX);
            self.folds.insert(kind.into(), json!({ "title": format!("{count} {words}"), "more": more }));
        }
    }

    /// The words of a command that connects to the broker, with the broker's address.
    fn here(&self, words: &str) -> String {
        format!("{words} {}", self.command_flags)
    }

    fn condition(&mut self, Condition { cause, cases, command, .. }: &Condition) {
        let Cause { code, severity, what, why, fix, .. } = cause;
        let (kind, what) = (code.replace('-', "_"), what.trim_end_matches('.'));
        let severity = match severity {
            Severity::Warning => "warning",
            Severity::Problem => "error",
        };
        self.fold(&kind, cases.len(), &format!("cases: {what}"));
        for Case { subject, detail, .. } in cases.iter().take(KIND_ITEMS_MAX) {
            let detail = format!("Details: {detail}. {why} {fix}");
            self.add(&kind, severity, &format!("{what}: {subject}"), &detail, Some(command.clone()));
        }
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
            self.add(
                "disk_full",
                "error",
                "The disk is full",
                &format!("Producers get errors. {advice}"),
                command,
            );
        } else if let Some(disk) = facts.disk.as_ref().filter(|it| it.free_bytes < it.total_bytes / 10) {
            let detail =
                format!("{} of {} MiB are free. {advice}", disk.free_bytes >> 20, disk.total_bytes >> 20);
            self.add("disk_almost_full", "warning", "The disk is almost full", &detail, command);
        }
    }

    fn bucket(&mut self, bucket: &BucketMetrics, has_bucket: bool) {
        let (title, command) = match has_bucket {
            true => ("The bucket fails", "ottla doctor --cluster URL --bucket URL"),
            false => ("The database cannot store records", "ottla doctor --cluster URL"),
        };
        let command = Some(self.here(command));
        if bucket.is_failing {
            let detail = match has_bucket {
                true => {
                    "Large batches are refused, and older records cannot be read. Small batches go on. The broker's log has the error."
                }
                false => {
                    "The broker's log has the error. If the disk is full, lower a topic's retention.ms, delete a topic, or enlarge the disk."
                }
            };
            self.add("bucket_fails", "error", title, detail, command);
        } else if bucket.runs > bucket.runs_max / 10 * 9 {
            let detail = "Producers wait when its index is full. Look for a slow bucket or database, or restart the broker with a larger budget.";
            self.add("merging_behind", "warning", "Merging does not keep up", detail, command);
        }
    }

    fn certificates(&mut self, facts: &Facts<'_>) {
        let now = facts.now.0 / 1000;
        let mut certificates = facts.gauges.counters.listener_certificates();
        certificates
            .retain(|it| Expiry(it.expiry_seconds).has_passed(now) || Expiry(it.expiry_seconds).is_near(now));
        certificates.lean_sort_by_key(|it| it.expiry_seconds);
        self.fold("certificate", certificates.len(), "listeners need a new certificate");
        for certificate in certificates.iter().take(KIND_ITEMS_MAX) {
            let expiry = Expiry(certificate.expiry_seconds);
            let (severity, state, effect) = match expiry.has_passed(now) {
                true => ("error", "has expired", "Clients refuse to connect."),
                false => ("warning", "expires soon", "Clients will then refuse to connect."),
            };
            let detail = format!(
                "{} {}. {effect} Replace the file of ssl.keystore.location; the broker needs no restart.",
                certificate.subject,
                expiry.describe(now)
            );
            self.add(
                "certificate",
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
            SortedSet::from_iter(limited.map(|it| {
                (it.names.lock().client_id.as_deref().unwrap_or_default().to_owned(), it.peer.ip())
            }));
        self.fold("limited_producer", clients.len(), "producers are limited by their own settings");
        for (client, ip) in clients.into_iter().take(KIND_ITEMS_MAX) {
            self.add("limited_producer", 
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
        // The error begins with `TOPIC-PARTITION: `.
        let topic = failure.split_once(": ").and_then(|(log, _)| log.rsplit_once('-'));
        let failure = match topic {
            Some((topic, _)) if !(self.visible)(ResourceKind::Topic, topic) => {
                "in a topic that this user may not describe"
            }
            _ => failure,
        };
        let (advice, command) = match storage.bucket {
            Some(_) if facts.settings.cluster.bucket.is_none() => (
                "Look for damage in the database.",
                Some("ottla cluster check --records --cluster URL".into()),
            ),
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
        self.add("compaction_fails", "warning", "Compaction fails", &detail, command);
    }

    fn limits(&mut self, facts: &Facts<'_>, history: &History) {
        let more_memory =
            || Some(format!("ottla serve --memory {}MiB", 2 * (facts.settings.memory_budget >> 20)));
        if memory::uses(facts)
            .iter()
            .any(|it| it.name == "groups" && it.limit.is_some_and(|limit| it.bytes > limit / 10 * 9))
        {
            self.add(
                "group_memory",
                "warning",
                "Groups have almost used up their memory",
                "At the limit, new members cannot join. Restart the broker with a larger budget.",
                more_memory(),
            );
        }
        if facts.is_queue_memory_almost_full {
            self.add(
                "queue_memory",
                "warning",
                "Queues have used up most of their memory",
                "At the limit, members of share groups get no new records. Restart the broker with a larger budget.",
                more_memory(),
            );
        }
        if facts.registry.is_almost_full {
            self.add(
                "schema_memory",
                "warning",
                "The schema registry has almost used up its memory",
                "At the limit, it refuses new schemas. Delete subjects permanently, or restart the broker with a larger budget.",
                more_memory(),
            );
        }
        if let count @ 1.. = history.recent("forgotten_producers") {
            let detail = format!(
                "The broker forgot {count} in the last ten minutes, so their retries can be written twice. Reuse producers, or restart the broker with a larger budget."
            );
            self.add(
                "too_many_producers",
                "warning",
                "There are too many idempotent producers",
                &detail,
                more_memory(),
            );
        }
        if let count @ 1.. = history.recent("long_memory_waits") {
            let detail = format!(
                "Waits of more than 5 s in the last ten minutes: {count}. The broker's log names who held the memory. Fix slow clients or slow storage, or restart the broker with a larger budget."
            );
            self.add("memory_waits", "warning", "Clients wait for memory", &detail, more_memory());
        }
        if let count @ 1.. = history.recent("refused_connections") {
            let detail = format!(
                "The broker refused {count} in the last ten minutes. Its log names the limit: max.connections, max.connections.per.ip, a quota, or the limit of open files."
            );
            let command =
                format!("ottla config set --broker {} max.connections=NUMBER", facts.settings.node_id);
            self.add(
                "refused_connections",
                "warning",
                "Connections are refused",
                &detail,
                Some(self.here(&command)),
            );
        }
        if let Some((open, most)) = process::open_files().zip(process::files_max())
            && open > most / 10 * 9
        {
            let detail = format!(
                "{open} of {most} are open. Raise the hard limit (ulimit -Hn, or LimitNOFILE), and restart the broker."
            );
            self.add("open_files", "warning", "The broker is running out of files", &detail, None);
        }
    }

    fn transactions(&mut self, facts: &Facts<'_>) {
        let seconds = facts.transaction_seconds();
        if let Some((_, id)) = &facts.transactions.oldest
            && seconds > TRANSACTION_SECONDS_MAX
            && (self.visible)(ResourceKind::TransactionalId, id)
        {
            let title = format!("Transaction {id:?} has been open for {} minutes", seconds as u64 / 60);
            let others = match facts.transactions.open {
                0 | 1 => String::new(),
                open => format!(" It is the oldest, with {} more open.", open - 1),
            };
            self.add(
                "long_transaction",
                "warning",
                &title,
                &format!(
                    "Consumers of committed records wait for it. An abort discards its records.{others}"
                ),
                about(&self.here("transaction abort"), id),
            );
        }
    }

    fn stalled_groups(&mut self, facts: &Facts<'_>) {
        let groups = Vec::from_iter(
            facts.stalled_groups.iter().filter(|it| (self.visible)(ResourceKind::Group, &it.0)),
        );
        self.fold("stalled_queue", groups.len(), "share groups get no new records");
        for (group, partitions) in groups.into_iter().take(KIND_ITEMS_MAX) {
            let detail = format!(
                "Too many records have failed, and wait for their next attempt. Mend the members, or shorten share.retry.backoff.ms. Stalled partitions: {partitions}."
            );
            let title = format!("Share group {group:?} gets no new records");
            self.add("stalled_queue", "warning", &title, &detail, about(&self.here("group describe"), group));
        }
    }

    fn refused_messages(&mut self, facts: &Facts<'_>) {
        let mqtt = &facts.gauges.counters.mqtt;
        let [set_aside, stuck] = [&mqtt.last_set_aside, &mqtt.last_stuck_device].map(|last| {
            last.lock().clone().filter(|it| {
                facts.uptime.saturating_sub(it.refused_at).as_secs() < REFUSED_MESSAGE_SECONDS
                    && (self.visible)(ResourceKind::Topic, &it.topic)
            })
        });
        if let Some(message) = set_aside {
            let title = format!("MQTT device {:?} sends messages that the broker refuses", message.client_id);
            let detail = format!(
                "The reason: {}. MQTT 3 has no refusal, so the broker acknowledges such a message, and keeps it in the topic {MQTT_REFUSED_TOPIC}. Subscribers do not get it.",
                message.why
            );
            let command = self.here(&format!("ottla consume {MQTT_REFUSED_TOPIC}"));
            self.add("refused_messages", "warning", &title, &detail, Some(command));
        }
        if let Some(device) = stuck {
            let title = format!("MQTT device {:?} may be stuck on a refused message", device.client_id);
            let detail = format!(
                "The reason: {}. MQTT 3 has no refusal, so the broker closes the connection, and the device may send the message for ever. Remove the cause, or clear the device's queue. The broker's log names other such devices.",
                device.why
            );
            let command = self.here(&format!("ottla config get --topic={}", device.topic));
            self.add("stuck_device", "warning", &title, &detail, Some(command));
        }
    }

    fn held_records(&mut self, waiting: &[Waiting]) {
        let visible = waiting.iter().filter(|it| (self.visible)(ResourceKind::Topic, &it.topic));
        let held = Vec::from_iter(visible.filter_map(|it| Some((it, it.obstacle.as_ref()?))));
        self.fold("held_records", held.len(), "topics cannot take the records that wait for them");
        for (Waiting { topic, has_dead_letters, records, .. }, obstacle) in
            held.into_iter().take(KIND_ITEMS_MAX)
        {
            let (what, enable) = match has_dead_letters {
                true => ("Dead letters", format!(" --set {DEAD_LETTERS_ENABLE}=true")),
                false => ("Scheduled records", String::new()),
            };
            let command = match obstacle {
                Obstacle::Missing => about(&self.here(&format!("topic create{enable}")), topic),
                Obstacle::NotEnabled => {
                    Some(self.here(&format!("ottla config set --topic={topic} {DEAD_LETTERS_ENABLE}=true")))
                }
                Obstacle::Scheduled => {
                    Some(self.here(&format!("ottla config unset --topic={topic} {SCHEDULE_TARGET}")))
                }
                Obstacle::WrongPrefix(_) | Obstacle::ReadOnly(_) => None,
            };
            let detail = format!(
                "The reason: {obstacle}. The broker keeps them until that changes. Records that wait: {records}."
            );
            self.add(
                "held_records",
                "warning",
                &format!("{what} cannot reach the topic {topic:?}"),
                &detail,
                command,
            );
        }
    }

    fn oversized_records(&mut self, facts: &Facts<'_>) {
        let records = Vec::from_iter(
            facts.oversized_records.iter().filter(|it| (self.visible)(ResourceKind::Topic, &it.0)),
        );
        self.fold("oversized_record", records.len(), "topics have waiting records that are too large");
        for (topic, what) in records.into_iter().take(KIND_ITEMS_MAX) {
            let title = format!("A scheduled record or dead letter of the topic {topic:?} is too large");
            let detail = format!(
                "At this broker, {what}. Raise memory.budget, and socket.request.max.bytes if you have lowered it."
            );
            self.add("oversized_record", "warning", &title, &detail, None);
        }
    }

    fn waiting_limit(&mut self, facts: &Facts<'_>, waiting: &[Waiting]) {
        let (bytes, most) =
            (waiting.iter().map(|it| it.bytes).sum::<u64>(), facts.settings.queues.waiting_bytes_max);
        if facts.settings.queues.is_space_almost_full(bytes) {
            let detail = format!(
                "They take {} of {} MiB. At the limit, topics with a schedule refuse records, and a share group stalls if its dead letters cannot reach their topic.",
                bytes >> 20,
                most >> 20
            );
            let command =
                format!("ottla config set --broker {} queue.waiting.bytes=SIZE", facts.settings.node_id);
            let title = "Scheduled records and dead letters have almost used up their space";
            self.add("waiting_limit", "warning", title, &detail, Some(self.here(&command)));
        }
    }

    fn group_limit(&mut self, lag: &LagSnapshot) {
        if lag.is_incomplete {
            let detail = format!(
                "Lists and metrics cover only the first {} groups. Delete unused groups, or restart the broker with a larger budget.",
                lag.groups.len()
            );
            self.add(
                "too_many_groups",
                "warning",
                "There are too many groups to show",
                &detail,
                Some(self.here("ottla group list")),
            );
        }
    }

    /// The groups with members, or those without, that are furthest behind.
    fn lagging(&mut self, lag: &LagSnapshot, has_members: bool) {
        let (kind, state, detail, words) = match has_members {
            true => (
                "live_lag",
                "running",
                "If the lag keeps growing, add consumers or make them faster.",
                "group describe",
            ),
            false => (
                "stopped_lag",
                "stopped",
                "It has no members. Start its consumers, or delete it with its offsets if nobody needs it.",
                "group delete",
            ),
        };
        let visible = self.visible;
        // Deleting the mark of dead letters would let them be sent twice.
        let groups = lag.groups.iter().filter(|it| !it.overview.id.starts_with(MARK_PREFIX));
        let sums = groups.filter(|it| has_members == (it.overview.members > 0)).map(|group| {
            let topics = group.topics.iter().filter(|it| visible(ResourceKind::Topic, &it.name));
            let bound = if topics.clone().all(|it| it.whole().is_some()) { "" } else { "at least " };
            (
                topics.map(|it| it.whole().unwrap_or(it.led)).fold(0, i64::saturating_add),
                &*group.overview.id,
                bound,
            )
        });
        let mut behind = BinaryHeap::from_iter(
            sums.filter(|(sum, group, _)| *sum > LAG_MAX && visible(ResourceKind::Group, group)),
        );
        self.fold(kind, behind.len(), &format!("{state} groups are behind"));
        for (sum, group, bound) in (0..KIND_ITEMS_MAX).map_while(|_| behind.pop()) {
            let title = format!("Group {group:?} is {bound}{sum} records behind");
            self.add(kind, "warning", &title, detail, about(&self.here(words), group));
        }
    }

    fn notes(&mut self, facts: &Facts<'_>, history: &History) {
        if let count @ 1.. = history.recent("failed_logins") {
            let detail = format!("{count} failed in the last ten minutes. The broker's log has addresses.");
            self.add("failed_logins", "note", "Logins fail", &detail, Some(self.here("ottla user list")));
        }
        if facts.settings.durability == Durability::Os && facts.gauges.storage.bucket.is_none() {
            self.add(
                "durability",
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
    shell::command(&format!("ottla {words}"), name)
}
