//! A fetch waits until `min_bytes` are available or `max_wait_ms` has passed. The partitions that it reads wake it up.
//!
//! A waiting fetch holds no records. It keeps only their size, adds the size of each append, and reads them once more at the end.

use std::{collections::HashSet, mem, sync::Arc, time::Duration};

use ottla_protocol::ErrorCode;
use ottla_storage::{Log, ReadRequest};
use tokio::time::{Instant, timeout_at};

use super::{convert::convert, read::Reader, slots::Slot};

/// A fetch for this many partitions may hold memory for frames. It ends its wait early if other requests need that memory.
const LARGE_PARTITIONS: usize = 8;
/// How often it checks that.
const MEMORY_CHECK: Duration = Duration::from_millis(500);

/// Fills the slots with records that the client can read.
pub(super) async fn read_when_ready(reader: &Reader<'_>, slots: &mut [Slot<'_>], deadline: Instant) {
    loop {
        reader.read(slots).await;
        if !is_enough(reader, slots) && Instant::now() < deadline {
            wait(reader, slots, deadline).await;
        }
        if !slots.iter().any(|slot| slot.result.to_convert) {
            return;
        }
        // The conversion may wait for memory. Meanwhile, the response must hold none.
        slots.iter_mut().for_each(|slot| slot.is_stale |= !mem::take(&mut slot.result.parts).is_empty());
        convert(reader.context, reader.readable, slots).await;
        reader.read(slots).await;
        // Old clients get no markers. If there was nothing else, the wait goes on behind them.
        let has_records = slots.iter().any(|slot| slot.result.bytes > 0);
        if has_records || is_enough(reader, slots) || Instant::now() >= deadline {
            return;
        }
        slots.iter_mut().for_each(|slot| slot.is_stale = true);
    }
}

async fn wait(reader: &Reader<'_>, slots: &mut [Slot<'_>], deadline: Instant) {
    let context = reader.context;
    let mut advanced = HashSet::new();
    let mut watch = context.broker_handle.watch([]);
    for (slot, count) in slots.iter_mut().zip(1..) {
        watch.add(&slot.log);
        // From here on, the watch reports every append and every deletion. This finds those that happened before.
        advanced.extend(slot.log.iter().filter(|log| has_changed(log, slot)).map(|log| log.id()));
        slot.result.drop_records();
        context.pause_after(count).await;
    }
    let mut stopping = context.stopping.clone();
    let is_large = slots.len() >= LARGE_PARTITIONS;
    let next_check = || if is_large { deadline.min(Instant::now() + MEMORY_CHECK) } else { deadline };
    let mut check_at = next_check();
    loop {
        if !advanced.is_empty() {
            for slot in slots.iter_mut().filter(|it| it.log.iter().any(|log| advanced.contains(&log.id()))) {
                slot.is_stale = !slot.result.is_dropped() || count_new_records(reader, slot).await.is_none();
            }
            reader.read(slots).await;
            if is_enough(reader, slots) {
                break;
            }
            slots.iter_mut().for_each(|slot| slot.result.drop_records());
        }
        advanced.clear();
        tokio::select! {
            logs = timeout_at(check_at, watch.advanced()) => match logs {
                Ok(logs) => advanced.extend(logs),
                Err(_) if check_at < deadline && !context.memory.frames.is_short() => check_at = next_check(),
                // The deadline has passed, or other requests need this one's memory.
                Err(_) => break,
            },
            _ = stopping.wait_for(|stop| *stop) => break,
        }
    }
    context.pause_if_wide(slots.len()).await;
    drop(watch);
    if slots.iter().any(|slot| slot.result.is_dropped()) {
        // The space of the response is shared anew.
        slots.iter_mut().for_each(|slot| slot.is_stale = slot.result.bytes > 0);
        reader.read(slots).await;
    }
}

fn has_changed(log: &Arc<dyn Log>, slot: &Slot<'_>) -> bool {
    log.is_deleted()
        || slot.result.bounds.is_none_or(|seen| log.bounds().high_watermark != seen.high_watermark)
}

/// Adds the size of the records that follow the dropped ones. After `None`, an ordinary read must find out what is wrong.
async fn count_new_records(reader: &Reader<'_>, slot: &mut Slot<'_>) -> Option<()> {
    let log = slot.log.as_ref().ok()?;
    let seen = slot.result.bounds?;
    let bounds = log.bounds();
    let request = ReadRequest {
        offset: reader.isolation.end(seen),
        end: reader.isolation.end(bounds),
        max_bytes: slot.max_bytes().saturating_sub(slot.result.bytes),
        at_least_one: false,
    };
    let read = log.read_now_or_later(request).await.ok()?;
    slot.role.as_ref()?.check(reader.context, log).ok()?;
    slot.result.bytes += read.bytes();
    (slot.result.bounds, slot.result.more) = (Some(bounds), read.more);
    Some(())
}

/// Whether to respond now: there is enough data, waiting would bring no more, or there is an error to report.
fn is_enough(reader: &Reader<'_>, slots: &[Slot<'_>]) -> bool {
    let mut bytes = 0;
    let mut may_wait = false;
    for slot in slots.iter().filter(|slot| !is_unknown(slot)) {
        if slot.result.more || slot.result.summary().exception {
            return true;
        }
        bytes += slot.result.bytes;
        may_wait = true;
    }
    !may_wait || bytes >= reader.min_bytes
}

/// Whether the partition did not exist when the request arrived, or the client may not read it. If such a partition ended the
/// wait for others, its client would fetch in a busy loop.
fn is_unknown(slot: &Slot<'_>) -> bool {
    matches!(
        slot.log,
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    )
}
