//! The numbers of threads that work on a data directory. By default, they depend on the cores and the memory budget.

use std::{num::NonZeroUsize, sync::LazyLock, thread::available_parallelism};

use ottla_budget::MemoryPlan;

use crate::value::Values;

/// Looking this up reads several files, and the settings are computed again after each change.
static CORES: LazyLock<usize> = LazyLock::new(|| available_parallelism().map_or(1, NonZeroUsize::get));

/// The numbers of threads, each at least 1.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DiskThreads {
    /// `disk.read.threads`.
    pub readers: usize,
    /// `disk.write.threads`.
    pub writers: usize,
    /// `compaction.threads`.
    pub cleaners: usize,
}

impl DiskThreads {
    pub(crate) fn of(values: &impl Values, memory: &MemoryPlan) -> Self {
        let usual = Self::suiting(*CORES, memory);
        let given = |name| values.value(name).map(|_| values.number(name));
        Self {
            readers: given("disk.read.threads").unwrap_or(usual.readers),
            writers: given("disk.write.threads").unwrap_or(usual.writers),
            cleaners: given("compaction.threads").unwrap_or(usual.cleaners),
        }
    }

    /// The budget limits the defaults, because each thread has buffers of its own.
    fn suiting(cores: usize, memory: &MemoryPlan) -> Self {
        let [readers, writers, cleaners] = memory.disk_threads;
        Self {
            readers: cores.min(readers).clamp(2, 256),
            writers: (cores / 2).min(writers).clamp(2, 64),
            cleaners: (cores / 4).min(cleaners).clamp(1, 64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_follow_the_cores_as_far_as_the_budget_allows() {
        for (cores, budget_mib, (readers, writers, cleaners)) in [
            (1, 32, (2, 2, 1)),
            (2, 4096, (2, 2, 1)),
            (64, 256, (8, 2, 1)),
            (16, 4096, (16, 8, 4)),
            (1024, 1 << 20, (256, 64, 64)),
        ] {
            assert_eq!(
                DiskThreads::suiting(cores, &MemoryPlan::of(budget_mib << 20, false)),
                DiskThreads { readers, writers, cleaners }
            );
        }
    }
}
