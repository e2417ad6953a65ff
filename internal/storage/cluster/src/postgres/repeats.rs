//! Commits that repeat the stored offsets. An idle consumer sends one every few seconds.
//!
//! Each row of `group_offset` names the set of partitions that its commit had, by a hash: `repeat_id`. If the next commit has the
//! same set, it leaves the unchanged rows alone, and stores its time in the set's row of `offset_repeat`.
//!
//! Invariants:
//! - The time of an offset's last commit is the later one of `committed_at` and its set's `repeated_at`.
//! - A repeat is a change behind the fence, like any other commit.
//! - A broker of 0.6.0 that has joined before `offset_repeat` existed reads only `committed_at`. So commits write all their rows while one runs.
//! - `committed_at` is behind by at most a tenth of the retention. So such a broker expires no offset of a live consumer.
//! - [`settle`] locks sets before their rows, and a commit locks them in the other order. So `settle` never waits for a lock.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{Expiry, OffsetRow};

use super::connection::{Sql, bytea, sql};

/// A repeat rewrites a row that is older than this time, or than this share of the retention.
const DELAY_MAX: Duration = Duration::from_secs(3600);
const RETENTION_SHARE: u32 = 10;
/// A set without a repeat for this long has probably lost its consumer.
const IDLE_MS: i64 = 600_000;

/// The time of the last commit of the row `o`.
macro_rules! last_commit {
    () => {
        "greatest(committed_at, (SELECT repeated_at FROM offset_repeat r WHERE r.group_id = o.group_id AND r.id = o.repeat_id))"
    };
}
pub(super) use last_commit;

/// Takes the group, the eight columns of the offsets, and the [`parameters`].
pub(super) const COMMIT: &str = "WITH written AS (
         INSERT INTO group_offset SELECT $1, *, $10
         FROM unnest($2::bytea[], $3::int[], $4::bytea[], $5::bigint[], $6::int[], $7::bytea[], $8::bigint[], $9::bigint[])
             new(topic, partition, topic_name, position, leader_epoch, metadata, committed_at, expires_at)
         WHERE EXISTS (SELECT FROM broker WHERE life NOT IN (SELECT value FROM counter WHERE name LIKE 'repeats:%')) OR (
             SELECT (o.position, o.leader_epoch, o.metadata, o.repeat_id) = (new.position, new.leader_epoch, new.metadata, $10::bigint)
                 AND o.expires_at IS NULL AND o.committed_at BETWEEN $12 AND $11
             FROM group_offset o WHERE o.group_id = $1 AND o.topic = new.topic AND o.partition = new.partition) IS NOT TRUE
         ON CONFLICT (group_id, topic, partition) DO UPDATE
         SET (position, leader_epoch, metadata, committed_at, expires_at, repeat_id) =
             (excluded.position, excluded.leader_epoch, excluded.metadata, excluded.committed_at, excluded.expires_at, excluded.repeat_id)
         RETURNING 1),
     outcome AS (SELECT count(*) < cardinality($3) AS has_repeats FROM written),
     ended AS (DELETE FROM offset_repeat WHERE group_id = $1 AND id = $10 AND NOT (SELECT has_repeats FROM outcome))
     INSERT INTO offset_repeat SELECT $1, $10, $11 FROM outcome WHERE has_repeats
     ON CONFLICT (group_id, id) DO UPDATE SET repeated_at = excluded.repeated_at";

/// Appends the id of the set, the time of the commit, and the time of the oldest row that may stay.
/// A commit has no id if an old client has chosen its own times.
pub(super) fn parameters(mut commit: Sql, offsets: &[OffsetRow], retention: Duration) -> Sql {
    let time = offsets.first().map_or(0, |row| row.committed_at.0);
    let id = offsets.iter().all(|row| row.committed_at.0 == time && row.expires_at.is_none()).then(|| {
        // If another release hashes differently, the rows are written once more.
        let mut hasher = DefaultHasher::new();
        BTreeSet::from_iter(offsets.iter().map(|row| row.key)).iter().for_each(|key| key.hash(&mut hasher));
        hasher.finish().cast_signed()
    });
    let delay_ms = DELAY_MAX.min(retention / RETENTION_SHARE).as_millis() as i64;
    commit.parameters.extend(sql!("", id, time, time.saturating_sub(delay_ms)).parameters);
    commit
}

/// Writes the times of repeats into the group's rows that would otherwise look expired.
pub(super) fn renew(group: &str, expiry: Expiry) -> Sql {
    sql!(
        "UPDATE group_offset o SET committed_at = repeated_at FROM offset_repeat r
         WHERE o.group_id = $1 AND r.group_id = $1 AND r.id = repeat_id AND committed_at <= $2 AND repeated_at > $2",
        bytea(group),
        expiry.cutoff().0,
    )
}

/// Writes the times of some idle sets into their rows, and deletes the sets. Returns a row for each.
/// A set stays if one of its rows is locked.
pub(super) fn settle(now: TimestampMs) -> Sql {
    macro_rules! rows_behind {
        () => {
            "SELECT o.group_id, topic, partition, id, repeated_at FROM group_offset o JOIN idle ON (idle.group_id, id) = (o.group_id, repeat_id)
             WHERE o.group_id = ANY(ARRAY(SELECT group_id FROM idle)) AND committed_at < repeated_at"
        };
    }
    sql!(
        concat!(
            "WITH idle AS (SELECT * FROM offset_repeat WHERE repeated_at < $1 LIMIT 8 FOR UPDATE SKIP LOCKED),
             locked AS (",
            rows_behind!(),
            " FOR UPDATE OF o SKIP LOCKED),
             skipped AS (",
            rows_behind!(),
            " EXCEPT SELECT * FROM locked),
             renewed AS (
                 UPDATE group_offset o SET committed_at = repeated_at FROM locked
                 WHERE o.group_id = ANY(ARRAY(SELECT group_id FROM idle))
                     AND (o.group_id, o.topic, o.partition) = (locked.group_id, locked.topic, locked.partition))
             DELETE FROM offset_repeat WHERE (group_id, id) IN (SELECT group_id, id FROM idle EXCEPT SELECT group_id, id FROM skipped)
             RETURNING id"
        ),
        now.0.saturating_sub(IDLE_MS),
    )
}
