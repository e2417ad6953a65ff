//! The faults that the HTTP server finds.

pub use ottla_health::catalogue::{
    ALERTS_FAIL, BROKER_STOPPED, DISK_FILLING, FAILOVER_BLOCKED, HEARTBEAT_FAILS, NETWORK_THREAD_STUCK,
};
