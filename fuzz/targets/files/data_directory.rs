//! The files of a single broker. The positions of the checksums are those in `docs/internals/formats`.

use std::{fs, io::IoSlice, path::Path, sync::Arc};

use ottla_records::{
    LogId, Offset, TimestampMs,
    crc::{crc32c, crc32c_append},
};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind, LogSettings};
use ottla_storage_files::{
    checkpoint::{self, Checkpoints},
    data_dir::{self, LENGTHS_FILE},
    disk,
    sealed::{self, SealedFile, Unsorted},
    segment::{self, Cleaned, Found, TxnIndex, Walk},
    wal::{self, FileHeader, RecordHeader},
    watermark::Watermark,
};
use ottla_storage_local::formats::{Progress, SealedFiles, read_entries};
use ottla_storage_state::TopicList;
use ottla_testing_internal::SimDisk;

use crate::with_batch_crcs;

const DIR: &str = "/data";
const FILE: &str = "/data/file";

pub fn wal_header(input: &[u8]) -> bool {
    let mut block = input.to_vec();
    block.resize(BLOCK, 0);
    let crc = crc32c(&block[12..56]);
    block[8..12].copy_from_slice(&crc.to_le_bytes());
    let Ok(header) = FileHeader::decode(&block) else { return false };
    header.encode(&mut block);
    assert_eq!(FileHeader::decode(&block), Ok(header));
    true
}

/// The input is a record without the zeros that fill its blocks.
pub fn wal_record(input: &[u8]) -> bool {
    let Some(header) = RecordHeader::peek(input) else { return false };
    let (directory, batches) = input.split_at(input.len().min(48 * (1 + header.entries as usize)));
    let mut bytes = vec![0; BLOCK];
    for part in [directory, batches] {
        bytes.extend(part);
        bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    }
    let crc = crc32c_append(crc32c(&[0; 8]), &directory[12..]);
    bytes[BLOCK + 8..BLOCK + 12].copy_from_slice(&crc.to_le_bytes());
    let file = FileHeader { sequence: header.file_sequence, ..FileHeader::default() };
    let mut salvaged = Vec::new();
    wal::salvage_records(&bytes, &file, |_, _, entries| salvaged.push(entries));
    let guessed = FileHeader::from_first_record(&bytes[BLOCK..], 0);
    let Some(record) = wal::read_record(&bytes[BLOCK..], &file, header.lsn) else { return false };
    assert_eq!(record.entries, salvaged[0]);
    assert_eq!(wal::find_later(&bytes, 0, &file, header.lsn), Some(BLOCK));
    assert!(wal::read_record(&bytes[BLOCK..], &guessed.unwrap(), header.lsn).is_some());
    true
}

/// The input is the only page of a directory from byte 12 on, without the zeros that fill it.
pub fn sealed_directory(input: &[u8]) -> bool {
    let mut page = [b"OTTLADIR\0\0\0\0".as_slice(), input].concat();
    page.resize(BLOCK, 0);
    let crc = crc32c_append(crc32c([1, 0].map(u64::to_le_bytes).as_flattened()), &page[12..]);
    page[8..12].copy_from_slice(&crc.to_le_bytes());
    let (disk, _) = stored(&page);
    disk.rename(FILE.as_ref(), &sealed::directory_path(DIR.as_ref(), 1)).unwrap();
    let files = SealedFiles::new(Arc::new(disk), DIR.into(), 1);
    files.set_list(&[SealedFile { sequence: 1, number: 1, len: 1 << 20, directory: 1 }]);
    let unsorted = Unsorted { end: Offset(100), bytes: 0, first_file: 1, last_file: 1, time: TimestampMs(0) };
    let mut next = Offset::ZERO;
    for batch in files.batches(LogId(1), unsorted, next).map_while(Result::ok) {
        assert!(batch.log == LogId(1) && (batch.base..batch.next).contains(&next));
        next = batch.next;
    }
    assert!(files.next_listed(LogId(1), unsorted, next).unwrap().is_none_or(|batch| batch.next > next));
    next > Offset::ZERO
}

pub fn checkpoint(input: &[u8]) -> bool {
    let mut bytes = input.to_vec();
    let mut at = 16;
    while let Some(len) = bytes.get(at..).and_then(|it| it.first_chunk().copied()).map(u32::from_le_bytes)
        && let Some(frame) = bytes.get_mut(at..at + 16 + len as usize)
    {
        let crc = crc32c(&frame[8..]);
        frame[4..8].copy_from_slice(&crc.to_le_bytes());
        at += frame.len();
    }
    let mut frames = Vec::new();
    let mut salvaged = Vec::new();
    let _ = checkpoint::salvage_frames(&bytes, FILE.as_ref(), |_, frame| salvaged.push(frame));
    if checkpoint::decode_frames(&bytes, FILE.as_ref(), |_, frame| frames.push(frame)).is_err() {
        return false;
    }
    assert_eq!(frames, salvaged);
    let disk = Arc::new(SimDisk::recording(DIR.as_ref()));
    let dir = Path::new(DIR).join("checkpoint");
    disk.create_dir(&dir).unwrap();
    let mut written = Checkpoints::load(disk.clone(), dir.clone()).unwrap();
    frames.into_iter().for_each(|frame| written.write(frame).unwrap());
    let read = Checkpoints::load(disk, dir).unwrap();
    assert_eq!(read.current().replay_from, written.current().replay_from);
    assert_eq!(read.current().sealed, written.current().sealed);
    true
}

