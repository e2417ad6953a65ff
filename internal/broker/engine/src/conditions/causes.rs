//! The causes that the engine measures.

use ottla_storage::conditions::{Cause, Command, LARGER_BUDGET, Severity};

pub(super) static DAMAGE: Cause = Cause {
    code: "storage-damaged",
    severity: Severity::Problem,
    what: "Stored data is damaged.",
    why: "Clients get errors when they need the damaged data, and the disk may be failing.",
    fix: "Check the disk, and stop the broker. Then restore a backup, or repair the directory as the \
          broker's user. The repair lists what is lost, and asks first:",
    command: Command::on_data_dir("ottla storage repair"),
    ends_after: None,
};
pub(super) static DISK_ALMOST_FULL: Cause = Cause {
    code: "disk-almost-full",
    severity: Severity::Warning,
    what: "The disk is almost full.",
    why: "The broker refuses records once the disk has no room.",
    fix: "Enlarge the disk or remove other files. If a topic fills it, limit that topic, which deletes its \
          oldest records:",
    command: Command::on_data_dir("df -h"),
    ends_after: None,
};
pub(super) static FEW_INODES: Cause = Cause {
    code: "inodes-low",
    severity: Severity::Warning,
    what: "The disk is running out of inodes.",
    why: "Each file needs an inode. Without inodes, the broker refuses records however many bytes are free.",
    fix: "Remove the files of other programs, delete unused topics, or move the data to a file system with \
          more inodes. This counts the inodes:",
    command: Command::on_data_dir("df -i"),
    ends_after: None,
};
pub(super) static OUT_OF_TOUCH: Cause = Cause {
    code: "out-of-touch",
    severity: Severity::Problem,
    what: "The broker is out of touch with its cluster.",
    why: "It serves no partitions and no groups until it has caught up with the database again.",
    fix: "Read the reason in the broker's log, and examine the database:",
    command: Command::client("ottla doctor --cluster URL"),
    ends_after: None,
};
pub(super) static MERGING_BEHIND: Cause = Cause {
    code: "merging-behind",
    severity: Severity::Warning,
    what: "Merging does not keep up.",
    why: "Producers wait when its index is full.",
    fix: "Look for a slow bucket or database, or restart the broker with a larger budget:",
    command: LARGER_BUDGET,
    ends_after: None,
};
pub(super) static GROUP_MEMORY: Cause = Cause {
    code: "group-memory",
    severity: Severity::Warning,
    what: "Groups have almost used up their memory.",
    why: "At the limit, new members cannot join.",
    fix: "Restart the broker with a larger budget:",
    command: LARGER_BUDGET,
    ends_after: None,
};
pub(super) static SCHEMA_MEMORY: Cause = Cause {
    code: "schema-memory",
    severity: Severity::Warning,
    what: "The schema registry has almost used up its memory.",
    why: "At the limit, it refuses new schemas.",
    fix: "Delete subjects permanently, or restart the broker with a larger budget:",
    command: LARGER_BUDGET,
    ends_after: None,
};
pub(super) static QUEUE_MEMORY: Cause = Cause {
    code: "queue-memory",
    severity: Severity::Warning,
    what: "Queues have used up most of their memory.",
    why: "At the limit, further partitions deliver nothing until others have finished their backlog.",
    fix: "Restart the broker with a larger budget:",
    command: LARGER_BUDGET,
    ends_after: None,
};
pub(super) static QUEUE_SPACE: Cause = Cause {
    code: "queue-space",
    severity: Severity::Warning,
    what: "Scheduled records and dead letters have almost used up their space.",
    why: "At the limit, topics with a schedule refuse records, and a share group stalls if its dead letters \
          cannot reach their topic.",
    fix: "Raise the limit:",
    command: None,
    ends_after: None,
};
pub(super) static QUEUE_STALLED: Cause = Cause {
    code: "queue-stalled",
    severity: Severity::Problem,
    what: "A share group gets no new records.",
    why: "Too many records have failed, and wait for their next attempt. The broker holds the backlog back, \
          so that an outage cannot use up its deliveries.",
    fix: "Fix the workers. The broker keeps trying, and resumes by itself. If so many failures are \
          normal, shorten the wait; 0 ends any pause:",
    command: None,
    ends_after: None,
};
pub(super) static QUEUE_FAILING: Cause = Cause {
    code: "queue-failing",
    severity: Severity::Warning,
    what: "All recent jobs of a share group have failed.",
    why: "Its workers are broken, or a service that they need is down. More workers would only fail more jobs.",
    fix: "Read the workers' logs. A queue from `ottla queue create` pauses its retries until jobs succeed. \
          This shows the outcomes:",
    command: Command::client("ottla queue describe"),
    ends_after: None,
};
pub(super) static QUEUE_DEAD_LETTERS: Cause = Cause {
    code: "queue-dead-letters",
    severity: Severity::Warning,
    what: "A queue has new dead letters.",
    why: "Their jobs have failed for good, and nobody runs them again.",
    fix: "Fix the cause. Then use `ottla queue retry` or `ottla queue discard`. This lists the letters with their reasons:",
    command: Command::client("ottla queue dead-letters"),
    ends_after: None,
};
pub(super) static QUEUE_OLD_LETTERS: Cause = Cause {
    code: "queue-old-letters",
    severity: Severity::Note,
    what: "A queue has dead letters that are older than a day.",
    why: "Nobody has retried or discarded them.",
    fix: "This lists them:",
    command: Command::client("ottla queue dead-letters"),
    ends_after: None,
};
pub(super) static QUEUE_PAUSED: Cause = Cause {
    code: "queue-paused",
    severity: Severity::Note,
    what: "Somebody has paused a queue.",
    why: "Its workers get no jobs.",
    fix: "To resume it:",
    command: Command::client("ottla queue resume"),
    ends_after: None,
};
pub(super) static QUEUE_OVERSIZED: Cause = Cause {
    code: "queue-oversized",
    severity: Severity::Problem,
    what: "Scheduled records or dead letters are too large to reach their topic.",
    why: "Nobody gets them. The broker keeps them.",
    fix: "Raise socket.request.max.bytes if you have lowered it, and restart the broker with a larger \
          budget:",
    command: LARGER_BUDGET,
    ends_after: None,
};
pub(super) static DEAD_LETTERS_BLOCKED: Cause = Cause {
    code: "dead-letters-blocked",
    severity: Severity::Problem,
    what: "Dead letters cannot reach their topic.",
    why: "The broker keeps them until the topic takes them, in space that all queues share.",
    fix: "Give the group a topic that takes dead letters, as a user with the permissions for it:",
    command: None,
    ends_after: None,
};
pub(super) static SCHEDULE_BLOCKED: Cause = Cause {
    code: "schedule-blocked",
    severity: Severity::Problem,
    what: "Scheduled records cannot reach their target.",
    why: "Nobody gets them when they are due. They wait in space that all queues share.",
    fix: "Give the topic a target that takes records, as a user with the permissions for it:",
    command: None,
    ends_after: None,
};
pub(super) static LONG_TRANSACTION: Cause = Cause {
    code: "transaction-long",
    severity: Severity::Warning,
    what: "A transaction has been open for a long time.",
    why: "Consumers with read_committed get no later record of its partitions, from any producer.",
    fix: "Restart the producer, or wait for the timeout. To discard the records and fence the producer:",
    command: Command::client("ottla transaction abort"),
    ends_after: None,
};
pub(super) static LIMITED_PRODUCER: Cause = Cause {
    code: "limited-producer",
    severity: Severity::Note,
    what: "A producer is limited by its own settings.",
    why: "It sends five requests with small batches, and then waits for an answer.",
    fix: "For more throughput, give it batch.size=1048576 and linger.ms=100.",
    command: None,
    ends_after: None,
};
pub(super) static DURABILITY: Cause = Cause {
    code: "durability",
    severity: Severity::Note,
    what: "A power failure can lose acknowledged records.",
    why: "The broker answers producers before their records are on the disk.",
    fix: "If that matters, restart the broker with this setting:",
    command: Command::local("ottla serve --set durability=fsync"),
    ends_after: None,
};
