//! Regular expressions in subscriptions, and the topics they match.
//!
//! Matching takes time proportional to the length of the name, because the engine never backtracks. The
//! compiled size and the nesting depth of an expression are limited. As in Kafka, an expression must match a
//! topic's whole name (KIP-848). The syntax is that of RE2/J, which Kafka uses: see `pattern_syntax`.
//!
//! An expression only selects topics that its [`Subscriber`] may describe.

use std::{collections::HashMap, sync::Arc};

use ottla_coordinator::consumer::Pattern;
use ottla_security::{Client, Operation, ResourceKind};
use ottla_text::regex::{LARGE_CLASSES_MAX, large_classes, may_set_flag};
use regex_automata::{Anchored, Input, meta};
use regex_syntax::{
    ParserBuilder,
    hir::{Hir, Look},
};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{parts::GroupParts, pattern_syntax};

/// The maximum compiled size of an expression, in bytes.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// The maximum length of an expression, in bytes. Compiling takes time proportional to it.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// The maximum nesting depth of groups and repetitions.
const NESTING_MAX: u32 = 100;

/// The client whose permissions count for a regular expression.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Subscriber {
    principal: Arc<str>,
    host: Arc<str>,
}

impl From<Client<'_>> for Subscriber {
    fn from(client: Client<'_>) -> Self {
        Self { principal: client.principal.into(), host: client.host.into() }
    }
}

impl Subscriber {
    /// Approximately how many bytes it holds.
    pub(super) fn held_bytes(&self) -> usize {
        size_of::<Self>() + self.principal.len() + self.host.len()
    }
}

/// A regular expression with its subscriber. There is none if permissions are not checked, or if no member has sent a
/// heartbeat since the group was loaded.
pub(super) type SubscribedPattern = (Arc<str>, Option<Subscriber>);

/// The topic names that each regular expression selects.
pub(super) type Resolved = HashMap<SubscribedPattern, Vec<Arc<str>>>;

/// Resolves regular expressions on a blocking thread, one call at a time, so that the threads that serve
/// clients stay free.
#[derive(Clone, Debug)]
pub(super) struct Resolver {
    turn: Arc<Semaphore>,
}

impl Resolver {
    pub(super) fn new() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)) }
    }

    /// Finds the broker's topics that an expression matches. An empty text is no expression.
    pub(super) async fn resolve(
        &self,
        parts: &Arc<GroupParts>,
        subscriber: Option<Subscriber>,
        text: &str,
    ) -> Pattern {
        if text.is_empty() {
            return Pattern::None;
        }
        let text: Arc<str> = text.into();
        let refused = |reason: Arc<str>| Pattern::Refused { text: text.clone(), reason };
        let Ok(_turn) = self.turn.acquire().await else { return refused("the broker is stopping".into()) };
        let parts = parts.clone();
        let asked = (text.clone(), subscriber);
        match spawn_blocking(move || names(&asked, &parts)).await {
            Ok(Ok(topics)) => Pattern::Resolved { text, topics },
            Ok(Err(reason)) => refused(reason),
            Err(_) => refused("the broker is stopping".into()),
        }
    }

    /// Finds the broker's topics that each of these expressions matches now. Invalid expressions are left
    /// out, but there should be none: only valid ones are accepted into subscriptions.
    pub(super) async fn resolve_all(
        &self,
        parts: &Arc<GroupParts>,
        mut patterns: Vec<SubscribedPattern>,
    ) -> Resolved {
        let Ok(_turn) = self.turn.acquire().await else { return Resolved::new() };
        // An expression keeps its topics until its subscriber is known.
        patterns.retain(|(_, subscriber)| subscriber.is_some() || !parts.security.checks_permissions());
        let parts = parts.clone();
        let resolve = move || {
            let resolved = patterns.into_iter().filter_map(|pattern| {
                let names = names(&pattern, &parts).ok()?;
                Some((pattern, names))
            });
            resolved.collect()
        };
        spawn_blocking(resolve).await.unwrap_or_default()
    }
}

/// The names of the topics that an expression matches, in order.
fn names((text, subscriber): &SubscribedPattern, parts: &GroupParts) -> Result<Vec<Arc<str>>, Arc<str>> {
    let pattern = compile(text)?;
    let is_visible = |name: &str| {
        subscriber.as_ref().is_none_or(|Subscriber { principal, host }| {
            parts.security.allows(Client { principal, host }, Operation::Describe, ResourceKind::Topic, name)
        })
    };
    let topics = parts.catalog.topics();
    let all = topics.listed().map(|topic| &topic.name);
    Ok(all.filter(|name| is_match(&pattern, name) && is_visible(name)).cloned().collect())
}

