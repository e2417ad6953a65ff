//! The regular expressions of a schema. They run in linear time, unless they have back-references.
//!
//! A pattern that is too large to compile, or has unknown syntax, is accepted with a warning. It is not checked, and never
//! causes the refusal of a record.

use ottla_text::regex::{LARGE_CLASSES_MAX, large_classes, may_set_flag};
use regex_automata::{meta::Regex, nfa::thompson::WhichCaptures};
use regex_syntax::{
    Error,
    ast::ErrorKind,
    hir::{Hir, HirKind, Look},
};

use super::{
    alphabet::Alphabet,
    backtrack::{Group, Program},
};

const SOURCE_BYTES_MAX: usize = 4096;
const PROGRAM_BYTES_MAX: usize = 2 << 20;
/// About the size of a Unicode class after parsing.
const CLASS_BYTES: usize = 4096;
/// About the size of a class beyond ASCII that ignores case.
const FOLDED_CLASS_BYTES: usize = 32 << 10;
const CACHE_BYTES_MAX: usize = 64 << 10;

const TOO_LARGE: Engine = Engine::Unchecked("it is too large");
const NO_SPACE: Engine = Engine::Unchecked("the schema's patterns are too large together");
const UNKNOWN_SYNTAX: Engine = Engine::Unchecked("its syntax is invalid or not supported");

pub(super) struct Pattern {
    pub source: String,
    /// About how many bytes the compiler of the linear engine has built, even if it gave up.
    pub effort: usize,
    engine: Engine,
}

enum Engine {
    Linear {
        regex: Regex,
        alphabet: Alphabet,
        /// The most positions in the pattern that a search may have to follow at once.
        width: u64,
    },
    Backtracking(Program),
    /// With the reason.
    Unchecked(&'static str),
}

impl Pattern {
    /// `has_space` tells whether the schema may spend more effort on patterns.
    pub fn new(source: &str, has_space: bool, backtracking_bytes_left: &mut usize) -> Result<Self, String> {
        let done = |engine, effort| Ok(Self { source: source.into(), effort, engine });
        if !has_space || source.len() > SOURCE_BYTES_MAX {
            return done(if has_space { TOO_LARGE } else { NO_SPACE }, 0);
        }
        let (translated, groups) = translate(source);
        let folded = if may_set_flag(&translated, 'i') { large_classes(&translated) } else { 0 };
        if folded > LARGE_CLASSES_MAX {
            return done(TOO_LARGE, 0);
        }
        let classes = source.matches(r"\p").count() + source.matches(r"\P").count();
        let class_bytes = classes * CLASS_BYTES + folded * FOLDED_CLASS_BYTES;
        if groups.iter().any(|it| !matches!(it, Group::Capture(_))) {
            return done(backtracking(&translated, &groups, class_bytes, backtracking_bytes_left), 0);
        }
        let hir = match parser().parse(&translated) {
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
                return done(UNKNOWN_SYNTAX, (source.len() << 10) + folded * FOLDED_CLASS_BYTES);
            }
            Err(_) => return done(UNKNOWN_SYNTAX, 0),
        };
        let config = Regex::config()
            .nfa_size_limit(Some(PROGRAM_BYTES_MAX))
            .hybrid_cache_capacity(CACHE_BYTES_MAX)
            .which_captures(WhichCaptures::Implicit)
            .dfa(false)
            .onepass(false)
            .backtrack(false);
        let width = search_width(&hir);
        let (alphabet, hir) = Alphabet::of(hir);
        let regex = Regex::builder().configure(config).build_from_hir(&hir).ok();
        let effort = regex.as_ref().map_or(PROGRAM_BYTES_MAX, |it| it.memory_usage() + 4096)
            + alphabet.memory()
            + class_bytes;
        done(regex.map_or(TOO_LARGE, |regex| Engine::Linear { regex, alphabet, width }), effort)
    }

    pub fn backtracks(&self) -> bool {
        matches!(self.engine, Engine::Backtracking(_))
    }

