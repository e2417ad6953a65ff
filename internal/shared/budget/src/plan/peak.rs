//! Adds up the most memory that a broker can take.

use super::{MIB, MemoryPlan, PROGRAM_BYTES, RegistryPlan};

/// An estimate for parsing the longest schema, and for the bodies that wait meanwhile.
const SCHEMA_PARSING_BYTES: usize = 128 * MIB;

impl MemoryPlan {
    /// The memory of a broker that reaches all its limits at once. Established connections come in addition.
    pub fn peak(&self) -> usize {
        self.peak_parts().iter().map(|(_, bytes)| bytes).sum()
    }

    /// The rows of the manual's table.
    pub(super) fn peak_parts(&self) -> Vec<(&'static str, usize)> {
        let schema_work = RegistryPlan::of(self.schemas).list + self.schema_parsing.min(SCHEMA_PARSING_BYTES);
        // One batch for an old consumer, and one record each for MQTT's follower and its refills.
        let large_records =
            self.large_frames + self.workers.record_bytes_max * if self.mqtt > 0 { 2 } else { 0 };
        vec![
            ("the budget", self.budget + self.bucket_excess),
            ("the program, and the disk's buffers on two cores", PROGRAM_BYTES as usize + self.disk_buffers),
            ("decompressing, compressing and validating records", self.workers.total()),
            ("one large record from HTTP", 2 * self.http_large_body),
            ("large records for searches, old consumers and MQTT", self.search_lines + large_records),
            // Letters, schedules, appending and resending each hold one record, and the database has about two copies.
            (
                "large dead letters and scheduled records (estimated)",
                6 * self.large_frames.max(self.workers.record_bytes_max),
            ),
            ("connections before their login", self.unauthenticated + 2 * 1024 * self.waiting_connections),
            ("fetch sessions", 256 * self.session_partitions),
            ("transactions", self.transactions + self.transaction_bytes_max),
            ("share groups", self.queues),
            ("schemas", self.schemas),
            ("listing and parsing schemas (estimated)", schema_work),
            ("permissions, passwords, quotas, and three kinds of settings", 6 * self.stored),
            // A refresh triples a cache. A cluster has a second one, and the groups of the other brokers. The reviews of
            // unread records take one more share, and so does a cluster's copy of the committed offsets.
            ("the caches of consumer lag", 9 * self.lag),
            ("consumers that start or reset", self.consumer_watch),
            ("the console's history", self.topic_history + self.lag_history),
            ("topics and partitions", self.topics),
        ]
    }
}
