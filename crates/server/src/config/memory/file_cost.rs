//! Estimates the memory for parsing a configuration file, because a parser that runs out of memory ends the process.
//!
//! All costs are in bytes. They follow the parser of TOML, which needs more than that of properties.

/// The text, and the list of tokens that the parser reserves for it.
pub const COST_PER_BYTE: usize = 8;
/// The copies of a byte in a name or a value.
const COPIES: usize = 6;
/// A separator with the word before it, as tokens and as events.
const TOKENS: usize = 160;
const VALUE: usize = 400;
const TABLE: usize = 1400;

pub fn file_cost(file: &[u8]) -> usize {
    let mut cost = file.len() * COST_PER_BYTE;
    let mut previous = &[][..];
    for line in file.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii) {
        cost += TOKENS;
        if !matches!(line, [] | [b'#', ..]) {
            cost += line_cost(line, previous);
            previous = line;
        }
    }
    cost
}

fn line_cost(line: &[u8], previous: &[u8]) -> usize {
    // Keys that begin alike share their tables.
    let shared = line.iter().zip(previous).take_while(|(own, other)| own == other && **own != b'{').count();
    let mut cost = TOKENS;
    let mut is_quoted = false;
    for (at, byte) in line.iter().enumerate() {
        is_quoted ^= *byte == b'"';
        // Separators count in a string too, because it can hold a list or the levels of an MQTT filter.
        cost += match byte {
            b'=' | b',' | b';' => VALUE,
            b']' | b'{' => TABLE,
            b'.' if at >= shared && !is_quoted => TABLE,
            b' ' | b'\t' if line.get(at + 1) == Some(byte) => COPIES,
            b' ' | b'\t' | b'.' | b'/' | b'[' | b'}' | b'"' | b'\'' => TOKENS,
            _ => COPIES,
        };
    }
    cost
}
