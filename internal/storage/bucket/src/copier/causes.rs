//! The conditions of the copier.

use ottla_storage::conditions::{AFTER_LOSS, Cause, Severity};

pub(super) static FAILS: Cause = Cause {
    code: "backup-fails",
    severity: Severity::Warning,
    what: "The continuous backup fails.",
    why: "The copy in the bucket falls behind, or keeps old data. Tiered topics stay on the disk.",
    fix: "Remove the cause of the error. The broker tries again by itself.",
    command: None,
    ends_after: None,
};
pub(super) static BEHIND: Cause = Cause {
    code: "backup-behind",
    severity: Severity::Warning,
    what: "The copy in the bucket is behind.",
    why: "If the disk fails now, the changes since then are lost.",
    fix: "The first copy of much data takes a while. Otherwise check that the bucket answers, and that the \
          network can upload twice as fast as producers write.",
    command: None,
    ends_after: None,
};
pub(super) static LACKS_RECORDS: Cause = Cause {
    code: "backup-lacks-records",
    severity: Severity::Warning,
    what: "Some records were damaged before they reached the bucket.",
    why: "A restore brings back all records but these.",
    fix: "Check the disk. Then repair the data directory, or wait until retention deletes these records.",
    command: None,
    ends_after: None,
};
pub(super) static OBJECTS_MISSING: Cause = Cause {
    code: "backup-objects-missing",
    severity: Severity::Problem,
    what: "Objects have disappeared from the bucket.",
    why: "The broker copies again what the disk still has. Earlier moments stay incomplete, and records that were only \
          in those objects are lost.",
    fix: "Remove any lifecycle rule that deletes current objects. If the bucket keeps versions, bring the objects back.",
    command: None,
    ends_after: AFTER_LOSS,
};
