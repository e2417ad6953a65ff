//! Reports waits for memory that take long, and names who holds the memory.

use std::{
    cmp::Reverse,
    future::poll_fn,
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering},
    task::Poll,
};

use ottla_budget::{Headroom, LONG_WAIT, Waiter, report_long_wait};
use ottla_health::catalogue::MEMORY_WAITS;
use ottla_storage::conditions::Case;

use crate::{Env, diagnostics::metrics::ConnectionUsage};

/// How many connections the condition names.
const HOLDERS_NAMED: usize = 3;

/// The share of the budget that a client waits for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MemoryFor {
    /// Requests that arrive.
    Requests,
    /// Responses and conversions.
    Responses,
    /// Records that the storage has not finished with.
    Records,
}

/// Admits the work of all protocols by the free memory of the host.
pub fn headroom(env: &Env) -> &Headroom {
    &env.headroom
}

impl Env {
    /// Runs a wait for memory, and reports it once if it takes long.
    pub async fn wait_for_memory<T>(&self, share: MemoryFor, wait: impl Future<Output = T>) -> T {
        let mut wait = pin!(wait);
        if let Poll::Ready(memory) = poll_fn(|context| Poll::Ready(wait.as_mut().poll(context))).await {
            return memory;
        }
        let _waiter = (share == MemoryFor::Records).then(|| Waiter::new(&self.metrics.waiting_for_storage));
        report_long_wait(wait, || self.raise_long_wait(share)).await
    }

    fn raise_long_wait(&self, share: MemoryFor) {
        // Thousands of clients may wait at once, and the search for the holders visits every connection.
        let second = self.clock.monotonic().as_secs() + 1;
        if self.metrics.long_wait_seconds[share as usize].swap(second, Ordering::Relaxed) != second {
            // Producers that wait for the storage keep their requests, so further requests wait for it too.
            let is_behind_records = share == MemoryFor::Requests && self.is_storage_memory_short();
            let share = if is_behind_records { MemoryFor::Records } else { share };
            let name = share.name();
            let holders = self.holders(share);

            let detail = format!("a client has waited {LONG_WAIT:?} for {name} (memory.budget): {holders}");
            self.conditions.raise(&MEMORY_WAITS, Case::new(name, &detail));
        }
        self.metrics.long_memory_waits.add(1);
    }

    /// Whether a producer waits until the storage has free memory. Unsent responses can hold that memory.
    pub fn is_storage_memory_short(&self) -> bool {
        self.metrics.waiting_for_storage.load(Ordering::Relaxed) > 0
    }

    fn holders(&self, share: MemoryFor) -> String {
        match share {
            MemoryFor::Requests => self.largest_connections(|usage| &usage.request_bytes),
            MemoryFor::Responses => format!(
                "groups, conversions and responses hold {} KiB; {}",
                self.memory.used() >> 10,
                self.largest_connections(|usage| &usage.response_bytes)
            ),
            MemoryFor::Records => {
                let storage = self.storage.metrics();
                let medium = if storage.bucket.is_some() { "bucket or the database" } else { "disk" };
                format!("records that wait for the {medium} hold {} KiB", storage.memory.records >> 10)
            }
        }
    }

    fn largest_connections(&self, bytes: fn(&ConnectionUsage) -> &AtomicUsize) -> String {
        let all = self.metrics.connections.all().into_iter();
        let mut holders: Vec<_> = all.map(|it| (bytes(&it.usage).load(Ordering::Relaxed), it)).collect();
        holders.retain(|(bytes, _)| *bytes >= 1 << 10);
        holders.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let named = holders.iter().take(HOLDERS_NAMED).map(|(bytes, connection)| {
            let client = connection.names.lock().client_id.clone();
            let client = client.map_or("a client".into(), |id| format!("client {id:?}"));
            format!("{client} at {} holds {} KiB", connection.peer, bytes >> 10)
        });
        let mut parts = Vec::from_iter(named);
        parts.push(format!("{} connections hold some", holders.len()));
        parts.join(", ")
    }
}

impl MemoryFor {
    fn name(self) -> &'static str {
        match self {
            Self::Requests => "memory for requests",
            Self::Responses => "memory for responses",
            Self::Records => "memory for records",
        }
    }
}
