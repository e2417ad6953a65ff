//! Lets the bucket replace the damage that readers, the flusher or the scrubber have found.

use std::io;

use ottla_records::{LogId, Offset};
use ottla_storage_files::{
    disk::{RemoteError, is_full},
    faults::Stopping,
    segment::Part,
};

use crate::{
    bucket::RemoteFiles,
    log::{DamagedFile, KnownDamage, Logs, Readers, WAL_FILES},
    wal::FileName,
};

impl RemoteFiles {
    /// Calls `examine` for a segment or a sealed file, and heals its damage. Known damage comes first, because consumers wait for
    /// it, and an examination takes minutes.
    pub(crate) fn examine_and_heal(
        &self,
        readers: &Readers,
        logs: &Logs,
        log: LogId,
        base: Offset,
        examine: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let heal = |files: &[DamagedFile]| {
            files.iter().try_fold(false, |has_changed, file| {
                io::Result::Ok(self.heal(readers, logs, log, *file)? || has_changed)
            })
        };
        let examine =
            || examine().or_else(|error| if RemoteError::is_not_local(&error) { Ok(()) } else { Err(error) });
        let known = damaged_files(&readers.damage, log, base);
        heal(&known)?;
        examine()?;
        let mut found = damaged_files(&readers.damage, log, base);
        found.retain(|file| !known.contains(file));
        if heal(&found)? { examine() } else { Ok(()) }
    }

    /// Returns whether the file has changed. Fails if a later attempt may succeed.
    fn heal(&self, readers: &Readers, logs: &Logs, log: LogId, file: DamagedFile) -> io::Result<bool> {
        let sealed = &readers.files.sealed;
        let healed = match file {
            DamagedFile::Wal(number) => {
                sealed.by_number(number).map(|file| self.heal_sealed(&readers.files, file))
            }
            DamagedFile::Segment(base, part) => logs
                .live(log)
                .and_then(|log| Some(self.heal_segment(&readers.files, &log, &*log.segment_at(base)?, part))),
        };
        let has_changed = match healed.unwrap_or(Ok(false)) {
            Err(error) if Stopping::is_cause_of(&error) => return Err(error),
            Err(error) if is_full(&error) || RemoteError::is_outage(&error) => {
                return Err(io::Error::new(
                    error.kind(),
                    format!("cannot heal it from the bucket yet: {error}"),
                ));
            }
            // No condition: the damage stays in the list.
            healed => healed
                .inspect_err(|error| tracing::warn!("cannot heal a file from the bucket: {error}"))
                .unwrap_or(false),
        };
        if let DamagedFile::Wal(number) = file {
            if has_changed {
                sealed.close(FileName::Wal(number));
            }
            if let Some(files) = readers.damage.sealed_to_heal.lock().as_mut() {
                files.insert(number, true);
                files.retain(|other, _| {
                    !(has_changed && *other == number) && sealed.by_number(*other).is_some()
                });
            }
        }
        Ok(has_changed)
    }
}

fn damaged_files(damage: &KnownDamage, log: LogId, base: Offset) -> Vec<DamagedFile> {
    let ranges = damage.ranges();
    let number = base.0.cast_unsigned();
    let is_listed =
        |file: &DamagedFile| ranges.iter().any(|range| range.file == *file && range.suspect() == (log, base));
    if log != WAL_FILES {
        return Part::ALL
            .into_iter()
            .map(|part| DamagedFile::Segment(base, part))
            .filter(is_listed)
            .collect();
    }
    let is_awaited = damage.sealed_to_heal.lock().as_ref().is_some_and(|files| files.contains_key(&number));
    Vec::from_iter(Some(DamagedFile::Wal(number)).filter(|file| is_awaited || is_listed(file)))
}
