//! Groups and queues that do not read their records, or lose them.

use super::*;

const DESCRIBE: Option<Command> = Command::client("ottla group describe");

rows! {
    GROUP_STUCK {
        code: "group-stuck",
        severity: Warning,
        meaning: "[unread records](../run/unread-records.md) have waited for `alert.group.stuck.ms`, or for longer \
                  than the group's usual pause, and the group or queue makes no progress in their partition. It ends \
                  only with progress",
        what: "A group or a queue makes no progress, while records wait.",
        why: "Its consumers have stopped, hang, keep failing on one record, or wait for a transaction that holds their \
              offsets.",
        fix: "Start the consumers, or read their logs. This shows the members:",
        found_after_start: true,
        command: DESCRIBE,
        continues_as: &[
            AsNote(&GROUP_STOPPED),
            AsNote(&QUEUE_PAUSED),
            ReplacedBy(&OFFSETS_EXPIRED),
            ReplacedBy(&TOPIC_DELETED),
            ReplacedBy(&GROUP_FALLS_BEHIND),
        ],
        explains_lag: ExplainsLag::IfStopped,
        doctor_check: Some(DoctorCheck::Groups),
    }
    GROUP_FALLS_BEHIND {
        code: "group-falls-behind",
        severity: Warning,
        meaning: "its lag in a partition has grown in three such periods in a row. It ends when the lag has halved",
        what: "The consumer lag of a group or a queue keeps growing.",
        why: "Its consumers are slower than the producers, so records wait ever longer.",
        fix: "Add consumers, or make them faster. This shows which partitions are behind:",
        found_after_start: true,
        command: DESCRIBE,
        continues_as: &[
            AsNote(&GROUP_STOPPED),
            AsNote(&QUEUE_PAUSED),
            ReplacedBy(&OFFSETS_EXPIRED),
            ReplacedBy(&TOPIC_DELETED),
            ReplacedBy(&GROUP_STUCK),
        ],
        doctor_check: Some(DoctorCheck::Groups),
    }
    GROUP_STOPPED {
        code: "group-stopped",
        severity: Note,
        meaning: "a stuck group or queue has had no members for another 25 hours",
        what: "A group or a queue has been stopped for more than a day.",
        why: "Nobody reads the records that wait for it.",
        fix: "Start its consumers, or delete it if nobody needs it. This shows its lag:",
        found_after_start: false,
        command: DESCRIBE,
        explains_lag: ExplainsLag::UnlessUserLimit,
        doctor_check: Some(DoctorCheck::Groups),
    }
    LAG_EXPLAINED {
        code: "lag-explained",
        severity: Note,
        meaning: "a lag is large or old, but the group keeps up, pauses as usual, waits for a transaction, or has \
                  nothing to read",
        what: "A healthy group or queue has consumer lag.",
        why: "Other monitoring may report this lag.",
        fix: "Its consumers need no change. This shows the lag:",
        found_after_start: false,
        command: DESCRIBE,
        explains_lag: ExplainsLag::UnlessUserLimit,
        doctor_check: Some(DoctorCheck::Groups),
    }
    RECORDS_AT_RISK {
        code: "records-at-risk",
        severity: Warning,
        meaning: "a group is not catching up, and its unread records have used three quarters of a limit of retention, \
                  of the disk or of the offsets",
        what: "A group or a queue will soon lose records that it has not read.",
        why: "A retention that somebody has set does not wait for consumers, and the built-in one waits only a week for a \
              stopped group. The disk limit waits only for queues, and for groups that had a member in the last 25 hours.",
        fix: "Let the consumers catch up, raise the limit, or name the group in the topic's retention.wait.for.groups. \
              This shows the lag:",
        found_after_start: true,
        command: DESCRIBE,
        continues_as: &[
            AsNote(&GROUP_STOPPED),
            AsNote(&QUEUE_PAUSED),
            ReplacedBy(&OFFSETS_EXPIRED),
            ReplacedBy(&TOPIC_DELETED),
            ReplacedBy(&RECORDS_LOST),
            ReplacedBy(&EARLIER_LOSSES),
        ],
        doctor_check: Some(DoctorCheck::Groups),
    }
    RECORDS_LOST {
        code: "records-lost",
        severity: Warning,
        meaning: "retention, the disk limit or a request deletes records that a group has not committed, the disk \
                  limit takes from a protected topic, or a running consumer skips the start of a topic that was \
                  created again. It lasts 25 hours, across restarts",
        what: "Records were deleted or skipped before they were read.",
        why: "The group does not get them any more.",
        fix: "Raise the limit that has deleted them, or name the group in the topic's retention.wait.for.groups. \
              `ottla storage undelete` with --at and --as gets them back from a continuous backup. To read skipped \
              records, reset the offsets that the broker's log names. This shows what remains:",
        found_after_start: false,
        command: DESCRIBE,
        ends_after: AFTER_LOSS,
        continues_as: &[AsNote(&EARLIER_LOSSES)],
        doctor_check: Some(DoctorCheck::Groups),
    }
    OFFSETS_EXPIRED {
        code: "offsets-expired",
        severity: Warning,
        meaning: "more than 1,000 groups have been stopped for longer than `offsets.retention.minutes`, and the broker \
                  drops the offsets of one while records wait. It lasts as long",
        what: "The broker has dropped the offsets of a stopped group while records waited, because too many groups \
               have stopped.",
        why: "With auto.offset.reset=latest, its consumers will skip these records. With earliest, they will repeat \
              older ones.",
        fix: "Before you start the consumers, set the offsets with `ottla group reset-offsets`. The broker's log has \
              the old ones. Delete the groups that nobody needs.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Groups),
    }
    TOPIC_DELETED {
        code: "topic-deleted",
        severity: Warning,
        meaning: "a topic is deleted with records that a group or a queue has not read. It lasts as long",
        what: "A topic was deleted with records that a group or a queue had not read.",
        why: "No consumer gets them any more. A producer may have created the topic again, with default settings.",
        fix: "If that was a mistake, restore the topic from a backup, for example with `ottla storage undelete`. The \
              broker's log names who has deleted it.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        continues_as: &[RepairedBy(&TOPIC_RESTORED)],
        doctor_check: Some(DoctorCheck::Groups),
    }
    TOPIC_RESTORED {
        code: "topic-restored",
        severity: Note,
        meaning: "an undelete has brought such a topic back under its name. The alert for `topic-deleted` then ends as \
                  resolved",
        what: "An undelete has brought back a topic that was deleted with unread records.",
        why: "Its groups and queues can read the restored records.",
        fix: "To prevent the next deletion, set `deletion.protection.enable=true` for the topic.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Groups),
    }
    UNDELETE_UNFINISHED {
        code: "undelete-unfinished",
        severity: Warning,
        meaning: "an [undelete](../run/undelete.md#if-the-command-stops) has begun in a single broker, and is not \
                  complete",
        what: "An undelete has begun, and is not complete.",
        why: "The topic may lack old records. Its queues stay paused, and its compaction waits.",
        fix: "If `ottla storage undelete` no longer runs, run the same command again. It continues where it has \
              stopped.",
        found_after_start: true,
    }
    EARLIER_LOSSES {
        code: "earlier-losses",
        severity: Note,
        meaning: "a group loses further records, and has committed nothing since its first loss was reported",
        what: "A stopped group keeps losing records.",
        why: "The broker has reported its first loss, and the group has committed nothing since.",
        fix: "Start its consumers, or delete it if nobody needs it. This shows its lag:",
        found_after_start: false,
        command: DESCRIBE,
        doctor_check: Some(DoctorCheck::Groups),
    }
}
