//! The conditions of a broker in a cluster. The engine measures whether it is out of touch, and whether merging is behind.

use std::time::Duration;

use ottla_storage::conditions::{Cause, Command, Severity};

pub(crate) static OBJECTS_DAMAGED: Cause = Cause {
    code: "objects-damaged",
    severity: Severity::Problem,
    what: "Stored records are missing or damaged.",
    why: "Consumers get errors at these offsets.",
    fix: "Restore the object, or give up its records with `ottla cluster repair` or `ottla topic delete-records`. Make \
          sure that no lifecycle rule or other program deletes objects. This lists all damage:",
    command: None,
    ends_after: None,
};
pub(crate) static NOT_SCRUBBED: Cause = Cause {
    code: "bucket-not-scrubbed",
    severity: Severity::Note,
    what: "The broker has not looked for missing segments since it joined the cluster.",
    why: "Records may be missing without a report.",
    fix: "The search begins 15 seconds after the start, and needs no action.",
    command: None,
    ends_after: None,
};
pub(crate) static NOT_LOADED: Cause = Cause {
    code: "partitions-not-loaded",
    severity: Severity::Problem,
    what: "The broker cannot load some of its partitions.",
    why: "No broker serves them. If whole shards are not loaded, their groups wait too.",
    fix: "Remove the cause of the error. If an object or a row is damaged, restore it, delete the topic, or run \
          `ottla cluster repair`. This lists all damage:",
    command: None,
    ends_after: None,
};
pub(crate) static NOT_DELETED: Cause = Cause {
    code: "objects-not-deleted",
    severity: Severity::Warning,
    what: "The broker cannot delete old objects.",
    why: "The storage keeps growing.",
    fix: "If the store denies access, allow listing and deleting for the prefix. In S3, that is s3:ListBucket and \
          s3:DeleteObject. Without a bucket, the broker's role must own the tables.",
    command: None,
    ends_after: None,
};
pub(crate) static TAKEOVER_UNCONFIRMED: Cause = Cause {
    code: "takeover-unconfirmed",
    severity: Severity::Warning,
    what: "The database may be a copy, so the cluster keeps objects that it would delete.",
    why: "The original may still need them. The bucket keeps growing meanwhile.",
    fix: "If this database replaces the original, run `ottla config set --all-brokers cluster.bucket.takeover=CODE`. \
          If it is a test, stop its brokers, because they keep the original's brokers out. Give them a copy of the bucket.",
    command: None,
    ends_after: None,
};
pub(crate) static TOKEN_LOST: Cause = Cause {
    code: "bucket-token-lost",
    severity: Severity::Warning,
    what: "Something has deleted or replaced the object `cluster` in the bucket.",
    why: "It may delete records too.",
    fix: "Remove any lifecycle rule that expires current objects, and let no other program use the prefix. This \
          lists all damage:",
    command: None,
    ends_after: ottla_storage::conditions::AFTER_LOSS,
};
pub(crate) static LEFT_CLUSTER: Cause = Cause {
    code: "left-cluster",
    severity: Severity::Warning,
    what: "This broker has left the cluster after an error.",
    why: "Each time, its pending writes fail, and its partitions and groups move.",
    fix: "The broker joins again by itself. If this lasts, test the storage:",
    command: None,
    ends_after: None,
};
pub(crate) static BROKER_LOST: Cause = Cause {
    code: "broker-lost",
    severity: Severity::Warning,
    what: "A broker has lost touch with the database.",
    why: "It has crashed, hangs or is cut off, so the other brokers must do its work.",
    fix: "Read that broker's log, and start it again.",
    command: None,
    ends_after: Some(Duration::from_secs(3600)),
};
pub(crate) static BROKER_SILENT: Cause = Cause {
    code: "broker-does-not-answer",
    severity: Severity::Warning,
    what: "Another broker does not answer calls.",
    why: "Reads and writes across zones fail, and so do requests of the console.",
    fix: "Read that broker's log, and look whether it or the database is overloaded.",
    command: None,
    ends_after: None,
};
pub(crate) static NO_RESERVE: Cause = Cause {
    code: "database-lacks-reserve",
    severity: Severity::Warning,
    what: "The database cannot set space aside for a full disk.",
    why: "If its disk fills up, retention may be unable to make room.",
    fix: "Check the free space of the server, and that the broker's role may create tables in the cluster's schema.",
    command: None,
    ends_after: None,
};
pub(crate) static QUEUE_GROWS: Cause = Cause {
    code: "database-queue-grows",
    severity: Severity::Warning,
    what: "Postgres's queue of notifications grows.",
    why: "The cluster stops when it is full.",
    fix: "End the session that has run LISTEN and stays in a transaction or does not read. This lists the sessions:",
    command: Command::local("psql URL -c 'TABLE pg_stat_activity'"),
    ends_after: None,
};

pub(crate) static BROKER_WITHDRAWN: Cause = Cause {
    code: "broker-withdrawn",
    severity: Severity::Warning,
    what: "Another broker takes no partitions.",
    why: "The others do its work, and clients do not see it.",
    fix: "Read that broker's log, which names the cause.",
    command: None,
    ends_after: None,
};
