//! A key that a user looks up, and the partitions to which producers send it.

use ottla_records::key_hash;

use crate::Encoding;

/// The bytes that a key can have. A number has several, because its size is not known.
#[derive(Clone, Debug)]
pub struct Key(Vec<Vec<u8>>);

impl Key {
    /// Reads a key as [`Encoding::show`] writes it.
    pub fn parse(text: &str, encoding: Encoding) -> Result<Self, String> {
        encoding.read(text).map(Self)
    }

    pub fn is(&self, bytes: &[u8]) -> bool {
        self.0.iter().any(|it| it == bytes)
    }

    /// The partition that Java's client chooses, and then those of librdkafka and sarama if they differ.
    pub fn partitions(&self, count: usize) -> Vec<usize> {
        let mut partitions = Vec::new();
        for hash in [key_hash::murmur2, key_hash::crc32, key_hash::fnv1a] {
            for partition in self.0.iter().map(|bytes| hash(bytes) as usize % count.max(1)) {
                if !partitions.contains(&partition) {
                    partitions.push(partition);
                }
            }
        }
        partitions
    }
}
