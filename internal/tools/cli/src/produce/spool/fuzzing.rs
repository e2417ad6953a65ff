//! The files of a spool, for the fuzz target `files`.

use std::{fs, path::Path};

use super::{
    backlog::Backlog,
    frame::{HEADER_BYTES, checksum},
};

/// Reads these files in the empty `folder`, and returns whether they have a line. No line may come twice, and the reported
/// gaps must match the numbers.
pub fn has_spooled_lines(folder: &Path, [progress, first, second]: [&[u8]; 3]) -> bool {
    fs::write(folder.join("progress"), [progress, &checksum(progress).to_be_bytes()].concat()).unwrap();
    fs::write(folder.join("lines-0"), with_checksums(first)).unwrap();
    fs::write(folder.join("lines-9"), with_checksums(second)).unwrap();
    let backlog = Backlog::adopt(folder.into()).unwrap().unwrap();
    let mut next: Option<u64> = None;
    while let Some(batch) = backlog.peek(|line| !line.text.is_empty()).unwrap() {
        next = next.map(|it| it + batch.missing);
        for line in &batch.lines {
            assert_eq!(line.number, next.unwrap_or(line.number));
            next = Some(line.number + 1);
        }
        backlog.remove(&batch);
    }
    next.is_some()
}

/// Replaces the letters `CRC!` with the checksum of their frame.
fn with_checksums(frames: &[u8]) -> Vec<u8> {
    let mut corrected = frames.to_vec();
    for at in memchr::memmem::find_iter(frames, b"CRC!") {
        let rest = &frames[at + 4..];
        let length = rest.first_chunk().map_or(0, |it| u32::from_be_bytes(*it) as usize);
        if let Some(checked) = rest.get(..HEADER_BYTES - 8 + length) {
            corrected[at..at + 4].copy_from_slice(&checksum(checked).to_be_bytes());
        }
    }
    corrected
}
