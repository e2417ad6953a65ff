//! The wording and the advice for the precautions of a repair.

use ottla_storage::conditions::{Cause, Command, Severity};

/// This is only a note, because an operator can choose an empty policy too.
pub(super) static DELETES_NOTHING: Cause = Cause {
    code: "topic-deletes-nothing",
    severity: Severity::Note,
    what: "A topic neither deletes nor compacts its records.",
    why: "It grows until the disk is full. A repair leaves topics like this if their settings may be lost.",
    fix: "Check the topic's retention, and then set its cleanup.policy to delete or compact. This shows its settings:",
    command: Command::client("ottla topic describe"),
    ends_after: None,
};
pub(super) static DENIES_ALL: Cause = Cause {
    code: "acl-denies-all",
    severity: Severity::Warning,
    what: "An ACL denies everything to all users.",
    why: "Only super users have access. A repair or a restore adds such ACLs if others may be lost.",
    fix: "As a super user, compare `ottla acl list` with what it should be, correct it, and then remove the Deny:",
    command: Command::client(
        "ottla acl remove --deny --user '*' --host '*' --operation all --topic '*' --group '*' --transactional-id '*' --cluster",
    ),
    ends_after: None,
};
