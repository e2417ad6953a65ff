//! Keeps the copy from filling the disk of a single broker, and from taking it past the limit at which the broker deletes records.

use ottla_cli_shared::failure::{Failure, Result};
use ottla_client::{Admin, admin::ConfigResource};

use super::Original;

const DISK_LIMIT: &str = "log.retention.disk.percent";
/// The copy stays this far below the limit, or a sixteenth on a small disk, because the broker's figure is a little late.
const MARGIN_MAX: i64 = 256 << 20;

/// The state of the broker's disk.
pub struct Space {
    /// The bytes that the copy may add.
    pub room: u64,
    /// The bytes that the topic has already.
    present: u64,
    percent: Option<i64>,
}

/// Fails if the rest of the topic does not fit.
pub async fn check(admin: &Admin, name: &str, original: &Original<'_>) -> Result {
    let Some(Space { room, present, percent }) = measure(admin, name).await? else { return Ok(()) };
    let bytes = original.partition_bytes.iter().sum::<u64>().saturating_sub(present);
    if bytes <= room {
        return Ok(());
    }
    let below = percent.map_or(String::new(), |it| format!(" below {DISK_LIMIT}={it}"));
    Err(Failure::other(format!(
        "the topic needs {} MiB, but the broker's disk has only {} MiB free{below}",
        bytes.div_ceil(1 << 20),
        room >> 20
    )))
}

/// `None` if the broker has no disk of its own.
pub async fn measure(admin: &Admin, name: &str) -> Result<Option<Space>> {
    let [ref broker] = admin.describe_cluster().await?.brokers[..] else { return Ok(None) };
    let dirs = admin.describe_log_dirs([broker.id]).await?.remove(0).1?;
    let Some((total, free)) = dirs.first().and_then(|it| it.total_bytes.zip(it.usable_bytes)) else {
        return Ok(None);
    };
    let limits =
        admin.describe_named_configs([ConfigResource::Broker(broker.id)], &[DISK_LIMIT]).await?.remove(0).1?;
    let percent = limits.get(DISK_LIMIT).and_then(|it| it.value.as_deref()?.parse::<i64>().ok());
    let partitions = dirs.iter().flat_map(|it| &it.replicas).filter(|it| *it.topic == *name);
    let present = partitions.map(|it| u64::try_from(it.size_bytes).unwrap_or(0)).sum();
    Ok(Some(Space { room: room(total, free, percent), present, percent }))
}

fn room(total: i64, free: i64, percent: Option<i64>) -> u64 {
    let limit = total / 100 * percent.unwrap_or(100);
    u64::try_from(limit - (limit / 16).min(MARGIN_MAX) - (total - free)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_ends_before_the_disk_limit() {
        assert_eq!([None, Some(80), Some(60)].map(|percent| room(1600, 640, percent)), [540, 240, 0]);
        assert_eq!(room(100 << 30, 1 << 30, None), 768 << 20);
    }
}
