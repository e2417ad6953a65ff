//! The condition of stored settings.

use ottla_storage::conditions::{Cause, Severity};

pub(crate) static IGNORED_SETTINGS: Cause = Cause {
    code: "ignored-settings",
    severity: Severity::Warning,
    what: "A stored setting is ignored.",
    why: "This version does not accept it, so the configured value or the default applies.",
    fix: "Set it again with a valid value, or return to the version that has stored it.",
    command: None,
    ends_after: None,
};