pub fn segment(input: &[u8]) -> bool {
    let (_disk, file) = stored(&with_batch_crcs(input));
    let len = input.len() as u64;
    let mut walk = Walk::new(&*file, len, None).with_gaps(true);
    let mut end = 0;
    let mut has_batch = false;
    while let Some(found) = walk.next().unwrap() {
        has_batch |= matches!(found, Found::Batch { fault: None, .. });
        let (at, until) = match found {
            Found::Batch { at, header, .. } => (at, at + header.length as u64),
            Found::Gap { at, until, .. } => (at, until),
        };
        assert!(at == end && until > at);
        end = until;
    }
    assert_eq!(end, len);
    let settings = LogSettings { index_interval_bytes: 100, ..LogSettings::default() };
    read_entries(&*file, Offset::ZERO, len, &settings, true).unwrap();
    segment::has_gap(&*file, Offset::ZERO, Offset(100)).unwrap();
    has_batch
}

/// The input is a base offset, and then the entries of any index.
pub fn indexes(input: &[u8]) -> bool {
    let Some((base, entries)) = input.split_first_chunk() else { return false };
    let base = Offset(i64::from_be_bytes(*base));
    assert!(entries.as_chunks().0.iter().all(|it| segment::read_offset_entry(base, *it).0 >= base));
    assert!(entries.as_chunks().0.iter().all(|it| segment::read_time_entry(base, *it).1 >= base));
    let (disk, file) = stored(&[]);
    let aborted = Vec::from_iter(segment::entries(entries));
    TxnIndex::empty(base).append(&*file, &aborted).unwrap().check(&*file).unwrap();
    assert!(segment::entries(&disk::read_file(&disk, FILE.as_ref()).unwrap()).eq(aborted));
    true
}

pub fn cleaned(input: &[u8]) -> bool {
    Cleaned::read(&stored(&with_crc(input)).0, FILE.as_ref()).unwrap().is_some()
}

pub fn watermark(input: &[u8]) -> bool {
    Watermark::read(&stored(&with_crc(input)).0, FILE.as_ref()).unwrap().is_some()
}

pub fn segment_times(input: &[u8]) -> bool {
    segment::TimesEntry::decode(&with_crc(input)).is_some()
}

pub fn scrub(input: &[u8]) -> bool {
    Progress::decode(&with_crc(input)).is_some()
}

/// The input has the lines without their checksums.
pub fn topic_list(input: &[u8]) -> bool {
    let with_crc = |line: &[u8]| [format!("{:08x} ", crc32c(line)).as_bytes(), line, b"\n"].concat();
    let lines = Vec::from_iter(input.split(|byte| *byte == b'\n').flat_map(with_crc));
    format!("{:?}", TopicList::parse(&lines)) != format!("{:?}", TopicList::parse(input))
}

pub fn file_name(input: &[u8]) -> bool {
    let name = String::from_utf8_lossy(input);
    let path = Path::new(&*name);
    let of_segment = segment::parse_name(path);
    assert!(of_segment.is_none_or(|(base, part)| segment::file_name(base, part) == name));
    let numbers = [wal::number_of, checkpoint::number_of, sealed::directory_number, wal::kept_number]
        .map(|parse| parse(path).is_some());
    of_segment.is_some() || segment::parse_dir_name(path).is_some() || numbers.contains(&true)
}

/// The backup has no checkpoint, so its checksum is 0. Its write-ahead log has one empty file.
pub fn backup_lengths(input: &[u8]) -> bool {
    let backup = tempfile::tempdir().unwrap();
    let wal_dir = backup.path().join("wal");
    fs::create_dir(backup.path().join("checkpoint")).unwrap();
    fs::create_dir(&wal_dir).unwrap();
    fs::write(wal::path(&wal_dir, 1), []).unwrap();
    fs::write(backup.path().join(LENGTHS_FILE), input).unwrap();
    data_dir::cut_file(backup.path()).inspect(|file| assert_eq!(file.parent(), Some(&*wal_dir))).is_some()
}

fn with_crc(input: &[u8]) -> Vec<u8> {
    [input, &crc32c(input).to_le_bytes()].concat()
}

fn stored(bytes: &[u8]) -> (SimDisk, Arc<dyn DiskFile>) {
    let disk = SimDisk::recording(DIR.as_ref());
    let file = disk.open(FILE.as_ref(), Access::CreateNew, FileKind::Cached).unwrap();
    file.write_all_at(&[IoSlice::new(bytes)], 0).unwrap();
    (disk, file)
}
