//! The regular expressions of a schema, on an engine that takes linear time.
//!
//! That engine has no look-around and no back-references. A pattern that needs them, or is too large to compile,
//! is accepted but not checked, and never causes the refusal of a record.

use ottla_text::regex::{LARGE_CLASSES_MAX, large_classes, may_set_flag};
use regex_automata::{meta::Regex, nfa::thompson::WhichCaptures};
use regex_syntax::{
    Error,
    ast::ErrorKind,
    hir::{Hir, HirKind, Look},
};

use super::alphabet::Alphabet;

const SOURCE_BYTES_MAX: usize = 4096;
const PROGRAM_BYTES_MAX: usize = 2 << 20;
/// About the size of a Unicode class after parsing.
const CLASS_BYTES: usize = 4096;
/// About the size of a class beyond ASCII that ignores case.
const FOLDED_CLASS_BYTES: usize = 32 << 10;
const CACHE_BYTES_MAX: usize = 64 << 10;

pub(super) struct Pattern {
    pub source: String,
    /// About how many bytes the compiler has built, even if it gave up.
    pub effort: usize,
    regex: Option<Regex>,
    alphabet: Alphabet,
    /// The most positions in the pattern that a search may have to follow at once.
    width: u64,
}

impl Pattern {
    /// `has_space` tells whether the schema may spend more effort on patterns.
    pub fn new(source: &str, has_space: bool) -> Result<Self, String> {
        let unchecked =
            Self { source: source.into(), effort: 0, regex: None, alphabet: Alphabet::default(), width: 0 };
        if !has_space || source.len() > SOURCE_BYTES_MAX {
            return Ok(unchecked);
        }
        let translated = translate(source);
        let folded = if may_set_flag(&translated, 'i') { large_classes(&translated) } else { 0 };
        if folded > LARGE_CLASSES_MAX {
            return Ok(unchecked);
        }
        let hir = match regex_syntax::ParserBuilder::new().nest_limit(50).build().parse(&translated) {
            Ok(hir) => hir,
            Err(Error::Parse(error))
                if matches!(
                    error.kind(),
                    ErrorKind::GroupUnclosed | ErrorKind::GroupUnopened | ErrorKind::ClassUnclosed
                ) =>
            {
                return Err(format!("the pattern {source:.100} is invalid: {}", error.kind()));
            }
            // Each Unicode class before the error has been expanded.
            Err(Error::Translate(_)) => {
                return Ok(Self { effort: (source.len() << 10) + folded * FOLDED_CLASS_BYTES, ..unchecked });
            }
            Err(_) => return Ok(unchecked),
        };
        let config = Regex::config()
            .nfa_size_limit(Some(PROGRAM_BYTES_MAX))
            .hybrid_cache_capacity(CACHE_BYTES_MAX)
            .which_captures(WhichCaptures::Implicit)
            .dfa(false)
            .onepass(false)
            .backtrack(false);
        let (width, classes) =
            (search_width(&hir), source.matches(r"\p").count() + source.matches(r"\P").count());
        let (alphabet, hir) = Alphabet::of(hir);
        let regex = Regex::builder().configure(config).build_from_hir(&hir).ok();
        let effort = regex.as_ref().map_or(PROGRAM_BYTES_MAX, |it| it.memory_usage() + 4096)
            + alphabet.memory()
            + classes * CLASS_BYTES
            + folded * FOLDED_CLASS_BYTES;
        Ok(Self { effort, width: if regex.is_some() { width } else { 0 }, regex, alphabet, ..unchecked })
    }

    /// `None` if the pattern is not checked.
    pub fn matches(&self, text: &str) -> Option<bool> {
        self.regex.as_ref().map(|it| it.is_match(&*self.alphabet.translate(text)))
    }

    /// The cost of [`Self::matches`] in the worst case.
    pub fn steps(&self, text: &str) -> u64 {
        let bytes = text.len() as u64;
        1 + bytes.saturating_mul(self.width) / 32
    }

    /// Searches add caches of about the size of the program.
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.source.len() + if self.regex.is_some() { 3 * self.effort } else { 0 }
    }
}

