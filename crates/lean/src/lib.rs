//! Replacements for the generic code that costs the compiler most.
//!
//! The compiler generates a whole B-tree for each type of `BTreeMap`, a whole sort for each comparison, and a whole task
//! for each spawned future. The replacements behave alike, but generate only a few small functions for each type.

// Modules:
// - `map` and `set` are the sorted collections, `sort` is the sort, and `task` spawns boxed futures.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod erased;
pub mod map;
#[cfg(feature = "serde")]
mod serialization;
mod set;
mod sort;
#[cfg(feature = "task")]
pub mod task;

pub use erased::Erased;
pub use map::SortedMap;
pub use ottla_lean_macros::boxed;
pub use set::SortedSet;
pub use sort::LeanSort;

/// Works like `bytes.resize(len, 0)`, which writes byte by byte in a debug build. Ottla's debug builds optimise this crate.
#[inline(never)]
pub fn resize_zeroed(bytes: &mut Vec<u8>, len: usize) {
    bytes.resize(len, 0);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    #[tokio::test]
    async fn a_boxed_function_drops_its_last_argument_first() {
        struct Guard(u8, std::sync::mpsc::Sender<u8>);
        impl Drop for Guard {
            fn drop(&mut self) {
                self.1.send(self.0).unwrap();
            }
        }
        #[super::boxed]
        async fn hold(_first: Guard, _second: Guard) {}

        let (sender, dropped) = std::sync::mpsc::channel();
        hold(Guard(1, sender.clone()), Guard(2, sender)).await;
        assert_eq!(Vec::from_iter(dropped), [2, 1]);
    }

    #[tokio::test]
    async fn a_boxed_function_owns_its_arguments_and_runs_when_it_is_awaited() {
        #[super::boxed]
        async fn push(_guard: Arc<()>, words: &mut Vec<&str>) -> usize {
            words.push("word");
            words.len()
        }

        let (guard, mut words) = (Arc::new(()), Vec::new());
        drop(push(guard.clone(), &mut words));
        let pushing = push(guard.clone(), &mut words);
        assert_eq!(Arc::strong_count(&guard), 2);
        assert_eq!((pushing.await, Arc::strong_count(&guard)), (1, 1));
    }
}
