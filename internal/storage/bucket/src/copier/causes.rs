//! The conditions of the copier.

use ottla_storage::conditions::{AFTER_LOSS, Cause, Severity};

pub(super) static FAILS: Cause = Cause {
    code: "backup-fails",
    severity: Severity::Warning,
    what: "The continuous backup fails.",
    why: "The backup falls behind, or keeps old data. Tiered topics stay on the disk.",
    fix: "Remove the cause of the error. The broker tries again by itself.",
    command: None,
    ends_after: None,
};
pub(super) static BEHIND: Cause = Cause {
    code: "backup-behind",
    severity: Severity::Warning,
    what: "The backup is behind.",
    why: "If the disk fails now, the changes since then are lost.",
    fix: "The first backup of much data takes a while. Otherwise check that the bucket answers, and that the \
          network can upload twice as fast as producers write.",
    command: None,
    ends_after: None,
};
pub(super) static LEASE_EXPIRED: Cause = Cause {
    code: "lease-expired",
    severity: Severity::Problem,
    what: "The broker refuses records, because it cannot renew its lease in the bucket.",
    why: "With bucket.failover, another machine may take its place.",
    fix: "Check that the broker reaches the bucket, and may write there. It then takes records again by itself.",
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
pub(super) static GAVE_UP_RECORDS: Cause = Cause {
    code: "backup-gave-up-records",
    severity: Severity::Problem,
    what: "The backup has gone on without the records of a damaged file.",
    why: "The broker could not replace this file from the bucket. New restore points have everything else. Earlier ones may still \
          have these records, until bucket.history.ms has passed.",
    fix: "Check the disk. To save the records, run `ottla storage restore` with this --at into another directory, and read them there.",
    command: None,
    ends_after: AFTER_LOSS,
};
pub(super) static HAS_DELETED: Cause = Cause {
    code: "backup-has-deleted-records",
    severity: Severity::Warning,
    what: "The new backup may contain deleted records.",
    why: "The broker could not erase them from its files first, and has begun the backup anyway.",
    fix: "Remove the cause. The broker then erases the records within a day, and they leave the backup after bucket.history.ms.",
    command: None,
    ends_after: AFTER_LOSS,
};
pub(super) static OBJECTS_MISSING: Cause = Cause {
    code: "backup-objects-missing",
    severity: Severity::Problem,
    what: "Objects have disappeared from the bucket.",
    why: "The broker uploads again what the disk still has. Earlier restore points stay incomplete, and records that were only \
          in those objects are lost.",
    fix: "Remove any lifecycle rule that deletes current objects. If the bucket keeps versions, bring the objects back.",
    command: None,
    ends_after: AFTER_LOSS,
};
