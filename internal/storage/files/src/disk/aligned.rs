//! Memory that starts at a multiple of [`BLOCK`], as direct I/O needs it.
//!
//! It never asks the allocator for that alignment. glibc 2.36 does not reuse the hole of an aligned allocation for another one
//! of the same size, so its heap would keep growing.

use std::{
    alloc::{Layout, handle_alloc_error},
    ops::{Deref, DerefMut},
    ptr::null_mut,
    slice,
};

use ottla_storage::BLOCK;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

/// Aligned memory that starts with zeros.
pub struct AlignedBuffer {
    start: *mut u8,
    len: usize,
    /// The allocation that contains it. `None` if it is a mapping of its own.
    heap: Option<Vec<u8>>,
}

// SAFETY: `AlignedBuffer` owns its bytes.
unsafe impl Send for AlignedBuffer {}
// SAFETY: a shared `AlignedBuffer` only reads its bytes, or gives a pointer.
unsafe impl Sync for AlignedBuffer {}

impl AlignedBuffer {
    /// At least `len` bytes in whole blocks, from the heap.
    pub fn new(len: usize) -> Self {
        let len = len.max(1).next_multiple_of(BLOCK);
        let mut heap = vec![0_u8; len + BLOCK];
        let start = heap.as_mut_ptr().map_addr(|address| address.next_multiple_of(BLOCK));
        Self { start, len, heap: Some(heap) }
    }

    /// Memory that returns to the system when it is dropped. On Linux it is resident, so writes cause no page faults.
    pub fn mapped(len: usize) -> Self {
        let flags = MapFlags::PRIVATE;
        // This is quicker than a fault for each page.
        #[cfg(target_os = "linux")]
        let flags = flags | MapFlags::POPULATE;
        // SAFETY: without an address, the call replaces no other mapping.
        let mapped = unsafe { mmap_anonymous(null_mut(), len, ProtFlags::READ | ProtFlags::WRITE, flags) };
        let layout = || Layout::array::<u8>(len).expect("a batch is far below isize::MAX bytes");
        let start: *mut u8 = mapped.unwrap_or_else(|_| handle_alloc_error(layout())).cast();
        Self { start, len, heap: None }
    }

    pub fn start(&self) -> *mut u8 {
        self.start
    }
}

impl Drop for AlignedBuffer {
    fn drop(&mut self) {
        if self.heap.is_none() {
            // SAFETY: this is the whole mapping, and nothing refers to it any more.
            let _ = unsafe { munmap(self.start.cast(), self.len) };
        }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the buffer owns these initialised bytes. A caller that writes through `start` must not borrow them meanwhile.
        unsafe { slice::from_raw_parts(self.start, self.len) }
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `deref`, and `&mut self` makes this the only reference.
        unsafe { slice::from_raw_parts_mut(self.start, self.len) }
    }
}

impl AsRef<[u8]> for AlignedBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_aligned_and_zeroed() {
        for memory in [AlignedBuffer::new(3 * BLOCK), AlignedBuffer::mapped(3 * BLOCK)] {
            assert_eq!(memory.start().addr() % BLOCK, 0);
            // SAFETY: the memory lives, and nothing writes to it.
            assert_eq!(unsafe { std::slice::from_raw_parts(memory.start(), memory.len()) }, [0; 3 * BLOCK]);
        }
    }
}
