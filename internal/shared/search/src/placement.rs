//! The partition to which a producer's hash sends a key.

use ottla_records::key_hash;

/// The default hash of a family of client libraries.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum KeyHash {
    /// Java and franz-go.
    #[default]
    Murmur2,
    /// librdkafka.
    Crc32,
    /// sarama.
    Fnv1a,
}

impl KeyHash {
    pub(crate) const ALL: [Self; 3] = [Self::Murmur2, Self::Crc32, Self::Fnv1a];

    pub(crate) fn of(self, key: &[u8]) -> u32 {
        match self {
            Self::Murmur2 => key_hash::murmur2(key),
            Self::Crc32 => key_hash::crc32(key),
            Self::Fnv1a => key_hash::fnv1a(key),
        }
    }
}

/// A hash, and the number of partitions of a topic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Placement {
    pub hash: KeyHash,
    pub partitions: usize,
}

impl Placement {
    pub fn partition(self, key: &[u8]) -> usize {
        if self.partitions <= 1 { 0 } else { self.hash.of(key) as usize % self.partitions }
    }
}
