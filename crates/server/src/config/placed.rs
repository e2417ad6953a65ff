//! A value of the configuration with its source.

use std::fmt;

use super::Place;

/// A value with the place where it was given.
#[derive(Clone)]
pub struct Placed<T> {
    pub value: T,
    /// The place where it was given.
    pub place: Place,
}

/// Leaves out the value, which can be a secret.
impl<T> fmt::Debug for Placed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Placed").field("place", &self.place).finish_non_exhaustive()
    }
}
