//! A text or a regular expression. In JSON, it also finds what people see there, whatever the producer's escapes and spaces are.

use std::{error::Error, ops::Range, str::FromStr};

use memchr::memmem::Finder;
use ottla_text::regex::{LARGE_CLASSES_MAX, large_classes};
use regex_automata::{
    Input,
    meta::{self, Cache, Regex},
    nfa::thompson::WhichCaptures,
    util::iter::Searcher,
};
use regex_syntax::{
    ParserBuilder,
    hir::{Hir, HirKind},
};

use crate::{
    Host,
    boundaries::{self, WithBoundaries},
    choose,
    folded::FoldedPart,
    looks_like_json, required, unescaped,
};

/// The most characters that a pattern may have, with its counted repetitions written out. This bounds the work for each byte.
const LETTERS_MAX: usize = 2000;
/// The longest pattern, and the most memory for its automaton and for each of the two caches of that, in bytes.
const SOURCE_BYTES_MAX: usize = 8 << 10;
const AUTOMATON_BYTES_MAX: usize = 4 << 20;
const CACHE_BYTES: usize = 512 << 10;
/// A larger automaton gets no second one for its [`boundaries`], because a small budget must have space for both.
const DOUBLED_BYTES_MAX: usize = 256 << 10;
/// The most matches that are reported in one key or value.
const MATCHES_MAX: usize = 100;
/// How often escapes are replaced. JSON in a string of other JSON is escaped once more.
const LAYERS_MAX: usize = 3;

/// Whether upper and lower case differ.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Case {
    /// They differ if the pattern has a capital letter.
    #[default]
    Smart,
    Sensitive,
    Insensitive,
}

/// The text or regular expression that a search looks for.
#[derive(Debug)]
pub struct Pattern {
    exact: Matcher,
    /// For JSON: the same text, with any white space around its punctuation.
    loose: Option<Matcher>,
    /// Whether JSON needs the spaces that the console shows.
    is_spaced: bool,
    /// A text has no anchors, so the bytes around a value cannot hide a match.
    is_text: bool,
    pub(crate) is_highlighted: bool,
}

#[derive(Debug)]
pub(crate) enum Matcher {
    Bytes(Box<Finder<'static>>),
    Regex(Regex, Box<Cache>),
    WithBoundaries(Box<WithBoundaries>),
    /// The second runs only where the first finds the [`required`] text.
    Guarded(Box<[Matcher; 2]>),
    /// The matcher runs only where the part may be.
    Folded(Box<(FoldedPart, Matcher)>),
}

impl Pattern {
    /// A plain text. One that is [`Case::Sensitive`] is never refused.
    pub fn text(text: &str, case: Case) -> Result<Self, String> {
        let has_case = text.to_lowercase() != text.to_uppercase();
        let ignores_case = has_case && case.is_ignored(text.chars().any(char::is_uppercase));
        let escaped = regex_syntax::escape(text);
        let exact = match ignores_case.then(|| FoldedPart::of(text)) {
            Some(Some(part)) => Matcher::Folded(Box::new((part, Matcher::regex(&escaped, true)?))),
            Some(None) => Matcher::regex(&escaped, true)?,
            None => Matcher::Bytes(Box::new(Finder::new(text).into_owned())),
        };
        let loose = Some(loosened(text)).filter(|it| *it != escaped);
        Ok(Self {
            exact,
            loose: loose.and_then(|it| Matcher::regex(&it, ignores_case).ok()),
            is_spaced: false,
            is_text: true,
            is_highlighted: true,
        })
    }

    /// A regular expression in the syntax of ripgrep.
    pub fn regex(source: &str, case: Case) -> Result<Self, String> {
        if !source.contains(|letter| r"\.+*?()|[]{}^$".contains(letter)) {
            return Self::text(source, case);
        }
        let exact = Matcher::guarded(source, case.is_ignored(has_capital(source)))?;
        Ok(Self {
            exact,
            loose: None,
            is_text: false,
            is_spaced: source.contains(' ') || source.contains(r"\s"),
            is_highlighted: true,
        })
    }

    /// The same pattern, whose matches are not highlighted.
    pub fn without_highlights(self) -> Self {
        Self { is_highlighted: false, ..self }
    }

    /// The most memory that it holds.
    pub(crate) fn memory(&self) -> usize {
        self.exact.memory() + self.loose.as_ref().map_or(0, Matcher::memory)
    }

    pub(crate) fn is_in(&mut self, bytes: &[u8], host: &mut impl Host) -> bool {
        let is_json = looks_like_json(bytes);
        self.matcher(is_json).is_in(bytes)
            || ((self.is_spaced || memchr::memchr(b'\\', bytes).is_some())
                && self.unescaped(bytes, is_json, host).iter().any(|text| self.matcher(is_json).is_in(text)))
    }

