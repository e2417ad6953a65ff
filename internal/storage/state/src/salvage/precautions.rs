//! Makes sure that lost rows delete no record, grant no access, and free no id.

use ottla_records::TimestampMs;
use ottla_storage::{SchemaChange, clock_numbers::lowest_producer_id};
use rusqlite::Connection;

use super::{losses::Losses, texts};
use crate::{
    database::{RequestError, listing, security, topics},
    topic_list::TopicList,
};

/// The broker may have reserved this many producer ids beyond the known ones.
const PRODUCER_IDS_SKIPPED: i64 = 1 << 20;
/// A higher id was made up by a client.
const PRODUCER_ID_MAX: i64 = 1 << 62;

/// Gives each topic an empty `cleanup.policy` if a setting may be lost. That overrides all of the broker's limits and defaults.
pub(super) fn keep_records(db: &Connection, losses: &mut Losses) -> rusqlite::Result<()> {
    if !losses.affects(&["topic_settings", "settings", "meta"]) && losses.renamed_topics.is_empty() {
        return Ok(());
    }
    losses.earlier_policies = Some(texts(
        db,
        "SELECT topics.name || ' had cleanup.policy=' || value FROM topic_settings JOIN topics ON id = topic
        WHERE topic_settings.name = 'cleanup.policy' ORDER BY 1",
    )?);
    db.execute_batch("INSERT OR REPLACE INTO topic_settings SELECT id, 'cleanup.policy', '' FROM topics WHERE state = 'live'")?;
    if losses.affects(&["meta"]) {
        let remember = "INSERT OR IGNORE INTO meta SELECT 'configured', 'offsets.retention.minutes=2147483647' FROM group_offsets LIMIT 1";
        losses.keeps_offsets = db.execute(remember, [])? > 0;
    }
    Ok(())
}

/// Only the configuration turns authentication and ACLs on, so a lost user opens nothing. But an outdated password would, and so
/// would any lost ACL together with `allow.everyone.if.no.acl.found`.
pub(super) fn restrict_access(
    db: &Connection,
    list: &TopicList,
    losses: &mut Losses,
) -> Result<(), RequestError> {
    let stored = listing::facts(db)?;
    let is_unknown = !losses.has_whole_list;
    losses.lacks_users =
        losses.affects(&["users"]) && (is_unknown || stored.has_users || list.facts.has_users);
    if losses.is_outdated {
        losses.removed_users = texts(db, "SELECT DISTINCT name FROM users ORDER BY 1")?;
        db.execute_batch("DELETE FROM users")?;
    }
    losses.seems_open = !is_unknown && [&stored, &list.facts].iter().all(|it| !it.has_acls && !it.has_users);
    // The list may be outdated too, so nothing proves that there were no ACLs. A Deny does not follow a topic to its new name.
    losses.denies_all = losses.affects(&["acls"]) || (stored.has_acls && !losses.renamed_topics.is_empty());
    if losses.denies_all {
        security::deny_all(db)?;
    }
    Ok(())
}

/// Keeps the cluster id, and skips the ids that lost rows may have used.
pub(super) fn keep_ids(
    db: &Connection,
    list: &TopicList,
    losses: &mut Losses,
    now: TimestampMs,
) -> Result<(), RequestError> {
    if let Some(id) = &list.facts.cluster_id {
        topics::cluster_id(db, id)?;
    }
    let stored = listing::facts(db)?;
    if losses.affects(&["meta"]) {
        losses.lacks_cluster_id = stored.cluster_id.is_none();
        db.execute_batch("INSERT OR IGNORE INTO meta VALUES ('next_producer_id', 0)")?;
        let highest =
            db.query_row("SELECT coalesce(max(producer_id), 0) FROM transactions", [], |row| row.get(0))?;
        skip_producers(db, &[highest, topics::next_producer_id(db)?, lowest_producer_id(now).0])?;
    }
    let highest = i32::try_from(stored.schema_id_max.max(list.facts.schema_id_max)).unwrap_or(i32::MAX - 1);
    if losses.affects(&["registry"])
        && let Some(skip) = SchemaChange::skipping_ids(highest, Some(now))
    {
        db.execute(
            "INSERT OR IGNORE INTO registry (kind, subject, number) VALUES (?1, ?2, ?3)",
            skip.key.columns(),
        )?;
    }
    Ok(())
}

pub(super) fn skip_producers(db: &Connection, used: &[i64]) -> Result<(), RequestError> {
    let highest = used.iter().filter(|id| **id <= PRODUCER_ID_MAX).max();
    highest.map_or(Ok(()), |id| topics::skip_producer_ids(db, id + PRODUCER_IDS_SKIPPED))
}
