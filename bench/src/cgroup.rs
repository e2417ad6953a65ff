//! Makes a slow disk or a small machine out of a fast one, with cgroups.
//!
//! Invariant: each cgroup is a child of the one that the benchmark was in, so other limits stay.

use std::{
    fmt,
    fs::{self, File},
    path::{Path, PathBuf},
    process,
};

use ottla_bench_harness::{
    disk::Device,
    failure::{Doing, Result},
};

/// The machines of `--machine`.
pub const MACHINES: [Rented; 3] = [
    CLOUD,
    Rented { name: "cloud-8g", memory_mib: 8192, rows: "backlog-paced,backlog-full,backlog-burst", ..CLOUD },
    Rented {
        name: "cheap",
        memory_mib: 256,
        cpu_percent: Some(50),
        disk: Rates { mb_per_s: 20, operations_per_s: Some(300) },
        rows: "after-burst,import,time-search,commit-bytes",
        cold_bytes: 450_000_000,
    },
];

/// The machine for which the tail of the latency has requirements.
pub const CLOUD: Rented = Rented {
    name: "cloud",
    memory_mib: 1024,
    cpu_percent: None,
    disk: Rates { mb_per_s: 125, operations_per_s: Some(3000) },
    rows: "sustained-wide,light-wide,medium-wide,steady-wide,light-sorting,light-neighbour",
    cold_bytes: 1_000_000_000,
};

/// The limits of a rented server, and the defaults for measuring it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rented {
    pub name: &'static str,
    /// It includes the page cache.
    pub memory_mib: u64,
    /// The share of one core. `None` for all cores.
    cpu_percent: Option<u64>,
    /// Reads and writes each get this much.
    pub disk: Rates,
    pub rows: &'static str,
    pub cold_bytes: u64,
}

impl fmt::Display for Rented {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpu = self.cpu_percent.map_or("all cores".to_owned(), |percent| format!("{percent} % of a core"));
        write!(f, "{} MiB, {cpu}, {}, and the same for reads", self.memory_mib, self.disk)
    }
}

/// The most that a disk may transfer in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rates {
    pub mb_per_s: u64,
    /// `None` for any number.
    pub operations_per_s: Option<u64>,
}

impl fmt::Display for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MB/s", self.mb_per_s)?;
        self.operations_per_s.map_or(Ok(()), |writes| write!(f, " and {writes} writes a second"))
    }
}

/// The reads and writes of the processes in a cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskUse {
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub reads: u64,
    pub writes: u64,
}

/// A version of cgroups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// Each controller has its own hierarchy. `blkio` does not limit background write-back.
    V1,
    /// All controllers share a hierarchy.
    V2,
}

/// The cgroups that enforce limits. Dropping this removes them, so all brokers must have ended before.
pub struct Cgroups {
    pub version: Version,
    /// The benchmark's original cgroup in the hierarchy that controls I/O.
    parent: PathBuf,
    /// Whether the benchmark has left `parent`.
    has_moved: bool,
    /// One cgroup for each hierarchy.
    limited: Vec<PathBuf>,
    /// Those of them that control I/O and memory.
    io: Option<PathBuf>,
    memory: Option<PathBuf>,
    /// The controllers of version 2 that the benchmark has enabled for the children of `parent`.
    enabled: Vec<&'static str>,
}

impl Cgroups {
    /// Limits the writes of this process and of its future children to the disk of `device`.
    pub fn limit_writes(device: &Device, rates: Rates) -> Result<Cgroups> {
        let mut cgroups = Cgroups::with_io()?;
        cgroups.throttle("write", device, Some(rates))?;
        join(cgroups.io()?)?;
        cgroups.has_moved = true;
        Ok(cgroups)
    }

    /// Creates a machine for the processes that enter through [`Cgroups::member_lists`].
    pub fn imitate(device: &Device, machine: Rented) -> Result<Cgroups> {
        let mut cgroups = Cgroups::with_io()?;
        cgroups.limit_disk(device, Some(machine.disk))?;
        cgroups.limit_memory(machine.memory_mib << 20)?;
        let cpu_max = cgroups.by_version("cpu.cfs_quota_us", "cpu.max");
        if let Some(percent) = machine.cpu_percent {
            // Microseconds in each period of 100 ms.
            set(&cgroups.add("cpu")?, cpu_max, percent * 1000)?;
        }
        Ok(cgroups)
    }

    /// Sets or removes the limits on reads and writes for the disk of `device`.
    pub fn limit_disk(&self, device: &Device, rates: Option<Rates>) -> Result<()> {
        self.throttle("read", device, rates)?;
        self.throttle("write", device, rates)
    }

