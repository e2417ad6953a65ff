//! Reads the memory limits and usage of cgroups, in version 1 and 2, and of the machine. Other systems lack these files.

use std::path::{Component, Path, PathBuf};

use ottla_budget::HostUsage;

use super::MemoryLimit;

/// Version 1 shows a missing limit as a number near 2^63, which depends on the size of a page.
const UNLIMITED_FROM: u64 = 1 << 62;
const MEMINFO: &str = "/proc/meminfo";

/// Returns the text of a file, which is empty if the file cannot be read.
type Read<'a> = &'a dyn Fn(&Path) -> String;

/// A cgroup of this process, or a parent, that has a limit.
pub(super) struct LimitedGroup {
    dir: PathBuf,
    limit_files: &'static [&'static str],
}

pub(super) fn limits(read: Read<'_>) -> Vec<MemoryLimit> {
    let cgroup = limited_groups(read).iter().filter_map(|group| group.limit(&group.stat(read), read)).min();
    let mut limits = Vec::from_iter(cgroup.map(MemoryLimit::Cgroup));
    limits.extend(
        number_after("MemTotal:", &read(MEMINFO.as_ref())).map(|kib| MemoryLimit::Machine(kib << 10)),
    );
    limits
}

pub(super) fn limited_groups(read: Read<'_>) -> Vec<LimitedGroup> {
    let [groups, mounts] = ["/proc/self/cgroup", "/proc/self/mountinfo"].map(|path| read(path.as_ref()));
    let all = mounts.lines().filter_map(|mount| groups_in(mount, &groups)).flatten();
    all.filter(|group| group.limit(&group.stat(read), read).is_some()).collect()
}

/// The usage of the group or the machine, whichever has the least room.
pub(super) fn usage(groups: &[LimitedGroup], read: Read<'_>) -> Option<HostUsage> {
    let all = groups.iter().filter_map(|group| group.usage(read)).chain(machine_usage(read));
    all.min_by_key(|usage| (usage.room(), usage.limit.saturating_sub(usage.used)))
}

impl LimitedGroup {
    fn stat(&self, read: Read<'_>) -> String {
        read(&self.dir.join("memory.stat"))
    }

    fn limit(&self, stat: &str, read: Read<'_>) -> Option<u64> {
        let own = self.limit_files.iter().filter_map(|file| read(&self.dir.join(file)).trim().parse().ok());
        // Only version 1 tells the limit of the groups above the mount.
        own.chain(number_after("hierarchical_memory_limit", stat))
            .min()
            .filter(|bytes| *bytes < UNLIMITED_FROM)
    }

    /// The group's total would include the caches of pages and inodes, which grow to any limit. So this adds up the rest.
    /// Version 1 has the names with `total_`, and does not count sockets against the limit.
    fn usage(&self, read: Read<'_>) -> Option<HostUsage> {
        let stat = self.stat(read);
        let sum = |names: &[&str]| size(names.iter().filter_map(|name| number_after(name, &stat)).sum());
        let used = match number_after("total_rss", &stat) {
            Some(_) => sum(&["total_rss", "total_shmem"]),
            None => sum(&["anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"]),
        };
        let dirty = sum(&["total_dirty", "total_writeback", "file_dirty", "file_writeback"]);
        Some(HostUsage { limit: size(self.limit(&stat, read)?), used, sockets: sum(&["sock"]), dirty })
    }
}

fn machine_usage(read: Read<'_>) -> Option<HostUsage> {
    let text = read(MEMINFO.as_ref());
    let bytes = |name| number_after(name, &text).map(|kib| size(kib << 10));
    let limit = bytes("MemTotal:")?;
    // The kernel kills no process while it can swap.
    let used = limit.saturating_sub(bytes("MemAvailable:")?).saturating_sub(bytes("SwapFree:").unwrap_or(0));
    Some(HostUsage {
        limit,
        used,
        sockets: 0,
        dirty: ["Dirty:", "Writeback:"].into_iter().filter_map(bytes).sum(),
    })
}

/// The group of this process and its parents, as far as a mount shows them. `mount` is a line of `mountinfo`.
fn groups_in(mount: &str, groups: &str) -> Option<Vec<LimitedGroup>> {
    let has = |list: &str, name| list.split(',').any(|it| it == name);
    let (paths, system) = mount.split_once(" - ")?;
    let (controller, limit_files): (_, &[_]) = match system.split_once(' ')? {
        // Above `memory.high`, the kernel slows a process down until it is useless.
        ("cgroup2", _) => ("", &["memory.max", "memory.high"]),
        ("cgroup", options) if has(options, "memory") => ("memory", &["memory.limit_in_bytes"]),
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| has(controllers, controller))?;
    // The names of systemd's units can have backslashes.
    let mut paths = paths.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
    let (root, point) = (paths.next()?, paths.next()?);
    // A container mounts only its own part of the tree. A group outside of the namespace begins with `..`.
    let group = Path::new(group).strip_prefix(root).ok()?;
    if group.components().any(|it| it == Component::ParentDir) {
        return None;
    }
    Some(
        group
            .ancestors()
            .map(|group| LimitedGroup { dir: Path::new(&point).join(group), limit_files })
            .collect(),
    )
}

fn number_after(name: &str, text: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

fn size(bytes: u64) -> usize {
    bytes.try_into().unwrap_or(usize::MAX)
}
