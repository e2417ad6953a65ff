//! Tests flipped bits: one bit of one file in a closed data directory is wrong. The start and a full read
//! must return exactly what was acknowledged, or an error that names the file. They must never return other
//! data or panic.
//!
//! `OTTLA_FLIPS=100000 cargo test --release -p ottla-storage-local flips::` tries more bits.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_conformance as conformance;
use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::{Disk, Log, LogSettings, Random, ReadError, ReadRequest, SeededRandom};
use ottla_storage_local::{KnownLogs, LocalLog, Options, Sorting};
use ottla_sweep::{amount, sample_or_full};
use ottla_testing_internal::{Image, SimDisk};

use crate::harness::{Store, batch};

const ROOT: &str = "/data";
const LOGS: u64 = 2;

fn options(sorting: Sorting) -> Options {
    Options {
        sorting,
        arena_bytes: 16 << 20,
        wal_file_bytes: 32 << 10,
        run_bytes: 16 << 10,
        direct_min_bytes: 8 << 10,
        unread_cached_bytes: 32 << 10,
        wal_max: Some(128 << 10),
        checkpoint_interval: Duration::ZERO,
        readers: 1,
        ..Options::default()
    }
}

fn known() -> KnownLogs {
    KnownLogs { live: (1..=LOGS).map(LogId).collect(), deleting: HashSet::new(), next: None }
}

fn open_log(store: &Store, id: u64) -> Arc<LocalLog> {
    let settings =
        LogSettings { segment_bytes: 16 << 10, index_interval_bytes: 1024, ..LogSettings::default() };
    store.store.open_log(LogId(id), settings)
}

/// A closed data directory, and the acknowledged batches of each log by base offset, as a reader gets them.
struct Rest {
    /// For the starts on this directory.
    sorting: Sorting,
    image: Image,
    logs: Vec<Vec<(i64, Bytes)>>,
    /// The log of the last append before a kill. Only this append may be mistaken for a torn one.
    last: Option<u64>,
}

async fn read(log: &Arc<LocalLog>, offset: i64) -> Result<Bytes, ReadError> {
    let request = ReadRequest::new(Offset(offset), 1);
    let read = match log.read_now(request)? {
        Some(read) => read,
        None => log.clone().read(request).await?,
    };
    Ok(conformance::bytes(&read))
}

/// Writes in two runs of the store. The last one is closed cleanly or killed.
async fn rest(in_order: bool, sorting: Sorting) -> Rest {
    let disk = SimDisk::recording(Path::new(ROOT));
    let mut bases = vec![Vec::new(); LOGS as usize];
    let mut rest = None;
    for incarnation in 0..2_u64 {
        let seals = incarnation == 1 && sorting != Sorting::ByLoad;
        let options = options(if seals { Sorting::Never } else { Sorting::ByLoad });
        let mut store = Store::on(Arc::new(disk.clone()), Path::new(ROOT), &known(), &options).unwrap();
        let logs: Vec<_> = (1..=LOGS).map(|id| open_log(&store, id)).collect();
        let mut last = 0;
        for number in 0..90_u64 {
            let random = SeededRandom::new(incarnation << 32 | number);
            let value = "v".repeat(random.next_u64() as usize % 2000);
            last = random.next_u64() % LOGS;
            let records = 1 + random.next_u64() as usize % 3;
            let appended = store
                .append(&logs[last as usize], batch(&format!("{incarnation}-{number}:{value}"), records))
                .await;
            bases[last as usize].push(appended.unwrap().base_offset.0);
        }
        let mut there = Vec::new();
        for (log, bases) in logs.iter().zip(&bases) {
            let mut batches = Vec::new();
            for base in bases {
                batches.push((*base, read(log, *base).await.unwrap()));
            }
            there.push(batches);
        }
        let killed = disk.image();
        store.close();
        let image = if in_order { disk.image() } else { killed };
        rest = Some(Rest { sorting, image, logs: there, last: (!in_order).then_some(last + 1) });
    }
    rest.unwrap()
}

/// Flips a bit and compares. Returns `Ok(true)` if the damage was noticed.
async fn flip(rest: &Rest, path: &Path, bit: usize) -> Result<bool, String> {
    let mut image = rest.image.clone();
    let inode = image.names[path].unwrap();
    image.contents.get_mut(&inode).unwrap()[bit / 8] ^= 1 << (bit % 8);
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::from_image(image));
    let store = match Store::on(disk, Path::new(ROOT), &known(), &options(rest.sorting)) {
        Ok(store) => store,
        Err(error) => return named(&error.to_string(), path),
    };
    let [is_wal, is_directory] =
        ["wal", "directory"].map(|kind| path.extension().is_some_and(|it| it == kind));
    let mut noticed = false;
    for id in 1..=LOGS {
        let log = open_log(&store, id);
        let batches = &rest.logs[id as usize - 1];
        let end = log.bounds().high_watermark.0;
        let tail_is_torn = Some(id) == rest.last && is_wal;
        let may_end_at = batches.last().filter(|_| tail_is_torn).map(|(base, _)| *base);
        for (base, expected) in batches {
            if *base >= end {
                if Some(end) == may_end_at {
                    noticed = true;
                    continue;
                }
                return Err(format!("log {id} ends at {end}, {base} is lost"));
            }
            match read(&log, *base).await {
                Ok(got) if got == expected => {}
                Ok(_) => return Err(format!("log {id} gives other bytes at {base}")),
                // Sorting moves the damage into a segment.
                Err(ReadError::Damaged { .. }) if is_wal && rest.sorting == Sorting::Random => noticed = true,
                Err(ReadError::Damaged { detail, .. }) if !is_directory => noticed |= named(&detail, path)?,
                Err(other) => return Err(format!("log {id} at {base}: {other}")),
            }
        }
    }
    noticed |= is_directory && !store.store.conditions().cases("disk-unreliable").is_empty();
    store.try_close().or_else(|fault| named(&fault, path).map(|_| ()))?;
    Ok(noticed)
}