    /// Opens the file `cgroup.procs` of each cgroup.
    pub fn member_lists(&self) -> Result<Vec<File>> {
        let open =
            |dir: &PathBuf| File::options().write(true).open(dir.join("cgroup.procs")).doing(dir.display());
        self.limited.iter().map(open).collect()
    }

    /// Limits the memory, including the page cache, of the processes that enter through [`Cgroups::member_lists`].
    pub fn limit_memory(&mut self, bytes: u64) -> Result<()> {
        let memory = self.add("memory")?;
        set(&memory, self.memory_max(), bytes)?;
        let swap = self.by_version("memory.swappiness", "memory.swap.max");
        if memory.join(swap).exists() {
            set(&memory, swap, 0)?;
        }
        self.memory = Some(memory);
        Ok(())
    }

    /// That limit in bytes.
    pub fn memory_limit(&self) -> Result<u64> {
        self.memory_bytes(self.memory_max())
    }

    /// The bytes below that limit that neither a process nor the page cache uses.
    pub fn free_memory(&self) -> Result<u64> {
        let used = self.memory_bytes(self.by_version("memory.usage_in_bytes", "memory.current"))?;
        Ok(self.memory_limit()?.saturating_sub(used))
    }

    /// The counters for the disk of `device`. `None` if the disk has no limits.
    pub fn disk_use(&self, device: &Device) -> Result<Option<DiskUse>> {
        let Some(io) = &self.io else { return Ok(None) };
        let disk = device.disk_number().doing("find the disk")?;
        let bytes = get(io, self.by_version("blkio.throttle.io_service_bytes", "io.stat"))?;
        let operations = get(io, self.by_version("blkio.throttle.io_serviced", "io.stat"))?;
        Ok(Some(DiskUse {
            bytes_read: counter(&bytes, &disk, self.by_version("Read", "rbytes")),
            bytes_written: counter(&bytes, &disk, self.by_version("Write", "wbytes")),
            reads: counter(&operations, &disk, self.by_version("Read", "rios")),
            writes: counter(&operations, &disk, self.by_version("Write", "wios")),
        }))
    }

    /// Cgroups without any limit yet.
    pub fn create() -> Result<Cgroups> {
        let (version, parent) = match own_cgroup("blkio") {
            Ok(parent) => (Version::V1, parent),
            Err(_) => (Version::V2, own_cgroup("")?),
        };
        let mut cgroups = Cgroups {
            version,
            parent,
            has_moved: false,
            limited: Vec::new(),
            io: None,
            memory: None,
            enabled: Vec::new(),
        };
        if let Some(dir) = cgroups.unlimited() {
            fs::create_dir(&dir).doing(format_args!("create {}", dir.display()))?;
            join(&dir)?;
            cgroups.has_moved = true;
        }
        Ok(cgroups)
    }

    fn with_io() -> Result<Cgroups> {
        let mut cgroups = Cgroups::create()?;
        cgroups.io = Some(cgroups.add(cgroups.by_version("blkio", "io"))?);
        Ok(cgroups)
    }

