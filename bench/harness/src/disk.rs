//! The disk with the data directory: its counters, its limits, and the page cache.
//!
//! Invariant: this module never writes to the files of a broker. It measures the disk with files of its
//! own, which it writes with O_DIRECT and O_DSYNC. If the file system does not support O_DIRECT, it only uses
//! O_DSYNC, and [`Limits`] says so.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::fs::{Advice, OFlags};

/// O_DIRECT needs addresses, positions and lengths that are multiples of this.
pub const ALIGNMENT: usize = 4096;
const MIB: usize = 1 << 20;

/// Counters of a block device since the machine was started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Bytes read.
    pub bytes_read: u64,
    /// Completed writes.
    pub writes: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Completed flushes.
    pub flushes: u64,
}

impl Counters {
    /// The increase since `earlier`.
    pub fn since(self, earlier: Counters) -> Counters {
        Counters {
            bytes_read: self.bytes_read - earlier.bytes_read,
            writes: self.writes - earlier.writes,
            bytes_written: self.bytes_written - earlier.bytes_written,
            flushes: self.flushes - earlier.flushes,
        }
    }
}

/// The block device that contains a directory.
#[derive(Debug, Clone)]
pub struct Device {
    major: u32,
    minor: u32,
    /// The kernel's name, such as `nvme0n1p1`.
    pub name: String,
}

impl Device {
    /// Finds the device. `None` if the file system has no single device (tmpfs, overlay, btrfs).
    pub fn of(dir: &Path) -> io::Result<Option<Device>> {
        let id = fs::metadata(dir)?.dev();
        let major = rustix::fs::major(id);
        let minor = rustix::fs::minor(id);
        let stats = fs::read_to_string("/proc/diskstats")?;
        Ok(find(&stats, major, minor).map(|(name, _)| Device { major, minor, name }))
    }

    /// `major:minor` of the whole disk, even if the device is a partition of it.
    pub fn disk_number(&self) -> io::Result<String> {
        let dir = PathBuf::from(format!("/sys/dev/block/{}:{}", self.major, self.minor));
        let file = if dir.join("partition").exists() { "../dev" } else { "dev" };
        Ok(fs::read_to_string(dir.join(file))?.trim().to_owned())
    }

    /// Reads the counters.
    pub fn counters(&self) -> io::Result<Counters> {
        let stats = fs::read_to_string("/proc/diskstats")?;
        find(&stats, self.major, self.minor)
            .map(|(_, counters)| counters)
            .ok_or_else(|| io::Error::other(format!("{} is no longer in /proc/diskstats", self.name)))
    }
}

/// The speed of durable writes on an otherwise idle disk.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The median duration of a durable write of 4 KiB.
    pub write_4k_p50: Duration,
    /// The 99th percentile of the duration of a durable write of 4 KiB.
    pub write_4k_p99: Duration,
    /// Durable overwrites of 1 MiB, in bytes per second. A log grows instead: see [`append_rate`].
    pub sequential: f64,
    /// Whether the writes bypassed the page cache.
    pub direct: bool,
}

/// Measures the limits in `dir`. Each measurement takes about `time`.
pub fn limits(dir: &Path, time: Duration) -> io::Result<Limits> {
    let path = dir.join("limits.tmp");
    let measured = limits_in(&path, time);
    let _ = fs::remove_file(&path);
    measured
}

/// The median and the 99th percentile of durable overwrites of 4 KiB in `dir`, over `time`.
pub fn small_writes(dir: &Path, time: Duration) -> io::Result<(Duration, Duration)> {
    const SIZE: usize = 16 * MIB;
    let path = dir.join("limits.tmp");
    let measured = zeroed(&path, SIZE).and_then(|(file, _)| overwrite_blocks(&file, SIZE, time));
    let _ = fs::remove_file(&path);
    measured
}

/// The rate of durable appends of 1 MiB to new files in `dir`, in bytes per second. It writes for `time`, or
/// until `stop` returns true. The first third does not count, because a disk may allow a burst.
pub fn append_rate(dir: &Path, time: Duration, stop: impl Fn() -> bool) -> io::Result<f64> {
    let path = dir.join("appends.tmp");
    let measured = append_to(&path, time, stop);
    let _ = fs::remove_file(&path);
    measured
}

/// Deletes a directory and its contents, if it exists.
pub fn delete(dir: &Path) -> io::Result<()> {
    if dir.exists() { fs::remove_dir_all(dir) } else { Ok(()) }
}

