//! How `memory.budget` is divided. Frames and conversions divide their shares further.

/// The smallest `memory.budget`.
pub const BUDGET_BYTES_MIN: u64 = 32 << 20;

/// A single conversion may use this much memory with any budget. Batches of the default size need that with some codecs.
pub const CONVERSION_BYTES_MIN: usize = 8 << 20;

/// The shares of `memory.budget`, in bytes. `mqtt`, `arena`, `responses`, `small_responses`, `frames` and `large_frames`
/// add up to the budget. `producers`, `cleaner` and `groups` are parts of them. The others are limits, whose memory is not reserved.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MemoryShares {
    /// For the sessions and messages of MQTT. The other shares divide the rest.
    pub mqtt: usize,
    /// For batches until they are in a segment.
    pub arena: usize,
    /// The part of `arena` that the state of idempotent producers may take.
    pub producers: usize,
    /// The part of `arena` that compaction may take for its keys.
    pub cleaner: usize,
    /// For responses until they are written, and for groups.
    pub responses: usize,
    /// The part of `responses` that groups may take.
    pub groups: usize,
    /// For responses that are small, and have no records.
    pub small_responses: usize,
    /// For request frames of up to about 1 MiB.
    pub frames: usize,
    /// For request frames of any size. No batch is larger.
    pub large_frames: usize,
    /// The limit for the arrays of one request.
    pub request_arrays: usize,
    /// How many partitions all fetch sessions may hold together. They take at most about a sixteenth of the
    /// budget.
    pub session_partitions: usize,
    /// The limit for each of these kinds of stored state: permissions, passwords, quotas, settings of groups, lists
    /// of throttled replicas, subscriptions to client metrics, and transactions.
    pub stored: usize,
    /// The limit for the windows and sessions of share groups.
    pub queues: usize,
    /// The limit for the index and the caches of the schema registry.
    pub schemas: usize,
    /// The limit for topics and partitions, unless the host has less memory. MQTT does not lower it.
    pub topics: usize,
}

impl MemoryShares {
    /// Divides a budget.
    pub fn of(budget_bytes: u64, serves_mqtt: bool) -> Self {
        let budget = usize::try_from(budget_bytes).unwrap_or(usize::MAX);
        let mqtt = if serves_mqtt { budget / 4 } else { 0 };
        let budget = budget - mqtt;
        let responses = budget / 4;
        Self {
            mqtt,
            arena: budget / 8 * 3,
            producers: budget / 8,
            cleaner: budget / 8,
            responses,
            groups: responses / 4 * 3,
            small_responses: budget / 64,
            frames: budget / 64 * 7,
            large_frames: budget / 4,
            request_arrays: (budget / 32).max(4 << 20),
            session_partitions: budget / (4 << 10),
            stored: budget / 16,
            queues: budget / 8,
            schemas: budget / 4,
            topics: (budget + mqtt).saturating_mul(4),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_the_budget() {
        const MIB: usize = 1 << 20;
        for (budget, serves_mqtt) in [(32 * MIB, true), (256 * MIB, false), (1000 * MIB, true)] {
            let shares = MemoryShares::of(budget as u64, serves_mqtt);
            assert_eq!(
                shares.mqtt
                    + shares.arena
                    + shares.responses
                    + shares.small_responses
                    + shares.frames
                    + shares.large_frames,
                budget
            );
        }
        let expected = MemoryShares {
            mqtt: 0,
            cleaner: 32 << 20,
            arena: 96 * MIB,
            producers: 32 * MIB,
            responses: 64 * MIB,
            groups: 48 * MIB,
            small_responses: 4 * MIB,
            frames: 28 * MIB,
            large_frames: 64 * MIB,
            request_arrays: 8 * MIB,
            session_partitions: 65_536,
            stored: 16 * MIB,
            queues: 32 * MIB,
            schemas: 64 * MIB,
            topics: 1024 * MIB,
        };
        assert_eq!(MemoryShares::of(256 << 20, false), expected);
    }
}
