//! The CPU time of the threads of a process, by name.

use std::{collections::BTreeMap, fs, io, path::Path, time::Duration};

/// The end of the name of threads that differ only in a number, such as `network-0` and `network-1`.
pub const NUMBERED: &str = "-N";

/// The name and the CPU time of each living thread, by its id.
#[derive(Debug, Clone, Default)]
pub struct Threads(BTreeMap<u32, (String, Duration)>);

/// The threads of one name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Named {
    /// Their number.
    pub count: u32,
    /// The sum of their CPU times.
    pub cpu: Duration,
}

impl Threads {
    /// Reads the threads of a process. The result is empty if the kernel has no scheduler statistics.
    pub fn of(pid: u32) -> io::Result<Threads> {
        let mut threads = BTreeMap::new();
        for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
            // A thread may end at any time.
            threads.extend(read(&entry?.path()));
        }
        Ok(Threads(threads))
    }

    /// The id of a thread with this name.
    pub fn id_of(&self, name: &str) -> Option<u32> {
        self.0.iter().find(|(_, thread)| thread.0 == name).map(|(id, _)| *id)
    }

    /// The increase since `earlier`, by name. It lacks the threads that have ended.
    pub fn since(&self, earlier: &Threads) -> BTreeMap<String, Named> {
        let mut names = BTreeMap::<String, Named>::new();
        for (id, (name, cpu)) in &self.0 {
            let before = earlier.0.get(id).map_or(Duration::ZERO, |(_, cpu)| *cpu);
            let named = names.entry(without_number(name)).or_default();
            named.count += 1;
            named.cpu += cpu.saturating_sub(before);
        }
        names
    }
}

fn read(task: &Path) -> Option<(u32, (String, Duration))> {
    let id = task.file_name()?.to_str()?.parse().ok()?;
    let name = fs::read_to_string(task.join("comm")).ok()?.trim().to_owned();
    let nanos = fs::read_to_string(task.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
    Some((id, (name, Duration::from_nanos(nanos))))
}

fn without_number(name: &str) -> String {
    match name.rsplit_once(['-', '#']) {
        Some((stem, number)) if number.parse::<u32>().is_ok() => format!("{stem}{NUMBERED}"),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn threads(list: &[(u32, &str, u64)]) -> Threads {
        Threads(
            list.iter().map(|&(id, name, ms)| (id, (name.to_owned(), Duration::from_millis(ms)))).collect(),
        )
    }

    #[test]
    fn threads_of_one_name_are_added_up() {
        let before = threads(&[(1, "wal", 10), (2, "network-0", 5), (3, "gone", 7)]);
        let after =
            threads(&[(1, "wal", 14), (2, "network-0", 6), (4, "network-1", 2), (5, "state-reader", 0)]);
        let since = after.since(&before);
        let found =
            Vec::from_iter(since.iter().map(|(name, it)| (name.as_str(), it.count, it.cpu.as_millis())));
        assert_eq!(found, [("network-N", 2, 3), ("state-reader", 1, 0), ("wal", 1, 4)]);
    }
}
