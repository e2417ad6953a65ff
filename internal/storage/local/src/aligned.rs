//! Memory that starts at a multiple of [`BLOCK`], as direct I/O needs it.
//!
//! It never asks the allocator for that alignment. glibc 2.36 does not reuse the hole of an aligned allocation for another one
//! of the same size, so its heap would keep growing.

use std::{
    alloc::{Layout, handle_alloc_error},
    ptr::null_mut,
};

use ottla_storage::BLOCK;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

/// Aligned memory that starts with zeros.
pub(crate) struct Memory {
    start: *mut u8,
    len: usize,
    /// The allocation that contains it. `None` if it is a mapping of its own.
    heap: Option<Vec<u8>>,
}

// SAFETY: `Memory` owns its bytes.
unsafe impl Send for Memory {}
// SAFETY: a shared `Memory` gives only a pointer.
unsafe impl Sync for Memory {}

impl Memory {
    /// Memory that is quick to get.
    pub(crate) fn on_heap(len: usize) -> Self {
        let mut heap = vec![0_u8; len + BLOCK];
        let start = heap.as_mut_ptr().map_addr(|address| address.next_multiple_of(BLOCK));
        Self { start, len, heap: Some(heap) }
    }

    /// Memory that returns to the system when it is dropped. On Linux it is resident, so writes cause no page faults.
    pub(crate) fn mapped(len: usize) -> Self {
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

    pub(crate) fn start(&self) -> *mut u8 {
        self.start
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if self.heap.is_none() {
            // SAFETY: this is the whole mapping, and nothing refers to it any more.
            let _ = unsafe { munmap(self.start.cast(), self.len) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_aligned_and_zeroed() {
        for memory in [Memory::on_heap(3 * BLOCK), Memory::mapped(3 * BLOCK)] {
            assert_eq!(memory.start().addr() % BLOCK, 0);
            // SAFETY: the memory lives, and nothing writes to it.
            assert_eq!(unsafe { std::slice::from_raw_parts(memory.start(), memory.len()) }, [0; 3 * BLOCK]);
        }
    }
}
