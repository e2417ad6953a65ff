//! The faults of users and permissions.

use ottla_storage::conditions::{Cause, Command, Severity};

pub(super) static SECURED_DATA_OPEN: Cause = Cause {
    code: "secured-data-open",
    severity: Severity::Warning,
    what: "The broker serves secured data without authentication.",
    why: "Everyone who can connect may be able to read all records, and to change the password of any user.",
    fix: "Restart the broker with the configuration that requires authentication. If the data needs no protection, start it \
          once with --set secured.data=forget.",
    command: None,
    ends_after: None,
};

pub(super) static ACL_NEVER_MATCHES: Cause = Cause {
    code: "acl-never-matches",
    severity: Severity::Warning,
    what: "A permission (ACL) matches no request.",
    why: "Such a Deny protects nothing, and such an Allow grants nothing.",
    fix: "Add the rule that was meant, and remove a wrong one with `ottla acl remove`. To see all rules:",
    command: Command::client("ottla acl list"),
    ends_after: None,
};
