//! Tells the engine where the client fetches, and lets it count a loss before the client skips it.

use std::time::Duration;

use ottla_engine::{
    consumers::start_positions::Consumer,
    lag::review::{Fetched, count_losses_at_leaders, count_losses_first, note_fetch},
};
use ottla_protocol::ErrorCode;

use super::{response::PartitionResult, slots::Slot};
use crate::{
    context::{Call, Context, permitted_topic},
    fetch_session::TopicKey,
};

/// A connection reports the positions of its idle partitions only this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Call it before the fetch waits for records. The consumer may stop in the meantime.
pub(super) fn announce(context: &Context, slots: &mut [Slot<'_>], now: Duration) -> Consumer {
    let consumer = *context.session.consumer.get_or_init(|| context.consumer());
    let watch = context.broker().env().consumer_watch();
    let offsets = slots.iter().filter_map(|slot| Some((slot.log.as_ref().ok()?.id(), slot.offset)));
    watch.note_fetch(consumer, offsets, now);
    for slot in slots {
        if let Some(log) =
            slot.stale_log().filter(|log| watch.is_old_position(consumer, log.id(), slot.offset, now))
        {
            slot.result = PartitionResult::failed(ErrorCode::OFFSET_OUT_OF_RANGE, Some(log.bounds()));
            slot.role = None;
        }
    }
    consumer
}

pub(super) async fn report(
    context: &Context,
    call: Call,
    consumer: Consumer,
    slots: &[Slot<'_>],
    now: Duration,
) {
    let session = &context.session;
    let watch = context.broker().env().consumer_watch();
    let succeeded =
        slots.iter().filter(|slot| slot.result.error == ErrorCode::NONE && slot.result.preferred.is_none());
    watch.note_success(consumer, succeeded.flat_map(|slot| &slot.log).map(|log| log.id()), now);
    for slot in slots.iter().filter(|slot| slot.result.error == ErrorCode::OFFSET_OUT_OF_RANGE) {
        let is_shared = context.resets_on_other_connection(call.version);
        slot.log
            .iter()
            .for_each(|log| watch.note_out_of_range(consumer, &**log, slot.offset, is_shared, now));
    }
    if slots.iter().any(is_beyond_end) {
        Box::pin(report_beyond_end(context, consumer, slots)).await;
    }
    let has_idle = session.positions_noted_at.get().is_none_or(|at| now >= at + IDLE_INTERVAL);
    if has_idle {
        session.positions_noted_at.set(Some(now));
    }
    let mut has_lost = false;
    let fetched = slots.iter().filter_map(|slot @ Slot { log, offset, result, .. }| {
        has_lost |= is_overtaken(slot);
        let is_eventful = result.bytes > 0 || is_overtaken(slot);
        let bounds =
            result.bounds.filter(|_| is_eventful || (has_idle && result.error == ErrorCode::NONE))?;
        let reached =
            if result.bytes > 0 && !result.more { bounds.last_stable.max(*offset) } else { *offset };
        Some(Fetched { log: log.as_ref().ok()?.id(), from: *offset, reached, is_eventful })
    });
    note_fetch(context.broker(), consumer, fetched, now);
    if has_lost {
        let starts = slots.iter().filter(|slot| is_overtaken(slot));
        let starts =
            starts.filter_map(|slot| Some((slot.log.as_ref().ok()?.id(), slot.result.bounds?.log_start)));
        Box::pin(count_losses_at_leaders(context.broker(), starts)).await;
        for log in slots.iter().filter(|slot| is_overtaken(slot)).flat_map(|slot| &slot.log) {
            count_losses_first(context.broker(), log).await;
        }
    }
}

async fn report_beyond_end(context: &Context, consumer: Consumer, slots: &[Slot<'_>]) {
    let topics = context.broker().topics();
    let mut keys =
        Vec::from_iter(slots.iter().filter(|slot| is_beyond_end(slot)).map(|slot| &slot.wanted.topic));
    keys.dedup();
    for (name, id) in keys.into_iter().map(TopicKey::name_and_id) {
        // The fetch has checked the permission.
        if let Ok(topic) = permitted_topic(&topics, &name, id, |_| Ok(())) {
            context.groups.note_fetch_beyond_end(consumer.fetcher, topic).await;
        }
    }
}

fn is_beyond_end(Slot { offset, result, .. }: &Slot<'_>) -> bool {
    result.error == ErrorCode::OFFSET_OUT_OF_RANGE
        && result.bounds.is_some_and(|it| *offset > it.high_watermark)
}

fn is_overtaken(Slot { offset, result, .. }: &Slot<'_>) -> bool {
    result.error == ErrorCode::OFFSET_OUT_OF_RANGE && result.bounds.is_some_and(|it| *offset < it.log_start)
}
