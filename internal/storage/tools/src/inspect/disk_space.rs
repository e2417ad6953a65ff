//! Warns before a command fills a disk so far that a broker on it deletes records.

use std::path::{self, Path};

use ottla_storage::Disk;
use ottla_storage_local::{RealDisk, formats::reaches_disk_limit};
use ottla_storage_state::ReadOnlyStateDb;

const SETTING: &str = "log.retention.disk.percent";
/// The manual's value.
const USUAL_PERCENT: u8 = 80;
/// From this use of a disk on, a broker may not wait for other files to go.
const FULL_PERCENT: u64 = 97;

/// The line to print before `bytes` are written below `target`, which may not exist yet. `None` if there is enough space.
///
/// `state` is the state database of a broker that uses this disk, or may use it. It tells that broker's limit.
pub fn disk_warning(target: &Path, bytes: u64, state: Option<&Path>) -> Option<String> {
    warning(target, bytes, space(target)?, state.and_then(limit))
}

/// Why `bytes` must not be written below `target`: the broker with this state database on that disk would delete records at once.
pub fn disk_refusal(target: &Path, bytes: u64, state: &Path) -> Option<String> {
    refusal(target, bytes, space(target)?, limit(state)?)
}

/// The free bytes of a disk, and its size.
fn space(target: &Path) -> Option<(u64, u64)> {
    let disk = RealDisk::new(false);
    path::absolute(target).ok()?.ancestors().find_map(|dir| disk.space(dir).ok())
}

fn limit(state: &Path) -> Option<u8> {
    ReadOnlyStateDb::open(state).ok()?.configured().ok()??.get(SETTING)?.parse().ok()
}

fn used_percent(free: u64, size: u64) -> u64 {
    size.saturating_sub(free).div_ceil(size.div_ceil(100).max(1))
}

fn refusal(target: &Path, bytes: u64, (free, size): (u64, u64), percent: u8) -> Option<String> {
    (used_percent(free.saturating_sub(bytes), size) >= FULL_PERCENT).then(|| {
        format!(
            "up to {} MiB would fill the disk of {}. The broker has {SETTING}={percent}, and would delete its oldest records. \
             Use another disk",
            bytes.div_ceil(1 << 20),
            target.display()
        )
    })
}

fn warning(target: &Path, bytes: u64, (free, size): (u64, u64), limit: Option<u8>) -> Option<String> {
    let left = free.saturating_sub(bytes);
    let percent = limit.unwrap_or(USUAL_PERCENT);
    // If a disk is above the usual limit already, nothing suggests that it has one.
    let is_normal = limit.is_none() && left > 0 && reaches_disk_limit((free, size), percent);
    (reaches_disk_limit((left, size), percent) && !is_normal).then(|| {
        let mib = bytes.div_ceil(1 << 20);
        let used = used_percent(left, size);
        let when = if used >= FULL_PERCENT { "at once or within an hour" } else { "an hour later" };
        let cause =
            if bytes == 0 { "the copy has filled".into() } else { format!("up to {mib} MiB will fill") };
        format!(
            "warning: {cause} the disk of {} to {used} %. A broker on this disk with {SETTING}={percent} \
             then deletes its oldest records {when}. Use another disk, or free the space in time",
            target.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_warns_where_a_broker_begins_to_delete() {
        const G: u64 = 1 << 30;
        for (used, more, limit, expected) in [
            (46, 32, Some(80), None),
            (46, 33, Some(80), Some("79 %. A broker on this disk with log.retention.disk.percent=80 ")),
            (30, 25, Some(50), Some("=50 then deletes its oldest records an hour later")),
            (46, 40, Some(95), None),
            (30, 25, None, None),
            (46, 40, None, Some("up to 40960 MiB will fill the disk of drill to 86 %")),
            (85, 1, None, None),
            (85, 1, Some(80), Some("86 %")),
            (85, 0, Some(80), Some("the copy has filled the disk of drill to 85 %")),
            (85, 20, None, Some("100 %")),
        ] {
            let found = warning(Path::new("drill"), more * G, ((100 - used) * G, 100 * G), limit);
            assert_eq!(found.is_some(), expected.is_some(), "{used} + {more}: {found:?}");
            assert!(found.iter().zip(expected).all(|(line, part)| line.contains(part)), "{found:?}");
        }
        assert_eq!(warning(Path::new("drill"), G, (0, 0), Some(80)), None);
    }

    #[test]
    fn it_refuses_where_a_broker_deletes_at_once() {
        let is_refused = |bytes| refusal(Path::new("copy"), bytes, (50, 100), 80).is_some();
        assert_eq!([46, 47, 80].map(is_refused), [false, true, true]);
        assert_eq!(refusal(Path::new("copy"), 1, (0, 0), 80), None);
    }
}
