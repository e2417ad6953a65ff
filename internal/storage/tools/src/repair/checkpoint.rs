//! Reads the intact frames of a damaged checkpoint.

use std::{io::ErrorKind, path::Path};

use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::checkpoint::{self, Checkpoint, salvage_frames};

use super::error::{RepairError, failed};

/// The newest intact state of each log in the checkpoint. Also returns whether no frame is damaged.
///
/// An increment lists the whole state of each log that changed. So the frames after a damaged one count too.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<(Checkpoint, bool), RepairError> {
    let mut numbers: Vec<u64> = match disk.list(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
        names => names.map_err(failed(dir))?.iter().filter_map(|name| checkpoint::number_of(name)).collect(),
    };
    numbers.sort();
    let mut content = Checkpoint::default();
    let mut is_whole = false;
    for number in numbers {
        let path = checkpoint::path(dir, number);
        let file = disk.open(&path, Access::Read, FileKind::Cached).map_err(failed(&path))?;
        let len = file.len().map_err(failed(&path))?;
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
        let read = file.read_at(&mut bytes, 0).map_err(failed(&path))?;
        is_whole = salvage_frames(&bytes[..read], &path, |frame, increment| {
            if frame == 0 {
                content = Checkpoint::default();
            }
            content.apply(increment);
        })?;
    }
    Ok((content, is_whole))
}
