//! Copies logs from the continuous backup while the broker still runs, so that the last run has little to do.
//!
//! Each round reads the newest restore point, whose segments stay in the bucket.

use std::{error::Error, fs, sync::Arc};

use ottla_server::Directory;
use ottla_storage::{SystemClock, SystemRandom};
use ottla_storage_bucket::{
    Bucket,
    cuts::show_time,
    restore::{RestoreOptions, reading_options, without_segments},
};
use ottla_storage_cluster::Import;
use ottla_storage_local::{Environment, RealDisk};
use ottla_storage_tools::offline::{OfflineError, StoredData};

use super::{
    Result,
    copier::{Copier, Target},
    logs::Until,
    old_broker::OldBroker,
    say,
};
use crate::progress::show_steps;

/// A round with fewer bytes is the last one. It was so quick that the backup has gained little meanwhile.
const LITTLE_BYTES: u64 = 64 << 20;

/// The outcome of a round.
struct Round {
    bytes: u64,
    /// The first partition that it could not read to the end, with the offset.
    damaged: Option<String>,
}

/// Brokers refuse the cluster afterwards, until the last run has finished.
pub(super) fn copy_ahead(target: Target, old: &OldBroker<'_>) -> Result {
    let backup = old.backup()?;
    let mut import = target.begin()?;
    let Some(backup) = backup else {
        say("The broker has no continuous backup, so there is nothing to copy from while it runs.");
        return Ok(target.runtime().block_on(import.suspend(&old.stamp_text()))?);
    };
    let mut previous_bytes = u64::MAX;
    let last = loop {
        let options = RestoreOptions::default();
        let round = show_steps(&options.progress, || copy_newest(&target, &mut import, backup, &options))?;
        // Producers or compaction may be as fast as the copy.
        if round.bytes < LITTLE_BYTES || round.bytes > previous_bytes / 4 * 3 {
            break round;
        }
        previous_bytes = round.bytes;
    };
    target.runtime().block_on(import.suspend(&old.stamp_text()))?;
    last.damaged.map_or(Ok(()), |place| {
        Err(format!(
            "the backup is damaged in {place}. The last run can finish only if {} has these records on its own disk",
            old.dir.display()
        )
        .into())
    })
}

fn copy_newest(
    target: &Target,
    import: &mut Import,
    backup: &Bucket,
    options: &RestoreOptions,
) -> Result<Round> {
    let directory = Directory::create()?;
    let dir = directory.path().join("data");
    fs::create_dir(&dir)?;
    let environment = Environment {
        disk: Arc::new(RealDisk::new(false)),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::open()?),
        faults: Arc::new(|fault: &str| eprintln!("ottla: {fault}")),
    };
    let restored = without_segments(&environment, &dir, backup, options)?;
    let source = &StoredData::open_with(&dir, Some(reading_options(backup, &options.progress)))?;
    say(&format!("copying the backup as of {}", show_time(restored.time)));
    let mut copier = Copier::new(source, import, target.runtime());
    let mut damaged = None;
    let partitions = copier.prepare_logs()?;
    copier.copy_topics(&partitions, &mut |copier, _, partition| {
        let mut log = partition.open(source, Vec::new());
        match copier.append_rest(partition, &mut log, Until::LastRecord) {
            // The broker may have deleted objects of this restore point. The next round then needs others.
            Err(error) if is_damage(&*error) => {
                damaged.get_or_insert_with(|| format!("{} at offset {}", partition.name, log.end()));
            }
            appended => appended?,
        }
        let fingerprints = source.fingerprints(partition.from, log.end())?;
        Ok(copier.runtime.block_on(copier.import.suspend_log(log, fingerprints))?)
    })?;
    copier.runtime.block_on(copier.import.save_progress())?;
    Ok(Round { bytes: copier.bytes, damaged })
}

fn is_damage(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref().is_some_and(OfflineError::is_damage)
}
