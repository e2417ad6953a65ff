//! Reads the memory limits and usage of cgroups, in version 1 and 2, and of the machine. Other systems lack these files.

use std::path::{Component, Path, PathBuf};

use ottla_budget::HostUsage;

use super::MemoryLimit;

/// Version 1 shows a missing limit as a number near 2^63, which depends on the size of a page.
const UNLIMITED_FROM: u64 = 1 << 62;
const V1_LIMITS: &[&str] = &["memory.limit_in_bytes"];
/// The kernel's structures for a TCP socket, its file and its entry in epoll.
const SOCKET_BYTES: usize = 4 << 10;
const MEMINFO: &str = "/proc/meminfo";
const ZFS_CACHE: &str = "/proc/spl/kstat/zfs/arcstats";

/// Returns the text of a file, which is empty if the file cannot be read.
type Read<'a> = &'a dyn Fn(&Path) -> String;

/// A cgroup of this process, or a parent.
pub(super) struct Group {
    dir: PathBuf,
    /// The group of this process: `dir`, or one below it.
    own_dir: PathBuf,
    /// The first has the limit at which the kernel kills.
    limit_files: &'static [&'static str],
    /// Whether it had a limit at the start.
    was_limited: bool,
}

pub(super) fn limits(groups: &[Group], read: Read<'_>) -> Vec<MemoryLimit> {
    let cgroup = groups
        .iter()
        .filter(|group| group.may_be_limited(read))
        .filter_map(|group| group.lowest_limit(read))
        .min();
    let mut limits = Vec::from_iter(cgroup.map(MemoryLimit::Cgroup));
    limits.extend(
        number_after("MemTotal:", &read(MEMINFO.as_ref())).map(|kib| MemoryLimit::Machine(kib << 10)),
    );
    limits
}

pub(super) fn groups(read: Read<'_>) -> Vec<Group> {
    let [groups, mounts] = ["/proc/self/cgroup", "/proc/self/mountinfo"].map(|path| read(path.as_ref()));
    let all = mounts.lines().filter_map(|mount| groups_in(mount, &groups)).flatten();
    all.map(|group| Group { was_limited: group.lowest_limit(read).is_some(), ..group }).collect()
}

/// Version 1 counts the kernel's memory against the limit, but tells it only together with the caches.
pub(super) fn hidden_socket_bytes(groups: &[Group], read: Read<'_>) -> usize {
    let hides = groups.iter().any(|group| group.limit_files == V1_LIMITS && group.may_be_limited(read));
    if hides { SOCKET_BYTES } else { 0 }
}

/// The usage of the group or the machine, whichever has the least room.
pub(super) fn usage(groups: &[Group], read: Read<'_>) -> Option<HostUsage> {
    let meminfo = read(MEMINFO.as_ref());
    // The kernel kills no process while it can swap.
    let swap_free = number_after("SwapFree:", &meminfo).unwrap_or(0) << 10;
    let machine = machine_usage(&meminfo, swap_free + reclaimable_zfs_cache(read).unwrap_or(0));
    let limited = groups.iter().filter(|group| group.may_be_limited(read));
    let all = limited.filter_map(|group| group.usage(swap_free, read)).chain(machine);
    all.min_by_key(|usage| (usage.room(), usage.limit.saturating_sub(usage.used)))
}

impl Group {
    fn stat(&self, read: Read<'_>) -> String {
        read(&self.dir.join("memory.stat"))
    }

    /// A group can get its first limit at any time. This avoids `memory.stat`, which is slow for a large group.
    fn may_be_limited(&self, read: Read<'_>) -> bool {
        self.was_limited || self.limit(&self.limit_files[..1], "", read).is_some()
    }

    fn lowest_limit(&self, read: Read<'_>) -> Option<u64> {
        self.limit(self.limit_files, &self.stat(read), read)
    }

    fn limit(&self, files: &[&str], stat: &str, read: Read<'_>) -> Option<u64> {
        let own = files.iter().filter_map(|file| number_in(&self.dir.join(file), read));
        // Only version 1 tells the limit of the groups above the mount.
        own.chain(number_after("hierarchical_memory_limit", stat))
            .min()
            .filter(|bytes| *bytes < UNLIMITED_FROM)
    }