    pub fn why_unchecked(&self) -> Option<&'static str> {
        if let Engine::Unchecked(reason) = self.engine { Some(reason) } else { None }
    }

    /// Returns the verdict and its cost in steps. There is no verdict if the pattern is not checked, or the cost exceeds `steps_max`.
    pub fn matches(&self, text: &str, steps_max: u64) -> (Option<bool>, u64) {
        match &self.engine {
            Engine::Linear { regex, alphabet, width } => {
                let steps = 1 + (text.len() as u64).saturating_mul(*width) / 32;
                ((steps <= steps_max).then(|| regex.is_match(&*alphabet.translate(text))), steps)
            }
            Engine::Backtracking(program) => program
                .search(text, steps_max)
                .map_or((None, steps_max + 1), |(is_match, steps)| (Some(is_match), steps)),
            Engine::Unchecked(_) => (None, 1),
        }
    }

    pub fn memory(&self) -> usize {
        let engine = match &self.engine {
            // Searches add caches of about the size of the program.
            Engine::Linear { .. } => 3 * self.effort,
            Engine::Backtracking(program) => program.memory(),
            Engine::Unchecked(_) => 0,
        };
        size_of::<Self>() + self.source.len() + engine
    }
}

fn parser() -> regex_syntax::Parser {
    regex_syntax::ParserBuilder::new().nest_limit(50).build()
}

