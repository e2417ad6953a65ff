//! Tells the engine where the client fetches, and lets it count a loss before the client skips it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_engine::{
    Topic,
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
pub(super) async fn announce(context: &Context, call: Call, slots: &mut [Slot<'_>], now: Duration) {
    let offsets = slots.iter().filter_map(|slot| Some((slot.log.as_ref().ok()?.id(), slot.offset)));
    context.broker().env().consumer_watch().fetches.note_fetch(offsets);
    let is_old = |slot: &&mut Slot<'_>| {
        slot.stale_log()
            .is_some_and(|log| context.session.reads.borrow_mut().note_fetch(&**log, slot.offset, now))
    };
    let mut old = Vec::from_iter(slots.iter_mut().filter(is_old));
    if !old.is_empty() && context.resets_on_same_connection(call.version) {
        for of_topic in old.chunk_by_mut(|one, other| one.wanted.topic == other.wanted.topic) {
            Box::pin(refuse_old_positions(context, of_topic)).await;
        }
    }
}

/// Refuses the positions that the connection had in a deleted topic. A member may have got the same offsets from its group.
async fn refuse_old_positions(context: &Context, slots: &mut [&mut Slot<'_>]) {
    let Some(topic) = topic_of(context, &slots[0].wanted.topic) else { return };
    // An offset beyond the end is out of range anyway.
    let inside = slots
        .iter()
        .filter(|slot| slot.log.as_ref().is_ok_and(|it| slot.offset <= it.bounds().high_watermark));
    let offsets =
        BTreeMap::from_iter(inside.map(|slot| (topic.offset_key(slot.wanted.from.partition), slot.offset)));
    if !offsets.is_empty() && !context.groups.is_any_committed(topic.id, &offsets).await {
        for slot in slots {
            slot.result = PartitionResult::failed(
                ErrorCode::OFFSET_OUT_OF_RANGE,
                slot.log.as_ref().ok().map(|it| it.bounds()),
            );
            slot.role = None;
        }
    }
}

pub(super) async fn report(context: &Context, slots: &[Slot<'_>], now: Duration) {
    let session = &context.session;
    note_results(context, slots, now);
    if slots.iter().any(is_beyond_end) {
        Box::pin(report_beyond_end(context, slots)).await;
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
    note_fetch(context.broker(), *session.fetcher.get_or_init(|| context.fetcher()), fetched, now);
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

/// Begins and ends the connection's resets.
fn note_results(context: &Context, slots: &[Slot<'_>], now: Duration) {
    let mut reads = context.session.reads.borrow_mut();
    for Slot { log, offset, result, .. } in slots {
        let Ok(log) = log else { continue };
        if result.error == ErrorCode::NONE && result.preferred.is_none() {
            reads.note_success(log.id(), *offset, now);
        } else if result.error == ErrorCode::OFFSET_OUT_OF_RANGE && !context.compares_commit_with_bounds() {
            reads.note_out_of_range(&**log, *offset, context.is_librdkafka(), now);
        }
    }
}

async fn report_beyond_end(context: &Context, slots: &[Slot<'_>]) {
    let mut keys =
        Vec::from_iter(slots.iter().filter(|slot| is_beyond_end(slot)).map(|slot| &slot.wanted.topic));
    keys.dedup();
    for topic in keys.into_iter().filter_map(|key| topic_of(context, key)) {
        context.groups.note_fetch_beyond_end(&topic).await;
    }
}

fn topic_of(context: &Context, key: &TopicKey) -> Option<Arc<Topic>> {
    let (name, id) = key.name_and_id();
    // The fetch has checked the permission.
    permitted_topic(&context.broker().topics(), &name, id, |_| Ok(())).ok().cloned()
}

fn is_beyond_end(Slot { offset, result, .. }: &Slot<'_>) -> bool {
    result.error == ErrorCode::OFFSET_OUT_OF_RANGE
        && result.bounds.is_some_and(|it| *offset > it.high_watermark)
}

fn is_overtaken(Slot { offset, result, .. }: &Slot<'_>) -> bool {
    result.error == ErrorCode::OFFSET_OUT_OF_RANGE && result.bounds.is_some_and(|it| *offset < it.log_start)
}