    /// True only if no part of the bytes matches, unless that part has a backslash.
    pub(crate) fn is_absent_from(&mut self, bytes: &[u8]) -> bool {
        self.is_text && !self.exact.is_in(bytes) && !self.loose.as_mut().is_some_and(|it| it.is_in(bytes))
    }

    /// The first matches, in order.
    pub(crate) fn matches(&mut self, bytes: &[u8], host: &mut impl Host) -> Vec<Range<usize>> {
        let is_json = looks_like_json(bytes);
        let mut layers = self.unescaped(bytes, is_json, host);
        while let Some(text) = layers.pop() {
            let mut found = self.matcher(is_json).matches(&text);
            if found.is_empty() {
                continue;
            }
            let sources = layers.iter().rev().map(|it| (&it[..], false));
            for (source, is_spaced) in sources.chain([(bytes, self.is_spaced && is_json)]) {
                let ends = found.iter_mut().flat_map(|it| [&mut it.start, &mut it.end]);
                unescaped::trace_back(source, is_spaced, ends);
            }
            return found;
        }
        self.matcher(is_json).matches(bytes)
    }

    fn matcher(&mut self, is_json: bool) -> &mut Matcher {
        self.loose.as_mut().filter(|_| is_json).unwrap_or(&mut self.exact)
    }

    /// The bytes as people read them, if that can differ. Each further text has one more layer of escapes replaced.
    fn unescaped(&self, bytes: &[u8], is_json: bool, host: &mut impl Host) -> Vec<Vec<u8>> {
        let mut layers = Vec::<Vec<u8>>::new();
        let mut memory = 0;
        while layers.len() < LAYERS_MAX {
            let (source, is_whole) = layers.last().map_or((bytes, is_json), |it| (&it[..], false));
            let is_spaced = self.is_spaced && is_whole;
            let has_escape = || memchr::memchr(b'\\', source).is_some();
            let differs =
                if is_whole { is_spaced || has_escape() } else { unescaped::is_needed_inside(source) };
            memory += unescaped::memory(source, is_spaced);
            if !differs || !host.has_space(memory) {
                break;
            }
            layers.push(unescaped::of(source, is_spaced));
        }
        layers
    }
}

impl Matcher {
    /// For a regular expression that a user has written.
    pub(crate) fn guarded(source: &str, ignores_case: bool) -> Result<Self, String> {
        let parsed = parse(source, ignores_case)?;
        let whole = match Self::compile(&parsed)? {
            Self::Regex(whole, _)
                if parsed.properties().look_set().contains_word_unicode()
                    && whole.memory_usage() <= DOUBLED_BYTES_MAX =>
            {
                // A search that begins at a literal inside the pattern may pass an earlier place.
                let relaxed =
                    build(&boundaries::without(&parsed), meta::Config::new().auto_prefilter(false))?;
                Self::WithBoundaries(Box::new(WithBoundaries::new(&parsed, whole, relaxed)))
            }
            whole => whole,
        };
        Ok(match required::text(&parsed) {
            Some(text) => Self::Guarded(Box::new([Self::compile(&text)?, whole])),
            None => whole,
        })
    }

    pub(crate) fn regex(source: &str, ignores_case: bool) -> Result<Self, String> {
        Self::compile(&parse(source, ignores_case)?)
    }

    fn compile(parsed: &Hir) -> Result<Self, String> {
        let regex = build(parsed, meta::Config::new())?;
        let cache = Box::new(regex.create_cache());
        Ok(Self::Regex(regex, cache))
    }

    /// The most memory that it holds while it searches.
    pub(crate) fn memory(&self) -> usize {
        let of_regex = |regex: &Regex| 3 * regex.memory_usage() + 2 * CACHE_BYTES;
        match self {
            Self::Bytes(finder) => finder.needle().len(),
            Self::Regex(regex, _) => of_regex(regex),
            Self::WithBoundaries(it) => of_regex(&it.whole.0) + of_regex(&it.relaxed.0),
            Self::Guarded(both) => both.iter().map(Self::memory).sum(),
            Self::Folded(both) => LETTERS_MAX + both.1.memory(),
        }
    }

    pub(crate) fn is_in(&mut self, bytes: &[u8]) -> bool {
        match self {
            Self::Guarded(both) => both.iter_mut().all(|it| it.is_in(bytes)),
            Self::Folded(both) => both.0.may_be_in(bytes) && both.1.is_in(bytes),
            Self::Bytes(finder) => finder.find(bytes).is_some(),
            Self::WithBoundaries(it) => it.is_in(bytes),
            Self::Regex(regex, cache) => {
                regex.search_half_with(cache, &Input::new(bytes).earliest(true)).is_some()
            }
        }
    }