/// Takes the effort from `bytes_left`, even if it gives up.
fn backtracking(
    translated: &str,
    groups: &[Group<'_>],
    class_bytes: usize,
    bytes_left: &mut usize,
) -> Engine {
    if *bytes_left <= class_bytes {
        return NO_SPACE;
    }
    *bytes_left -= class_bytes;
    // Our back-references compare exactly, and a comment could contain the start of a group.
    let has_reference = groups.iter().any(|it| matches!(it, Group::Reference(_)));
    if may_set_flag(translated, 'x') || (has_reference && may_set_flag(translated, 'i')) {
        return UNKNOWN_SYNTAX;
    }
    let Ok(hir) = parser().parse(translated) else { return UNKNOWN_SYNTAX };
    Program::new(&hir, groups, bytes_left)
        .map_or(Engine::Unchecked("it is too large or not supported"), Engine::Backtracking)
}

/// Rewrites the parts of ECMAScript's syntax that have another meaning for our parser. Also lists the capture groups of the result.
fn translate(source: &str) -> (String, Vec<Group<'_>>) {
    let mut groups = Vec::new();
    let mut out = String::new();
    let mut chars = source.chars();
    let mut in_class = false;
    // The length of `out` before the first item of the current class.
    let mut first_item = 0;
    while let Some(char) = chars.next() {
        match char {
            // Java's class has ASCII's symbols too. ECMAScript has none of this name.
            '\\' if let Some(rest) = chars.as_str().strip_prefix("p{Punct}") => {
                chars = rest.chars();
                out += "[[:punct:]]";
            }
            _ if !in_class && let Some((name, rest)) = back_reference(char, chars.as_str()) => {
                chars = rest.chars();
                groups.push(Group::Reference(name));
                // The parser would simplify a repetition of an empty group.
                out += "(a*)";
            }
            '(' if !in_class && let Some((group, rest)) = group(chars.as_str()) => {
                chars = rest.chars();
                groups.push(group);
                out.push(char);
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
    (out, groups)
}

/// Reads the text after an opening parenthesis. Returns the group, and the text that remains for the parser.
fn group(text: &str) -> Option<(Group<'_>, &str)> {
    let around = |is_behind, sign: u8| Group::Around { is_behind, is_negated: sign == b'!' };
    Some(match *text.as_bytes() {
        [b'?', sign @ (b'=' | b'!'), ..] => (around(false, sign), &text[2..]),
        [b'?', b'<', sign @ (b'=' | b'!'), ..] => (around(true, sign), &text[3..]),
        [b'?', b'<', ..] | [b'?', b'P', b'<', ..] => (Group::Capture(text.split(['<', '>']).nth(1)), text),
        [b'?', ..] => return None,
        _ => (Group::Capture(None), text),
    })
}

/// Reads `\1`, `\k<name>` or Python's `(?P=name)`. Returns the number or name, and the remaining text.
fn back_reference(first: char, text: &str) -> Option<(&str, &str)> {
    match (first, text.as_bytes()) {
        ('\\', [b'1'..=b'9', ..]) => Some(text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())),
        ('\\', _) => text.strip_prefix("k<")?.split_once('>'),
        ('(', _) => text.strip_prefix("?P=")?.split_once(')'),
        _ => None,
    }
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

    fn compiled(source: &str) -> Pattern {
        Pattern::new(source, true, &mut (1 << 20)).unwrap()
    }

    impl Pattern {
        fn verdict(&self, text: &str) -> Option<bool> {
            self.matches(text, 1_000_000).0
        }
    }

    #[test]
    fn look_around_and_back_references_are_checked() {
        for (source, matching, others) in [
            (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "1.5 -.5 007", "free . + 1.2.3"),
            (r"^(?=.*\d)(?=.*\p{Lu}).{3,4}$", "a1É 1Abc", "abc1 A1 A1bcd"),
            ("^((?!ab).)*$", "ba aéb", "cabc"),
            ("(?<=^aé+)c", "aééc", "ac éac baéc"),
            (r"(?<!a(?=b))[(b]\b", "b a(c", "ab bc"),
            (r"^(?=.)(a|bc)\1{2}$", "aaa bcbcbc", "aa abca"),
            (r"^(?<q>.)\k<q>(?P=q)$", "ééé", "aab"),
            (r"^(a)?b\1*$", "b abaa", "ba"),
            (r"(?<=\1(.))x", "aax", "abx"),
            (r"^(?=(a+?))\1b", "ab", "aab"),
            (r"^(?:(?=(a))b|a)\1$", "a", "aa"),
            (r"^(?:(a)|b)*\1$", "ab baa", "aba a"),
            ("^(?:(?=a)|b)*a$", "a bba", "b"),
            (r"(.).*\1", "abcb", "abcd"),
            (r"(.)(?!.*?\1).", "abca", "aaaa"),
            (r"(?=.*(.))\1b", "aabb", "aab"),
        ] {
            let pattern = compiled(source);
            assert_eq!(matching.split(' ').find(|it| pattern.verdict(it) != Some(true)), None, "{source}");
            assert_eq!(others.split(' ').find(|it| pattern.verdict(it) != Some(false)), None, "{source}");
        }
        for source in ["(?=a", r"(a)\2", r"(?i)(a)\1", "(((?=a){999}){999}){999}"] {
            assert!(compiled(source).why_unchecked().is_some(), "{source}");
        }
    }

    #[test]
    fn both_engines_agree_on_random_patterns() {
        fn source(random: &mut fastrand::Rng, depth: u32) -> String {
            if depth == 0 {
                return random.choice(["a", "é", "aé", ".", "[^a]", "", "^", "$", r"\b"]).unwrap().into();
            }
            let [first, second] = [(); 2].map(|()| source(random, depth - 1));
            let count = random.choice(["", "", "", "*", "+?", "?", "{2}", "{1,2}"]).unwrap();
            format!("({first}{}{second}){count}", random.choice(["", "", "|"]).unwrap())
        }
        let mut random = fastrand::Rng::with_seed(1);
        for case in 0..ottla_sweep::sample_or_full(120, 600) {
            let source = source(&mut random, 1 + case % 3);
            // The second forms use the outcomes that earlier starts have recorded.
            let forms = [["^X$", "(?=^X$)", "(?<=^X$)"], ["bXa", "(?=Xa)(?<=b)", "(?<=bX)a"]];
            let patterns = forms[case as usize % 2].map(|it| compiled(&it.replace('X', &source)));
            for length in 0..20 {
                let text = String::from_iter((0..length % 7).filter_map(|_| random.choice(['a', 'b', 'é'])));
                let verdicts = patterns.each_ref().map(|it| it.verdict(&text));
                assert!(verdicts.iter().all(|it| it.is_some() && *it == verdicts[0]), "{source} {text}");
            }
        }
    }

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
            let pattern = compiled(&format!("^{class}$"));
            for char in inside.chars().chain(outside.chars()) {
                assert_eq!(pattern.verdict(&char.to_string()), Some(inside.contains(char)), "{class} {char}");
            }
        }
    }

    #[test]
    fn large_classes_that_ignore_case_are_counted_and_limited() {
        let pattern = |class: &str, count| compiled(&format!("(?i){}", class.repeat(count)));
        assert_eq!(pattern("[a-é]", 257).verdict("a"), None);
        assert_eq!(pattern("[a-z]", 257).verdict("a"), Some(false));
        let few = pattern("[a-é]", 3);
        assert!(few.effort > 3 * FOLDED_CLASS_BYTES && few.verdict("AÉb") == Some(true));
    }
}
