//! The conditions for lost jobs, and for records that retention keeps in vain.

use ottla_storage::conditions::{AFTER_LOSS, Cause, Command, Severity};

pub(super) static QUEUE_DROPPED: Cause = Cause {
    code: "queue-dropped",
    severity: Severity::Warning,
    what: "A share group has dropped jobs that kept failing.",
    why: "They have reached share.delivery.count.limit, and the group's dead letters are turned off. No worker \
          gets them again.",
    fix: "Fix the workers. To keep such jobs, turn them on:",
    command: Command::client("ottla config unset --group=GROUP errors.deadletterqueue.topic.name"),
    ends_after: AFTER_LOSS,
};
pub(super) static QUEUE_DELETED: Cause = Cause {
    code: "queue-deleted",
    severity: Severity::Warning,
    what: "Jobs were deleted before their share group finished them.",
    why: "Retention, a client or a repair has deleted them, so no worker gets them. The broker's log names the cause.",
    fix: "Unless you wanted that, let retention wait for unfinished jobs:",
    command: None,
    ends_after: AFTER_LOSS,
};

pub(super) static RETENTION_WAITS: Cause = Cause {
    code: "retention-waits",
    severity: Severity::Warning,
    what: "A topic keeps expired records for a group that has no offset there.",
    why: "The topic's retention.wait.for.groups names the group. Until the group commits an offset, the partition keeps \
          all its records, and can fill the disk.",
    fix: "Start the group's consumers. If the name is wrong, correct the setting. This lists the groups:",
    command: Command::client("ottla group list"),
    ends_after: None,
};

pub(super) static QUEUE_REPEATS: Cause = Cause {
    code: "queue-repeats",
    severity: Severity::Warning,
    what: "The stored state of some jobs in back-off is damaged or missing.",
    why: "The queue delivers these jobs again, and also the finished jobs between them.",
    fix: "Check the disk or the database, and look for work that was done twice.",
    command: None,
    ends_after: AFTER_LOSS,
};
