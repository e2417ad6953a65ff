//! Repairs after random damage.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ottla_storage::{Random, SeededRandom, Storage, gaps::SKIPPED_OFFSETS};
use ottla_storage_tools::{
    inspect::{self, Impact, Problem},
    repair::Repair,
};
use ottla_sweep::amount;

use super::{
    files::{change, wal_records},
    killed::{Killed, NAMES, assert_kept, listed, logs, next_offset, read_all},
};
use crate::fixture::{contents, try_open};

/// Damages random files. The variable `OTTLA_REPAIRS` sets how often.
#[tokio::test]
async fn random_damage_can_be_repaired() {
    let killed = Killed::with_records(33).await;
    let count = amount("OTTLA_REPAIRS", 2, 4);
    for seed in 0..count {
        let random = SeededRandom::new(seed);
        let dir = killed.copy();
        let newest = wal_records(dir.path()).pop().unwrap().path;
        let newest_bytes = fs::read(&newest).unwrap();
        let what = damage_randomly(dir.path(), &random);
        // A start cannot tell a lost end of the write-ahead log from one that was never written.
        let has_end = fs::read(&newest).is_ok_and(|bytes| bytes == newest_bytes);
        let what = format!("seed {seed}: {what}");
        let before = contents(dir.path());
        let repair = match Repair::plan(dir.path()) {
            // The version in the header of a checkpoint has no checksum.
            Err(error) if error.to_string().contains("newer version") => continue,
            repair => repair.unwrap_or_else(|error| panic!("{what}: {error}")),
        };
        let text = repair.to_string();
        if let Some(kept) = repair.apply().unwrap_or_else(|error| panic!("{what}: {error}")) {
            assert_kept(dir.path(), &kept, &before, &what);
            assert_readable(dir.path(), &format!("{what}\n{text}"));
        }
        let lost = listed(&text);
        let store = try_open(dir.path()).unwrap_or_else(|error| panic!("{what}: {error}\n{text}"));
        for (index, log) in logs(&store).iter().enumerate() {
            let found = read_all(log).await;
            let bounds = log.bounds();
            for (offset, record) in &killed.content[index] {
                let is_expected = !lost[index].contains(offset) && *offset >= bounds.log_start.0;
                // Without a trace of the last records, the log may end early.
                let is_expected = is_expected && *offset < bounds.high_watermark.0 % SKIPPED_OFFSETS;
                let name = NAMES[index];
                assert!(
                    found.get(offset) == is_expected.then_some(record),
                    "{what}: {name} at {offset}\n{text}"
                );
            }
            let is_whole = bounds.high_watermark.0 == next_offset(&text, index).unwrap_or(killed.ends[index]);
            assert!(
                is_whole || !has_end,
                "{what}: {} ends at {}\n{text}",
                NAMES[index],
                bounds.high_watermark
            );
        }
        store.close().await.unwrap();
        assert_readable(dir.path(), &format!("{what}\n{text}"));
    }
}

/// Checks that a broker starts and can read every record. It rebuilds indexes by itself.
fn assert_readable(dir: &Path, what: &str) {
    let mut report = |problem: &Problem| assert_eq!(problem.impact, Impact::Rebuilt, "{what}: {problem}");
    inspect::check(dir, &mut report).unwrap();
}

/// Damages one to three files. Returns what it did.
fn damage_randomly(dir: &Path, random: &SeededRandom) -> String {
    let below = |limit: usize| random.next_u64() as usize % limit.max(1);
    let mut done = String::new();
    for _ in 0..1 + below(3) {
        let part = ["wal", "checkpoint", "logs/1", "logs/2"][below(4)];
        let paths: Vec<PathBuf> = contents(&dir.join(part)).into_keys().collect();
        let Some(path) = paths.get(below(paths.len())) else { continue };
        let len = fs::metadata(path).unwrap().len() as usize;
        let at = below(len);
        let name = path.strip_prefix(dir).unwrap().display();
        match below(6) {
            0 => {
                fs::remove_file(path).unwrap();
                done += &format!("{name} removed; ");
            }
            1 => {
                change(path, |bytes| bytes.truncate(at));
                done += &format!("{name} cut at {at}; ");
            }
            2 => {
                let end = len.min(at + below(20_000));
                change(path, |bytes| bytes[at..end].fill(0));
                done += &format!("{name} zero from {at} to {end}; ");
            }
            _ if len > 0 => {
                change(path, |bytes| bytes[at] ^= 1 << below(8));
                done += &format!("{name} flipped at {at}; ");
            }
            _ => {}
        }
    }
    done
}
