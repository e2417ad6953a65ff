//! Newtypes for numbers that must not be mixed up: offsets, epochs, producer ids, sequence numbers,
//! timestamps, partitions, topics and logs.
//!
//! Each wraps the number from the Kafka protocol. If Kafka uses -1 for "none", the type has a `NONE`. These
//! types do not check ranges: a value from a client or a file stays unchecked until the code that uses it has
//! checked it.

use std::fmt;
use std::str::FromStr;

use base64::{DecodeError, Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use thiserror::Error;

/// Defines a newtype over a number, displayed as that number.
macro_rules! number {
    ($(#[$meta:meta])* $name:ident($inner:ty)) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl $name {
            /// Wraps a number from the protocol.
            #[must_use]
            pub const fn new(number: $inner) -> Self {
                Self(number)
            }

            /// The number as in the protocol.
            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(number: $inner) -> Self {
                Self(number)
            }
        }

        impl From<$name> for $inner {
            fn from(id: $name) -> Self {
                id.0
            }
        }
    };
}

number! {
    /// The position of a record in a partition: 0 is the first record ever appended.
    Offset(i64)
}

number! {
    /// The number of leader changes of a partition, starting with 0; [`LeaderEpoch::NONE`] if there is none.
    LeaderEpoch(i32)
}

number! {
    /// The id of an idempotent producer (KIP-98), starting with 0; [`ProducerId::NONE`] for other producers.
    ProducerId(i64)
}

number! {
    /// The epoch of a producer id (KIP-98), starting with 0. A higher epoch fences off all lower ones.
    /// [`ProducerEpoch::NONE`] for producers that are not idempotent.
    ProducerEpoch(i16)
}

number! {
    /// The sequence number of a record among those of one producer in one partition (KIP-98). It goes from 0
    /// to `i32::MAX` and then starts with 0 again; [`Sequence::NONE`] for producers that are not idempotent.
    Sequence(i32)
}

number! {
    /// Milliseconds since the Unix epoch; [`TimestampMs::NONE`] if there is no timestamp.
    TimestampMs(i64)
}

number! {
    /// The index of a partition in its topic, starting with 0.
    PartitionIndex(i32)
}

number! {
    /// The id of a log on this broker's disk. Ids are never reused, not even after the partition of the log
    /// was deleted.
    LogId(u64)
}

impl Offset {
    /// The offset of the first record of a partition.
    pub const ZERO: Self = Self(0);

    /// The offset `records` after this one, at most `i64::MAX`.
    #[must_use]
    pub const fn plus(self, records: i64) -> Self {
        Self(self.0.saturating_add(records))
    }
}

impl LeaderEpoch {
    /// No leader epoch, because the sender does not know one.
    pub const NONE: Self = Self(-1);
}

impl ProducerId {
    /// The batch is not from an idempotent producer.
    pub const NONE: Self = Self(-1);
}

impl ProducerEpoch {
    /// The batch is not from an idempotent producer.
    pub const NONE: Self = Self(-1);
}

impl Sequence {
    /// The batch is not from an idempotent producer.
    pub const NONE: Self = Self(-1);

    /// The sequence number `records` after this one. After `i32::MAX` comes 0; `NONE` stays `NONE`.
    #[must_use]
    pub const fn plus(self, records: u32) -> Self {
        if self.0 < 0 {
            return Self::NONE;
        }
        // There are 2^31 sequence numbers. Adding modulo 2^32 and clearing the top bit is the same as adding
        // modulo 2^31.
        Self(((self.0 as u32).wrapping_add(records) & i32::MAX as u32) as i32)
    }
}

impl TimestampMs {
    /// No timestamp.
    pub const NONE: Self = Self(-1);
}

/// The id of a topic (KIP-516): 128 random bits. If a topic is deleted and created again with the same name,
/// it gets another id.
///
/// The text form is the same as in Kafka: 22 characters of base64 with the URL alphabet and without padding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub [u8; 16]);

/// The number of characters in the text form of a [`TopicId`]. Each holds six bits.
const TOPIC_ID_CHARS: usize = 22;

impl TopicId {
    /// No topic id. Clients and brokers send it if they identify the topic by name.
    pub const ZERO: Self = Self([0; 16]);

    /// Wraps the 16 bytes from the protocol.
    #[must_use]
    pub const fn new(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Whether this is [`TopicId::ZERO`].
    #[must_use]
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&URL_SAFE_NO_PAD.encode(self.0))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

impl FromStr for TopicId {
    type Err = ParseTopicIdError;

    fn from_str(text: &str) -> Result<Self, ParseTopicIdError> {
        if text.len() != TOPIC_ID_CHARS {
            return Err(ParseTopicIdError::Length { length: text.len() });
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|error| {
            let at = match error {
                DecodeError::InvalidByte(at, _) => at,
                _ => text.find('=').unwrap_or(TOPIC_ID_CHARS - 1),
            };
            ParseTopicIdError::Character { at }
        })?;
        bytes.try_into().map(Self).map_err(|_| ParseTopicIdError::Length { length: text.len() })
    }
}

/// Why a text is not a [`TopicId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseTopicIdError {
    /// The text is too short or too long.
    #[error("a topic id has 22 characters of base64 without padding, but this text has {length}")]
    Length {
        /// The length of the text in bytes.
        length: usize,
    },
    /// A character is not in the alphabet, or the last one has bits that are not part of the id.
    #[error("the character at position {at} is invalid: a topic id is base64 with the URL alphabet")]
    Character {
        /// The position of the character in bytes, starting with 0.
        at: usize,
    },
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_sequence_wraps_from_its_maximum_to_zero() {
        for (from, records, expected) in [
            (0, 0, 0),
            (0, 1, 1),
            (i32::MAX, 0, i32::MAX),
            (i32::MAX, 1, 0),
            (i32::MAX - 1, 5, 3),
            (i32::MAX, i32::MAX as u32, i32::MAX - 1),
            (5, u32::MAX, 4),
            (-1, 7, -1),
            (i32::MIN, 7, -1),
        ] {
            assert_eq!(Sequence(from).plus(records), Sequence(expected), "{from} plus {records}");
        }
    }

    #[test]
    fn an_offset_stays_at_its_maximum() {
        assert_eq!(Offset(5).plus(3), Offset(8));
        assert_eq!(Offset(i64::MAX - 1).plus(3), Offset(i64::MAX));
    }

    /// The expected texts were computed with Python's `base64.urlsafe_b64encode`.
    #[test]
    fn a_topic_id_is_written_as_kafka_writes_it() {
        let counting = std::array::from_fn(|at| at as u8);
        let high = std::array::from_fn(|at| 0xf0 + at as u8);
        for (bytes, text) in [
            ([0; 16], "AAAAAAAAAAAAAAAAAAAAAA"),
            ([255; 16], "_____________________w"),
            (counting, "AAECAwQFBgcICQoLDA0ODw"),
            (high, "8PHy8_T19vf4-fr7_P3-_w"),
        ] {
            assert_eq!(TopicId(bytes).to_string(), text);
            assert_eq!(text.parse(), Ok(TopicId(bytes)));
        }
        assert!(TopicId::ZERO.is_zero());
        assert!(!TopicId(counting).is_zero());
    }

    #[test]
    fn a_text_that_is_no_topic_id_is_refused() {
        for (text, error) in [
            ("", ParseTopicIdError::Length { length: 0 }),
            ("AAECAwQFBgcICQoLDA0OD", ParseTopicIdError::Length { length: 21 }),
            ("AAECAwQFBgcICQoLDA0ODw==", ParseTopicIdError::Length { length: 24 }),
            ("AAECAwQFBgcICQoLDA0OD+", ParseTopicIdError::Character { at: 21 }),
            ("/AECAwQFBgcICQoLDA0ODw", ParseTopicIdError::Character { at: 0 }),
            ("AAECAwQFBgcICQoLDA0O==", ParseTopicIdError::Character { at: 20 }),
            // `x` differs from `w` only in bits that are not part of the id.
            ("AAECAwQFBgcICQoLDA0ODx", ParseTopicIdError::Character { at: 21 }),
            ("AAECAwQFBgcICQoLDA0é", ParseTopicIdError::Length { length: 21 }),
            ("AAECAwQFBgcICQoLDA0Oé", ParseTopicIdError::Character { at: 20 }),
        ] {
            assert_eq!(text.parse::<TopicId>(), Err(error), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn a_topic_id_survives_text(bytes: [u8; 16]) {
            prop_assert_eq!(TopicId(bytes).to_string().parse(), Ok(TopicId(bytes)));
        }
    }
}
