//! Computes every size from `memory.budget`. `parts.rs` divides some shares further, and `peak.rs` adds up all limits.

mod parts;
mod peak;
#[cfg(test)]
mod tests;

pub use self::parts::{BucketPlan, ClusterPlan, CompactionPlan, GatewayPlan, MqttPlan, RegistryPlan};
use crate::workers::WorkerLimits;

const MIB: usize = 1 << 20;
const BUCKET_BYTES_MAX: usize = 256 * MIB;
/// With less memory beside MQTT and the bucket, requests of the default sizes would not fit.
const REST_BYTES_MIN: usize = 24 * MIB;

/// The smallest `memory.budget`.
pub const BUDGET_BYTES_MIN: u64 = 32 << 20;
/// The advice in an error text. A larger budget is safe only on a host that can hold it.
pub const RAISE_BUDGET: &str = "raise memory.budget, on a host with twice that memory";
/// The resident memory of the code, the stacks and the fixed caches.
pub const PROGRAM_BYTES: u64 = 32 << 20;
/// A thread that reads the disk pauses while its [untaken](crate::Untaken) results have more bytes than this.
pub const UNTAKEN_BYTES_PER_READER: usize = 2 * MIB;

/// All sizes that follow from `memory.budget`. They are in bytes, unless they are counts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MemoryPlan {
    pub budget: usize,

    // The shares, which add up to the budget plus `bucket_excess`.
    /// See [`MqttPlan`].
    pub mqtt: usize,
    /// See [`BucketPlan`]. The following shares divide the rest.
    pub bucket: usize,
    /// For batches until they are in a segment. A cluster divides it by [`ClusterPlan`].
    pub arena: usize,
    /// For responses until they are written, and for groups.
    pub responses: usize,
    /// For small responses without records.
    pub small_responses: usize,
    /// For request frames of up to about 1 MiB.
    pub frames: usize,
    /// For request frames of any size. No batch is larger.
    pub large_frames: usize,

    // Within `arena`.
    pub producers: usize,
    /// For the keys of compaction.
    pub cleaner: usize,

    // Within the shares for frames.
    pub control_frames: usize,
    pub small_frames: usize,
    pub ordinary_frames: usize,
    /// A larger request without records takes from `large_frames`.
    pub control_frame_max: usize,
    /// The part of `small_frames` that may read ahead while frames wait.
    pub frames_read_ahead: usize,
    /// For the decoded arrays of one request.
    pub request_arrays: usize,

    // Within the shares for responses.
    pub groups: usize,
    /// Groups and HTTP leave this much to Kafka's responses. A wait for more might never end.
    pub responses_headroom: usize,
    /// With less free memory, Kafka's slow clients must release theirs.
    pub responses_low: usize,
    /// The same for HTTP.
    pub http_responses_low: usize,
    pub small_response_max: usize,
    /// For one list of offsets or transactions.
    pub list_bytes_max: usize,
    /// For the unsent records of all consumers that need an older format.
    pub converted: usize,
    pub converted_response: usize,
    pub http_bodies: usize,
    /// For one ordinary body. With a small budget, it still holds a record of the default size in Base64.
    pub http_body: usize,
    /// For the JSON of one key or value.
    pub search_json: usize,
    /// For filtering or exporting one record.
    pub search_work: usize,
    pub search_read_ahead: usize,

    // In addition to the budget. `peak.rs` must count each of them.
    /// The part of `bucket` that does not fit into a budget below 48 MiB beside MQTT.
    pub bucket_excess: usize,
    pub workers: WorkerLimits,
    /// One body at a time may have the largest record in Base64.
    pub http_large_body: usize,
    /// For all unsent lines of searches that exceed 1 MiB.
    pub search_lines: usize,
    pub disk_buffers: usize,
    /// For all connections that have not authenticated yet.
    pub unauthenticated: usize,
    /// For each kind of stored state, such as permissions.
    pub stored: usize,
    pub transactions: usize,
    pub transaction_bytes_max: usize,
    /// New transactions leave this much to the open ones, which may need it before they can end.
    pub transactions_headroom: usize,
    /// For the windows and sessions of share groups.
    pub queues: usize,
    /// See [`RegistryPlan`].
    pub schemas: usize,
    /// For parsing one new schema.
    pub schema_parsing: usize,
    /// For one cache of consumer lag, of the groups of other brokers, or of a cluster's committed offsets.
    pub lag: usize,
    /// For the consumers that are starting or resetting.
    pub consumer_watch: usize,
    pub topic_history: usize,
    pub lag_history: usize,
    pub topics: usize,

    // Counts.
    /// The partitions of all fetch sessions.
    pub session_partitions: usize,
    /// The accepted connections of one protocol that wait for their handshake.
    pub waiting_connections: usize,
    /// The connections of one HTTP listener.
    pub http_connections: usize,
    /// The further HTTP connections of the workers of queues.
    pub http_workers: usize,
    pub searches: usize,
    /// The most threads that read, write and compact by default.
    pub disk_threads: [usize; 3],
}