/// Compiles an expression that must match whole names.
///
/// # Errors
/// A message for the author of the expression.
fn compile(text: &str) -> Result<meta::Regex, Arc<str>> {
    compile_for(text, false)
}

/// Compiles an expression for whole names. `unicode` is for names that need not be ASCII.
pub(crate) fn compile_for(text: &str, unicode: bool) -> Result<meta::Regex, Arc<str>> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("it has more than {TEXT_BYTES_MAX} bytes").into());
    }
    let text = &*pattern_syntax::translate(text)?;
    // Topic names are ASCII, and Unicode classes are large. So Unicode is only enabled if the expression
    // needs it.
    let parsed = parse(text, unicode).or_else(|_| parse(text, true))?;
    let whole = Hir::concat(vec![Hir::look(Look::Start), parsed, Hir::look(Look::End)]);
    let config = meta::Config::new()
        .nfa_size_limit(Some(COMPILED_BYTES_MAX))
        .onepass_size_limit(Some(COMPILED_BYTES_MAX))
        .utf8_empty(false);
    meta::Builder::new().configure(config).build_from_hir(&whole).map_err(|error| match error.size_limit() {
        Some(_) => "it is too large".into(),
        None => one_line(&error),
    })
}

fn parse(text: &str, unicode: bool) -> Result<Hir, Arc<str>> {
    if (unicode || may_set_flag(text, 'u')) && large_classes(text) > LARGE_CLASSES_MAX {
        return Err("it has too many Unicode classes".into());
    }
    let mut parser = ParserBuilder::new().unicode(unicode).utf8(false).nest_limit(NESTING_MAX).build();
    parser.parse(text).map_err(|error| one_line(&error))
}

/// The parser's messages show the position below the expression. Clients only get the last line, which names
/// the error.
fn one_line(error: &impl ToString) -> Arc<str> {
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default();
    last.strip_prefix("error: ").unwrap_or(last).into()
}

