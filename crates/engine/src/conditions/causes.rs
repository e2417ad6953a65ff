//! The wording and the advice for each cause of a condition.

use serde::Serialize;

/// A kind of fault.
#[derive(Debug, Serialize)]
pub struct Cause {
    /// A stable name for scripts and alert rules.
    pub code: &'static str,
    pub severity: Severity,
    /// The fault, as a sentence.
    pub what: &'static str,
    /// Why it matters.
    pub why: &'static str,
    /// How to fix it. This introduces the command.
    pub fix: &'static str,
    /// The command, without its last argument, which is the data directory.
    #[serde(skip)]
    pub(super) command: &'static str,
    /// Whether it replaces the general advice for a full disk, which would not help.
    #[serde(skip)]
    pub(super) explains_full_disk: bool,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The broker works, but something is at risk.
    Warning,
    /// Something does not work.
    Problem,
}

const FREE_INODES: &str = "Remove the files of other programs, delete unused topics, or move the data to a file system \
                           with more inodes. This counts the inodes:";

pub(super) const DAMAGE: Cause = Cause {
    code: "storage-damaged",
    severity: Severity::Problem,
    what: "Stored data is damaged.",
    why: "Clients get errors when they need the damaged data, and the disk may be failing.",
    fix: "Check the disk, and stop the broker. Then restore a backup, or repair the directory as the broker's user. The \
          repair lists what is lost, and asks first:",
    command: "ottla storage repair",
    explains_full_disk: false,
};
pub(super) const NO_INODES: Cause = Cause {
    code: "inodes-exhausted",
    severity: Severity::Problem,
    what: "The disk has run out of inodes.",
    why: "Each file needs an inode, so producers get errors however many bytes are free.",
    fix: FREE_INODES,
    command: "df -i",
    explains_full_disk: true,
};
pub(super) const FEW_INODES: Cause = Cause {
    code: "inodes-low",
    severity: Severity::Warning,
    what: "The disk is running out of inodes.",
    why: "Each file needs an inode. Without inodes, the broker refuses records however many bytes are free.",
    fix: FREE_INODES,
    command: "df -i",
    explains_full_disk: false,
};
pub(super) const DISK_LIMIT: Cause = Cause {
    code: "disk-limit-exceeded",
    severity: Severity::Warning,
    what: "The broker cannot keep the disk below log.retention.disk.percent.",
    why: "Only exempt records, such as those of compacted topics, and other files remain. The broker deletes all other \
          records soon after they arrive, and the disk can still fill up.",
    fix: "Enlarge the disk, remove other files, delete exempt records, or raise the limit. This shows how much the \
          broker's files take:",
    command: "du -h -d 1",
    explains_full_disk: false,
};