    /// Chooses the name that this version of cgroups uses.
    fn by_version(&self, v1: &'static str, v2: &'static str) -> &'static str {
        if self.version == Version::V1 { v1 } else { v2 }
    }

    fn io(&self) -> Result<&Path> {
        Ok(self.io.as_deref().ok_or("no cgroup controls I/O")?)
    }

    fn memory_max(&self) -> &'static str {
        self.by_version("memory.limit_in_bytes", "memory.max")
    }

    fn memory_bytes(&self, file: &str) -> Result<u64> {
        get(self.memory.as_deref().ok_or("no cgroup controls memory")?, file)?.trim().parse().doing(file)
    }

    /// The benchmark's own cgroup in version 2, which enables controllers only if the parent has no processes.
    fn unlimited(&self) -> Option<PathBuf> {
        (self.version == Version::V2).then(|| self.parent.join(format!("ottla-bench-{}-self", process::id())))
    }

    /// Returns a cgroup that has this controller.
    fn add(&mut self, controller: &'static str) -> Result<PathBuf> {
        let parent = if self.version == Version::V1 { own_cgroup(controller)? } else { self.parent.clone() };
        let dir = parent.join(format!("ottla-bench-{}", process::id()));
        if !self.limited.contains(&dir) {
            fs::create_dir(&dir).doing(format_args!("create {}", dir.display()))?;
            self.limited.push(dir.clone());
        }
        if self.version == Version::V2 && !dir.join(format!("{controller}.max")).exists() {
            set(&parent, "cgroup.subtree_control", format!("+{controller}"))?;
            self.enabled.push(controller);
        }
        Ok(dir)
    }

    fn throttle(&self, direction: &str, device: &Device, rates: Option<Rates>) -> Result<()> {
        let disk = device.disk_number().doing("find the disk")?;
        let bytes = rates.map(|rates| rates.mb_per_s * 1_000_000);
        for (unit, limit) in [("bps", bytes), ("iops", rates.and_then(|rates| rates.operations_per_s))] {
            let (file, value) = match self.version {
                Version::V1 => {
                    (format!("blkio.throttle.{direction}_{unit}_device"), limit.unwrap_or(0).to_string())
                }
                Version::V2 => {
                    let limit = limit.map_or("max".to_owned(), |limit| limit.to_string());
                    ("io.max".to_owned(), format!("{}{unit}={limit}", &direction[..1]))
                }
            };
            set(self.io()?, &file, format!("{disk} {value}"))?;
        }
        Ok(())
    }

    fn remove(&self) -> Result<()> {
        for controller in &self.enabled {
            set(&self.parent, "cgroup.subtree_control", format!("-{controller}"))?;
        }
        if self.has_moved {
            join(&self.parent)?;
        }
        self.limited
            .iter()
            .chain(&self.unlimited().filter(|dir| dir.exists()))
            .try_for_each(|dir| fs::remove_dir(dir).doing(dir.display()))
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        if let Err(failure) = self.remove() {
            eprintln!("cgroups named ottla-bench-{} may remain: {failure}", process::id());
        }
    }
}

fn join(cgroup: &Path) -> Result<()> {
    set(cgroup, "cgroup.procs", process::id())
}

fn get(cgroup: &Path, file: &str) -> Result<String> {
    let path = cgroup.join(file);
    fs::read_to_string(&path).doing(path.display())
}

/// A counter of a disk. Version 1 has lines like `8:0 Read 5`, and version 2 like `8:0 rbytes=5 wbytes=7`.
/// A disk has no line before its first use.
fn counter(text: &str, disk: &str, name: &str) -> u64 {
    let lines = text.lines().filter_map(|line| line.strip_prefix(disk)?.strip_prefix(' '));
    let mut words = lines.flat_map(|line| line.split([' ', '='])).skip_while(|word| *word != name);
    words.nth(1).and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Writes to a control file, which must exist.
fn set(cgroup: &Path, file: &str, value: impl fmt::Display) -> Result<()> {
    let path = cgroup.join(file);
    let written = fs::metadata(&path).and_then(|_| fs::write(&path, value.to_string()));
    written.doing(format_args!("write \"{value}\" to {}", path.display()))
}

/// The cgroup of this process for a controller of version 1. The empty name stands for version 2.
fn own_cgroup(controller: &str) -> Result<PathBuf> {
    let memberships = fs::read_to_string("/proc/self/cgroup").doing("read /proc/self/cgroup")?;
    Ok(find(&memberships, controller).ok_or_else(|| format!("this process is in no cgroup {controller}"))?)
}

fn find(memberships: &str, controller: &str) -> Option<PathBuf> {
    let mut lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let (names, path) = lines.find(|(names, _)| names.split(',').any(|name| name == controller))?;
    Some(Path::new("/sys/fs/cgroup").join(names).join(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_one_disk_are_found_in_both_versions() {
        let v1 = "8:16 Write 9\n8:1 Read 5\n8:1 Write 7\nTotal 21\n";
        let v2 = "8:16 rbytes=1 wbytes=9\n8:1 rbytes=5 wbytes=7\n";
        assert_eq!([counter(v1, "8:1", "Write"), counter(v2, "8:1", "wbytes")], [7, 7]);
        assert_eq!(counter(v1, "8:2", "Write"), 0);
    }

    #[test]
    fn the_hierarchy_of_a_controller_is_found() {
        let check =
            |controller| find("7:blkio:/a\n3:cpuset:/\n2:cpu,cpuacct:/d\n0::/b/c.scope\n", controller);
        assert_eq!(check("blkio"), Some("/sys/fs/cgroup/blkio/a".into()));
        assert_eq!(check("cpu"), Some("/sys/fs/cgroup/cpu,cpuacct/d".into()));
        assert_eq!(check(""), Some("/sys/fs/cgroup/b/c.scope".into()));
        assert_eq!(check("memory"), None);
    }
}
