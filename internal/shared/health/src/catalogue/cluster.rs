//! A cluster's brokers, its database and its bucket.

use super::*;

rows! {
    OUT_OF_TOUCH {
        code: "out-of-touch",
        severity: Problem,
        meaning: "a broker of a cluster has lost its database",
        what: "The broker is out of touch with its cluster.",
        why: "It serves no partitions and no groups until it has caught up with the database again.",
        fix: "Read the reason in the broker's log, and examine the database:",
        found_after_start: true,
        command: Command::client("ottla doctor --cluster URL"),
    }
    MERGING_BEHIND {
        code: "merging-behind",
        severity: Warning,
        meaning: "the index of records that wait for merging is over 90 % full",
        what: "Merging does not keep up.",
        why: "Producers wait when its index is full.",
        fix: "Look for a slow bucket or database, or restart the broker with a larger budget:",
        found_after_start: false,
        command: LARGER_BUDGET,
    }
    BUCKET_CREDENTIALS_NOT_RENEWED {
        code: "bucket-credentials-not-renewed",
        severity: Warning,
        meaning: "three renewals of the bucket's credentials fail in a row",
        what: "The broker cannot renew its credentials for the bucket.",
        why: "It uses the last ones, which expire within minutes. Then all calls to the bucket fail.",
        fix: "Check the service that issues them, such as the metadata service, the pod identity agent or STS.",
        found_after_start: false,
    }
    BUCKET_FAILS {
        code: "bucket-fails",
        severity: Problem,
        meaning: "tests of the bucket fail for 2 s, real calls fail for 10 s, or a database that holds the records is \
                  full (up to 10 minutes)",
        what: "The bucket or database that holds the records fails.",
        why: "A single broker has no backup. In a cluster, producers get errors or wait, older records may be \
              unreadable, and no broker starts. While only a bucket fails, small batches go on.",
        fix: "If a disk is full, enlarge it, lower a topic's retention.ms, or delete a topic. Otherwise check the URL, \
              AWS_ENDPOINT_URL, AWS_REGION, the credentials and the proxy.",
        found_after_start: false,
        judged_by_doctor: true,
    }
    BUCKET_NOT_SCRUBBED {
        code: "bucket-not-scrubbed",
        severity: Note,
        meaning: "the cluster has segments, and the broker has not finished its first search for missing ones. Doctor \
                  then shows the bucket as `skipped`",
        what: "The broker has not looked for missing segments since it joined the cluster.",
        why: "Records may be missing without a report.",
        fix: "The search begins 15 seconds after the start, and needs no action.",
        found_after_start: false,
    }
    OBJECTS_DAMAGED {
        code: "objects-damaged",
        severity: Problem,
        meaning: "a read, a merge or the scrub meets a missing or damaged object, and a second read confirms it",
        what: "Stored records are missing or damaged.",
        why: "Consumers get errors at these offsets.",
        fix: "Restore the object, or give up its records with `ottla cluster repair` or `ottla topic delete-records`. \
              Make sure that no lifecycle rule or other program deletes objects. This lists all damage:",
        found_after_start: false,
    }
    PARTITIONS_NOT_LOADED {
        code: "partitions-not-loaded",
        severity: Problem,
        meaning: "the broker cannot read the state of partitions that it has taken over",
        what: "The broker cannot load some of its partitions.",
        why: "No broker serves them. If whole shards are not loaded, their groups wait too.",
        fix: "Remove the cause of the error. If an object or a row is damaged, restore it, delete the topic, or run \
              `ottla cluster repair`. This lists all damage:",
        found_after_start: false,
    }
    OBJECTS_NOT_DELETED {
        code: "objects-not-deleted",
        severity: Warning,
        meaning: "deleting or listing objects fails, or freeing their space in Postgres",
        what: "The broker cannot delete old objects.",
        why: "The storage keeps growing.",
        fix: "If the store denies access, allow listing and deleting for the prefix. In S3, that is s3:ListBucket and \
              s3:DeleteObject. Without a bucket, the broker's role must own the tables.",
        found_after_start: false,
    }
    TAKEOVER_UNCONFIRMED {
        code: "takeover-unconfirmed",
        severity: Warning,
        meaning: "the tables [come from another database](cluster.md#confirm-a-copy), or nothing shows that \
                  they are the original. The cluster deletes no objects meanwhile. Or a database that lacks commits \
                  has taken over without a code, and older objects stay until you confirm it",
        what: "The database may be a copy, so the cluster keeps objects that it would delete.",
        why: "The original may still need them. The bucket keeps growing meanwhile.",
        fix: "If this database replaces the original, run `ottla config set --all-brokers \
              cluster.bucket.takeover=CODE`. If it is a test, stop its brokers, because they keep the original's \
              brokers out. Give them a copy of the bucket.",
        found_after_start: true,
    }
    BUCKET_TOKEN_LOST {
        code: "bucket-token-lost",
        severity: Warning,
        meaning: "this broker finds the object `cluster` missing or replaced, at its start or within five minutes (25 \
                  hours)",
        what: "Something has deleted or replaced the object `cluster` in the bucket.",
        why: "It may delete records too.",
        fix: "Remove any lifecycle rule that expires current objects, and let no other program use the prefix. This \
              lists all damage:",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    CLEANUP_POLICIES_DIFFER {
        code: "cleanup-policies-differ",
        severity: Warning,
        meaning: "the configurations of the brokers have different values for `log.cleanup.policy`",
        what: "The brokers have different cleanup policies.",
        why: "Topics without a policy of their own get only the policies that all brokers name. If there is none, all \
              their records stay.",
        fix: "Give all brokers the same log.cleanup.policy, and restart them. The value of a stopped broker counts for \
              an hour.",
        found_after_start: true,
    }
    LEFT_CLUSTER {
        code: "left-cluster",
        severity: Warning,
        meaning: "a call to the database fails, the broker alone lacks the bucket, an upload or a handover does not \
                  end, or it cannot join again. It ends 30 s after it rejoins",
        what: "This broker has left the cluster after an error.",
        why: "Each time, its pending writes fail, and its partitions and groups move.",
        fix: "The broker joins again by itself. If this lasts, test the storage:",
        found_after_start: false,
    }
    BROKER_LOST {
        code: "broker-lost",
        severity: Warning,
        meaning: "this broker fences another one that did not stop in order, or fails to. It lasts up to an hour",
        what: "A broker has lost touch with the database.",
        why: "It has crashed, hangs or is cut off, so the other brokers must do its work.",
        fix: "Read that broker's log, and start it again.",
        found_after_start: false,
        ends_after: Some(Duration::from_secs(3600)),
    }
    BROKER_DOES_NOT_ANSWER {
        code: "broker-does-not-answer",
        severity: Warning,
        meaning: "calls to a running broker time out for 10 s (up to 10 minutes)",
        what: "Another broker does not answer calls.",
        why: "Reads and writes across zones fail, and so do requests of the console.",
        fix: "Read that broker's log, and look whether it or the database is overloaded.",
        found_after_start: false,
        continues_as: &[ReplacedBy(&BROKER_LOST)],
    }
    DATABASE_RESTORED {
        code: "database-restored",
        severity: Warning,
        meaning: "this broker takes over a database that was restored or may have lost commits, or joins within 25 \
                  hours after another has found that (25 hours)",
        what: "The cluster continues from an older state of its database.",
        why: "Later records, offsets and settings are lost. Open transactions are aborted, and the members of groups \
              join again.",
        fix: "A synchronous standby prevents this after a failover. Start the brokers that have stopped. `ottla \
              cluster repair --stranded` frees the objects that were written since. A backup that is older than \
              cluster.deletion.delay.ms names objects that are gone, so check the records:",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        judged_by_doctor: true,
    }
    DATABASE_LACKS_RESERVE {
        code: "database-lacks-reserve",
        severity: Warning,
        meaning: "without a bucket, the table `ottla.reserve` cannot be filled",
        what: "The database cannot set space aside for a full disk.",
        why: "If its disk fills up, retention may be unable to make room.",
        fix: "Check the free space of the server, and that the broker's role may create tables in the cluster's \
              schema.",
        found_after_start: false,
    }
    DATABASE_READ_ONLY {
        code: "database-read-only",
        severity: Problem,
        meaning: "`default_transaction_read_only` is on for the server, the database or the broker's role",
        what: "The database is read-only.",
        why: "Brokers refuse all records. Consumers, retention and the deletion of topics go on.",
        fix: "Providers do this when the disk is almost full. Enlarge the disk, lower a topic's retention.ms, or \
              delete a topic. Brokers take records again when default_transaction_read_only is off.",
        found_after_start: false,
    }
    DATABASE_LACKS_STANDBY {
        code: "database-lacks-standby",
        severity: Problem,
        meaning: "a broker's commit has waited 5 s for Postgres's synchronous standby. A broker that is joining may \
                  need 20 s to notice",
        what: "The database's synchronous standby does not confirm commits.",
        why: "Producers wait, and within half a minute all other clients wait too. No broker can start.",
        fix: "Start the standby, or name another one in synchronous_standby_names. If you empty that setting, a \
              failover can lose acknowledged records. This lists the connected standbys:",
        found_after_start: false,
        command: Command::local("psql URL -c 'TABLE pg_stat_replication'"),
    }
    DATABASE_QUEUE_GROWS {
        code: "database-queue-grows",
        severity: Warning,
        meaning: "a session keeps Postgres from emptying its queue of notifications",
        what: "Postgres's queue of notifications grows.",
        why: "The cluster stops when it is full.",
        fix: "End the session that has run LISTEN and stays in a transaction or does not read. This lists the \
              sessions:",
        found_after_start: false,
        command: Command::local("psql URL -c 'TABLE pg_stat_activity'"),
    }
    ADDRESS_UNREACHABLE {
        code: "address-unreachable",
        severity: Warning,
        meaning: "an advertised address of a [new broker](../run/balance.md#new-brokers) takes no connections, \
                  although those of other brokers do",
        what: "An advertised address of the broker does not work.",
        why: "The broker leaves its partitions to the others.",
        fix: "Wait for its DNS name or load balancer, or correct --advertise. If clients can reach it, set \
              cluster.address.check.enable=false.",
        found_after_start: false,
    }
    BROKER_WITHDRAWN {
        code: "broker-withdrawn",
        severity: Warning,
        meaning: "another broker takes no partitions, because its advertised address fails, or it alone cannot reach \
                  the bucket",
        what: "Another broker takes no partitions.",
        why: "The others do its work, and clients do not see it.",
        fix: "Read that broker's log, which names the cause.",
        found_after_start: false,
        continues_as: &[ReplacedBy(&BROKER_LOST)],
    }
    LISTENERS_DIFFER {
        code: "listeners-differ",
        severity: Warning,
        meaning: "two brokers advertise the same address, or one lacks a listener of the other",
        what: "The listeners of two brokers do not fit together.",
        why: "Some clients cannot reach all partitions.",
        fix: "Give all brokers the same listeners, and each its own --advertise.",
        found_after_start: true,
    }
}
