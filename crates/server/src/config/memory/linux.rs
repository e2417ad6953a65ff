//! Reads the memory limits of cgroups, in version 1 and 2, and the memory of the machine. Other systems lack these files.

use std::path::{Component, Path};

use super::MemoryLimit;

/// Version 1 shows a missing limit as a number near 2^63, which depends on the size of a page.
const UNLIMITED_FROM: u64 = 1 << 62;

/// Returns the text of a file, which is empty if the file cannot be read.
type Read<'a> = &'a dyn Fn(&Path) -> String;

pub(super) fn limits(read: Read<'_>) -> Vec<MemoryLimit> {
    let [groups, mounts, machine] =
        ["/proc/self/cgroup", "/proc/self/mountinfo", "/proc/meminfo"].map(|path| read(path.as_ref()));
    let cgroup = mounts.lines().filter_map(|mount| limit_in(mount, &groups, read)).min();
    let mut limits = Vec::from_iter(cgroup.filter(|bytes| *bytes < UNLIMITED_FROM).map(MemoryLimit::Cgroup));
    limits.extend(number_after("MemTotal:", &machine).map(|kib| MemoryLimit::Machine(kib << 10)));
    limits
}

/// The lowest limit of this process that a mount shows. `mount` is a line of `mountinfo`.
fn limit_in(mount: &str, groups: &str, read: Read<'_>) -> Option<u64> {
    let has = |list: &str, name| list.split(',').any(|it| it == name);
    let (paths, system) = mount.split_once(" - ")?;
    let (controller, files): (_, &[_]) = match system.split_once(' ')? {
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
    let text = |group: &Path, file: &str| read(&Path::new(&point).join(group).join(file));
    // Only version 1 tells the limit of the groups above the mount.
    let mut limits = Vec::from_iter(number_after("hierarchical_memory_limit", &text(group, "memory.stat")));
    for group in group.ancestors() {
        limits.extend(files.iter().filter_map(|file| text(group, file).trim().parse::<u64>().ok()));
    }
    limits.into_iter().min()
}

fn number_after(name: &str, text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}
