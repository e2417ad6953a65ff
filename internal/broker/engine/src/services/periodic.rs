//! The periodic work of a broker. The engine's work is here with its intervals. Each loop takes its interval from here.
//! The pause after a failure, and the polls of a single request, stay with their code.
//!
//! The work is listed by the task that runs it. Each item names its file.
//!
//! Other crates have periodic work too, of which this is the main part. An interval is a setting, or a constant in that file.
//! The paths are relative to `internal/`, unless they begin with `crates/`.
//!
//! | work | interval | where it is |
//! |---|---|---|
//! | checkpoints of one broker | `TICK` | `storage/local/src/checkpoint/mod.rs` |
//! | its retention, compaction and scrubbing | `log.retention.check.interval.ms`, `log.cleaner.backoff.ms`, `scrub.interval.ms` | `storage/local/src/maintenance/` |
//! | its backup | `bucket.interval.ms` | `storage/bucket/src/copier/` |
//! | the lease of its failover | `HEARTBEAT_INTERVAL` | `storage/bucket/src/failover/lease.rs` |
//! | the heartbeats of a cluster | `HEARTBEAT_INTERVAL` | `storage/cluster/src/membership/heartbeats.rs` |
//! | its balancing | `cluster.balance.interval.ms` | `storage/cluster/src/membership/balance/` |
//! | its merging, retention and scrubbing | one for each | `storage/cluster/src/upkeep/` |
//! | the sessions and wills of MQTT | `TICK` | `frontends/mqtt/src/run.rs` |
//! | alerts, and the call of their heartbeat | `INTERVAL` | `rounds.rs` and `heartbeat.rs` in `broker/monitor/src/alerts/` |
//! | the samples of the console | each second | `broker/monitor/src/history/` |
//! | reloading and renewing certificates | `CHECK_INTERVAL` | `listener_security.rs` and `renewal.rs` in `crates/server/src/` |
//! | downloading the keys for tokens | `sasl.oauthbearer.jwks.endpoint.refresh.ms` | `crates/server/src/tokens/mod.rs` |

use std::time::Duration;

use crate::settings::BrokerSettings;

// The task of `groups::Owner::run`.

/// Ends the sessions and rebalances that are due, if no deadline wakes the task earlier. It limits how late a deadline is noticed if
/// the clock jumps. `groups/owner.rs`
pub(crate) const GROUP_TIMEOUTS: Duration = Duration::from_millis(500);
/// Resolves the regular expressions of subscriptions after topics have changed, at most this often. `groups/owner.rs`
pub(crate) const PATTERN_RESOLUTION: Duration = Duration::from_secs(1);

/// Deletes expired offsets, and the groups that have nothing left. `groups/expiry.rs`
pub(crate) fn offset_expiry(settings: &BrokerSettings) -> Duration {
    settings.offsets_retention_check_interval
}

// The task of `ConditionChecks::keep_conditions` and `lag::review::watch_groups`. The owner of the groups wakes it through `timer.rs`.

/// Runs the checks that need only memory. `conditions/rounds.rs`
pub(crate) const CONDITION_CHECKS: Duration = Duration::from_secs(10);
/// Also runs the checks that need the disk or the database. `conditions/rounds.rs`
pub(crate) const STORAGE_CHECKS: Duration = Duration::from_secs(60);
/// Tells leaders about the reads at this follower. Reviews are at least ten times rarer. `records/follower_reads.rs`
pub(crate) const FOLLOWER_READS: Duration = Duration::from_secs(1);
/// Reviews the groups while no record arrives, goes or waits. Only a commit can change anything then. `lag/review/reviewer.rs`
pub(crate) const IDLE_CONSUMER_REVIEW: Duration = Duration::from_secs(60);

/// Reviews the groups otherwise. The argument is `alert.group.stuck.ms`. Many groups make the reviews rarer. `lag/review/reviewer.rs`
pub(crate) fn consumer_review(stuck_after_ms: i64) -> Duration {
    Duration::from_millis(stuck_after_ms as u64 / 4).min(CONDITION_CHECKS)
}

/// Tells retention and compaction who waits for records, and notes their arrival. `lag/review/holds.rs`
///
/// Queues count their deleted jobs as often, in `queues/retention.rs`, and the MQTT server finds the backlogs of its sessions.
pub fn reader_retention(settings: &BrokerSettings) -> Duration {
    settings.retention_check_interval.max(Duration::from_millis(200))
}

// The task of `Transactions::keep_transactions`, on the first network thread.

/// Ends overdue transactions, and writes missing markers. `transactions/upkeep.rs`
pub(crate) const TRANSACTION_TIMEOUTS: Duration = Duration::from_millis(500);

/// Deletes expired transactional ids. `transactions/upkeep.rs`
pub(crate) fn transactional_id_expiry(settings: &BrokerSettings) -> Duration {
    settings.transactional_id_check_interval
}

// The task of `Broker::follow_cluster`, on the first network thread.

/// Searches the stored configurations for absent brokers, if no change in the cluster comes first. `controller/follow.rs`
pub(crate) const ABSENT_BROKERS: Duration = Duration::from_secs(60);

// The task of `BrokerHandle::keep_queues`, on the first network thread.

/// Ends the locks and waits of jobs that are due, while any queue is open. `queues/table.rs`
pub(crate) const QUEUE_LOCKS: Duration = Duration::from_millis(50);
/// Deletes the unused pages of queues, which take little space. Only the time with open queues counts. `queues/table.rs`
pub(crate) const QUEUE_PAGE_SWEEP: Duration = Duration::from_secs(60);
/// In a cluster, notes the ends of the logs in the rows of queues. `queues/progress.rs`
pub(crate) const QUEUE_LOG_ENDS: Duration = Duration::from_secs(1);
/// Finds new queues, and deletes the rows of deleted topics. A single broker also waits for a change of topics. `queues/progress.rs`
pub(crate) const QUEUE_TOPICS: Duration = Duration::from_secs(5);
/// Appends the scheduled records and dead letters that are due. While any wait, it runs at least this often, because the clock may be
/// set. `queues/delivery/append.rs`
pub(crate) const DELIVERY: Duration = Duration::from_secs(1);
/// The least time from one round of such appends to the next, except during a backlog. Each round costs two commits and an append.
/// `queues/delivery/agenda.rs`
pub(crate) const DELIVERY_LINGER: Duration = Duration::from_millis(15);
/// In a cluster, finds such records of other brokers, if a topic has a schedule or takes dead letters. `queues/delivery/append.rs`
pub(crate) const DELIVERY_POLL: Duration = Duration::from_millis(200);
/// The same if no topic does.
pub(crate) const IDLE_DELIVERY_POLL: Duration = Duration::from_secs(5);

// The calls of HTTP workers, at the leader of their partitions.

/// Looks for new partitions, and for rows that were reset. A group without members allows a reset at any time.
/// `queues/workers/leader.rs`
pub(crate) const WORKER_QUEUE_CHECKS: Duration = Duration::from_secs(1);

// A task that the request of a reader starts.

/// Updates `__consumer_offsets`, at most this often. That topic wakes no reader, so a reader must ask again after this time.
/// `groups/offsets_topic/mod.rs`
pub const OFFSETS_TOPIC_SCAN: Duration = Duration::from_millis(500);