    pub(crate) fn matches(&mut self, bytes: &[u8]) -> Vec<Range<usize>> {
        let of_regex = |regex: &Regex, cache: &mut Cache| {
            let all =
                Searcher::new(Input::new(bytes)).into_matches_iter(|it| Ok(regex.search_with(cache, it)));
            Vec::from_iter(all.infallible().take(MATCHES_MAX).map(|it| it.range()))
        };
        let mut found = match self {
            Self::Folded(both) => both.1.matches(bytes),
            Self::Guarded(both) => {
                if both[0].is_in(bytes) {
                    both[1].matches(bytes)
                } else {
                    Vec::new()
                }
            }
            Self::Bytes(finder) => Vec::from_iter(
                finder.find_iter(bytes).take(MATCHES_MAX).map(|at| at..at + finder.needle().len()),
            ),
            Self::Regex(regex, cache) => of_regex(regex, cache),
            Self::WithBoundaries(it) => {
                if it.is_in(bytes) {
                    of_regex(&it.whole.0, &mut it.whole.1)
                } else {
                    Vec::new()
                }
            }
        };
        found.retain(|it| !it.is_empty());
        found
    }
}

fn build(parsed: &Hir, config: meta::Config) -> Result<Regex, String> {
    let limits = config
        .utf8_empty(false)
        .which_captures(WhichCaptures::Implicit)
        .onepass(false)
        .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
        .hybrid_cache_capacity(CACHE_BYTES);
    Regex::builder().configure(limits).build_from_hir(parsed).map_err(|error| match error.size_limit() {
        Some(_) => r"the pattern is too large; [0-9a-zA-Z_] takes less memory than \w".into(),
        None => format!("the pattern cannot be used: {}", error.source().unwrap_or(&error)),
    })
}

fn parse(source: &str, ignores_case: bool) -> Result<Hir, String> {
    let too_large = || {
        format!(
            "the pattern is too large; with its repetitions written out, it may have {LETTERS_MAX} characters"
        )
    };
    if source.len() > SOURCE_BYTES_MAX {
        return Err(too_large());
    }
    if large_classes(source) > LARGE_CLASSES_MAX {
        return Err(format!(r"the pattern is too large; it may have {LARGE_CLASSES_MAX} classes such as \w"));
    }
    let mut parser = ParserBuilder::new();
    parser.utf8(false).multi_line(true).crlf(true).nest_limit(50).case_insensitive(ignores_case);
    let parsed = parser.build().parse(source).map_err(|error| {
        // The last line has the cause. The others repeat the pattern.
        let error = error.to_string();
        format!("the regular expression is wrong: {}", error.rsplit("error: ").next().unwrap_or_default())
    })?;
    if letters(&parsed) > LETTERS_MAX { Err(too_large()) } else { Ok(parsed) }
}

fn letters(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).chars().count(),
        HirKind::Repetition(it) => letters(&it.sub).saturating_mul(it.max.unwrap_or(it.min).max(1) as usize),
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        other => other.subs().iter().map(letters).fold(0, usize::saturating_add),
    }
}

/// Capitals in escapes such as `\W` and `\p{Greek}` do not count.
fn has_capital(source: &str) -> bool {
    let mut letters = source.chars();
    while let Some(letter) = letters.next() {
        if letter.is_uppercase() {
            return true;
        }
        let has_name = letter == '\\' && matches!(letters.next(), Some('p' | 'P'));
        if has_name && letters.next() == Some('{') {
            letters.find(|it| *it == '}');
        }
    }
    false
}

/// A regular expression for a piece of JSON, which allows white space wherever JSON seems to.
fn loosened(text: &str) -> String {
    if !text.contains(['"', '{', '[']) {
        return regex_syntax::escape(text);
    }
    let mut source = String::new();
    let mut previous = None;
    let mut rest = text;
    while let Some(letter) = rest.trim_ascii_start().chars().next() {
        let (space, after) = rest.split_at(rest.len() - rest.trim_ascii_start().len());
        let is_at_punctuation = matches!(previous, Some('{' | '[' | ',' | ':')) || "}],:".contains(letter);
        match previous {
            // A search is quicker if it starts with the text itself.
            None => {}
            Some(_) if is_at_punctuation => source.push_str(r"[ \t\r\n]*"),
            Some(_) => source.push_str(space),
        }
        regex_syntax::escape_into(letter.encode_utf8(&mut [0; 4]), &mut source);
        previous = Some(letter);
        rest = &after[letter.len_utf8()..];
    }
    source
}

impl Case {
    fn is_ignored(self, has_capital: bool) -> bool {
        self == Self::Insensitive || self == Self::Smart && !has_capital
    }
}

impl FromStr for Case {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        choose(
            &[("smart", Self::Smart), ("sensitive", Self::Sensitive), ("insensitive", Self::Insensitive)],
            word,
        )
    }
}
