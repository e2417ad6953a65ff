//! Takes the segments that a repair changes out of the catalog. Otherwise a start would take them for damaged, and heal them.

use std::io;

use ottla_storage_local::catalog::{Catalog, CatalogChange, FileName};

use super::log::LogPlan;

/// The bucket keeps their bytes for its history, which counts from the next base.
pub(super) fn remove_changed(catalog: &Catalog, logs: &[LogPlan]) -> io::Result<()> {
    let mut changes = Vec::new();
    for log in logs.iter().filter(|log| !log.is_intact()) {
        let mut unchanged = log.segments();
        // The active segment may have lost its end.
        unchanged.pop_last();
        for segment in &log.new_segments {
            unchanged.remove(&segment.base);
        }
        for file in catalog.files_of(Some(log.id))? {
            if !file.is_remote
                && matches!(file.name, FileName::Segment(_, base, _) if !unchanged.contains_key(&base))
            {
                changes.push(CatalogChange::Removed(file.id));
            }
        }
    }
    if changes.is_empty() { Ok(()) } else { catalog.change(0, changes) }
}