/// Rewrites the parts of ECMAScript's syntax that have another meaning for our engine.
fn translate(source: &str) -> String {
    let (mut out, mut chars, mut in_class) = (String::new(), source.chars(), false);
    // The length of `out` before the first item of the current class.
    let mut first_item = 0;
    while let Some(char) = chars.next() {
        match char {
            // Java's class has ASCII's symbols too. ECMAScript has none of this name.
            '\\' if let Some(rest) = chars.as_str().strip_prefix("p{Punct}") => {
                chars = rest.chars();
                out += "[[:punct:]]";
            }
            '\\' => match chars.next() {
                Some('d') => out += "[0-9]",
                Some('D') => out += "[^0-9]",
                Some('w') => out += "[0-9A-Za-z_]",
                Some('W') => out += "[^0-9A-Za-z_]",
                Some('s') => out += r"[\s\uFEFF]",
                Some('S') => out += r"[^\s\uFEFF]",
                Some('b') if in_class => out += r"\x08",
                Some('b') => out += r"(?-u:\b)",
                Some('B') => out += r"(?-u:\B)",
                Some(sign @ ('<' | '>')) => out.push(sign),
                other => out.extend([char].into_iter().chain(other)),
            },
            '[' | '&' | '~' if in_class => out.extend(['\\', char]),
            // Our engine begins no range with a leading hyphen, and would end one with the bracket of a class such as `\d`.
            '-' if in_class && (out.len() == first_item || starts_with_class(chars.as_str())) => out += r"\-",
            '-' if in_class && out.ends_with('-') && !out.ends_with(r"\-") => out += r"\-",
            '[' if chars.as_str().starts_with("^]") => {
                chars.nth(1);
                out += "(?s:.)";
            }
            _ => {
                in_class = char == '[' || (in_class && char != ']');
                out.push(char);
                if char == '[' {
                    first_item = out.len() + usize::from(chars.as_str().starts_with('^'));
                }
            }
        }
    }
    out
}

fn starts_with_class(text: &str) -> bool {
    matches!(text.as_bytes(), [b'\\', letter, ..] if b"dDwWsSpP".contains(letter))
}

/// The repetition in a pattern like `^.{0,2000}$` has only one start, so a search follows one position in it.
fn search_width(hir: &Hir) -> u64 {
    if let HirKind::Concat(parts) = hir.kind()
        && let [start, first, rest @ ..] = &parts[..]
        && let (HirKind::Look(Look::Start), HirKind::Repetition(repeated)) = (start.kind(), first.kind())
        && let HirKind::Class(_) = repeated.sub.kind()
    {
        return rest.iter().map(width).fold(1, u64::saturating_add);
    }
    width(hir)
}

fn width(hir: &Hir) -> u64 {
    match hir.kind() {
        HirKind::Literal(it) => it.0.len() as u64,
        HirKind::Repetition(it) => width(&it.sub).saturating_mul(it.max.unwrap_or(it.min).max(1).into()),
        other => other.subs().iter().map(width).fold(0, u64::saturating_add).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hyphens_and_punctuation_mean_what_the_serializers_take_them_for() {
        for (class, inside, outside) in [
            (r"[+-\d]", "+-1", ",A"),
            (r"[_-\s]", "_- ", "a"),
            (r"[\w-\.]", "a-.", ","),
            ("[--/]", "-./", "a"),
            ("[^--/]", "a", "-./"),
            ("[-a]", "-a", "."),
            ("[+--]", "+,-", "."),
            (r"\p{Punct}", "$+!", "a"),
            (r"[a\p{Punct}]", "a<", "b"),
        ] {
            let pattern = Pattern::new(&format!("^{class}$"), true).unwrap();
            for char in inside.chars().chain(outside.chars()) {
                assert_eq!(pattern.matches(&char.to_string()), Some(inside.contains(char)), "{class} {char}");
            }
        }
    }

    #[test]
    fn large_classes_that_ignore_case_are_counted_and_limited() {
        let pattern =
            |class: &str, count| Pattern::new(&format!("(?i){}", class.repeat(count)), true).unwrap();
        assert_eq!(pattern("[a-é]", 257).matches("a"), None);
        assert_eq!(pattern("[a-z]", 257).matches("a"), Some(false));
        let few = pattern("[a-é]", 3);
        assert!(few.effort > 3 * FOLDED_CLASS_BYTES && few.matches("AÉb") == Some(true));
    }
}
