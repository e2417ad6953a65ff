//! The data directory, its disk, and retention.

use super::*;

/// Comes before the file in a subject of [`FILE_READ_FAILS`], if the broker has failed to sort its records.
pub const SUBJECT_UNSORTED: &str = "unsorted records in ";

rows! {
    STORAGE_DAMAGED {
        code: "storage-damaged",
        severity: Problem,
        meaning: "a read or the scrubber has found [damage](../run/damage.md). It lasts until you repair or delete the \
                  data",
        what: "Stored data is damaged.",
        why: "Clients get errors when they need the damaged data, and the disk may be failing.",
        fix: "Check the disk, and stop the broker. Then restore a backup, or repair the directory as the broker's \
              user. The repair lists what is lost, and asks first:",
        found_after_start: false,
        command: Command::on_data_dir("ottla storage repair"),
        doctor_check: Some(DoctorCheck::Disks),
    }
    SCRUB_LATE {
        code: "scrub-late",
        severity: Warning,
        meaning: "a single broker has run for twice `scrub.interval.ms` and a day without finishing a [round of \
                  scrubbing](../run/damage.md)",
        what: "The scrubber is late.",
        why: "Damage can go unnoticed until no backup has the intact data any more.",
        fix: "Check whether the disk is slow or always busy. If it cannot read all data in time, raise \
              scrub.interval.ms.",
        found_after_start: false,
        doctor_check: Some(DoctorCheck::Disks),
    }
    DISK_FILLING {
        code: "disk-filling",
        severity: Warning,
        meaning: "the topics grow so fast that the disk will be full within three days, and \
                  `log.retention.disk.percent` is not set. The broker measures the growth for an hour first",
        what: "At the present growth, the disk will be full within days.",
        why: "The broker refuses records once the disk has no room.",
        fix: "Enlarge the disk, shorten the retention of the largest topics, or set log.retention.disk.percent. This \
              lists the topics:",
        found_after_start: true,
        command: Command::client("ottla topic list"),
        continues_as: &[ReplacedBy(&DISK_FULL), ReplacedBy(&INODES_EXHAUSTED)],
        doctor_check: Some(DoctorCheck::Disks),
    }
    DISK_ALMOST_FULL {
        code: "disk-almost-full",
        severity: Warning,
        meaning: "less than 10 % of the disk is free",
        what: "The disk is almost full.",
        why: "The broker refuses records once the disk has no room.",
        fix: "Enlarge the disk or remove other files. If a topic fills it, lower its retention.bytes, which deletes \
              its oldest records. For a tiered topic, lower local.retention.bytes. This shows the sizes:",
        found_after_start: true,
        command: Command::on_data_dir("df -h"),
        continues_as: &[ReplacedBy(&DISK_FULL), ReplacedBy(&INODES_EXHAUSTED)],
        stage: Some(Stage { worst: &DISK_FULL, rank: 5 }),
        doctor_check: Some(DoctorCheck::Disks),
    }
    INODES_LOW {
        code: "inodes-low",
        severity: Warning,
        meaning: "less than 10 % of the inodes are free",
        what: "The disk is running out of inodes.",
        why: "Each file needs an inode. Without inodes, the broker refuses records however many bytes are free.",
        fix: "Remove the files of other programs, delete unused topics, or move the data to a file system with more \
              inodes. This counts the inodes:",
        found_after_start: true,
        command: Command::on_data_dir("df -i"),
        continues_as: &[ReplacedBy(&DISK_FULL), ReplacedBy(&INODES_EXHAUSTED)],
        doctor_check: Some(DoctorCheck::Disks),
    }
    DURABILITY {
        code: "durability",
        severity: Note,
        meaning: "a single broker has `durability=os`",
        what: "A power failure can lose acknowledged records.",
        why: "The broker answers producers before their records are on the disk.",
        fix: "If that matters, restart the broker with this setting:",
        found_after_start: false,
        command: Command::local("ottla serve --set durability=fsync"),
    }
    COMPACTION_FAILS {
        code: "compaction-fails",
        severity: Warning,
        meaning: "the latest round of a partition has failed",
        what: "Compaction fails.",
        why: "The partition keeps its old values, and grows.",
        fix: "If the error points to damage, check the stored data. A single broker must be stopped for that:",
        found_after_start: false,
        command: Command::on_data_dir("ottla storage check"),
    }
    RETENTION_PAUSED {
        code: "retention-paused",
        severity: Warning,
        meaning: "`log.retention.paused` is set, as after a restore with `--at`",
        what: "Retention is paused.",
        why: "No record expires, so the data keeps growing. A restore with --at pauses retention.",
        fix: "Raise the retention of the topics whose old records you need. If --set or the configuration has \
              log.retention.paused, remove it there and restart. Otherwise run `ottla config unset --all-brokers \
              log.retention.paused`. This lists the topics:",
        found_after_start: true,
        command: Command::client("ottla topic list"),
    }
    RETENTION_WAITS {
        code: "retention-waits",
        severity: Warning,
        meaning: "a partition keeps expired records, because a group in its topic's \
                  [`retention.wait.for.groups`](../use/retention.md#keep-records-until-groups-have-read-them) has no \
                  offset there",
        what: "A topic keeps expired records for a group that has no offset there.",
        why: "The topic's retention.wait.for.groups names the group. Until the group commits an offset, the partition \
              keeps all its records, and can fill the disk.",
        fix: "Start the group's consumers. If the name is wrong, correct the setting. This lists the groups:",
        found_after_start: false,
        command: Command::client("ottla group list"),
    }
    EXPIRED_RECORDS_WAIT {
        code: "expired-records-wait",
        severity: Warning,
        meaning: "the [built-in retention](../use/retention.md#the-built-in-retention-waits-for-readers) keeps expired \
                  records for a reader, or has stopped keeping tombstones for it. The message names the reader",
        what: "A topic has expired records that a reader still waits for.",
        why: "The built-in retention waits for at most 30 days, and only while the disk has space. The reader then \
              loses the records.",
        fix: "Let the reader catch up, or retry or discard the dead letters. Delete a group that nobody needs. To keep \
              the records without a limit, name the group in the topic's retention.wait.for.groups. This lists the groups:",
        found_after_start: true,
        command: Command::client("ottla group list"),
    }
    RETENTION_FAILS {
        code: "retention-fails",
        severity: Warning,
        meaning: "the broker cannot read the age of records or the size of the disk, or a timestamp a week in the \
                  future keeps a single broker from deleting",
        what: "Retention fails.",
        why: "Old records stay, so the storage can fill up.",
        fix: "Remove the cause of the error. If the oldest records cannot be read or have a wrong time, `ottla topic \
              delete-records` can delete them.",
        found_after_start: false,
    }
    DISK_FULL {
        code: "disk-full",
        severity: Problem,
        meaning: "a write finds no space",
        what: "The disk is full.",
        why: "Producers get errors. Reads, groups and deletions continue. Tiered topics free their space as soon as \
              the bucket has their records.",
        fix: "Enlarge the disk, remove other files, or lower retention.ms of the largest topic, which deletes its \
              older records. This shows how much the broker's files take:",
        found_after_start: true,
        command: Command::on_data_dir("du -h -d 1"),
        continues_any_subject: true,
        stage: Some(Stage { worst: &DISK_FULL, rank: 0 }),
        doctor_check: Some(DoctorCheck::Disks),
    }
    INODES_EXHAUSTED {
        code: "inodes-exhausted",
        severity: Problem,
        meaning: "the disk has free bytes, but takes no new file. It ends at 16 free inodes",
        what: "The disk has run out of inodes.",
        why: "Each file needs an inode, so producers get errors however many bytes are free.",
        fix: "Remove the files of other programs, delete unused topics, or move the data to a file system with more \
              inodes. This counts the inodes:",
        found_after_start: false,
        command: Command::on_data_dir("df -i"),
        continues_any_subject: true,
        stage: Some(Stage { worst: &DISK_FULL, rank: 1 }),
        doctor_check: Some(DoctorCheck::Disks),
    }
    BACKLOG_FILLS_DISK {
        code: "backlog-fills-disk",
        severity: Problem,
        meaning: "the disk has reached `log.retention.disk.percent`, and a topic [takes no \
                  records](../use/retention.md#unread-records-stay) until a queue or a live group has read more. The \
                  message names the group",
        what: "A topic takes no records, because its unread records have filled the disk up to \
               log.retention.disk.percent.",
        why: "The limit deletes no record that a queue or a live group waits for. The topic's producers get errors \
              until the group has read more. Other topics still take records.",
        fix: "Start the group's consumers, or add some. If nobody needs the records, delete the group or reset its \
              offsets. In a dead-letter topic, retry or discard the letters. You can also enlarge the disk. This shows \
              the lag:",
        found_after_start: true,
        command: Command::client("ottla group describe"),
        stage: Some(Stage { worst: &DISK_FULL, rank: 2 }),
    }
    DISK_LIMIT_EXCEEDED {
        code: "disk-limit-exceeded",
        severity: Warning,
        meaning: "the disk is above `log.retention.disk.percent`, and nothing more may be deleted. Or other files have \
                  caused that, and the broker [waits an hour](retention.md#the-disk-limit) before \
                  it deletes records",
        what: "The disk is above log.retention.disk.percent.",
        why: "If other files have grown, the broker deletes the oldest records an hour later, or when the disk is \
              almost full. Otherwise only exempt records, such as unread ones and those of compacted topics, and other \
              files remain, or a large segment waits for an open transaction. The broker may then delete all other \
              records soon after they arrive, and the disk can still fill up.",
        fix: "Remove other files, enlarge the disk, delete exempt records, or raise the limit. This shows how much the \
              broker's files take:",
        found_after_start: false,
        command: Command::on_data_dir("du -h -d 1"),
        stage: Some(Stage { worst: &DISK_FULL, rank: 4 }),
        doctor_check: Some(DoctorCheck::Disks),
    }
    DISK_SLOW {
        code: "disk-slow",
        severity: Warning,
        meaning: "three commits of records have each taken 2 s, at most a minute apart (1 minute)",
        what: "The disk is too slow for the producers.",
        why: "Their requests are late, hold memory meanwhile, and can time out.",
        fix: "Raise the volume's throughput or IOPS limit, look for other programs that use the disk, or produce less. \
              More memory does not help.",
        found_after_start: false,
        ends_after: Some(Duration::from_secs(60)),
        doctor_check: Some(DoctorCheck::Disks),
    }
    DISK_HANGS {
        code: "disk-hangs",
        severity: Problem,
        meaning: "a write or a sync has lasted 10 s, or the sync of a whole file system 30 s",
        what: "The disk does not answer.",
        why: "Producers and offset commits wait for it, and time out.",
        fix: "Look for a failing or overloaded disk, a frozen file system or an unreachable file server. The kernel's \
              log may name it:",
        found_after_start: false,
        command: Command::local("dmesg"),
        doctor_check: Some(DoctorCheck::Disks),
    }
    DISK_UNRELIABLE {
        code: "disk-unreliable",
        severity: Warning,
        meaning: "the broker replaces a damaged WAL file, checkpoint or `topics.list`, heals a file from its bucket, \
                  or repeats failed writes at its start (25 hours)",
        what: "A file was damaged, and the broker writes it again.",
        why: "This file has cost no records, but the disk may be failing.",
        fix: "Make a backup, and check the disk. The kernel's log may have its errors:",
        found_after_start: false,
        command: Command::local("dmesg"),
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Disks),
    }
    FILE_READ_FAILS {
        code: "file-read-fails",
        severity: Problem,
        meaning: "reading a file fails for another reason than damage, or the broker cannot read [unsorted \
                  records](../internals/unsorted.md#damage) to move them into segments",
        what: "The broker cannot read a file.",
        why: "Clients that need the file get errors, and damage in it stays unnoticed. If it has unsorted records, the \
              write-ahead log grows, and those in a missing file or in bad blocks count as damaged after ten minutes.",
        fix: "Remove the cause of the error, or put the file back. All files must belong to the broker's user:",
        found_after_start: false,
        command: Command::on_data_dir("ls -lR"),
        doctor_check: Some(DoctorCheck::Disks),
        former_codes: &[
            FormerCode { code: "storage-unreadable", subject_prefix: "" },
            FormerCode { code: "storage-cannot-sort", subject_prefix: SUBJECT_UNSORTED },
        ],
    }
    STORAGE_LOST_UNSYNCED_RECORDS {
        code: "storage-lost-unsynced-records",
        severity: Warning,
        meaning: "with `durability=os`, a start after a crash finds a gap in the write-ahead log, or a committed \
                  offset beyond the end of its partition (25 hours)",
        what: "A crash of the machine has lost acknowledged records.",
        why: "With durability=os, the broker acknowledges records before they are on the disk.",
        fix: "Send the last records before the crash again. durability=fsync prevents such a loss.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Disks),
    }
    STORAGE_LACKS_CHECKSUMS {
        code: "storage-lacks-checksums",
        severity: Warning,
        meaning: "a start cannot add checksums to the `state.db` of an older release",
        what: "The state database has no checksums yet.",
        why: "Damage in it can stay unnoticed.",
        fix: "Make room for a copy of state.db, close other programs that use it, and restart the broker.",
        found_after_start: false,
        doctor_check: Some(DoctorCheck::Disks),
    }
    /// This is only a note, because an operator can choose an empty policy too.
    TOPIC_DELETES_NOTHING {
        code: "topic-deletes-nothing",
        severity: Note,
        meaning: "a topic's own `cleanup.policy` is empty, as after a repair",
        what: "A topic neither deletes nor compacts its records.",
        why: "It grows until the disk is full. A repair leaves topics like this if their settings may be lost.",
        fix: "Check the topic's retention, and then set its cleanup.policy to delete or compact. This shows its \
              settings:",
        found_after_start: false,
        command: Command::client("ottla topic describe"),
    }
}
