//! Keeps the page cache of the brokers' cgroup full, as on a server that has run for a day.
//!
//! A virtual machine with a balloon returns free memory to its host, and the next use of such a page is slow.
//! In a full cgroup, the kernel reuses the oldest pages at once instead.
//!
//! Invariant: the *filler* is a file of holes, and each of its pages is read once. So it needs no disk, and the
//! kernel evicts it before the newer pages of a broker.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
    process::Command,
};

use ottla_bench_harness::{
    failure::{Doing, Result},
    launcher::{die_with_parent, enter_cgroups},
};

use crate::cgroup::Cgroups;

/// The only argument of the process that reads the filler.
pub const FLAG: &str = "--read-filler";
/// A broker's memory without `--machine`. A burst of 1 GB fits into a quarter of it, also beside Kafka's heap.
const MEMORY_BYTES: u64 = 8 << 30;
/// A cgroup with less room is full.
const ROOM_MIN: u64 = 2 << 20;
/// A kernel that evicts idle pages, for example with DAMON, frees memory during a slow filling. So it is repeated.
const FILLINGS_MAX: u32 = 4;

/// The file whose pages fill the cache. It has no name, so it ends with the benchmark.
pub struct Filler(File);

impl Filler {
    /// Creates the file in `dir`, and fills the cache for the first time.
    pub fn create(dir: &Path, cgroups: &Cgroups) -> Result<Filler> {
        let path = dir.join("filler");
        let file = File::options().read(true).write(true).create_new(true).open(&path);
        let filler = Filler(file.doing(path.display())?);
        fs::remove_file(&path).doing(path.display())?;
        filler.fill(cgroups)?;
        if cgroups.free_memory()? > cgroups.memory_limit()? / 8 * 7 {
            return Err("this file system does not keep holes in the page cache".into());
        }
        Ok(filler)
    }

    /// Fills only the free memory, so that the pages of the broker stay.
    pub fn fill(&self, cgroups: &Cgroups) -> Result<()> {
        let mut room = cgroups.free_memory()?;
        if room < ROOM_MIN {
            return Ok(());
        }
        let tolerated = cgroups.memory_limit()? / 32;
        for _ in 0..FILLINGS_MAX {
            self.read(cgroups, room)?;
            room = cgroups.free_memory()?;
            if room <= tolerated {
                return Ok(());
            }
        }
        eprintln!("the page cache is not full: {} MiB stay free", room >> 20);
        Ok(())
    }

    fn read(&self, cgroups: &Cgroups, room: u64) -> Result<()> {
        let grown =
            self.0.metadata().and_then(|it| self.0.set_len(it.len() + room.next_multiple_of(ROOM_MIN)));
        grown.doing("extend the filler")?;
        // A page belongs to the cgroup of the process that reads it. Each reader continues where the last ended.
        let mut reader = Command::new("/proc/self/exe");
        reader.arg(FLAG).stdin(self.0.try_clone().doing("share the filler")?);
        enter_cgroups(die_with_parent(&mut reader), cgroups.member_lists()?);
        let status = reader.status().doing("fill the page cache")?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("filling the page cache failed ({status})").into())
        }
    }
}

/// The memory of a broker without `--machine`, in bytes. It leaves half of the machine to the clients.
pub fn memory_bytes() -> Result<u64> {
    let total = ottla_bench_harness::machine::memory_bytes().doing("read the size of the memory")?;
    Ok(MEMORY_BYTES.min((total / 2) >> 20 << 20))
}

/// Reads the standard input to its end.
///
/// `io::copy` would splice. That marks a large page as used several times, and the kernel would then keep it.
pub fn read_filler() -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    while io::stdin().read(&mut buffer)? > 0 {}
    Ok(())
}