    /// The group's total would include the caches of pages and inodes, which grow to any limit. So this adds up the rest.
    /// Version 1 has the names with `total_`, and does not count sockets against the limit.
    fn usage(&self, swap_free: u64, read: Read<'_>) -> Option<HostUsage> {
        let stat = self.stat(read);
        let limit = self.limit(&self.limit_files[..1], &stat, read)?;
        let sum = |names: &[&str]| size(names.iter().filter_map(|name| number_after(name, &stat)).sum());
        let used = match number_after("total_rss", &stat) {
            Some(_) => sum(&["total_rss", "total_shmem"]),
            None => sum(&["anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"]),
        };
        let dirty = sum(&["total_dirty", "total_writeback", "file_dirty", "file_writeback"]);
        let swap = if swap_free == 0 { 0 } else { self.swap_left(limit, &stat, read).min(swap_free) };
        let swappable = sum(&["total_rss", "anon"]).min(size(swap));
        Some(HostUsage {
            limit: size(limit),
            used: used.saturating_sub(swappable),
            sockets: sum(&["sock"]),
            dirty,
        })
    }

    /// How many more bytes the cgroups allow this process to swap.
    fn swap_left(&self, limit: u64, stat: &str, read: Read<'_>) -> u64 {
        let swappiness = number_in(&self.own_dir.join("memory.swappiness"), read)
            .or_else(|| number_in(Path::new("/proc/sys/vm/swappiness"), read));
        if swappiness == Some(0) {
            return 0;
        }
        // Version 1 limits the sum of memory and swap.
        if let Some(both) = number_after("hierarchical_memsw_limit", stat) {
            return both.saturating_sub(limit + number_after("total_swap", stat).unwrap_or(0));
        }
        let left = self.own_dir.ancestors().filter_map(|dir| {
            let most = number_in(&dir.join("memory.swap.max"), read)?;
            Some(most.saturating_sub(number_in(&dir.join("memory.swap.current"), read).unwrap_or(0)))
        });
        left.min().unwrap_or(u64::MAX)
    }
}

/// ZFS shrinks its cache (ARC) on demand, but `MemAvailable` omits it.
fn reclaimable_zfs_cache(read: Read<'_>) -> Option<u64> {
    let text = read(ZFS_CACHE.as_ref());
    // A line has a name, a type and a value.
    let bytes = |name: &str| -> Option<u64> {
        text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().nth(1)?.parse().ok()
    };
    bytes("size ")?.checked_sub(bytes("c_min ")?)
}

fn machine_usage(meminfo: &str, also_available: u64) -> Option<HostUsage> {
    let bytes = |name| number_after(name, meminfo).map(|kib| size(kib << 10));
    let limit = bytes("MemTotal:")?;
    let used = limit.saturating_sub(bytes("MemAvailable:")?).saturating_sub(size(also_available));
    Some(HostUsage {
        limit,
        used,
        sockets: 0,
        dirty: ["Dirty:", "Writeback:"].into_iter().filter_map(bytes).sum(),
    })
}

/// The group of this process and its parents, as far as a mount shows them. `mount` is a line of `mountinfo`.
fn groups_in(mount: &str, groups: &str) -> Option<Vec<Group>> {
    let has = |list: &str, name| list.split(',').any(|it| it == name);
    let (paths, system) = mount.split_once(" - ")?;
    let (controller, limit_files): (_, &[_]) = match system.split_once(' ')? {
        // Above `memory.high`, the kernel slows a process down until it is useless.
        ("cgroup2", _) => ("", &["memory.max", "memory.high"]),
        ("cgroup", options) if has(options, "memory") => ("memory", V1_LIMITS),
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| has(controllers, controller))?;
    // The names of systemd's units can have backslashes.
    let mut paths = paths.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
    let root = paths.next()?;
    let point = paths.next()?;
    // A container mounts only its own part of the tree. A group outside of the namespace begins with `..`.
    let group = Path::new(group).strip_prefix(root).ok()?;
    if group.components().any(|it| it == Component::ParentDir) {
        return None;
    }
    let point = Path::new(&point);
    let dirs = group.ancestors().map(|it| point.join(it));
    Some(dirs.map(|dir| Group { dir, own_dir: point.join(group), limit_files, was_limited: false }).collect())
}

fn number_in(file: &Path, read: Read<'_>) -> Option<u64> {
    read(file).trim().parse().ok()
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
