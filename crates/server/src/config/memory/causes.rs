//! The faults of a host with too little memory.

use std::time::Duration;

use ottla_storage::conditions::{Cause, Severity};

pub(super) static BUDGET_TOO_LARGE: Cause = Cause {
    code: "budget-too-large",
    severity: Severity::Warning,
    what: "The memory budget does not fit into the memory that the process may use.",
    why: "Under load, the broker must hold back work, and the system may still kill it.",
    fix: "Raise that limit or lower memory.budget, and restart the broker. The smallest budget is 32 MiB.",
    command: None,
    ends_after: None,
};
pub(super) static MEMORY_PRESSURE: Cause = Cause {
    code: "memory-pressure",
    severity: Severity::Warning,
    what: "The container or machine is almost out of memory.",
    why: "The broker delays or refuses new work, so that the system does not kill it.",
    fix: "Give it more memory, or use fewer partitions and clients. A larger memory.budget does not help. \
          `ottla debug memory` shows the broker's part.",
    command: None,
    ends_after: Some(Duration::from_secs(60)),
};
