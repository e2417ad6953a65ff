//! Choosing the partition of records that do not name one.
//!
//! The setting is [`Partitioning`]. It creates a [`Partitioner`] for each topic. Records that name a
//! partition go there without asking the partitioner.
//!
//! By default, records with a key stay in the same partition as long as the number of partitions does not
//! change, even if its leader is unreachable. Records without a key go to partitions with a reachable leader.
//!
//! If you switch from another library, choose its partitioner so that keys stay in their partitions:
//!
//! | library | its partitioner | equivalent here |
//! |---|---|---|
//! | Java | none set, `DefaultPartitioner` | [`Partitioning::java`], the default |
//! | | `UniformStickyPartitioner`, `partitioner.ignore.keys` | [`Partitioning::Sticky`] |
//! | | `RoundRobinPartitioner` | [`Partitioning::RoundRobin`] |
//! | sarama | `NewHashPartitioner`, its default | [`Partitioning::sarama`] |
//! | | `NewMurmur2Partitioner` | [`KeyHash::Murmur2`] and [`Keyless::Random`] |
//! | | `NewRandomPartitioner`, `NewRoundRobinPartitioner` | [`Partitioning::Random`], [`Partitioning::RoundRobin`] |
//! | | `NewManualPartitioner` | [`Partitioning::ByHand`] |
//! | librdkafka | `consistent_random`, its default | [`Partitioning::librdkafka`] |
//! | | `murmur2_random`, `fnv1a_random` | [`KeyHash::Murmur2`], [`KeyHash::Fnv1a`], each with [`Keyless::Sticky`] |
//! | | `consistent`, `murmur2`, `fnv1a` | [`KeyHash::Crc32`], [`KeyHash::Murmur2`], [`KeyHash::Fnv1a`], each with [`Keyless::AsEmptyKey`] |
//! | | `random` | [`Partitioning::Random`]; but librdkafka keeps records without a key together for `sticky.partitioning.linger.ms` |
//!
//! librdkafka's `fnv1a` is the same hash as sarama's, including the treatment of the sign. sarama's
//! `NewConsistentCRCHashPartitioner` differs from `consistent_random` only for empty keys, which it sends to
//! partition 0. sarama's `NewReferenceHashPartitioner` has no equivalent. You can write your own partitioner
//! with [`Partitioning::custom`]:
//!
//! ```
//! use ottla_client::producer::partitioner::{Choice, Partitioner, Partitioning};
//!
//! /// Sends urgent records to partition 0, and all others to any partition.
//! struct UrgentFirst;
//!
//! impl Partitioner for UrgentFirst {
//!     fn partition(&mut self, choice: &Choice<'_>) -> Option<i32> {
//!         Some(if choice.key() == Some(b"urgent") { 0 } else { choice.any() })
//!     }
//! }
//!
//! let partitioning = Partitioning::custom(|_topic| Box::new(UrgentFirst));
//! let choice = Choice::new(Some(b"urgent"), 3, &[1, 2], 0).unwrap();
//! assert_eq!(partitioning.partitioner("orders").partition(&choice), Some(0));
//! ```

pub use crate::partitioner::{Choice, Custom, KeyHash, Keyless, Partitioner, Partitioning};
