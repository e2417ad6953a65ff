//! Records that the broker refuses.

use super::*;

rows! {
    REFUSED_TIMESTAMP {
        code: "refused-timestamp",
        severity: Warning,
        meaning: "a record's timestamp is too far from the broker's clock",
        what: "Records are refused because of their timestamps.",
        why: "The records are lost unless their producers handle the error.",
        fix: "The clock of the broker or of the producer is probably wrong. If the timestamps are right, raise the \
              topic's message.timestamp.after.max.ms or message.timestamp.before.max.ms. Compare both clocks:",
        found_after_start: false,
        command: Command::local("date -u"),
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_SIZE {
        code: "refused-size",
        severity: Warning,
        meaning: "a record, batch, request or MQTT packet is too large. A batch that its client splits counts only \
                  while the topic takes no records",
        what: "Records are refused because of their size.",
        why: "The records are lost unless their producers handle the error.",
        fix: "Send smaller records or batches, or raise the limit. Unless the details name another one, it is the \
              topic's max.message.bytes.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_SCHEMA {
        code: "refused-schema",
        severity: Warning,
        meaning: "a record lacks the schema, or the readable due time, that its topic demands",
        what: "Records are refused by their topic's validation.",
        why: "The records are lost unless their producers handle the error.",
        fix: "Correct the producer, or register its schema in the broker's registry. The broker's log has the full \
              reason.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_INVALID {
        code: "refused-invalid",
        severity: Warning,
        meaning: "a batch or an HTTP body is malformed, or a record lacks a required key",
        what: "Records are refused as invalid.",
        why: "The records are lost unless their producers handle the error.",
        fix: "Correct or upgrade the producer. A compacted topic needs a key in each record.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_PERMISSION {
        code: "refused-permission",
        severity: Warning,
        meaning: "a producer may not write to its topic, or may not use its transactional id",
        what: "Records are refused for lack of a permission.",
        why: "The records are lost unless their producers handle the error.",
        fix: "Allow the user to write, or stop the producer. The audit log names each denial. List the ACLs:",
        found_after_start: false,
        command: Command::client("ottla acl list"),
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_TOPIC {
        code: "refused-topic",
        severity: Warning,
        meaning: "records arrive for a topic or partition that is read-only or missing. A Kafka or HTTP producer must \
                  keep sending to a missing one for ten seconds",
        what: "Records are sent to a missing or read-only topic or partition.",
        why: "The records are lost unless their producers handle the error.",
        fix: "Create the topic or the partition, or correct the producer. List the topics:",
        found_after_start: false,
        command: Command::client("ottla topic list"),
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_STORAGE {
        code: "refused-storage",
        severity: Problem,
        meaning: "for ten seconds, a topic takes no records for lack of space or memory, or because the storage fails. \
                  It ends when it takes records, or after ten quiet minutes",
        what: "The broker cannot store the records of a topic.",
        why: "Producers send them again until they time out.",
        fix: "Make room on the disk, repair the storage, or raise the limit that the details name.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
        stage: Some(Stage { worst: &DISK_FULL, rank: 3 }),
    }
}
