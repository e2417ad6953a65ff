//! Chooses the partition for a key, as Kafka's Java client does.

/// The partition for a key, in a topic with this many.
pub fn partition_for(key: &[u8], partitions: usize) -> usize {
    if partitions <= 1 { 0 } else { ottla_records::key_hash::murmur2(key) as usize % partitions }
}
