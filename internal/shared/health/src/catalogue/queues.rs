//! Queues, dead letters and schedules, and records that the broker cannot pass on.

use super::*;

rows! {
    QUEUE_DEAD_LETTERS {
        code: "queue-dead-letters",
        severity: Warning,
        meaning: "a queue has a dead letter from the last 25 hours that nobody has retried or discarded",
        what: "A queue has new dead letters.",
        why: "Their jobs have failed for good, and nobody runs them again.",
        fix: "Fix the cause. Then use `ottla queue retry` or `ottla queue discard`. This lists the letters with their \
              reasons:",
        found_after_start: true,
        command: Command::client("ottla queue dead-letters"),
        continues_as: &[AsNote(&QUEUE_OLD_LETTERS)],
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_OLD_LETTERS {
        code: "queue-old-letters",
        severity: Note,
        meaning: "it has only older ones",
        what: "A queue has dead letters that are older than a day.",
        why: "Nobody has retried or discarded them.",
        fix: "This lists them:",
        found_after_start: false,
        command: Command::client("ottla queue dead-letters"),
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_PAUSED {
        code: "queue-paused",
        severity: Note,
        meaning: "somebody has paused a queue",
        what: "Somebody has paused a queue.",
        why: "Its workers get no jobs.",
        fix: "To resume it:",
        found_after_start: false,
        command: Command::client("ottla queue resume"),
        explains_lag: ExplainsLag::Always,
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_SPACE {
        code: "queue-space",
        severity: Warning,
        meaning: "waiting records take over 90 % of `queue.waiting.bytes`",
        what: "Scheduled records and dead letters have almost used up their space.",
        why: "At the limit, topics with a schedule refuse records, and a share group stalls if its dead letters cannot \
              reach their topic.",
        fix: "Raise the limit:",
        found_after_start: true,
        console_kind: Some("waiting_limit"),
        is_cluster_wide: true,
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_STALLED {
        code: "queue-stalled",
        severity: Problem,
        meaning: "failed records keep new ones from a share group",
        what: "A share group gets no new records.",
        why: "Too many records have failed, and wait for their next attempt. The broker holds the backlog back, so \
              that an outage cannot use up its deliveries.",
        fix: "Fix the workers. The broker keeps trying, and resumes by itself. If so many failures are normal, shorten \
              the wait; 0 ends any pause:",
        found_after_start: false,
        continues_as: &[AsNote(&QUEUE_PAUSED)],
        explains_lag: ExplainsLag::Always,
        console_kind: Some("stalled_queue"),
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_FAILING {
        code: "queue-failing",
        severity: Warning,
        meaning: "ten different jobs of a partition fail in a row",
        what: "All recent jobs of a share group have failed.",
        why: "Its workers are broken, or a service that they need is down. More workers would only fail more jobs.",
        fix: "Read the workers' logs. A queue from `ottla queue create` pauses its retries until jobs succeed. This \
              shows the outcomes:",
        found_after_start: false,
        command: Command::client("ottla queue describe"),
        continues_as: &[AsNote(&QUEUE_PAUSED)],
        explains_lag: ExplainsLag::Always,
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_DROPPED {
        code: "queue-dropped",
        severity: Warning,
        meaning: "a job runs out of deliveries in a share group whose dead letters are turned off (25 hours)",
        what: "A share group has dropped jobs that kept failing.",
        why: "They have reached share.delivery.count.limit, and the group's dead letters are turned off. No worker \
              gets them again.",
        fix: "Fix the workers. To keep such jobs, turn them on:",
        found_after_start: false,
        command: Command::client("ottla config unset --group=GROUP errors.deadletterqueue.topic.name"),
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_DELETED {
        code: "queue-deleted",
        severity: Warning,
        meaning: "retention, a client or a repair deletes jobs that a share group has not finished. It lasts 25 to 50 \
                  hours, across restarts",
        what: "Jobs were deleted before their share group finished them.",
        why: "Retention, a client or a repair has deleted them, so no worker gets them. The broker's log names the \
              cause.",
        fix: "`ottla storage undelete` with --at and --as gets them back from a continuous backup. Unless you wanted \
              the deletion, let retention wait for unfinished jobs:",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_REPEATS {
        code: "queue-repeats",
        severity: Warning,
        meaning: "the stored state of jobs in back-off is damaged, so finished jobs run again (25 hours)",
        what: "The stored state of some jobs in back-off is damaged or missing.",
        why: "The queue delivers these jobs again, and also the finished jobs between them.",
        fix: "Check the disk or the database, and look for work that was done twice.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Queues),
    }
    QUEUE_OVERSIZED {
        code: "queue-oversized",
        severity: Problem,
        meaning: "a scheduled record or dead letter is too large for the memory budget",
        what: "Scheduled records or dead letters are too large to reach their topic.",
        why: "Nobody gets them. The broker keeps them.",
        fix: "Raise socket.request.max.bytes if you have lowered it, and restart the broker with a larger budget:",
        found_after_start: false,
        command: LARGER_BUDGET,
        console_kind: Some("oversized_record"),
        doctor_check: Some(DoctorCheck::Queues),
    }
    DEAD_LETTERS_BLOCKED {
        code: "dead-letters-blocked",
        severity: Problem,
        meaning: "dead letters wait for a topic that cannot take them or would exceed `queue.max.dead.letter.topics`, \
                  or their [owner](queues.md#permissions) lacks a permission",
        what: "Dead letters cannot reach their topic.",
        why: "Apache Kafka drops them. Ottla keeps them until the topic takes them, in space that all queues share.",
        fix: "Give the group a topic that takes dead letters, as a user with the permissions for it:",
        found_after_start: true,
        console_kind: Some("held_records"),
        is_cluster_wide: true,
        doctor_check: Some(DoctorCheck::Queues),
        judged_by_doctor: true,
    }
    SCHEDULE_BLOCKED {
        code: "schedule-blocked",
        severity: Problem,
        meaning: "scheduled records wait for a target that cannot take them, or their owner lacks a permission",
        what: "Scheduled records cannot reach their target.",
        why: "Nobody gets them when they are due. They wait in space that all queues share.",
        fix: "Give the topic a target that takes records, as a user with the permissions for it:",
        found_after_start: true,
        console_kind: Some("held_records"),
        is_cluster_wide: true,
        doctor_check: Some(DoctorCheck::Queues),
        judged_by_doctor: true,
    }
    ROUTE_WITHOUT_OWNER {
        code: "route-without-owner",
        severity: Warning,
        meaning: "the broker checks permissions, but a schedule or a dead-letter setting has no \
                  [owner](queues.md#permissions)",
        what: "The broker writes scheduled records or dead letters without checking ACLs.",
        why: "Their setting has no owner, for example because it is older than the ACLs. Users who may write to the \
              source thus reach the target, and users who may read the target see the source's records.",
        fix: "If the setting is right, set it again as the user whose permissions should apply:",
        found_after_start: true,
    }
    SKIPPED_RECORDS {
        code: "skipped-records",
        severity: Warning,
        meaning: "a batch for a schedule, a dead letter or MQTT is invalid, a schedule cannot open a large record, a \
                  dead letter would circle, MQTT cannot retain a large message or read its records at a start, or a \
                  full disk leaves a queue ahead of its log (25 hours)",
        what: "The broker has skipped records that it should pass on.",
        why: "A schedule, a queue or an MQTT subscriber lacks them.",
        fix: "Read them from their topic if that is possible, and send them again.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    RECORD_TOO_LARGE {
        code: "record-too-large",
        severity: Warning,
        meaning: "MQTT, a search, a schedule or a dead letter needs a record that the broker cannot open with its \
                  memory budget (25 hours)",
        what: "A record is too large for the broker to open.",
        why: "MQTT subscribers and searches skip it, its dead letter has no copy, and a schedule waits at it. Kafka \
              consumers still get it.",
        fix: "Raise memory.budget to the size that the details name, on a host with twice that memory. Or produce \
              smaller records.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    UNDELIVERED_RECORDS {
        code: "undelivered-records",
        severity: Note,
        meaning: "a worker rejects a job in a share group whose dead letters are turned off, or an MQTT message is \
                  deleted before its delivery or exceeds its subscriber's packet size (25 hours)",
        what: "Records were given up, as the settings demand.",
        why: "Their readers will not get them.",
        fix: "If they matter, give the share group a dead-letter topic, or for MQTT raise the topic's retention or the \
              client's maximum packet size.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
}
