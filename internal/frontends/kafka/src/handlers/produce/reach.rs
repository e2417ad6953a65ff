//! Decides whether a batch for another broker's partition is relayed, or its producer must look for the leader.

use ottla_engine::{Reach, Topic};
use ottla_records::BatchHeader;
use ottla_storage::Relaying;

use crate::context::{Call, Context};

/// A relay passes a larger batch through the bucket, which doubles its latency.
const CHEAP_RELAY_BYTES_MAX: usize = 64 << 10;

/// The reach of a producer's batch.
pub(super) fn of_batch(
    context: &Context,
    call: Call,
    acks: i16,
    topic: &Topic,
    partition: i32,
    batch: &[u8],
) -> Reach {
    if !context.broker().capabilities().moves_shards {
        return Reach::Led;
    }
    let (session, may_skip_retries) = (&context.session, context.may_skip_retries(call.version));
    let is_idempotent = BatchHeader::parse(batch).is_ok_and(|header| header.has_producer_id());
    // An idempotent KafkaJS would use the sequences of an unanswered batch again, for other records.
    session.stores_late_batches.set(may_skip_retries && !is_idempotent);
    if context.has_zone() && !may_skip_retries {
        return in_zone(context, topic, partition);
    }
    // One retry costs such a producer less than minutes of relaying. The choice lasts, or a small batch would overtake a refused one.
    if acks != 0 && (is_idempotent || batch.len() > CHEAP_RELAY_BYTES_MAX) && context.retries_at_new_leader()
    {
        session.finds_leaders.set(true);
    }
    Reach::AcrossMoves(match context.zone() {
        Some(_) => Relaying::Always,
        None if session.finds_leaders.get() => Relaying::Never,
        None => Relaying::AfterMove,
    })
}

/// Relays only for a client of this broker's zone.
///
/// A client whose zone has just lost its brokers comes to the leader, but must not overtake its relayed batches either.
pub(super) fn in_zone(context: &Context, topic: &Topic, partition: i32) -> Reach {
    let leads = || topic.partition(partition).is_some_and(|log| context.broker().ownership().leads(log));
    if context.zone().is_some() || (context.has_zone() && leads()) { Reach::Anywhere } else { Reach::Led }
}