fn is_match(pattern: &meta::Regex, name: &str) -> bool {
    pattern.is_match(Input::new(name).anchored(Anchored::Yes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stands_for(pattern: &str, name: &str) -> bool {
        is_match(&compile(pattern).unwrap(), name)
    }

    #[test]
    fn an_expression_must_match_the_whole_name() {
        assert!(stands_for("orders", "orders"));
        assert!(!stands_for("orders", "orders-eu") && !stands_for("orders", "my-orders"));
        // The first alternative must not hide the second one.
        assert!(stands_for("a|ab", "ab") && stands_for("a|ab", "a"));
        assert!(stands_for("orders-.*|^clicks$", "clicks"));
        assert!(stands_for("(?x) orders # of all countries", "orders"));
        assert!(stands_for(r"\d+\w", "17_") && stands_for(r"\p{L}+", "orders"));
    }

    #[test]
    fn quoted_text_is_literal() {
        assert!(stands_for(r"\Qorders.eu\E", "orders.eu") && !stands_for(r"\Qorders.eu\E", "orders-eu"));
        assert!(stands_for(r"\Qorders.\E.*|\Qa.b", "orders.eu") && stands_for(r"\Qorders.\E.*|\Qa.b", "a.b"));
        assert!(stands_for(r"\Qab\E+", "abbb") && !stands_for(r"\Qab\E+", "abab"));
        assert!(stands_for(r"\Q\Eorders", "orders") && stands_for(r"\Q(\E?orders", "orders"));
        // The backslash before this Q is itself escaped.
        assert!(!stands_for(r"\\Q.", "Qx") && !stands_for(r"\\Q.\Qa\E", "a"));
        assert!(
            compile(r"orders\E").is_err() && compile("orders\\").is_err() && compile("\\Qa\\Eö\\").is_err()
        );
    }

    #[test]
    fn the_syntax_of_re2j_is_supported() {
        for pattern in [
            r"\Aa\z",
            r"\ba\b",
            "(?i)A",
            "(?s).",
            "(?U)a+",
            "a+?",
            "a{1,2}?",
            r"\x61",
            r"\x{61}",
            "[[:alpha:]]",
            "[[:^digit:]]",
            "[[:word:]]",
            r"[\w]",
            r"\pL",
            r"\p{L}",
            r"\PN",
            r"\p{Latin}",
            "(?P<n>a)",
            "(?<n>a)",
            "(?:a)",
            "(?i:A)",
            "[^]b]",
            "[]a]",
            r"a|\_",
            r"a|\-",
            "(|a)",
            r"\141",
            r"[\141]",
            r"\x{000061}",
            r"\p{^Greek}",
            r"[\P{^Latin}]",
            "(?P<1st>a)",
            "(?<1st>a)",
            "a|{",
            "a|{,2}",
            "a|b{01}",
            r"a|\b{start}",
            r"a|\<",
        ] {
            assert!(stands_for(pattern, "a"), "{pattern}");
        }
    }

    #[test]
    fn character_classes_match_as_in_re2j() {
        for (class, all, none) in [
            (r"[\w-.]", "a_-.", "+"),
            (r"[\d-_]", "7-_", "a"),
            ("[a-c-e]", "abc-e", "d"),
            ("[-a]", "-a", "b"),
            ("[a-]", "-a", "b"),
            (r"[\w--_]", "a-_", "+"),
            ("[[:digit:]-a]", "7-a", "b"),
            // Set operations and nested classes do not exist.
            ("[a-z&&[^b]", "abz&[^", "-]"),
            ("[a-z--b]", "abz-", "+"),
            ("[a~~b]", "ab~", "c"),
            ("[[a]", "[a", "]"),
            ("[[:a]", "[:a", "]"),
            ("[]a]", "]a", "["),
            ("[^]a]", "bc", "]a"),
            (r"[\[\]\-\^\\]", r"[]-^\", "a"),
            (r"[\x61-\143]", "abc", "d"),
            (r"[^\W_]", "a7", "_-"),
        ] {
            let class_alone = |name: char| stands_for(class, &name.to_string());
            assert!(all.chars().all(class_alone), "{class} is one of {all}");
            assert!(!none.chars().any(class_alone), "{class} is none of {none}");
        }
        assert!(stands_for(r"[\w-.]+", "orders-eu.2") && stands_for(r"[[a]]+", "a]]"));
        for wrong in [
            "[a",
            "[]",
            "[^]",
            "[",
            r"[a-\d]",
            "[b-a]",
            "[[:letter:]]",
            "[[:]a]",
            r"[\Qa\E]",
            r"[\b]",
            r"[a\",
            "[a-",
        ] {
            assert!(compile(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_expressions_are_refused_with_the_reason() {
        let wrong = |pattern: &str| compile(pattern).unwrap_err();
        assert_eq!(&*wrong("orders("), "unclosed group");
        // This would be valid if the anchors were added as text before and after it.
        assert_eq!(&*wrong("a)|(b"), "unopened group");
        assert_eq!(&*wrong("(a{1000}){1000}"), "it is too large");
        assert_eq!(&*wrong(&"a".repeat(TEXT_BYTES_MAX + 1)), "it has more than 65536 bytes");
        let nested = format!("{}{}", "(".repeat(2000), ")".repeat(2000));
        assert!(wrong(&nested).contains("nest"), "{}", wrong(&nested));
        assert_eq!(&*wrong(r"(a)\1"), "backreferences are not supported");
        for escape in [
            r"\C",
            r"\Z",
            r"\q",
            r"\x",
            r"\xg0",
            r"\x{}",
            r"\x{+61}",
            r"\x{110000}",
            r"\x6é",
            r"\p",
            r"\p{L",
            r"\p{No such}",
        ] {
            assert!(compile(escape).is_err(), "{escape}");
        }
        assert!(compile("(?<=a)b").is_err() && compile("(?<!a)b").is_err() && compile("(?<>a)").is_err());
    }

    #[test]
    fn many_unicode_classes_are_refused_before_they_take_memory() {
        for class in [r"\pL", r"(?u)\w", r"(?i)[a-\x{ffff}]"] {
            assert_eq!(&*compile(&class.repeat(257)).unwrap_err(), "it has too many Unicode classes");
        }
        assert!(stands_for(&r"\w".repeat(257), &"a".repeat(257)));
    }

    #[test]
    fn matching_does_not_backtrack() {
        let name = "a".repeat(249);
        assert!(!stands_for("(a*)*b", &name) && !stands_for("(a|aa)+c", &name));
    }
}
