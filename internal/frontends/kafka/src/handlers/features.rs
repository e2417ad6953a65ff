//! The features that this broker has, with their levels (KIP-584). Clients and consoles learn from them what the broker
//! can do.

use ottla_protocol::Str;

use crate::context::Context;

pub(crate) struct Feature {
    pub(crate) name: Str,
    /// The lowest level that the broker supports.
    pub(crate) min: i16,
    /// The highest level that it supports, which is the one in use.
    pub(crate) level: i16,
}

/// The features, sorted by name. They never change while the broker runs.
pub(crate) fn features(context: &Context) -> [Feature; 5] {
    // With the transactions of KIP-890, producers do not add their partitions in advance. A cluster serves them more slowly.
    let transactions = if context.broker().capabilities().admits_transactions { 1 } else { 2 };
    [
        // Groups of KIP-848.
        Feature { name: Str::from_static("group.version"), min: 0, level: 1 },
        // The version of Apache Kafka whose requests the broker supports: from 3.3-IV3 to 4.4-IV2.
        Feature { name: Str::from_static("metadata.version"), min: 7, level: 33 },
        // Share groups with dead letters.
        Feature { name: Str::from_static("share.version"), min: 0, level: 2 },
        Feature { name: Str::from_static("streams.version"), min: 0, level: 1 },
        Feature { name: Str::from_static("transaction.version"), min: 0, level: transactions },
    ]
}
