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
pub(super) static UNDELETE_UNFINISHED: Cause = Cause {
    code: "undelete-unfinished",
    severity: Severity::Warning,
    what: "An undelete has begun, and is not complete.",
    why: "The topic may lack old records. Its queues stay paused, and its compaction waits.",
    fix: "If `ottla storage undelete` no longer runs, run the same command again. It continues where it has stopped.",
    command: None,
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
pub(super) static ROUTE_WITHOUT_OWNER: Cause = Cause {
    code: "route-without-owner",
    severity: Severity::Warning,
    what: "The broker writes scheduled records or dead letters without checking ACLs.",
    why: "Their setting has no owner, for example because it is older than the ACLs. Users who may write to the source \
          thus reach the target, and users who may read the target see the source's records.",
    fix: "If the setting is right, set it again as the user whose permissions should apply:",
    command: None,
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
