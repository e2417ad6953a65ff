//! JSON as people read it: with characters in place of escapes, and if wanted with a space after each colon and comma.
//!
//! This is no parser. It works on any bytes, and leaves what it does not understand as it is.

use std::{iter, ops::Range};

/// A range of the JSON, and the text that stands for it. Without a text, it stays as it is.
type Piece = (Range<usize>, Option<Replacement>);

#[derive(Clone, Copy)]
enum Replacement {
    Letter(char),
    Space,
}

/// Whether a text, such as a line of a log, has JSON with escapes in it. A path of Windows has only backslashes.
pub(crate) fn is_needed_inside(text: &[u8]) -> bool {
    let has = |part: &[u8]| memchr::memmem::find(text, part).is_some();
    memchr::memchr_iter(b'\\', text).any(|at| matches!(text.get(at + 1), Some(b'u' | b'"' | b'/')))
        && (has(b"\":") || has(b"[\""))
}

/// The most memory that [`of`] takes.
pub(crate) fn memory(json: &[u8], is_spaced: bool) -> usize {
    if is_spaced { 2 * json.len() } else { json.len() }
}

pub(crate) fn of(json: &[u8], is_spaced: bool) -> Vec<u8> {
    let mut text = Vec::with_capacity(memory(json, is_spaced));
    for piece in pieces(json, is_spaced) {
        text.extend_from_slice(bytes_of(json, &piece, &mut [0; 4]));
    }
    text
}

/// Moves ascending positions in the result of [`of`] to the same places in the JSON.
pub(crate) fn trace_back<'a>(json: &[u8], is_spaced: bool, positions: impl Iterator<Item = &'a mut usize>) {
    let mut positions = positions.peekable();
    let mut start = 0;
    for piece in pieces(json, is_spaced) {
        let end = start + bytes_of(json, &piece, &mut [0; 4]).len();
        while let Some(position) = positions.next_if(|it| **it < end) {
            *position = piece.0.start + if piece.1.is_none() { *position - start } else { 0 };
        }
        start = end;
    }
    positions.for_each(|position| *position = json.len());
}

fn bytes_of<'a>(json: &'a [u8], (range, replacement): &Piece, buffer: &'a mut [u8; 4]) -> &'a [u8] {
    match replacement {
        None => &json[range.clone()],
        Some(Replacement::Letter(letter)) => letter.encode_utf8(buffer).as_bytes(),
        Some(Replacement::Space) => b" ",
    }
}

fn pieces(json: &[u8], is_spaced: bool) -> impl Iterator<Item = Piece> {
    let mut at = 0;
    let mut is_in_string = false;
    let mut wants_space = false;
    iter::from_fn(move || {
        let rest = json.get(at..).filter(|it| !it.is_empty())?;
        let (len, replacement) = if std::mem::take(&mut wants_space) {
            (rest.len() - rest.trim_ascii_start().len(), Some(Replacement::Space))
        } else if rest[0] == b'\\' {
            escape(rest).map_or((1, None), |(len, letter)| (len, Some(Replacement::Letter(letter))))
        } else if !is_spaced {
            (memchr::memchr(b'\\', rest).unwrap_or(rest.len()), None)
        } else {
            let is_special = |byte: &u8| match byte {
                b'"' => {
                    is_in_string = !is_in_string;
                    false
                }
                b':' | b',' => !is_in_string,
                byte => *byte == b'\\',
            };
            let special = rest.iter().position(is_special);
            wants_space = special.is_some_and(|it| rest[it] != b'\\');
            (special.unwrap_or(rest.len()) + usize::from(wants_space), None)
        };
        at += len;
        Some((at - len..at, replacement))
    })
}

/// The length of the escape at the start, and its character.
fn escape(json: &[u8]) -> Option<(usize, char)> {
    let unit = |at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0_u16, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    };
    let letter = match *json.get(1)? {
        b'u' => {
            let letter = char::decode_utf16(iter::once(unit(0)?).chain(unit(6))).next()?.ok()?;
            return Some((6 * letter.len_utf16(), letter));
        }
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        byte @ (b'"' | b'\\' | b'/') => byte.into(),
        _ => return None,
    };
    Some((2, letter))
}
