//! The continuous backup of a single broker, restores and failover.

use super::*;

rows! {
    BACKUP_OFF {
        code: "backup-off",
        severity: Problem,
        meaning: "the data directory has a bucket, and the broker starts without `--bucket`. Add the flag, or run \
                  `ottla storage leave-bucket`",
        what: "The data directory has a continuous backup, but the broker was started without its bucket.",
        why: "The broker backs up nothing, so a lost disk would lose all new changes.",
        fix: "Restart it with --bucket URL. To end the backup on purpose, stop it and run `ottla storage \
              leave-bucket`.",
        found_after_start: true,
        doctor_check: Some(DoctorCheck::Backup),
    }
    DATA_RESTORED {
        code: "data-restored",
        severity: Warning,
        meaning: "the data of a single broker comes from a backup, from a copy of a data directory, or \
                  from a snapshot with `--from-snapshot`. The case says [how old it \
                  is](bucket-mistakes.md#after-a-restore) (25 hours from each start, on the first day)",
        what: "The broker's data was restored from a backup.",
        why: "It lacks any change after the restore point. All alerts from before the restore have ended, and the \
              broker reports again the faults that remain.",
        fix: "Let your applications send again what they have produced since the restore point, and restart the \
              producers that use transactions or schemas.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    DATA_MOVED {
        code: "data-moved",
        severity: Note,
        meaning: "takes the place of `data-restored` after a [planned move](../run/backup.md#move-to-another-server), \
                  which has lost nothing",
        what: "The broker's data was restored from the backup of a broker that had just stopped cleanly.",
        why: "The restore point has every change up to that stop.",
        fix: "Leave the old broker stopped, and restart any producer that reports a fatal error.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    TOOK_OVER {
        code: "took-over",
        severity: Warning,
        meaning: "takes the place of `data-restored` if the old broker had `durability=bucket`, so that the \
                  [takeover](../run/failover.md) has lost nothing",
        what: "The broker has replaced one that had failed.",
        why: "No acknowledged change is lost. All alerts from before the takeover have ended, and the broker reports \
              again the faults that remain.",
        fix: "Find out why the old machine has failed, and check that another one waits to take over.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    NEWER_DATA_EXISTED {
        code: "newer-data-existed",
        severity: Warning,
        meaning: "the continuous backup shows that there were changes after the restore point (as long as \
                  `data-restored`)",
        what: "The backup shows that newer data existed than the restore has brought back.",
        why: "The broker may lack records that it had acknowledged.",
        fix: "Unless you have chosen an earlier restore point, look for the old disk, or for a more complete copy of \
              the backup, and restore that. Later restore points expire after bucket.history.ms.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
    }
    BACKUP_ON_SAME_DISK {
        code: "backup-on-same-disk",
        severity: Warning,
        meaning: "the folder of `--bucket` is on the file system of the data directory",
        what: "The folder of the continuous backup is on the file system of the data directory.",
        why: "A failure of that disk would lose the data and its backup.",
        fix: "Check that the other disk is mounted. Stop the broker, and move the folder's contents to that disk.",
        found_after_start: true,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_ALMOST_FULL {
        code: "backup-almost-full",
        severity: Warning,
        meaning: "the folder of `--bucket` is on another file system than the data directory, and less than 10 % of \
                  its bytes or inodes are free",
        what: "The disk of the backup's folder is almost full.",
        why: "The backup stops once that disk has no room.",
        fix: "Enlarge that disk, or remove other files from it. Or lower bucket.history.ms, which deletes the oldest \
              restore points.",
        found_after_start: true,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_FAILS {
        code: "backup-fails",
        severity: Warning,
        meaning: "a single broker cannot upload changes or files to its bucket, or cannot check the backup or delete \
                  old restore points there",
        what: "The continuous backup fails.",
        why: "The backup falls behind, or keeps old data. Tiered topics stay on the disk.",
        fix: "Remove the cause of the error. The broker tries again by itself.",
        found_after_start: true,
        stage: Some(Stage { worst: &BACKUP_FAILS, rank: 0 }),
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_BEHIND {
        code: "backup-behind",
        severity: Warning,
        meaning: "the copy in the bucket is a minute older than `bucket.interval.ms`, or the first copy after a start \
                  takes that long",
        what: "The backup is behind.",
        why: "If the disk fails now, the changes since then are lost.",
        fix: "The first backup of much data takes a while. Otherwise check that the bucket answers, and that the \
              network can upload twice as fast as producers write.",
        found_after_start: true,
        stage: Some(Stage { worst: &BACKUP_FAILS, rank: 1 }),
        doctor_check: Some(DoctorCheck::Backup),
    }
    LEASE_EXPIRED {
        code: "lease-expired",
        severity: Problem,
        meaning: "a broker with [`bucket.failover`](../run/failover.md) has not found its claim in the bucket for 20 \
                  s, and refuses records. The bucket is unreachable, or was emptied",
        what: "The broker refuses records, because it cannot renew its lease in the bucket.",
        why: "With bucket.failover, another machine may take its place.",
        fix: "Check that the broker reaches the bucket, and may write there. It then takes records again by itself.",
        found_after_start: true,
    }
    FAILOVER_BLOCKED {
        code: "failover-blocked",
        severity: Problem,
        meaning: "a machine with `bucket.failover` that does not serve yet has been unable to use its bucket for 10 s. \
                  Only an alert reports this",
        what: "A machine with bucket.failover cannot use its bucket.",
        why: "It can neither start serving nor replace a dead broker.",
        fix: "Check that this machine reaches the bucket, and may read and write there. It then goes on by itself.",
        found_after_start: false,
    }
    BACKUP_LACKS_RECORDS {
        code: "backup-lacks-records",
        severity: Warning,
        meaning: "records were damaged on the disk before their upload. It ends within 15 minutes of their repair or \
                  deletion",
        what: "Some records were damaged before they reached the bucket.",
        why: "A restore brings back all records but these.",
        fix: "Check the disk. Then repair the data directory, or wait until retention deletes these records.",
        found_after_start: false,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_GAVE_UP_RECORDS {
        code: "backup-gave-up-records",
        severity: Problem,
        meaning: "the backup has gone on without a damaged file that the broker [could not \
                  replace](operating.md#damage-with-a-bucket) (25 hours)",
        what: "The backup has gone on without the records of a damaged file.",
        why: "The broker could not replace this file from the bucket. New restore points have everything else. Earlier \
              ones may still have these records, until bucket.history.ms has passed.",
        fix: "Check the disk. To save the records, run `ottla storage restore` with this --at into another directory, \
              and read them there.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_HAS_DELETED_RECORDS {
        code: "backup-has-deleted-records",
        severity: Warning,
        meaning: "a new backup has begun although the broker [could not erase](backup.md#deleted-records) all \
                  deleted records (25 hours)",
        what: "The new backup may contain deleted records.",
        why: "The broker could not erase them from its files first, and has begun the backup anyway.",
        fix: "Remove the cause. The broker then erases the records within a day, and they leave the backup after \
              bucket.history.ms.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_OBJECTS_MISSING {
        code: "backup-objects-missing",
        severity: Problem,
        meaning: "the bucket lacks an object that the newest copy needs, or the broker's claim (25 hours)",
        what: "Objects have disappeared from the bucket.",
        why: "The broker uploads again what the disk still has. Earlier restore points stay incomplete, and records \
              that were only in those objects are lost.",
        fix: "Remove any lifecycle rule that deletes current objects. If the bucket keeps versions, bring the objects \
              back.",
        found_after_start: false,
        ends_after: AFTER_LOSS,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_OBJECT_UNREADABLE {
        code: "backup-object-unreadable",
        severity: Problem,
        meaning: "a consumer needs an object that is damaged or missing",
        what: "Records that are only in the bucket are damaged or missing there.",
        why: "Their consumers get CORRUPT_MESSAGE. All other offsets can be read.",
        fix: "Put the object back, for example from the bucket's versions, and remove any lifecycle rule that deletes \
              objects. Otherwise let consumers skip these offsets.",
        found_after_start: false,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_READS_FAIL {
        code: "backup-reads-fail",
        severity: Problem,
        meaning: "the bucket refuses a consumer's read, or does not answer (up to 10 minutes)",
        what: "The broker cannot read records that are only in the bucket.",
        why: "Their consumers wait, and keep their position.",
        fix: "Check that the bucket answers, that the broker may read it, and that no lifecycle rule archives its \
              objects.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
        doctor_check: Some(DoctorCheck::Backup),
    }
    BACKUP_DOWNLOAD_FAILS {
        code: "backup-download-fails",
        severity: Warning,
        meaning: "after a restore, or after tiering was turned off, the bucket fails or the disk has no room",
        what: "The broker cannot download records that belong on its disk.",
        why: "Consumers read them from the bucket, which is slower. Their partitions are not compacted meanwhile.",
        fix: "Check that the bucket answers, or that its folder is mounted. If the broker's own disk is too small, \
              enlarge it, or let a large topic stay in the bucket:",
        found_after_start: false,
        command: Command::client("ottla config set --topic=TOPIC remote.storage.enable=true"),
        doctor_check: Some(DoctorCheck::Backup),
    }
}
