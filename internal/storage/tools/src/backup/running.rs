//! The file that tells a copy of a data directory from its original.
//!
//! The file contains its own birth time, and a copy of it is born later. It stays after a clean stop, because the original may run
//! again before somebody puts the copy back. Inodes would not do: some file systems number them anew at each mount, and others
//! give the inode of a removed file to the next one.
//!
//! The file is never synced, and a missing or damaged one proves nothing.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::Path,
};

use ottla_records::crc::crc32c;
use ottla_storage_files::{disk::unless_missing, file_names::RUNNING_FILE};

const FORMAT: &str = "ottla-running-1";
/// The line is shorter than this.
const LINE_BYTES_MAX: u64 = 128;

/// Marks a directory that the caller has locked. Each call makes a new file, so that copying an older one over it shows too.
pub fn mark_running(dir: &Path) -> io::Result<()> {
    unmark_running(dir)?;
    let mut file = File::create_new(dir.join(RUNNING_FILE))?;
    birth_time(&file).map_or(Ok(()), |born| file.write_all(line(born).as_bytes()))
}

pub fn unmark_running(dir: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(dir.join(RUNNING_FILE))).map(drop)
}

/// Whether the directory was copied since a broker last started on it.
pub fn is_copied_directory(dir: &Path) -> bool {
    let compare = || {
        let file = File::open(dir.join(RUNNING_FILE)).ok()?;
        let mut text = String::new();
        (&file).take(LINE_BYTES_MAX).read_to_string(&mut text).ok()?;
        let noted = text.split(' ').nth(1)?.parse().ok().filter(|noted| line(*noted) == text)?;
        Some(birth_time(&file)? != noted)
    };
    compare().unwrap_or(false)
}

fn line(born: i128) -> String {
    let text = format!("{FORMAT} {born}");
    format!("{text} {:08x}\n", crc32c(text.as_bytes()))
}

/// In nanoseconds since 1970, if the file system has it. The standard library does not ask for it with every C library.
#[cfg(target_os = "linux")]
fn birth_time(file: &File) -> Option<i128> {
    use rustix::fs::{AtFlags, StatxFlags, statx};
    let about = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let born = i128::from(about.stx_btime.tv_sec) * 1_000_000_000 + i128::from(about.stx_btime.tv_nsec);
    (about.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(born)
}

#[cfg(not(target_os = "linux"))]
fn birth_time(file: &File) -> Option<i128> {
    file.metadata()
        .ok()?
        .created()
        .ok()?
        .duration_since(std::time::UNIX_EPOCH)
        .ok()?
        .as_nanos()
        .try_into()
        .ok()
}
