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
    let session = &context.session;
    let is_idempotent = BatchHeader::parse(batch).is_ok_and(|header| header.has_producer_id());
    if context.reuses_sequences(call.version) {
        return Reach::AcrossMoves(if is_idempotent { Relaying::UntilStored } else { Relaying::Always });
    }
    if session.may_see_one_leader.get() && !context.is_in_zone() {
        return Reach::AcrossMoves(Relaying::Always);
    }
    if context.has_zone() {
        return in_zone(context, topic, partition);
    }
    // One retry costs such a producer less than minutes of relaying. The choice lasts, or a small batch would overtake a refused one.
    if acks != 0 && (is_idempotent || batch.len() > CHEAP_RELAY_BYTES_MAX) && context.retries_at_new_leader()
    {
        session.finds_leaders.set(true);
    }
    Reach::AcrossMoves(if session.finds_leaders.get() { Relaying::Never } else { Relaying::AfterMove })
}

/// Relays only for a client of this broker's zone.
///
/// A client whose zone has just lost its brokers comes to the leader, but must not overtake its relayed batches either.
pub(super) fn in_zone(context: &Context, topic: &Topic, partition: i32) -> Reach {
    let leads = || topic.partition(partition).is_some_and(|log| context.broker().ownership().leads(log));
    if context.is_in_zone() || (context.has_zone() && leads()) { Reach::Anywhere } else { Reach::Led }
}