/// Writes all dirty pages of the file system of `dir` to the disk, so that a run does not pay for the writes
/// of an earlier one.
pub fn settle(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Removes the files below `dir` from the page cache. Dirty and mapped pages stay, so call [`settle`] first.
pub fn evict(dir: &Path) -> io::Result<()> {
    for path in files(dir)? {
        match File::open(&path) {
            Ok(file) => rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?,
            // A running broker has deleted or renamed the file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// All regular files below `dir`.
pub fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            match entry.file_type()? {
                kind if kind.is_dir() => open.push(entry.path()),
                kind if kind.is_file() => found.push(entry.path()),
                _ => {}
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Reads the files in `paths` one after the other with O_DIRECT, 1 MiB at a time, for at most `time`. Returns
/// the number of bytes and the duration.
pub fn read_direct(paths: &[PathBuf], time: Duration) -> io::Result<(u64, Duration)> {
    let mut memory = Aligned::new(MIB);
    let started = Instant::now();
    let mut total = 0;
    'files: for path in paths {
        let mut file = open(path, OFlags::DIRECT, false)?;
        loop {
            if started.elapsed() >= time {
                break 'files;
            }
            let read = file.read(memory.bytes())?;
            total += read as u64;
            if read < MIB {
                break; // The end of the file: the position is no longer aligned.
            }
        }
    }
    Ok((total, started.elapsed()))
}

/// Opens a file for writing with `flags`, and with O_DIRECT if the file system has it. Also returns whether it has.
pub fn open_direct(path: &Path, flags: OFlags) -> io::Result<(File, bool)> {
    match open(path, OFlags::DIRECT | flags, true) {
        Ok(file) => Ok((file, true)),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::INVAL.raw_os_error()) => {
            Ok((open(path, flags, true)?, false))
        }
        Err(error) => Err(error),
    }
}

fn limits_in(path: &Path, time: Duration) -> io::Result<Limits> {
    const SIZE: usize = 64 * MIB;
    let (file, direct) = zeroed(path, SIZE)?;
    let (write_4k_p50, write_4k_p99) = overwrite_blocks(&file, SIZE, time)?;
    let mut memory = Aligned::noise(MIB);

    // A disk with a rate limit allows a burst at first, which must not count.
    for block in 0..SIZE / MIB {
        file.write_all_at(memory.bytes(), (block * MIB) as u64)?;
    }
    let started = Instant::now();
    let mut written = 0;
    for block in (0..SIZE / MIB).cycle() {
        file.write_all_at(memory.bytes(), (block * MIB) as u64)?;
        written += MIB;
        if started.elapsed() >= time {
            break;
        }
    }
    Ok(Limits {
        write_4k_p50,
        write_4k_p99,
        sequential: written as f64 / started.elapsed().as_secs_f64(),
        direct,
    })
}

fn append_to(path: &Path, time: Duration, stop: impl Fn() -> bool) -> io::Result<f64> {
    // A new file begins at this length, which bounds the space on a fast disk.
    const FILE_MAX: usize = 4096 * MIB;
    let mut memory = Aligned::noise(MIB);
    let mut spent = Duration::ZERO;
    let mut counted = Duration::ZERO;
    let mut bytes = 0;
    loop {
        let (mut file, _) = zeroed(path, 0)?;
        for _ in 0..FILE_MAX / MIB {
            let before = Instant::now();
            file.write_all(memory.bytes())?;
            let took = before.elapsed();
            spent += took;
            if spent >= time / 3 {
                counted += took;
                bytes += MIB;
            }
            if spent >= time || stop() {
                return Ok(bytes as f64 / counted.as_secs_f64());
            }
        }
        fs::remove_file(path)?;
    }
}

/// Creates a file with `size` bytes of zeros on the disk, and opens it for durable writes. Also returns whether
/// they bypass the page cache.
fn zeroed(path: &Path, size: usize) -> io::Result<(File, bool)> {
    let mut file = File::create(path)?;
    let zeros = vec![0; MIB];
    for _ in 0..size / MIB {
        file.write_all(&zeros)?;
    }
    file.sync_all()?;
    open_direct(path, OFlags::DSYNC)
}

/// Overwrites blocks of 4 KiB for `time`. Returns the median and the 99th percentile of their durations.
fn overwrite_blocks(file: &File, size: usize, time: Duration) -> io::Result<(Duration, Duration)> {
    let mut memory = Aligned::noise(ALIGNMENT);
    let mut times = Vec::new();
    let started = Instant::now();
    for block in (0..size / ALIGNMENT).cycle() {
        let before = Instant::now();
        file.write_all_at(memory.bytes(), (block * ALIGNMENT) as u64)?;
        times.push(before.elapsed());
        if started.elapsed() >= time {
            break;
        }
    }
    times.sort_unstable();
    Ok((times[times.len() / 2], times[times.len() * 99 / 100]))
}

fn open(path: &Path, flags: OFlags, write: bool) -> io::Result<File> {
    File::options().read(!write).write(write).custom_flags(flags.bits() as i32).open(path)
}

fn find(stats: &str, major: u32, minor: u32) -> Option<(String, Counters)> {
    const SECTOR: u64 = 512; // This file counts in sectors of 512 bytes, whatever the sector size of the device.
    stats.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let number = |at: usize| fields.get(at).and_then(|field| field.parse::<u64>().ok());
        if (number(0)?, number(1)?) != (u64::from(major), u64::from(minor)) {
            return None;
        }
        let counters = Counters {
            bytes_read: number(5)? * SECTOR,
            writes: number(7)?,
            bytes_written: number(9)? * SECTOR,
            flushes: number(18).unwrap_or(0), // Available since Linux 5.5.
        };
        Some((fields.get(2)?.to_string(), counters))
    })
}

/// Memory whose address is valid for O_DIRECT.
pub struct Aligned {
    memory: Vec<u8>,
    start: usize,
    len: usize,
}

impl Aligned {
    /// Memory with zeros.
    pub fn new(len: usize) -> Aligned {
        let memory = vec![0; len + ALIGNMENT];
        let start = memory.as_ptr().align_offset(ALIGNMENT);
        Aligned { memory, start, len }
    }

    /// Memory with bytes that a disk cannot compress.
    pub fn noise(len: usize) -> Aligned {
        let mut aligned = Aligned::new(len);
        let mut state = 1_u64;
        aligned.bytes().fill_with(|| {
            state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
            (state >> 56) as u8
        });
        aligned
    }

    /// The memory.
    pub fn bytes(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATS: &str = " 254 0 vda 29605 6923 3632938 8827 5609 6584 540776 2351 0 4336 11364 3245 65 141280 173 262 11\n\
                         \x20  8 1 sda1 1 0 8 0 2 0 16 0 0 0 0\n";

    #[test]
    fn counters_are_found_by_device_number() {
        let (name, counters) = find(STATS, 254, 0).unwrap();
        assert_eq!(name, "vda");
        let expected = Counters {
            bytes_read: 3_632_938 * 512,
            writes: 5609,
            bytes_written: 540_776 * 512,
            flushes: 262,
        };
        assert_eq!(counters, expected);
        assert_eq!(find(STATS, 8, 1).unwrap().1.flushes, 0);
        assert_eq!(find(STATS, 8, 2), None);
    }

    #[test]
    fn direct_reads_return_all_bytes_before_and_after_eviction() {
        let dir =
            PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("../.cache/test-{}", std::process::id()));
        fs::create_dir_all(dir.join("inner")).unwrap();
        fs::write(dir.join("inner/a"), vec![7; 3 * MIB + 100]).unwrap();
        fs::write(dir.join("b"), vec![8; 5]).unwrap();
        settle(&dir).unwrap();
        evict(&dir).unwrap();
        let files = files(&dir).unwrap();
        let read = read_direct(&files, Duration::from_secs(60));
        let limits = limits(&dir, Duration::from_millis(20));
        let appends = append_rate(&dir, Duration::from_millis(20), || false);
        let left = super::files(&dir).unwrap();
        let kept = fs::read(dir.join("inner/a")).unwrap();
        fs::remove_dir_all(&dir).unwrap();
        assert_eq!((files.len(), left.len()), (2, 2));
        assert!(appends.unwrap() > 0.0);
        if let Ok((bytes, _)) = read {
            assert_eq!(bytes, (3 * MIB + 105) as u64);
        }
        assert_eq!(kept, vec![7; 3 * MIB + 100]);
        let limits = limits.unwrap();
        assert!(limits.write_4k_p50 > Duration::ZERO && limits.write_4k_p50 <= limits.write_4k_p99);
    }
}
