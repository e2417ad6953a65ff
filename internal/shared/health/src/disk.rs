//! The free space of a disk.

use crate::{Case, CommandKind, Named};

/// Whether too few of a disk's bytes or inodes are free.
pub fn is_short(free: u64, total: u64) -> bool {
    free < total / 10
}

/// The case of [`DISK_ALMOST_FULL`](crate::catalogue::DISK_ALMOST_FULL), if there is one. `partitions` has the bytes and the topic of each partition on the disk.
/// If the topics take a real share of the disk, the case's argument is the topic of the largest partition.
pub fn judge<'a>(
    path: &str,
    free_bytes: u64,
    total_bytes: u64,
    partitions: impl Iterator<Item = (u64, &'a str)>,
) -> Option<Case> {
    if !is_short(free_bytes, total_bytes) {
        return None;
    }
    // Internal topics must keep their records.
    let ordinary = partitions.filter(|(_, topic)| !topic.starts_with('_'));
    let (held, largest) =
        ordinary.fold((0_u64, None), |(sum, largest), it| (sum.saturating_add(it.0), largest.max(Some(it))));
    let [free, total, topics] = [free_bytes, total_bytes, held].map(|bytes| bytes >> 20);
    let case = Case::new(path, &format_args!("{free} of {total} MiB are free, and topics hold {topics} MiB"));
    let Some((_, topic)) = largest.filter(|_| held > total_bytes / 10) else { return Some(case) };
    let case = case.with_command(CommandKind::Client, "ottla topic describe".into());
    Some(case.with_argument(topic).naming(Named::Topic(topic.into())))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_topic_is_named_only_if_topics_fill_the_disk() {
        let named = |free, bytes| {
            let partitions = [(500, "_schemas"), (1, "small"), (bytes, "large")];
            super::judge("/", free, 1000, partitions.into_iter()).map(|it| it.argument)
        };
        assert_eq!(
            [named(100, 100), named(99, 99), named(99, 100)],
            [None, Some(None), Some(Some("large".into()))]
        );
    }
}
