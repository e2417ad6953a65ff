//! The pages of the state database and of its journal, for their verification and for a salvage.

use std::{
    fs,
    sync::{Arc, LazyLock},
};

use ottla_client::block_on;
use ottla_records::{ProducerId, TimestampMs};
use ottla_storage::TopicStore;
use ottla_storage_local::{STATE_FILE, StateDb};
use ottla_storage_state::{FRAME, FRAME_HEADER, FoundLogs, HEADER, PAGE, Salvage, Trailer, checksum, number};

const JOURNAL_FILE: &str = "state.db-wal";
/// A database from before the checksums.
const WITHOUT_TRAILERS: &[u8] = include_bytes!("../../../internal/storage/local/tests/golden/v4/state.db");

/// The same database and its journal, after the migration and some commits.
static WITH_TRAILERS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(STATE_FILE), WITHOUT_TRAILERS).unwrap();
    let db = StateDb::open(&dir.path().join(STATE_FILE), Arc::new(|_| {})).unwrap();
    for _ in 0..3 {
        block_on(db.reserve_producer_ids(1, ProducerId(0))).unwrap();
    }
    [STATE_FILE, JOURNAL_FILE].map(|name| fs::read(dir.path().join(name)).unwrap())
});

pub fn without_trailers(input: &[u8]) -> bool {
    read(&changed(WITHOUT_TRAILERS, input), &[])
}

/// The checksums are corrected, unless the length of the input is odd.
pub fn with_trailers(input: &[u8]) -> bool {
    let mut both = changed(&WITH_TRAILERS.concat(), input);
    let (database, frames) = both.split_at_mut(WITH_TRAILERS[0].len());
    if input.len().is_multiple_of(2) {
        database.as_chunks_mut().0.iter_mut().zip(1..).for_each(|(page, number)| renew_trailer(page, number));
        let mut sums = checksum([0; 2], &frames[..24]);
        frames[24..HEADER].copy_from_slice(sums.map(u32::to_be_bytes).as_flattened());
        for frame in frames[HEADER..].as_chunks_mut::<FRAME>().0 {
            let (header, page) = frame.split_last_chunk_mut().unwrap();
            renew_trailer(page, number(header, 0));
            sums = checksum(checksum(sums, &header[..8]), page);
            header[16..FRAME_HEADER].copy_from_slice(sums.map(u32::to_be_bytes).as_flattened());
        }
    }
    read(database, frames)
}

fn renew_trailer(page: &mut [u8; PAGE], number: u32) {
    *page = Trailer::unverified(page).put_on(page, number);
}

/// A whole database is too long for an input. So the input lists changes: three bytes for a position, and its new byte.
fn changed(original: &[u8], input: &[u8]) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for &[high, middle, low, byte] in input.as_chunks::<4>().0 {
        bytes[u32::from_be_bytes([0, high, middle, low]) as usize % original.len()] = byte;
    }
    bytes
}

fn read(database: &[u8], frames: &[u8]) -> bool {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(STATE_FILE), database).unwrap();
    if !frames.is_empty() {
        fs::write(dir.path().join(JOURNAL_FILE), frames).unwrap();
    }
    let is_salvaged = Salvage::read(dir.path(), &FoundLogs::default(), TimestampMs(0)).is_ok();
    StateDb::check(&dir.path().join(STATE_FILE)).is_ok_and(|problems| problems.is_empty()) && is_salvaged
}
