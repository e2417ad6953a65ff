//! The fault of a budget that the host cannot provide.

use ottla_storage::conditions::{Cause, Severity};

pub(super) static BUDGET_TOO_LARGE: Cause = Cause {
    code: "budget-too-large",
    severity: Severity::Warning,
    what: "The memory budget does not fit into the memory that the process may use.",
    why: "Under load, the system can kill the broker.",
    fix: "Raise that limit or lower memory.budget, and restart the broker. The smallest budget is 32 MiB.",
    command: None,
    ends_after: None,
};
