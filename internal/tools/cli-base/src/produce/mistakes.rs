//! Recognises input that is not the lines of text for which `produce` takes it.

use super::Flags;

/// The first bytes of a compressed file, its format, and what to do.
const COMPRESSED: [(&[u8], &str, &str); 6] = [
    (b"\x1f\x8b\x08", "gzip", "Add --gunzip"),
    (b"\x28\xb5\x2f\xfd", "zstd", "Pipe it through zstdcat"),
    (b"\xfd7zXZ", "xz", "Pipe it through xzcat"),
    (b"BZh91AY&SY", "bzip2", "Pipe it through bzcat"),
    (b"\x04\x22\x4d\x18", "lz4", "Pipe it through lz4cat"),
    (b"PK\x03\x04", "zip", "Unpack it, or save a spreadsheet as CSV,"),
];

/// A warning about the input, from its first line.
pub fn of_first_line(line: &[u8], flags: &Flags) -> Option<String> {
    if flags.exact || !flags.has_lines() {
        return None;
    }
    if let Some((_, format, advice)) = COMPRESSED.iter().find(|(start, ..)| line.starts_with(start)) {
        return Some(format!(
            "the input is compressed with {format}, so its lines are binary pieces. {advice} to send the text in it."
        ));
    }
    (flags.delimiter.is_none() && line.trim_ascii_end().contains(&b'\r')).then(|| {
        r"a carriage return alone does not end a line, so several lines become one record. Add --delimiter '\r' to split them."
            .into()
    })
}
