//! Partitioners that hash the key, compatible with other libraries.

use ottla_records::key_hash;

use super::{Choice, Keyless, Partitioner, Partitioning};

/// A hash function for keys. The partition is the hash modulo the number of partitions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum KeyHash {
    /// MurmurHash2 without the sign bit, as in Kafka's Java client.
    Murmur2,
    /// The absolute value of FNV-1a as a signed 32-bit number, as in sarama.
    Fnv1a,
    /// The CRC-32 of zlib, as in librdkafka. With this hash, an empty key counts as no key.
    Crc32,
}

impl KeyHash {
    /// The hash of a key.
    pub fn of(self, key: &[u8]) -> u32 {
        match self {
            Self::Murmur2 => key_hash::murmur2(key),
            Self::Fnv1a => key_hash::fnv1a(key),
            Self::Crc32 => key_hash::crc32(key),
        }
    }
}

/// Chooses by the hash of the key. Records without a key use another partitioner.
pub(super) struct Keyed {
    hash: KeyHash,
    /// `None` if a missing key is treated like an empty one.
    keyless: Option<Box<dyn Partitioner>>,
}

impl Keyed {
    pub(super) fn new(hash: KeyHash, keyless: Keyless) -> Self {
        let keyless = match keyless {
            Keyless::Sticky => Some(Partitioning::Sticky),
            Keyless::Random => Some(Partitioning::Random),
            Keyless::AsEmptyKey => None,
        };
        // Sticky and Random do not depend on the topic.
        Self { hash, keyless: keyless.map(|partitioning| partitioning.partitioner("")) }
    }

    /// The key, unless this partitioner ignores it.
    fn key<'a>(&self, choice: &Choice<'a>) -> Option<&'a [u8]> {
        choice.key().filter(|key| self.hash != KeyHash::Crc32 || !key.is_empty())
    }
}

impl Partitioner for Keyed {
    fn partition(&mut self, choice: &Choice<'_>) -> Option<i32> {
        match (self.key(choice), &mut self.keyless) {
            (None, Some(keyless)) => keyless.partition(choice),
            (key, _) => Some(choice.by_hash(self.hash.of(key.unwrap_or_default()))),
        }
    }

    fn batch_completed(&mut self, partition: i32) {
        if let Some(keyless) = &mut self.keyless {
            keyless.batch_completed(partition);
        }
    }
}
