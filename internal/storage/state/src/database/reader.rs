//! The reader thread of the state database. Its requests need not wait for a running write transaction.
//!
//! It sees only durable data. A snapshot begins after the requests it serves were made, so each of them sees
//! the results of all requests answered before it.

use std::sync::mpsc::Receiver;

use ottla_storage_files::faults::Faults;
use rusqlite::Connection;

use super::{
    error::RequestError,
    writer::{Job, close, report},
};

/// The most requests served from one snapshot. While a snapshot is open, SQLite cannot restart the -wal file.
const BATCH: usize = 64;

/// Runs until all senders are gone, or until the database fails.
pub(super) fn run_reader(db: Connection, jobs: &Receiver<Job>, faults: &Faults) {
    // This parses the schema beside the rest of the start. The first request meets an error again.
    drop(db.prepare("SELECT 1 FROM meta"));
    while let Ok(first) = jobs.recv() {
        let mut batch = vec![first];
        batch.extend(jobs.try_iter().take(BATCH - 1));
        if faults.first().is_none()
            && let Err(failure) = read(&db, &mut batch)
        {
            if let RequestError::Fatal(error) = &failure {
                report(faults, error);
            }
            batch.iter_mut().for_each(|job| job.fail(failure.clone()));
        }
        if let Some(fault) = faults.first() {
            batch.iter_mut().for_each(|job| job.fail(RequestError::Fatal(fault.to_string())));
        }
        batch.into_iter().for_each(Job::answer);
        if faults.first().is_some() {
            break;
        }
    }
    close(db, faults);
}

/// Serves all requests from one snapshot, or from a new one after a bad page.
fn read(db: &Connection, batch: &mut [Job]) -> Result<(), RequestError> {
    let mut snapshot = db.unchecked_transaction()?;
    for job in batch {
        match job.run(&snapshot) {
            Ok(()) => {}
            Err(refused @ RequestError::Refused(_)) => job.fail(refused),
            Err(RequestError::BadPage) => {
                job.fail(RequestError::BadPage);
                drop(snapshot);
                snapshot = db.unchecked_transaction()?;
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(snapshot.commit()?)
}
