//! Decodes text files, as editors and shells on any system save them, and reads values as people write them.
//!
//! Modules:
//! - `properties` reads Java's properties, `units` sizes and times, and `home` a leading tilde.
//! - `amounts` writes counts, sizes and times, `shell` quotes words, and `spelling` finds the name that was meant.
//! - `regex` counts the Unicode classes of a regular expression.
//! - `urls` removes the secret parts of URLs from a message.

pub mod amounts;
pub mod home;
pub mod properties;
pub mod regex;
pub mod shell;
pub mod spelling;
pub mod units;
pub mod urls;

use std::fmt;

const NOT_UTF16: NotText = NotText { line: 1, fault: "the file starts like UTF-16, but is not valid UTF-16" };

/// The reason why a file is not text.
#[derive(Debug, Eq, PartialEq)]
pub struct NotText {
    /// The line, from 1.
    pub line: usize,
    pub fault: &'static str,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: save the file as UTF-8", self.fault)
    }
}

/// The encoding of a file that is neither UTF-8 nor marked as UTF-16.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fallback {
    /// Refuse the file.
    Refuse,
    /// Read it as Latin-1, as Java does with properties.
    Latin1,
}

/// Decodes UTF-8, and UTF-16 with a byte-order mark. Removes the mark.
pub fn decode(bytes: Vec<u8>, fallback: Fallback) -> Result<String, NotText> {
    match *bytes {
        [0xff, 0xfe, ref rest @ ..] => String::from_utf16le(rest).map_err(|_| NOT_UTF16),
        [0xfe, 0xff, ref rest @ ..] => String::from_utf16be(rest).map_err(|_| NOT_UTF16),
        [0xef, 0xbb, 0xbf, ref rest @ ..] => utf8(rest.into(), fallback),
        _ => utf8(bytes, fallback),
    }
    .and_then(without_nul)
}

fn utf8(bytes: Vec<u8>, fallback: Fallback) -> Result<String, NotText> {
    match (String::from_utf8(bytes), fallback) {
        (Ok(text), _) => Ok(text),
        (Err(error), Fallback::Latin1) => Ok(error.as_bytes().iter().copied().map(char::from).collect()),
        (Err(error), Fallback::Refuse) => {
            let valid = error.as_bytes().iter().take(error.utf8_error().valid_up_to());
            let line = 1 + valid.filter(|byte| **byte == b'\n').count();
            Err(NotText { line, fault: "this line is not UTF-8, but perhaps Latin-1 or Windows-1252" })
        }
    }
}

/// Text has no NUL. UTF-16 without a byte-order mark has many.
fn without_nul(text: String) -> Result<String, NotText> {
    match text.split_once('\0') {
        None => Ok(text),
        Some((before, _)) => Err(NotText {
            line: line_at_end(before),
            fault: "this line has a NUL byte, as in UTF-16 without a byte-order mark",
        }),
    }
}

/// The number of the last line, from 1.
pub fn line_at_end(text: &str) -> usize {
    1 + text.matches('\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a = 1\r\nb = \"é😀\"\r\n";

    fn in_utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_mark_before_latin_1_is_no_part_of_the_first_name() {
        assert_eq!(decode(b"\xef\xbb\xbfa=\xe9".into(), Fallback::Latin1).unwrap(), "a=é");
    }

    #[test]
    fn every_marked_encoding_gives_the_same_text() {
        for bytes in [
            TEXT.as_bytes().to_vec(),
            format!("\u{feff}{TEXT}").into_bytes(),
            in_utf16(TEXT, u16::to_le_bytes),
            in_utf16(TEXT, u16::to_be_bytes),
        ] {
            for fallback in [Fallback::Refuse, Fallback::Latin1] {
                assert_eq!(decode(bytes.clone(), fallback).as_deref(), Ok(TEXT), "{bytes:?}");
            }
        }
        assert_eq!(decode(Vec::new(), Fallback::Refuse).as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        let refused = |bytes: &[u8]| decode(bytes.to_vec(), Fallback::Refuse).unwrap_err();
        let latin1 = refused(b"a = 1\r\nb = \"caf\xe9\"\r\nc = \"\xe9\"\r\n");
        assert_eq!(
            (latin1.line, latin1.to_string()),
            (2, "this line is not UTF-8, but perhaps Latin-1 or Windows-1252: save the file as UTF-8".into()),
        );
        let unmarked: Vec<u8> = "a = 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(refused(&unmarked).fault.contains("UTF-16 without a byte-order mark"));
        let mut odd = in_utf16("a\nb", u16::to_le_bytes);
        odd.push(b'c');
        assert_eq!(refused(&odd), NOT_UTF16);
        // An unpaired surrogate.
        assert_eq!(refused(&[0xff, 0xfe, b'\n', 0, 0, 0xd8]), NOT_UTF16);
    }

    #[test]
    fn properties_may_be_latin_1() {
        assert_eq!(decode(b"a=caf\xe9".to_vec(), Fallback::Latin1).as_deref(), Ok("a=café"));
    }
}
