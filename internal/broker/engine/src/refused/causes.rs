//! The advice for each reason for which records are refused.

use ottla_storage::conditions::{AFTER_REFUSAL, Cause, Command, Severity};

pub(super) static REFUSED_TIMESTAMP: Cause = Cause {
    code: "refused-timestamp",
    severity: Severity::Warning,
    what: "Records are refused because of their timestamps.",
    why: "The records are lost unless their producers handle the error.",
    fix: "The clock of the broker or of the producer is probably wrong. If the timestamps are right, raise the topic's \
          message.timestamp.after.max.ms or message.timestamp.before.max.ms. Compare both clocks:",
    command: Command::local("date -u"),
    ends_after: AFTER_REFUSAL,
};

pub(super) static REFUSED_SIZE: Cause = Cause {
    code: "refused-size",
    severity: Severity::Warning,
    what: "Records are refused because of their size.",
    why: "The records are lost unless their producers handle the error.",
    fix: "Send smaller records or batches, or raise the limit. Unless the details name another one, it is the topic's \
          max.message.bytes.",
    command: None,
    ends_after: AFTER_REFUSAL,
};

pub(super) static REFUSED_SCHEMA: Cause = Cause {
    code: "refused-schema",
    severity: Severity::Warning,
    what: "Records are refused by their topic's validation.",
    why: "The records are lost unless their producers handle the error.",
    fix: "Correct the producer, or register its schema in the broker's registry. The broker's log has the full reason.",
    command: None,
    ends_after: AFTER_REFUSAL,
};

pub(super) static REFUSED_INVALID: Cause = Cause {
    code: "refused-invalid",
    severity: Severity::Warning,
    what: "Records are refused as invalid.",
    why: "The records are lost unless their producers handle the error.",
    fix: "Correct or upgrade the producer. A compacted topic needs a key in each record.",
    command: None,
    ends_after: AFTER_REFUSAL,
};

pub(super) static REFUSED_PERMISSION: Cause = Cause {
    code: "refused-permission",
    severity: Severity::Warning,
    what: "Records are refused for lack of a permission.",
    why: "The records are lost unless their producers handle the error.",
    fix: "Allow the user to write, or stop the producer. The audit log names each denial. List the ACLs:",
    command: Command::client("ottla acl list"),
    ends_after: AFTER_REFUSAL,
};

pub(super) static REFUSED_TOPIC: Cause = Cause {
    code: "refused-topic",
    severity: Severity::Warning,
    what: "Records are sent to a missing or read-only topic or partition.",
    why: "The records are lost unless their producers handle the error.",
    fix: "Create the topic or the partition, or correct the producer. List the topics:",
    command: Command::client("ottla topic list"),
    ends_after: AFTER_REFUSAL,
};

pub(super) static REFUSED_STORAGE: Cause = Cause {
    code: "refused-storage",
    severity: Severity::Problem,
    what: "The broker cannot store the records of a topic.",
    why: "Producers send them again until they time out.",
    fix: "Make room on the disk, repair the storage, or raise the limit that the details name.",
    command: None,
    ends_after: AFTER_REFUSAL,
};