impl MemoryPlan {
    /// The plan for a host with enough memory, and for two readers and two writers of the disk.
    pub fn of(budget_bytes: u64, serves_mqtt: bool) -> Self {
        Self::with_shares(budget_bytes, serves_mqtt, false)
    }

    /// The same for a single broker that may keep a copy in a bucket.
    pub fn with_shares(budget_bytes: u64, serves_mqtt: bool, has_bucket: bool) -> Self {
        // With more, the sums would overflow, or a share would exceed the 256 GiB that a pool can count.
        let budget = budget_bytes.min(1000 << 30).min(usize::MAX as u64 / 16) as usize;
        let mqtt = if serves_mqtt { budget / 4 } else { 0 };
        let bucket = if has_bucket { (budget / 4).min(BUCKET_BYTES_MAX) } else { 0 };
        let bucket_excess = REST_BYTES_MIN.saturating_sub(budget - mqtt - bucket).min(bucket);
        let rest = budget - mqtt - (bucket - bucket_excess);
        let responses = rest / 4;
        let workers = WorkerLimits::of(budget);
        let plan = Self {
            budget,
            mqtt,
            bucket,
            arena: rest / 8 * 3,
            responses,
            small_responses: rest / 64,
            frames: rest / 64 * 7,
            large_frames: rest / 4,
            producers: rest / 8,
            cleaner: rest / 8,
            control_frames: rest / 64 * 2,
            small_frames: rest / 64 * 2,
            ordinary_frames: rest / 64 * 3,
            control_frame_max: rest / 64,
            frames_read_ahead: rest / 64,
            request_arrays: (rest / 32).max(4 * MIB),
            groups: responses / 4 * 3,
            // A pool counts in units of 64 bytes, and a response of this size must fit beside the groups.
            responses_headroom: responses / 4 / 64 * 64,
            responses_low: responses / 8,
            http_responses_low: responses / 2,
            small_response_max: rest / 64 / 3 * 2,
            list_bytes_max: responses / 2,
            converted: responses / 2,
            converted_response: responses / 8,
            http_bodies: (responses / 4 * 3).saturating_sub(3 * MIB).clamp(1, u32::MAX as usize),
            http_body: (responses / 16).max((responses / 5).min(1536 << 10)),
            search_json: responses / 16,
            search_work: responses / 3,
            search_read_ahead: responses / 8,
            bucket_excess,
            workers,
            http_large_body: workers.record_bytes_max / 3 * 4 + (64 << 10),
            search_lines: workers.record_bytes_max / 2 * 3,
            disk_buffers: 0,
            unauthenticated: (rest / 16).min(16 * MIB),
            stored: rest / 16,
            transactions: rest / 16,
            transaction_bytes_max: rest / 32,
            transactions_headroom: rest / 64,
            queues: rest / 8,
            schemas: rest / 4,
            schema_parsing: usize::MAX,
            lag: rest / 16,
            consumer_watch: rest / 16,
            topic_history: rest / 48,
            lag_history: rest / 24,
            topics: 4 * budget,
            session_partitions: rest / (4 << 10),
            waiting_connections: (budget / (32 << 10)).min(1 << 20),
            http_connections: (budget / (256 << 10)).min(4096),
            http_workers: (budget / (32 << 10)).min(1 << 16),
            searches: (responses / MIB).clamp(64, 1024),
            disk_threads: [32, 128, 256].map(|mib_each| budget / MIB / mib_each),
        };
        plan.with_disk_threads(2, 2)
    }

    /// Each thread has a buffer of 1 MiB. For each writer, two more threads bypass the write-ahead log.
    pub fn with_disk_threads(self, readers: usize, writers: usize) -> Self {
        Self { disk_buffers: readers * (MIB + UNTAKEN_BYTES_PER_READER) + writers * 3 * MIB, ..self }
    }

    /// Lowers the largest limits for a host that has `spare` bytes beside the budget and the program.
    pub fn on_host(self, spare: usize) -> Self {
        Self { topics: self.topics.min(spare), schema_parsing: (spare / 2).max(16 * MIB), ..self }
    }
}
