//! Estimates the cost of a regular expression from its text. The parser expands each Unicode class before any limit of size applies.

/// The most [large classes](large_classes) in an expression. Parsing one takes up to 40 KiB and 10 ms.
pub const LARGE_CLASSES_MAX: usize = 256;

/// An upper bound for the classes that have many Unicode characters. A negation and a range beyond ASCII count, because ignoring
/// case adds their letters one by one.
pub fn large_classes(source: &str) -> usize {
    let mut rest = source.as_bytes();
    let mut count = 0;
    while let Some(first) = rest.split_off_first() {
        count += usize::from(match (first, rest) {
            (b'\\', _) => rest.split_off_first().is_some_and(|letter| b"pPwWDS".contains(letter)),
            // With the flag `x`, white space or a comment may come before the end of a range.
            (b'-', [b'\\' | b'#' | ..=b' ' | 0x80.., ..]) | (b'[' | b':', [b'^', ..]) => true,
            _ => false,
        });
    }
    count
}

/// Whether an expression may set this flag, as `(?i)` sets `i`.
pub fn may_set_flag(source: &str, flag: char) -> bool {
    let has_flag = |flags: &str| flags.chars().take_while(char::is_ascii_alphabetic).any(|it| it == flag);
    source.split('?').skip(1).any(has_flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_classes_that_may_reach_beyond_ascii_count() {
        for class in [r"\pL", r"\w", r"[\S]", r"[a-\x{ffff}]", "[a-é]", "[a- é]", "[^a]", "[[:^alpha:]]"] {
            assert_eq!(large_classes(&class.repeat(3)), 3, "{class}");
        }
        assert_eq!(large_classes(r"\\w[a-z]\[^\d-x"), 0);
    }

    #[test]
    fn a_flag_follows_a_question_mark() {
        let found = ["(?i)a", "a(?si:b)", "i(?s)i"].map(|source| may_set_flag(source, 'i'));
        assert_eq!(found, [true, true, false]);
    }
}
