//! Memory and other limits.

use super::*;

// The subjects of `MEMORY_SHORT`.
pub const SUBJECT_GROUPS: &str = "groups";
pub const SUBJECT_QUEUES: &str = "queues";
pub const SUBJECT_SCHEMAS: &str = "schemas";

rows! {
    MEMORY_SHORT {
        code: "memory-short",
        severity: Warning,
        meaning: "`groups` or the index of `schemas` use over 90 % of their memory, or `queues` over 70 %. The subject \
                  tells which",
        what: "A share of the memory budget is almost used up.",
        why: "At the limit, groups take no new members, further partitions of queues deliver nothing, or the registry \
              refuses new schemas.",
        fix: "Use fewer groups, queues or schemas, whichever the message names. A schema counts until you delete its \
              subject permanently. Or restart the broker with a larger budget:",
        found_after_start: false,
        command: LARGER_BUDGET,
        former_codes: &[
            FormerCode { code: "group-memory", subject_prefix: SUBJECT_GROUPS },
            FormerCode { code: "queue-memory", subject_prefix: SUBJECT_QUEUES },
            FormerCode { code: "schema-memory", subject_prefix: SUBJECT_SCHEMAS },
        ],
    }
    OPEN_FILES {
        code: "open-files",
        severity: Warning,
        meaning: "over 90 % of the allowed files are open. Only on Linux",
        what: "The broker is running out of files.",
        why: "At the open-file limit, it can neither accept connections nor open segments.",
        fix: "Raise the hard limit (ulimit -Hn, or LimitNOFILE), and restart the broker.",
        found_after_start: false,
    }
    LIMITED_PRODUCER {
        code: "limited-producer",
        severity: Note,
        meaning: "a producer keeps waiting with five small batches in flight",
        what: "A producer is limited by its own settings.",
        why: "It sends five requests with small batches, and then waits for an answer.",
        fix: "For more throughput, give it batch.size=1048576 and linger.ms=100.",
        found_after_start: false,
    }
    MEMORY_WAITS {
        code: "memory-waits",
        severity: Warning,
        meaning: "a client has waited five seconds for a share of the budget, or records from HTTP were refused for \
                  lack of memory. The detail tells whether slow clients hold it, or records that wait for the disk (10 \
                  minutes)",
        what: "Clients wait for memory.",
        why: "Their requests are late, and can time out.",
        fix: "If records wait for the disk or the bucket, check its throughput and IOPS limit: more memory helps only \
              with short bursts. Otherwise fix the slow clients, or restart the broker with a larger budget:",
        found_after_start: false,
        command: LARGER_BUDGET,
        ends_after: AFTER_REFUSAL,
    }
    MEMORY_PRESSURE {
        code: "memory-pressure",
        severity: Warning,
        meaning: "the broker [delays or refuses work](operating.md#near-the-memory-limit), because its container or \
                  machine is almost out of memory (1 minute)",
        what: "The container or machine is almost out of memory.",
        why: "The broker delays or refuses new work, so that the system does not kill it.",
        fix: "Give it more memory, or use fewer partitions and clients. A larger memory.budget does not help. `ottla \
              debug memory` shows the broker's part.",
        found_after_start: false,
        ends_after: Some(Duration::from_secs(60)),
    }
    REFUSED_REQUESTS {
        code: "refused-requests",
        severity: Warning,
        meaning: "a limit or a setting refuses a group member, a transaction, a share session, an offset fetch, an \
                  automatic topic, a client with a zone, or an MQTT client or subscription (10 minutes)",
        what: "Requests exceed a limit, or conflict with a setting.",
        why: "Their clients cannot work until one side changes.",
        fix: "Change the client, or the setting that the details name.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    REFUSED_CONNECTIONS {
        code: "refused-connections",
        severity: Warning,
        meaning: "a connection exceeds `max.connections`, `max.connections.per.ip`, a quota or the open-file limit (10 \
                  minutes)",
        what: "Connections are refused.",
        why: "Their clients cannot work.",
        fix: "Raise the limit that the details name, or find the client that leaks connections in the console.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    TOO_MANY_PRODUCERS {
        code: "too-many-producers",
        severity: Warning,
        meaning: "the broker forgets a producer for lack of memory (10 minutes)",
        what: "There are too many idempotent producers.",
        why: "If a forgotten producer retries a batch, it is written twice.",
        fix: "Reuse producers, or restart the broker with a larger budget:",
        found_after_start: false,
        command: LARGER_BUDGET,
        ends_after: AFTER_REFUSAL,
    }
    BUDGET_TOO_LARGE {
        code: "budget-too-large",
        severity: Warning,
        meaning: "the budget plus 32 MiB exceeds the memory of the container or the machine, or the budget plus 192 \
                  MiB exceeds `ulimit -v`",
        what: "The memory budget does not fit into the memory that the process may use.",
        why: "Under load, the broker must hold back work, and the system may still kill it.",
        fix: "Raise that limit or lower memory.budget, and restart the broker. The smallest budget is 32 MiB.",
        found_after_start: true,
    }
    TOO_MANY_PARTITIONS {
        code: "too-many-partitions",
        severity: Warning,
        meaning: "topics, partitions and tiered segments take more than nine tenths of [their \
                  memory](limits.md#topics-and-partitions)",
        what: "Topics and partitions are near or above the limit of their memory.",
        why: "At the limit, the broker refuses new ones. Above it, the broker can run out of memory.",
        fix: "Delete topics, or give the broker more memory.",
        found_after_start: true,
    }
}