/// Returns `Ok` if the error names the file. For the write-ahead log its directory is enough, because a file
/// without a header counts as missing.
fn named(error: &str, path: &Path) -> Result<bool, String> {
    let stem = path.file_stem().unwrap().to_str().unwrap();
    let dir = path.parent().unwrap().to_str().unwrap();
    let names = error.contains(stem) || (dir.ends_with("wal") && error.contains(dir));
    if names { Ok(true) } else { Err(format!("an error that does not name the file: {error}")) }
}

/// The kinds of files, and whether some flips in them must be noticed. An index is only a hint, and nothing
/// reads the time index.
const KINDS: [(&str, bool); 5] =
    [("wal", true), ("checkpoint", true), ("log", true), ("index", false), ("timeindex", false)];

fn paths<'a>(rest: &'a Rest, kind: &'a str) -> Vec<&'a PathBuf> {
    let is_kind = |path: &&PathBuf| path.extension().is_some_and(|extension| extension == kind);
    let files = rest.image.names.iter().filter(|(_, inode)| inode.is_some()).map(|(path, _)| path);
    files.filter(is_kind).collect()
}

fn flip_in_all_kinds(in_order: bool, sorting: Sorting) {
    let each: usize = amount("OTTLA_FLIPS", 2, 8);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let rest = rest(in_order, sorting).await;
        for (kind, shows) in
            KINDS.into_iter().chain((sorting != Sorting::ByLoad).then_some(("directory", true)))
        {
            let paths = paths(&rest, kind);
            assert!(!paths.is_empty(), "there is no .{kind} file");
            let random = SeededRandom::new(5);
            let mut noticed = 0;
            for tried in 0..each.max(40) {
                // A few flips may all hit unused bytes, so a short run goes on until one is noticed.
                if tried >= each && (!shows || noticed > 0) {
                    break;
                }
                let path = paths[random.next_u64() as usize % paths.len()];
                let len = rest.image.contents[&rest.image.names[path].unwrap()].len();
                if len == 0 {
                    continue;
                }
                // Half of the flips hit the start of a block, where headers are. Otherwise few would.
                let block = random.next_u64() as usize % len.div_ceil(4096) * 4096;
                let byte = match random.next_u64() % 2 {
                    0 => (block + random.next_u64() as usize % 128).min(len - 1),
                    _ => random.next_u64() as usize % len,
                };
                let bit = byte * 8 + random.next_u64() as usize % 8;
                match flip(&rest, path, bit).await {
                    Ok(shown) => noticed += usize::from(shown),
                    Err(what) => {
                        panic!("bit {bit} of {}, clean shutdown {in_order}: {what}", path.display())
                    }
                }
            }
            assert!(!shows || noticed > 0, "no flipped bit in .{kind} files was noticed");
        }
    });
}

#[test]
fn flipped_bits_after_a_kill_never_give_wrong_data() {
    flip_in_all_kinds(false, Sorting::ByLoad);
}

#[test]
fn flipped_bits_after_a_stop_in_order_never_give_wrong_data() {
    flip_in_all_kinds(true, Sorting::ByLoad);
}

#[test]
fn flipped_bits_in_sealed_files_never_give_wrong_data() {
    flip_in_all_kinds(false, Sorting::Never);
    flip_in_all_kinds(true, Sorting::Random);
}

/// No checksum covers the base offset of a batch either, but a wrong one leaves a gap.
#[test]
fn a_flipped_offset_in_a_segment_is_noticed() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let rest = rest(true, Sorting::ByLoad).await;
        let mut flips = Vec::new();
        for path in paths(&rest, "log") {
            let bytes = &rest.image.contents[&rest.image.names[path].unwrap()];
            let mut at = 0;
            while at < bytes.len() {
                flips.extend([0, 1].map(|bit| (path, at, bit)));
                at += BatchHeader::parse(&bytes[at..]).unwrap().length;
            }
        }
        for (path, at, bit) in flips.into_iter().step_by(sample_or_full(23, 1)) {
            let low_byte = at + 7;
            if let Err(what) = flip(&rest, path, low_byte * 8 + bit).await {
                panic!("the offset of the batch at {at} of {}, bit {bit}: {what}", path.display());
            }
        }
    });
}
