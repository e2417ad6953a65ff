//! Several parsers in one fuzz target. The first byte of an input chooses the parser: `a` the first, `b` the second.

use std::fs;

use crate::{allocations::peak_bytes, corpus};

/// A small item of a list becomes a struct, and a list that grows needs three times its size for a moment.
const MEMORY_PER_BYTE: usize = 256;

/// Checks an input, and returns whether the parser has accepted it.
pub type Check = fn(&[u8]) -> bool;

/// Decodes a value and encodes it again.
pub type Recode = fn(&[u8]) -> Option<Vec<u8>>;

pub struct Parser {
    name: &'static str,
    check: Check,
    fixed_bytes: usize,
}

impl Parser {
    /// `name` is also the name of the parser's seed.
    pub const fn new(name: &'static str, check: Check) -> Self {
        Self { name, check, fixed_bytes: 64 << 10 }
    }

    /// Sets the memory that the check may take even for a short input.
    pub const fn with_mib(self, mib: usize) -> Self {
        Self { fixed_bytes: mib << 20, ..self }
    }
}

pub fn check(parsers: &[Parser], data: &[u8]) {
    let Some((letter, input)) = data.split_first() else { return };
    let Some(parser) = parsers.get(usize::from(letter.wrapping_sub(b'a'))) else { return };
    let (_, peak) = peak_bytes(|| (parser.check)(input));
    let limit = parser.fixed_bytes + MEMORY_PER_BYTE * input.len();
    assert!(peak <= limit, "{} has allocated {peak} bytes for {}", parser.name, input.len());
}

/// Each parser must accept its seed. Otherwise, after a change of its format, the fuzzer would test only refusals.
pub fn check_seeds(target: &str, parsers: &[Parser]) {
    let mut refused = Vec::new();
    for (parser, letter) in parsers.iter().zip(b'a'..) {
        let seed = fs::read(corpus::directory(target).join(parser.name)).unwrap_or_default();
        if !seed.strip_prefix(&[letter]).is_some_and(parser.check) {
            refused.push(parser.name);
        }
    }
    assert!(refused.is_empty(), "these seeds are missing or invalid: {refused:?}");
}

/// For a format with one encoding for each value.
pub fn keeps_bytes(recode: Recode, input: &[u8]) -> bool {
    recode(input).inspect(|written| assert_eq!(written, input)).is_some()
}

/// For a format with several encodings for a value: the encoder's own must come back unchanged.
pub fn keeps_own_bytes(recode: Recode, input: &[u8]) -> bool {
    recode(input).inspect(|written| assert!(keeps_bytes(recode, written), "{written:?} is refused")).is_some()
}

/// Splits an input at form feeds. The last part has the rest, and missing parts are empty.
pub fn parts<const N: usize>(input: &[u8]) -> [&[u8]; N] {
    let mut parts = input.splitn(N, |&it| it == 0x0c);
    [(); N].map(|()| parts.next().unwrap_or_default())
}

/// The [`parts`] as text.
pub fn texts<const N: usize>(input: &[u8]) -> [String; N] {
    parts(input).map(|it| String::from_utf8_lossy(it).into())
}
