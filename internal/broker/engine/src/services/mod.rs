//! The storage, the clock and the timers that the parts of a broker work with, and the reports of work that fails or waits.
//!
//! | module | contents |
//! |---|---|
//! | `env` | [`Env`](crate::Env): the services and the shared state of one broker |
//! | `periodic` | the engine's periodic work, with its intervals |
//! | `timer` | wakes the condition checks and the review |
//! | `temporary_database` | keeps derived state in files |
//! | `failures`, `memory_waits` | turn failed work and long waits for memory into conditions |

pub(crate) mod env;
pub mod failures;
pub(crate) mod memory_waits;
pub mod periodic;
pub mod temporary_database;
pub(crate) mod timer;

pub use self::{
    env::{Env, load_note, store_note},
    memory_waits::{MemoryFor, headroom},
};
