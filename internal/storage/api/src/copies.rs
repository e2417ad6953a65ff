//! The rule for batches that bring their own offsets.

use std::collections::HashSet;

use ottla_records::{BatchHeader, LogId, Offset};

use crate::{AppendError, Stamp};

/// The logs that end with a [copy](Stamp::Copy).
#[derive(Clone, Debug, Default)]
pub struct Copies(HashSet<LogId>);

impl Copies {
    /// Checks any batch before it is appended to a log that ends at `end`.
    ///
    /// # Errors
    /// [`AppendError::Misplaced`].
    pub fn check(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        stamp: Stamp,
        end: impl Fn() -> Offset,
    ) -> Result<(), AppendError> {
        match stamp {
            // A producer may have taken exactly the offsets of the previous copy. If this one followed, it would hide that.
            Stamp::Copy { is_first }
                if header.base_offset == end() && (is_first || self.0.contains(&log)) =>
            {
                self.0.insert(log);
            }
            Stamp::Copy { .. } => {
                return Err(AppendError::Misplaced { offset: header.base_offset, end: end() });
            }
            _ => self.forget(log),
        }
        Ok(())
    }

    pub fn forget(&mut self, log: LogId) {
        // Without a mirror, an append computes no hash.
        if !self.0.is_empty() {
            self.0.remove(&log);
        }
    }
}
