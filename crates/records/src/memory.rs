//! Limits the memory of a conversion: [`Memory`].

use std::cell::Cell;

/// The number of bytes that may still be allocated.
///
/// Buffers grow through [`Memory::reserve`]. So they never exceed the limit, not even while the old and the
/// new allocation both exist.
#[derive(Debug)]
pub(crate) struct Memory {
    left: Cell<usize>,
}

/// An operation needs more memory than the limit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutOfMemory;

impl Memory {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { left: Cell::new(bytes) }
    }

    pub(crate) fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// The number of bytes that may still be allocated.
    pub(crate) fn left(&self) -> usize {
        self.left.get()
    }

    /// Counts bytes that will be allocated.
    pub(crate) fn take(&self, bytes: usize) -> Result<(), OutOfMemory> {
        self.left.set(self.left().checked_sub(bytes).ok_or(OutOfMemory)?);
        Ok(())
    }

    /// Counts bytes that were freed.
    pub(crate) fn give_back(&self, bytes: usize) {
        self.left.set(self.left().saturating_add(bytes));
    }

    /// Reserves space for `more` bytes in `buffer`, whose whole capacity counts. The buffer grows by at least
    /// a quarter. So all copies together cost no more than a few times its final size.
    #[inline]
    pub(crate) fn reserve(&self, buffer: &mut Vec<u8>, more: usize) -> Result<(), OutOfMemory> {
        if buffer.capacity() - buffer.len() >= more { Ok(()) } else { self.grow(buffer, more, usize::MAX) }
    }

    /// Enlarges a buffer that lacks space for `more` bytes. It gets no spare capacity beyond `final_size`.
    #[cold]
    pub(crate) fn grow(
        &self,
        buffer: &mut Vec<u8>,
        more: usize,
        final_size: usize,
    ) -> Result<(), OutOfMemory> {
        let old = buffer.capacity();
        let needed = buffer.len().checked_add(more).ok_or(OutOfMemory)?;
        let (most, least) = (old.saturating_mul(2), old.saturating_add(old / 4));
        let capacity = most.min(self.left()).max(least).min(final_size).max(needed);
        self.take(capacity)?;
        buffer.reserve_exact(capacity - buffer.len());
        self.give_back(old);
        Ok(())
    }
}
