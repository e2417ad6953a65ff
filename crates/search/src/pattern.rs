//! A text or a regular expression. In JSON, it also finds what people see there, whatever the producer's escapes and spaces are.

use std::{error::Error, ops::Range, str::FromStr};

use memchr::memmem::Finder;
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

use crate::{Host, choose, looks_like_json, unescaped};

/// The most characters that a pattern may stand for, with its counted repetitions written out. This bounds the work for each byte.
const LETTERS_MAX: usize = 2000;
/// The longest pattern, and the most memory for its automaton and for each of the two caches of that, in bytes.
const SOURCE_BYTES_MAX: usize = 8 << 10;
const AUTOMATON_BYTES_MAX: usize = 4 << 20;
const CACHE_BYTES: usize = 512 << 10;
/// The most matches that are reported in one key or value.
const MATCHES_MAX: usize = 100;

/// Whether upper and lower case differ.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Case {
    /// They differ if the pattern has a capital letter.
    #[default]
    Smart,
    Sensitive,
    Insensitive,
}

/// What a search looks for.
#[derive(Debug)]
pub struct Pattern {
    exact: Matcher,
    /// For JSON: the same text, with any white space around its punctuation.
    loose: Option<Matcher>,
    /// Whether JSON needs the spaces that the console shows.
    is_spaced: bool,
    pub(crate) is_highlighted: bool,
}

#[derive(Debug)]
enum Matcher {
    Bytes(Box<Finder<'static>>),
    Regex(Regex, Box<Cache>),
}

impl Pattern {
    /// A plain text. One that is [`Case::Sensitive`] is never refused.
    pub fn text(text: &str, case: Case) -> Result<Self, String> {
        let has_case = text.to_lowercase() != text.to_uppercase();
        let ignores_case = has_case && case.is_ignored(text.chars().any(char::is_uppercase));
        let escaped = regex_syntax::escape(text);
        let exact = match ignores_case {
            true => Matcher::regex(&escaped, true)?,
            false => Matcher::Bytes(Box::new(Finder::new(text).into_owned())),
        };
        let loose = Some(loosened(text)).filter(|it| *it != escaped);
        Ok(Self {
            exact,
            loose: loose.and_then(|it| Matcher::regex(&it, ignores_case).ok()),
            is_spaced: false,
            is_highlighted: true,
        })
    }

    /// A regular expression in the syntax of ripgrep.
    pub fn regex(source: &str, case: Case) -> Result<Self, String> {
        if !source.contains(|letter| r"\.+*?()|[]{}^$".contains(letter)) {
            return Self::text(source, case);
        }
        let exact = Matcher::regex(source, case.is_ignored(has_capital(source)))?;
        Ok(Self {
            exact,
            loose: None,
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
            || is_json && self.unescaped(bytes, host).is_some_and(|text| self.matcher(true).is_in(&text))
    }

    /// The first matches, in order.
    pub(crate) fn matches(&mut self, bytes: &[u8], host: &mut impl Host) -> Vec<Range<usize>> {
        let is_json = looks_like_json(bytes);
        let mut found = Vec::new();
        if is_json && let Some(text) = self.unescaped(bytes, host) {
            found = self.matcher(true).matches(&text);
            let ends = found.iter_mut().flat_map(|it| [&mut it.start, &mut it.end]);
            unescaped::trace_back(bytes, self.is_spaced, ends);
        }
        if found.is_empty() { self.matcher(is_json).matches(bytes) } else { found }
    }

    fn matcher(&mut self, is_json: bool) -> &mut Matcher {
        self.loose.as_mut().filter(|_| is_json).unwrap_or(&mut self.exact)
    }

    /// The JSON as people read it, if that can differ.
    fn unescaped(&self, json: &[u8], host: &mut impl Host) -> Option<Vec<u8>> {
        let differs = self.is_spaced || memchr::memchr(b'\\', json).is_some();
        (differs && host.has_room(unescaped::memory(json, self.is_spaced)))
            .then(|| unescaped::of(json, self.is_spaced))
    }
}

impl Matcher {
    fn regex(source: &str, ignores_case: bool) -> Result<Self, String> {
        let regex = compile(source, ignores_case)?;
        let cache = Box::new(regex.create_cache());
        Ok(Self::Regex(regex, cache))
    }

    fn memory(&self) -> usize {
        match self {
            Self::Bytes(finder) => finder.needle().len(),
            Self::Regex(regex, _) => memory_of(regex),
        }
    }

    fn is_in(&mut self, bytes: &[u8]) -> bool {
        match self {
            Self::Bytes(finder) => finder.find(bytes).is_some(),
            Self::Regex(regex, cache) => {
                regex.search_half_with(cache, &Input::new(bytes).earliest(true)).is_some()
            }
        }
    }

    fn matches(&mut self, bytes: &[u8]) -> Vec<Range<usize>> {
        let mut found = match self {
            Self::Bytes(finder) => Vec::from_iter(
                finder.find_iter(bytes).take(MATCHES_MAX).map(|at| at..at + finder.needle().len()),
            ),
            Self::Regex(regex, cache) => {
                let all =
                    Searcher::new(Input::new(bytes)).into_matches_iter(|it| Ok(regex.search_with(cache, it)));
                Vec::from_iter(all.infallible().take(MATCHES_MAX).map(|it| it.range()))
            }
        };
        found.retain(|it| !it.is_empty());
        found
    }
}

pub(crate) fn compile(source: &str, ignores_case: bool) -> Result<Regex, String> {
    let too_large = || format!("the pattern is too large; it may stand for at most {LETTERS_MAX} characters");
    if source.len() > SOURCE_BYTES_MAX {
        return Err(too_large());
    }
    let mut parser = ParserBuilder::new();
    parser.utf8(false).multi_line(true).crlf(true).nest_limit(50).case_insensitive(ignores_case);
    let parsed = parser.build().parse(source).map_err(|error| {
        // The last line has the cause. The others repeat the pattern.
        let error = error.to_string();
        format!("the regular expression is wrong: {}", error.rsplit("error: ").next().unwrap_or_default())
    })?;
    if letters(&parsed) > LETTERS_MAX {
        return Err(too_large());
    }
    let limits = meta::Config::new()
        .utf8_empty(false)
        .which_captures(WhichCaptures::Implicit)
        .onepass(false)
        .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
        .hybrid_cache_capacity(CACHE_BYTES);
    Regex::builder().configure(limits).build_from_hir(&parsed).map_err(|error| match error.size_limit() {
        Some(_) => r"the pattern is too large; [0-9a-zA-Z_] takes less memory than \w".into(),
        None => format!("the pattern cannot be used: {}", error.source().unwrap_or(&error)),
    })
}

/// The most memory that a regular expression holds while it searches.
pub(crate) fn memory_of(regex: &Regex) -> usize {
    3 * regex.memory_usage() + 2 * CACHE_BYTES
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
    let (mut source, mut previous, mut rest) = (String::new(), None, text);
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
        (previous, rest) = (Some(letter), &after[letter.len_utf8()..]);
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
