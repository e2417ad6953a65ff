//! Tracks who holds parts of a budget. Release builds track nothing.

#[cfg(debug_assertions)]
pub use self::tracked::as_own_holder;
#[cfg(debug_assertions)]
pub(super) use self::tracked::{Holders, Holding};
#[cfg(not(debug_assertions))]
pub use self::untracked::as_own_holder;
#[cfg(not(debug_assertions))]
pub(super) use self::untracked::{Holders, Holding};

#[cfg(debug_assertions)]
mod tracked {
    use std::{
        collections::HashMap,
        sync::{
            Arc, Mutex, MutexGuard, PoisonError,
            atomic::{AtomicU64, Ordering},
        },
    };

    tokio::task_local! {
        static FUTURE: u64;
    }

    /// Marks a future that continues independently of the others in its task. It may wait for memory that they hold.
    pub fn as_own_holder<F: Future>(future: F) -> impl Future<Output = F::Output> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        FUTURE.scope(NEXT.fetch_add(1, Ordering::Relaxed), future)
    }

    #[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
    enum Holder {
        Future(u64),
        Task(tokio::task::Id),
    }

    fn current() -> Option<Holder> {
        FUTURE.try_with(|id| Holder::Future(*id)).ok().or_else(|| tokio::task::try_id().map(Holder::Task))
    }

    /// The number of reservations of each holder.
    #[derive(Clone, Debug, Default)]
    pub struct Holders(Arc<Mutex<HashMap<Holder, usize>>>);

    /// Counts one reservation until it is dropped.
    #[derive(Debug, Default)]
    pub struct Holding(Option<(Holders, Holder)>);

    impl Holders {
        pub fn add(&self) -> Holding {
            Holding(current().map(|holder| {
                *self.counts().entry(holder).or_default() += 1;
                (self.clone(), holder)
            }))
        }

        pub fn has_current(&self) -> bool {
            current().is_some_and(|holder| self.counts().contains_key(&holder))
        }

        fn counts(&self) -> MutexGuard<'_, HashMap<Holder, usize>> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner)
        }
    }

    impl Drop for Holding {
        fn drop(&mut self) {
            let Some((holders, holder)) = &self.0 else { return };
            let mut counts = holders.counts();
            if let Some(count @ 2..) = counts.remove(holder) {
                counts.insert(*holder, count - 1);
            }
        }
    }
}

#[cfg(not(debug_assertions))]
mod untracked {
    /// Marks a future that continues independently of the others in its task. It may wait for memory that they hold.
    pub fn as_own_holder<F: Future>(future: F) -> impl Future<Output = F::Output> {
        future
    }

    #[derive(Clone, Debug, Default)]
    pub struct Holders(());

    #[derive(Debug, Default)]
    pub struct Holding(());

    impl Holders {
        pub fn add(&self) -> Holding {
            Holding(())
        }

        pub fn has_current(&self) -> bool {
            false
        }
    }
}
