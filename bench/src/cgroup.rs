//! Makes a slow disk out of a fast one, with a cgroup that limits writes.
//!
//! The benchmark itself enters the cgroup, so the limit applies to its measurements of the disk and to every
//! broker that it starts. The cgroup is a child of the one that the benchmark was in, so other limits stay.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process,
};

use ottla_bench_harness::{
    disk::Device,
    failure::{Doing, Result},
};

/// The most that may be written in a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rates {
    /// Megabytes.
    pub mb_per_s: u64,
    /// Operations. `None` for any number.
    pub writes_per_s: Option<u64>,
}

impl fmt::Display for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MB/s", self.mb_per_s)?;
        self.writes_per_s.map_or(Ok(()), |writes| write!(f, " and {writes} writes a second"))
    }
}

/// A limit on writes to a disk. Dropping it removes the cgroup, so all brokers must have ended before.
pub struct WriteLimit {
    parent: PathBuf,
    own: PathBuf,
    /// Whether the benchmark enabled the controller `io` for the children of `parent`.
    enabled_io: bool,
    /// The version of cgroups that enforces the limit.
    pub version: Version,
}

/// A version of cgroups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// With the controller `blkio`, which does not limit background write-back.
    V1,
    /// With the controller `io`.
    V2,
}

impl WriteLimit {
    /// Limits the writes of this process and of its future children to the disk of `device`.
    pub fn enter(device: &Device, rates: Rates) -> Result<WriteLimit> {
        let bytes_per_s = rates.mb_per_s * 1_000_000;
        let disk = device.disk_number().doing("find the disk")?;
        let memberships = fs::read_to_string("/proc/self/cgroup").doing("read /proc/self/cgroup")?;
        let (version, parent) = current(&memberships).ok_or("this process is in no cgroup")?;
        let own = parent.join(format!("ottla-bench-{}", process::id()));
        fs::create_dir(&own).doing(format_args!("create {}", own.display()))?;
        let mut limit = WriteLimit { parent, own, enabled_io: false, version };
        join(&limit.own)?;
        match version {
            Version::V1 => {
                set(&limit.own, "blkio.throttle.write_bps_device", &format!("{disk} {bytes_per_s}"))?;
                if let Some(writes) = rates.writes_per_s {
                    set(&limit.own, "blkio.throttle.write_iops_device", &format!("{disk} {writes}"))?;
                }
            }
            Version::V2 => {
                if !limit.own.join("io.max").exists() {
                    // The kernel refuses this while the parent has processes of its own.
                    set(&limit.parent, "cgroup.subtree_control", "+io")?;
                    limit.enabled_io = true;
                }
                let writes = rates.writes_per_s.map_or("max".to_owned(), |writes| writes.to_string());
                set(&limit.own, "io.max", &format!("{disk} wbps={bytes_per_s} wiops={writes}"))?;
            }
        }
        Ok(limit)
    }

    fn leave(&self) -> Result<()> {
        if self.enabled_io {
            set(&self.parent, "cgroup.subtree_control", "-io")?;
        }
        join(&self.parent)?;
        fs::remove_dir(&self.own).doing("remove it")
    }
}

impl Drop for WriteLimit {
    fn drop(&mut self) {
        if let Err(failure) = self.leave() {
            eprintln!("the cgroup {} remains: {failure}", self.own.display());
        }
    }
}

fn join(cgroup: &Path) -> Result<()> {
    set(cgroup, "cgroup.procs", &process::id().to_string())
}

/// Writes to a control file, which must exist.
fn set(cgroup: &Path, file: &str, value: &str) -> Result<()> {
    let path = cgroup.join(file);
    let written = fs::metadata(&path).and_then(|_| fs::write(&path, value));
    written.doing(format_args!("write {value:?} to {}", path.display()))
}

/// The cgroup that controls the I/O of a process, from its file `cgroup` in /proc.
fn current(memberships: &str) -> Option<(Version, PathBuf)> {
    let find = |version, controller: &str| {
        let start = format!("{controller}:/");
        let path = memberships.lines().find_map(|line| line.split_once(':')?.1.strip_prefix(&start))?;
        Some((version, Path::new("/sys/fs/cgroup").join(controller).join(path)))
    };
    find(Version::V1, "blkio").or_else(|| find(Version::V2, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hierarchy_that_controls_io_is_found() {
        assert_eq!(current("7:blkio:/a\n0::/b\n"), Some((Version::V1, "/sys/fs/cgroup/blkio/a".into())));
        assert_eq!(current("0::/b/c.scope\n"), Some((Version::V2, "/sys/fs/cgroup/b/c.scope".into())));
        assert_eq!(current("1:cpu:/\n"), None);
    }
}
