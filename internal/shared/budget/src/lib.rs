//! The broker's memory: how much each part may take, and the pools that enforce it.
//!
//! | file | job |
//! |---|---|
//! | `plan/` | [`MemoryPlan`] computes every size from `memory.budget`, and the most memory that the broker can take |
//! | `pool.rs` | [`Budget`], a pool of bytes that tasks reserve and wait for |
//! | `headroom/` | [`Headroom`] holds back new work before the host runs out of memory, and divides the memory of sockets |
//! | `holders.rs` | lets debug builds check that no holder of a pool waits for it |
//! | `waits.rs` | notices long waits |
//! | `workers/` | [`RecordWorkers`] decompress, compress and copy records within their own pools |
//! | `untaken.rs` | [`Untaken`] pauses a storage's reads until the callers take their results |
//!
//! Invariant: only the plan divides memory. Other code reads a size from it, and may check how full a pool is.

mod blocking;
mod headroom;
mod holders;
mod plan;
mod pool;
mod untaken;
mod waits;
mod workers;

pub use blocking::block_thread_on;
pub use headroom::{Headroom, Host, HostUsage, NoHeadroom, SMALL_WORK_BYTES, SocketShare};
pub use holders::as_own_holder;
pub use plan::{
    BUDGET_BYTES_MIN, BucketPlan, ClusterPlan, CompactionPlan, GatewayPlan, MemoryPlan, MqttPlan,
    PROGRAM_BYTES, RAISE_BUDGET, RegistryPlan, UNTAKEN_BYTES_PER_READER,
};
pub use pool::{Budget, Reservation};
pub use untaken::{Receipt, Untaken};
pub use waits::{LONG_WAIT, Waiter, report_long_wait};
pub use workers::*;
