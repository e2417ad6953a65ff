//! Transactions that hold back consumers, or are aborted.

use super::*;

rows! {
    TRANSACTION_LONG {
        code: "transaction-long",
        severity: Warning,
        meaning: "the oldest transaction has been open for over 5 minutes",
        what: "A transaction has been open for a long time.",
        why: "Consumers with read_committed get no later record of its partitions, from any producer.",
        fix: "Restart the producer, or wait for the timeout. `ottla transaction abort ID` discards the records and \
              fences the producer. This shows the transaction:",
        found_after_start: false,
        command: Command::client("ottla transaction describe"),
        console_kind: Some("long_transaction"),
        doctor_check: Some(DoctorCheck::Producers),
        judged_by_doctor: true,
    }
    ABORTED_TRANSACTIONS {
        code: "aborted-transactions",
        severity: Note,
        meaning: "a transaction times out, or lacks records after a restore (10 minutes)",
        what: "The broker has aborted transactions.",
        why: "Their records are discarded. That is normal after a producer has crashed.",
        fix: "If the producer is only slow, raise its transaction.timeout.ms.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    TRANSACTION_HANGING {
        code: "transaction-hanging",
        severity: Problem,
        meaning: "a start finds an open transaction without a transactional id",
        what: "An open transaction belongs to no transactional id.",
        why: "It never times out. Consumers with read_committed stop there, and so does compaction.",
        fix: "Discard its records with `ottla transaction abort --topic TOPIC --partition NUMBER`. This lists such \
              transactions:",
        found_after_start: true,
        command: Command::client("ottla transaction list --hanging"),
        doctor_check: Some(DoctorCheck::Producers),
        judged_by_doctor: true,
    }
}
