//! Makes the path of a new data directory durable. The broker, an interrupted start or a script may just have created any part of it.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    panic::resume_unwind,
    path::Path,
    thread,
};

/// Runs `work`, and meanwhile syncs the directories above `dir` on its file system.
pub fn sync_parents_during<T>(dir: &Path, work: impl FnOnce() -> T) -> io::Result<T> {
    thread::scope(|scope| {
        let syncing =
            thread::Builder::new().name("start".into()).spawn_scoped(scope, || sync_parents(dir))?;
        let done = work();
        match syncing.join().unwrap_or_else(|panic| resume_unwind(panic)) {
            // The broker cannot have changed a directory that the system keeps from it.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::InvalidInput
                ) =>
            {
                Ok(done)
            }
            synced => synced.map(|()| done),
        }
    })
}

fn sync_parents(dir: &Path) -> io::Result<()> {
    let device = fs::metadata(dir)?.dev();
    for parent in fs::canonicalize(dir)?.ancestors().skip(1) {
        let parent = File::open(parent)?;
        if parent.metadata()?.dev() != device {
            break;
        }
        parent.sync_all()?;
    }
    Ok(())
}
